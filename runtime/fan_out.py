"""Fan-out with bounded concurrency, with which a client does something for each of many tasks or hosts.

A bounded number of items are worked on at once, so that their round trips overlap. What must not overlap comes after
`await_turn`: printing, which so keeps the items' order, and large transfers, which so have the link to themselves.
"""

from collections.abc import Awaitable, Callable, Collection
from contextvars import ContextVar
from typing import NamedTuple
lazy import asyncio

from mesos_actor.protocol.flow import SLOWEST_BYTES_PER_S

TASKS_AT_ONCE = 32
"""The most tasks that are worked on at once. Each may have two local files open, and one of the 50 listings that an
agent allows a user.
"""
HOSTS_AT_ONCE = 256
"""The most hosts that are asked at once. With few descriptors, the client's channel lets fewer hosts be connected at
once.
"""
OUT_OF_TURN_BYTES = 64 << 10
"""The most that an item fetches before it awaits its turn."""


class _Place(NamedTuple):
    turn: asyncio.Event
    at_once: int


_place: ContextVar[_Place | None] = ContextVar("place", default=None)


async def fan_out[Item, Result](
    items: Collection[Item], work: Callable[[Item], Awaitable[Result]], at_once: int = HOSTS_AT_ONCE
) -> list[Result]:
    """Return the result of `work` for each item, in order. An exception cancels the other items, and is raised when
    they have cleaned up."""
    at_once = min(at_once, len(items))
    waiting = enumerate(items)
    turns: list[asyncio.Event] = []
    results: dict[int, Result] = {}

    async def work_on_items() -> None:
        for number, item in waiting:
            turn = asyncio.Event()
            turns.append(turn)
            turns[0].set()
            _place.set(_Place(turn, at_once))
            results[number] = await work(item)

            turns.remove(turn)
            if turns:
                turns[0].set()

    workers = [asyncio.create_task(work_on_items()) for _ in range(at_once)]
    try:
        await asyncio.gather(*workers)
    finally:
        for worker in workers:
            worker.cancel()
        await asyncio.gather(*workers, return_exceptions=True)
    return [results[number] for number in range(len(items))]


async def await_turn() -> None:
    """Return when all earlier items are done; outside `fan_out`, at once."""
    if (place := _place.get()) is not None:
        await place.turn.wait()


def crowding_s() -> float:
    """Return how long an answer may have to wait behind those of the other items, on the narrowest link."""
    place = _place.get()
    return 0 if place is None else (place.at_once - 1) * OUT_OF_TURN_BYTES / SLOWEST_BYTES_PER_S
