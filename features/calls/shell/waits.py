"""Tells the user why calls wait, and declares the demand of waiting calls to the leader. Pure."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.constraints import Constraint, with_constraints
from mesos_actor.protocol.ids import Role, id_number
from mesos_actor.protocol.messages.clients import Needs, QueryResult
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.suggestions import command

WAITS = "waits"
"""Name of the timer and of the query to the master."""
POOLS = "pools"
"""The name of the timer and of the query that ask whether the cluster has pools."""
POOLS_LOOK_S = 1.0
"""The delay before the leader is first asked whether the cluster has pools."""
BACKLOG = "backlog"
"""The name of the timer that fires when calls have queued for BACKLOG_S."""
BACKLOG_S = 15.0
"""Calls that queue behind running ones for this long ask for more capacity. A short burst must not preempt anything."""
ANY_NUMBER = 1_000_000
"""The count in a demand that stands for any number of calls."""
MAX_ASKED_CONSTRAINTS = 25
"""The most constraints that a query to the leader has space for."""
FIRST_LOOK_S = 4.0
"""How long calls wait before the first check for the reason."""
NEXT_LOOK_S = 30.0
"""Interval between checks after the first. The reason is reported again only if it changes."""


class CallWaits:
    """Finds out why the calls of `framework` wait, and asks for capacity for them. A call needs `share`, and a new
    worker `overhead`. `tell` reports the reason."""

    def __init__(
        self,
        framework: BuiltInFramework,
        overhead: Resources,
        share: Resources,
        masters: str,
        tell: Callable[[str], None],
    ) -> None:
        self._framework = framework
        self._overhead = overhead
        self.share = share
        self.constraints: Sequence[Constraint] = ()
        self.limit_ms = 0
        #: Whether the submitter is itself a task.
        self.is_nested = False
        self._masters = masters
        self._tell = tell
        self._waiting = False
        self._has_backlog = False
        #: Why the latest agent that could not run our workers was given up.
        self.refusal = ""
        #: Whether the cluster starts hosts by demand.
        self.has_pools = False
        self._has_demand = False
        self._told = ""

    def needs(self) -> Needs:
        """Return what a call needs together with a new worker."""
        constraints = tuple(map(str, self.constraints[:MAX_ASKED_CONSTRAINTS]))
        return Needs(Role(self._framework.roles[0]), self._overhead + self.share, constraints)

    def set_waiting(self, waiting: bool) -> None:
        """Record whether calls are queued while none is running."""
        if waiting != self._waiting:
            self._waiting = waiting
            self._told = ""
            if waiting:
                self._framework.set_timer(WAITS, FIRST_LOOK_S)
                self._framework.set_timer(POOLS, POOLS_LOOK_S)
            else:
                self._framework.cancel_timer(WAITS)
                self._withdraw_demand()

    def set_backlog(self, has_backlog: bool) -> None:
        """Record whether more calls could run than do, while some do."""
        if has_backlog != self._has_backlog:
            self._has_backlog = has_backlog
            if has_backlog:
                self._framework.set_timer(BACKLOG, BACKLOG_S)
            else:
                self._framework.cancel_timer(BACKLOG)
                self._withdraw_demand()

    def look_for_pools(self) -> None:
        """Ask whether the cluster starts hosts by demand."""
        if self._waiting:
            self._framework.set_timer(POOLS, NEXT_LOOK_S)
            self._framework.query("pools/list", {}, POOLS)

    def declare_demand(self, count: int) -> None:
        """Ask for capacity for so many further calls with new workers: elastic work yields, and pools start hosts."""
        if not (self._waiting or self._has_backlog):
            return

        # A call in a worker that exists needs less. Without the spare demand, no such capacity would be offered.
        role = Role(self._framework.roles[0])
        with_worker = self._overhead + self.share
        demands = (
            Demand(role, with_worker, count, time_limit_ms=self.limit_ms),
            Demand(role, self.share, ANY_NUMBER, spare=ANY_NUMBER, time_limit_ms=self.limit_ms),
        )
        self._framework.request_demand(with_constraints([(demand, self.constraints) for demand in demands]))
        self._has_demand = True
        if self._has_backlog:
            self._framework.set_timer(BACKLOG, BACKLOG_S)

    def _withdraw_demand(self) -> None:
        if self._has_demand:
            self._has_demand = False
            self._framework.request_demand(())

    def on_timer(self, awaits_modules: bool) -> None:
        """Look for the reason why calls are still waiting."""
        self._framework.set_timer(WAITS, NEXT_LOOK_S)
        if self._framework.connected and awaits_modules:
            self._report("the program's own modules are still being sent to the masters")
        elif self._framework.connected:
            self._framework.query("fit", self.needs().match(), WAITS)
        else:
            self._report(f"no master answers at {self._masters}; see: mesos-actor status")

    def on_fit(self, result: QueryResult) -> None:
        """Report the reason, given the leader's answer to the query `fit`. A postponed answer tells nothing."""
        if not self._waiting or result.next:
            return
        if result.rows:
            self._report(f"for a call with its worker, {json.loads(result.rows[0])['text']}")
        elif self.has_pools and not self.refusal:
            self._report(f"the calls wait for a host; see: {command('why', id_number(self._framework.framework_id))}")
        elif self.refusal:
            self._report(self.refusal)
        elif self.constraints:
            self._report(f"no free host meets {', '.join(map(str, self.constraints))}; see: mesos-actor hosts")
        elif self.is_nested:
            self._report(
                "all hosts are in use, and a call or task that waits for calls keeps its resources; leave "
                "capacity free with smaller `max_workers` or `cpus` for the outer calls"
            )
        else:
            self._report(f"all hosts are in use; see: {command('why', id_number(self._framework.framework_id))}")

    def _report(self, why: str) -> None:
        if why != self._told:
            self._told = why
            self._tell(f"no call runs yet: {why}")
