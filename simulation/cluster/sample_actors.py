"""A sample program for simulated workloads, which calls an actor, its child and its grandchild, and checks what they
have persisted.
"""

import contextlib
import random
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import Any

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.user_actors.api import Actor, ActorError, Answer, OutcomeUnknown, Ref
from mesos_actor.features.user_actors.client import OnAnswer
from mesos_actor.features.user_actors.frames import Locate, Location, Stop
from mesos_actor.features.user_actors.stored_code import is_refusal
from mesos_actor.features.user_actors.supervisor import NamespaceSpec
from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.protocol.ids import Address
from mesos_actor.simulation.cluster.user_actors import SimActors, SimProgram
from mesos_actor.simulation.cluster.workload import UseActors
from mesos_actor.simulation.world.world import InvariantViolation

PACE_US = SECOND_US // 2
"""The pause between two steps of the program."""
PATIENCE_S = 3_600.0
"""The timeout of a request. It is longer than any trial, so that a request without an answer shows as a lack of
progress.
"""
PASSING_REFUSALS = ("master takes nothing new", "master can keep nothing now")
"""The texts of temporary refusals: a new cluster's leader has not heard from every master yet, or its disk is full."""


class Ancestor(Actor):
    """A sample actor that keeps a durable list of numbers, and has a chain of `descendants` child actors."""

    def __init__(self, descendants: int, shared: bool) -> None:
        self._descendants = descendants
        self._shared = shared
        self._child: Ref[Ancestor] | None = None

    async def on_start(self) -> None:
        if self._descendants:
            # The next incarnation must wait for a child with a fixed name to end, so both kinds are tried.
            name = self.rng.choice((None, f"descendant{self._descendants}"))
            shared = self._shared
            self._child = await self.spawn(
                Ancestor, self._descendants - 1, shared, name=name, mem=8, shared=shared, max_restarts=1
            )

    async def append(self, number: int, depth: int) -> None:
        self.persist("numbers", [*self.read(), number])
        if depth and self._child is not None:
            with contextlib.suppress(ActorError):  # `crash` and the faults end children
                await self._child.ask(Ancestor.append, number, depth - 1)

    def read(self) -> list[int]:
        return list(self.persisted("numbers", []))

    def crash(self, depth: int) -> None:
        if not depth or self._child is None:
            raise ValueError("as requested")
        self._child.tell(Ancestor.crash, depth - 1)


class ActorUser(SimProgram):
    """A simulated program that calls users' actors, as the workload step `step` specifies. It is driven by the
    simulation's own events, so it never runs the simulation to wait.
    """

    def __init__(self, actors: SimActors, masters: Sequence[Address], step: UseActors) -> None:
        super().__init__(actors, masters, NamespaceSpec(f"sample{len(actors.programs)}"), "ada")
        self._timeout_s = PATIENCE_S
        self._requests: list[Answer[Any]] = []
        self._script = self._play(step, random.Random(self.identity))
        self._resume(())

    def _ask_supervisor(self, send: Callable[[OnAnswer], None]) -> list[Location] | MesosActorError:
        self._requests.append(self._send_request(send))
        return []

    def _resume(self, awaited: Sequence[Answer[Any]]) -> None:
        following = next(self._script, None) if all(answer.done() for answer in awaited) else awaited
        if following is None:
            self.host.stop()
        else:
            self._world.schedule.at(self._world.now_us + PACE_US, self._resume, following)

    def _spawn_root(self, step: UseActors, name: str | None) -> Generator[Sequence[Answer[Any]], None, Ref[Ancestor]]:
        while True:
            root = self.spawn(Ancestor, 2, step.shared, name=name, mem=8, shared=step.shared, max_restarts=1_000)
            yield self._requests
            try:
                self._requests.pop().result()
                return root
            except InvalidInput as error:
                if not any(refusal in str(error) for refusal in PASSING_REFUSALS):
                    raise

    def _locate(self, name: str) -> Generator[Sequence[Answer[Any]], None, Location]:
        self._request(Locate((name,), self.identity))
        yield self._requests
        location: Location = self._requests.pop().result()[0]
        return location

    def _upgrade_python(self, step: UseActors, root: Ref[Ancestor]) -> Iterator[Sequence[Answer[Any]]]:
        """Let the actor restart on a later Python, and take it over. The calls that are under way wait meanwhile."""
        major, minor = self._actors.python
        self._actors.python = (major, minor + 1)
        root.tell(Ancestor.crash, 0)

        location = yield from self._locate(root.name)
        while not (is_refusal(location.info.reason) or location.is_over):
            location = yield from self._locate(root.name)
        if location.info.state != "pending":
            raise InvariantViolation(f"actors-outlive-their-python: {root.name} does not wait: {location.info}")

        yield from self._spawn_root(step, root.name)
        new = yield from self._locate(root.name)
        if is_refusal(new.info.reason) or (location.info.state_bytes and not new.info.state_bytes):
            raise InvariantViolation(f"actors-outlive-their-python: a spawn has turned {location.info} into {new.info}")

    def _play(self, step: UseActors, rng: random.Random) -> Iterator[Sequence[Answer[Any]]]:
        """Yield the answers that must have arrived before the program goes on."""
        root = yield from self._spawn_root(step, None)
        calls: list[Answer[Any]] = []
        for number in range(step.calls):
            if step.upgrades_python and number == step.calls // 2:
                yield from self._upgrade_python(step, root)
            calls.append(root.options(retry=rng.random() < 0.5).ask(Ancestor.append, number, rng.randrange(3)))
            if rng.random() < 0.15:
                root.tell(Ancestor.crash, rng.randrange(3))
            if rng.random() < 0.7:
                yield ()
        yield [*calls, read := root.options(retry=True).ask(Ancestor.read)]
        try:
            numbers = read.result()
            lost = [number for number, call in enumerate(calls) if _is_answered(call) and number not in numbers]
        except ActorError as error:
            raise InvariantViolation(f"answered-calls-count: a call of {self.name} has raised {error!r}") from error
        if lost or numbers != sorted(set(numbers)):
            raise InvariantViolation(f"answered-calls-count: {root.name} has {numbers}, and lacks {lost}")
        self._request(Stop(self._token(), owner=self.identity))
        yield self._requests


def _is_answered(call: Answer[Any]) -> bool:
    try:
        call.result()
    except OutcomeUnknown:
        return False
    return True
