"""What the built-in schedulers do while their tasks wait. Pure.

Each scheduler describes what it wants as `Demand`s, before it takes any offer, so the leader applies one set of rules
to all of them. The leader also knows why a task waits. `WaitReporter` asks it, for whoever has a user to tell.
"""

import json
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.messages.clients import Needs, QueryResult
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.text import printable_text
from mesos_actor.protocol.suggestions import command

WAITS = "waits"
"""The name of the timer, and the prefix of the queries, that find out why tasks wait."""
FIRST_LOOK_S = 4.0
"""How long tasks wait before the leader is first asked for the reason."""
NEXT_LOOK_S = 30.0
"""The interval at which the leader is asked again."""
PROGRESS_S = 10.0
"""The time between two lines about fetches."""
MAX_ASKED = 20
"""Limit on the sizes of tasks that the leader is asked about, and on the reasons that are reported."""
BESIDE_WORKER = "+"
"""The end of the key of a demand for tasks that join a running worker."""


def beside_worker(with_worker: Demand, size: Resources, count: int) -> Demand:
    """Return the demand for tasks that join a running worker, and so need only `size`. Without it, a host that has no
    capacity for a second worker would not be offered. Nothing is preempted or rented for it.
    """
    key = with_worker.key and with_worker.key + BESIDE_WORKER
    return replace(with_worker, shape=size, count=count, spare=count, key=key)


def no_capacity_text(framework_id: FrameworkId, constraints: Sequence[str]) -> str:
    """Say that a task would fit some host, and only waits for its turn."""
    hosts = f"no host that meets {', '.join(constraints)}" if constraints else "no host"
    return f"{hosts} has capacity for it yet; see: {command('why', id_number(framework_id))}"


class WaitReporter:
    """Asks the leader why the tasks of `framework` wait, for as long as `waiting` returns their needs and not None.

    `explain` gets each of the needs with what keeps it from every host, which is empty if it only waits for capacity.
    `tell` shows a line to the user.
    """

    def __init__(
        self,
        framework: BuiltInFramework,
        waiting: Callable[[], Sequence[Needs] | None],
        explain: Callable[[Needs, str], None],
        tell: Callable[[str], None],
    ) -> None:
        self._framework = framework
        self._waiting = waiting
        self._explain = explain
        self._tell = tell
        self._asked: dict[str, Needs] = {}
        self._is_looking = False
        self._next_progress_s = 0.0
        self.told: set[str] = set()

    def watch(self, first_look_s: float = FIRST_LOOK_S) -> None:
        """Begin to ask periodically, unless that has begun."""
        if not self._is_looking:
            self._is_looking = True
            self._framework.set_timer(WAITS, first_look_s)

    def stop(self) -> None:
        """Ask no more, and forget what was reported."""
        if self._is_looking:
            self._is_looking = False
            self.told.clear()
            self._asked.clear()
            self._framework.cancel_timer(WAITS)

    def on_timer(self, masters: str = "") -> None:
        """Ask about the waiting tasks. `masters` are named if none of them answers."""
        waiting = self._waiting()
        if waiting is None:
            self.stop()
            return

        self._framework.set_timer(WAITS, NEXT_LOOK_S)
        if not self._framework.connected:
            self.say(f"no master answers{masters and f' at {masters}'}; see: {command('status')}")
            return

        # With the time in the id, a late answer is not taken for the answer to a newer question.
        prefix = f"{WAITS}-{self._framework.now_s:.0f}"
        self._asked = {f"{prefix}-{number}": needs for number, needs in enumerate(waiting[:MAX_ASKED])}
        for operation_id, needs in self._asked.items():
            self._framework.query("fit", needs.match(), operation_id)

    def on_rows(self, result: QueryResult) -> None:
        """Take the leader's answer. A postponed one tells nothing."""
        needs = self._asked.get(result.operation_id)
        if needs is not None and not result.next:
            for text in [json.loads(row)["text"] for row in result.rows] or [""]:
                self._explain(needs, text)

    def on_fetching(self, text: str) -> None:
        """Report how far a fetch has come, unless that was reported a moment ago."""
        if self._framework.now_s >= self._next_progress_s:
            self._next_progress_s = self._framework.now_s + PROGRESS_S
            self._tell(printable_text(text))  # it may quote a server

    def say(self, why: str) -> None:
        """Report a reason, unless it was reported since the tasks began to wait."""
        if why and why not in self.told and len(self.told) < MAX_ASKED:
            self.told.add(why)
            self._tell(why)
