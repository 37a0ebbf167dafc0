"""Actors for the tests."""

import os
from dataclasses import dataclass

from mesos_actor import Actor, ActorError, DeadLetter, Ref, Rejected


@dataclass(frozen=True)
class Point:
    x: int
    tags: frozenset[str] = frozenset()


class Ledger(Actor):
    """Appends numbers to a durable list."""

    def __init__(self, label: str = "", *, scale: int = 1) -> None:
        self.label, self.scale = label, scale
        self.numbers: list[int] = self.persisted("numbers", [])
        self.letters: list[str] = []
        self.fired: list[str] = []

    def append(self, number: int) -> int:
        self.numbers.append(number * self.scale)
        self.persist("numbers", self.numbers)
        return len(self.numbers)

    def read(self) -> list[int]:
        return self.numbers

    def stored(self) -> list[int]:
        return list(self.persisted("numbers", []))

    def echo(self, data: bytes) -> bytes:
        return data

    def move(self, point: Point, *steps: int, twice: bool = False) -> Point:
        return Point(point.x + sum(steps) * (1 + twice), point.tags)

    def put(self, key: str, size_bytes: int) -> None:
        self.persist(key, bytes(size_bytes) if size_bytes else None)

    def spoil(self, other: Ref[Ledger], reject: bool) -> None:
        """Request every kind of effect, and then raise."""
        self.persist("numbers", [666])
        other.tell(Ledger.append, 666)
        self.set_timer("spoilt", 0)
        raise Rejected("not today") if reject else ValueError("spoilt")

    def crash(self) -> None:
        raise ValueError("as requested")

    def quit(self) -> None:
        self.stop()

    def pid(self) -> int:
        return os.getpid()

    async def forward(self, other: Ref[Ledger], number: int) -> int:
        self.append(number)
        return await other.options(retry=True).ask(Ledger.append, number)

    async def nap(self, for_s: float, number: int) -> int:
        await self.sleep(for_s)
        return self.append(number)

    async def divide(self, one: int, other: int) -> float | str:
        try:
            return await self.run_blocking(lambda: one / other)
        except ZeroDivisionError as error:
            return type(error).__name__

    async def try_to_ask(self, name: str) -> str:
        try:
            return str(await self.ref_to(name).ask("read"))
        except ActorError as error:
            return type(error).__name__

    def tell_to(self, name: str) -> None:
        self.ref_to(name).tell("read")

    def on_dead_letter(self, letter: DeadLetter) -> None:
        self.letters.append(f"{letter.to} {letter.handler} {type(letter.error).__name__}")

    def dead_letters(self) -> list[str]:
        return self.letters

    def schedule(self, name: str, delay_s: float | None) -> None:
        self.cancel_timer(name) if delay_s is None else self.set_timer(name, delay_s)

    def on_timer(self, name: str) -> None:
        self.fired.append(name)

    def timers(self) -> list[str]:
        return self.fired
