"""Declares the demand of calls to the leader, and words why they wait. Pure.

The demand is a standing one, without keys: calls come and go far too quickly to be declared one by one. So the leader
offers every host that suits a call, and the scheduler picks the call and the worker for each.
"""

from collections.abc import Callable, Sequence

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.constraints import Constraint, with_constraints
from mesos_actor.features.calls.workers import COPY_SHARE
from mesos_actor.features.jobs.wants import WaitReporter, beside_worker, no_capacity_text
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.clients import Needs
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import Resources

BACKLOG = "backlog"
"""The name of the timer at which waiting calls ask for more than the free capacity."""
STALLED_S = 1.0
"""Calls ask for more capacity after this time if none of them runs."""
BACKLOG_S = 15.0
"""Calls that queue behind running ones for this long ask for more capacity. A short burst must not preempt anything."""
ANY_NUMBER = 1_000_000
"""The count in a demand that stands for any number of calls."""
MAX_ASKED_CONSTRAINTS = 25
"""The most constraints that a query to the leader has space for."""


class CallWaits:
    """Asks for capacity for the calls of `framework`, and tells why they wait. A call needs `share`, and a new worker
    `overhead`. `tell` shows a line to the user."""

    def __init__(
        self, framework: BuiltInFramework, overhead: Resources, share: Resources, tell: Callable[[str], None]
    ) -> None:
        self._framework = framework
        self._overhead = overhead
        self.share = share
        self.constraints: Sequence[Constraint] = ()
        self.limit_ms = 0
        #: Whether the submitter is itself a task.
        self.is_nested = False
        self.awaits_modules = False
        #: Why the latest agent that could not run our workers was given up.
        self.refusal = ""
        self.reporter = WaitReporter(framework, lambda: [self.needs()], self._explain, self._say)
        self._tell = tell
        self._is_stalled = self._has_backlog = self._has_copy = self._is_pressing = False

    def needs(self) -> Needs:
        """Return what a call needs together with a new worker."""
        constraints = tuple(map(str, self.constraints[:MAX_ASKED_CONSTRAINTS]))
        return Needs(Role(self._framework.roles[0]), self._overhead + self.share, constraints)

    def update(self, is_stalled: bool, has_backlog: bool, has_copy: bool) -> None:
        """`is_stalled`: calls are queued while none runs. `has_backlog`: more could run than do, while some do.
        `has_copy`: the next task copies kept values, and so needs next to nothing."""
        if (is_stalled, has_backlog, has_copy) == (self._is_stalled, self._has_backlog, self._has_copy):
            return

        is_outdated = self._is_pressing or has_copy != self._has_copy
        self._has_copy = has_copy
        self._is_stalled = is_stalled
        self._has_backlog = has_backlog
        if is_outdated:
            self.declare(0)
        if is_stalled:
            self.reporter.watch()
        else:
            self.reporter.stop()
        if is_stalled or has_backlog:
            self._framework.set_timer(BACKLOG, STALLED_S if is_stalled else BACKLOG_S)
        else:
            self._framework.cancel_timer(BACKLOG)

    def declare(self, count: int) -> None:
        """Ask for any free capacity. For `count` calls with new workers, elastic work yields and pools start hosts."""
        with_worker = Demand(Role(self._framework.roles[0]), self.needs().resources, count, time_limit_ms=self.limit_ms)
        demands = (with_worker, beside_worker(with_worker, COPY_SHARE if self._has_copy else self.share, ANY_NUMBER))
        self._framework.request_demand(with_constraints((each, self.constraints) for each in demands if each.count))
        self._is_pressing = bool(count)
        if self._is_stalled or self._has_backlog:
            self._framework.set_timer(BACKLOG, STALLED_S if self._is_stalled and not count else BACKLOG_S)

    def _say(self, why: str) -> None:
        self._tell(f"no call runs yet: {why}" if self._is_stalled else why)

    def _explain(self, needs: Needs, obstacle: str) -> None:
        if self.awaits_modules:
            why = "the program's own modules are still being sent to the masters"
        elif obstacle:
            why = f"for a call with its worker, {obstacle}"
        elif self.is_nested and not (self.refusal or self.constraints):
            why = (
                "all hosts are in use, and a call or task that waits for calls keeps its resources; leave "
                "capacity free with smaller `max_workers` or `cpus` for the outer calls"
            )
        else:
            why = self.refusal or no_capacity_text(self._framework.framework_id, needs.constraints)
        self.reporter.say(why)
