"""A master that also counts its traffic, for hosts that serve metrics. A plain Master spends no time on these
counters.
"""

from collections import Counter, deque
from collections.abc import Callable, Sequence
from itertools import islice

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.master import Master
from mesos_actor.actors.master_parts.inspection.demand import demand_series
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.problems.listing import problems
from mesos_actor.actors.master_parts.problems.problem import Problem
from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.actors.master_parts.state.master_process import MasterProcess
from mesos_actor.actors.master_parts.state.registry_client import MAX_SAMPLES
from mesos_actor.actors.master_parts.term_metrics import FrameworkCounts, Meter, timer_metrics
from mesos_actor.actors.metrics.series import Histogram, Metrics, series
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.features.gateway.metrics.traffic import OFFER_OUTCOMES, Traffic
from mesos_actor.protocol.ids import Address, Node
from mesos_actor.protocol.messages.base import Message

ALLOCATE_TIMER = "allocate"
"""The name of the leader's timer that starts a round of allocation."""
MAX_PROBLEMS = 100
"""The most problems whose texts are exported as labels."""
MAX_PROBLEM_CHARS = 1_000
"""Limit on each text of a problem in a label."""
MAX_FRAMEWORKS = 1_000
"""Limit on the frameworks, oldest first, and on the principals whose counters are reported."""


def problem_series(found: Sequence[Problem]) -> Metrics:
    """Return the number of problems, and their words as labels. `kind` and `subject` together identify a problem."""
    severities = Counter(problem.severity for problem in found)
    result = {series("problems", name): float(severities[name]) for name in ("critical", "warning")}
    # However many problems the teams have, the operators must hear of their own.
    for problem in sorted(found, key=lambda problem: bool(problem.role))[:MAX_PROBLEMS]:
        # A problem of agents names only the first of them, which changes; that of a master names it only in its title.
        subject = problem.framework_id or (problem.title if problem.kind.startswith(("master-", "pool-")) else "")
        words = (text[:MAX_PROBLEM_CHARS] for text in (problem.title, problem.text, problem.remedy, problem.command))
        result[series("problem_info", problem.kind, problem.severity, problem.role, subject, *words)] = 1.0
    return result


class TermMeter(Meter):
    """A meter that counts the messages of one leader's term and times its allocations, and adds both to the term's
    metrics.
    """

    def __init__(self, term: LeaderTerm) -> None:
        self.term = term
        self.traffic = Traffic(term.tables)
        #: When the pending allocation was requested; 0: none is pending.
        self._requested_us = 0
        self._waits = Histogram()
        self._waits_ms: deque[float] = deque(maxlen=MAX_SAMPLES)

    def handled(self, ctx: Context) -> None:
        """Look at the effects of a handler that has just returned."""
        self.traffic.count_events(ctx.effects)
        if not self._requested_us and self.term.tables.timers.is_armed(ALLOCATE_TIMER):
            self._requested_us = ctx.now_us

    def allocation_starts(self, ctx: Context) -> None:
        wait_us = ctx.now_us - (self._requested_us or ctx.now_us)
        self._requested_us = 0
        self._waits.add(wait_us / SECOND_US)
        self._waits_ms.append(wait_us / 1_000)

    def measure(self, ctx: Context) -> tuple[Metrics, FrameworkCounts]:
        traffic = self.traffic
        pending = float(bool(self._requested_us))
        found = {"allocator/event_queue_dispatches": pending, "allocator/mesos/event_queue_dispatches": pending}
        found |= timer_metrics("allocator/mesos/allocation_run_latency_ms", self._waits_ms)
        found |= self._waits.series("allocator_wait_duration_seconds")
        found |= {series("offers", outcome): float(traffic.offers[outcome]) for outcome in OFFER_OUTCOMES}
        for principal, calls in islice(traffic.of_principal.items(), MAX_FRAMEWORKS):
            found |= {f"frameworks/{principal}/messages_{verb}": float(calls) for verb in ("received", "processed")}

        view = self.term.operators.view(ctx)
        found |= problem_series(problems(view)) | demand_series(view)
        self.term.operators.forecast_queries.keep_going(ctx)
        if view.supply is not None:
            found |= view.supply.metrics(ctx.now_us)
        return found | self.term.tables.process.measure(), tuple(
            (framework, dict(traffic.of_framework.get(framework, ())))
            for framework in islice(self.term.cluster.frameworks, MAX_FRAMEWORKS)
        )


class MeteredMaster(Master):
    """A master that shows each message and timer to its term's `TermMeter`."""

    def __init__(
        self,
        settings: MasterSettings,
        make_core: Callable[[], SchedulerCore],
        process: MasterProcess,
        extensions: Sequence[Callable[[LeaderTerm], object]] = (),
    ) -> None:
        super().__init__(settings, make_core, process, (*extensions, TermMeter))
        self._meter: TermMeter | None = None

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        if self._meter is not None:
            self._meter.traffic.count_call(sender, message)
        super().on_message(ctx, sender, message)
        self._handled(ctx)

    def on_timer(self, ctx: Context, name: str) -> None:
        if self._meter is not None and name == ALLOCATE_TIMER:
            self._meter.allocation_starts(ctx)
        super().on_timer(ctx, name)
        self._handled(ctx)

    def on_link_lost(self, ctx: Context, node: Node) -> None:
        super().on_link_lost(ctx, node)
        self._handled(ctx)

    def _handled(self, ctx: Context) -> None:
        if self.leadership is None:
            self._meter = None
            return
        if self._meter is None or self._meter.term is not self.leadership:
            self._meter = self.leadership.extensions.get(TermMeter)
        self._meter.handled(ctx)
