"""Counts the leader's messages from and to each framework, under Apache Mesos' names.

Source: Mesos src/master/metrics.cpp `FrameworkMetrics`. Heartbeats are not counted, because the gateway sends its own.
"""

from collections import Counter
from collections.abc import Iterable
from typing import get_args

from mesos_actor.actors.actor import Effect, Send
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.term_tables import TermTables
from mesos_actor.protocol.ids import Address, FrameworkId
from mesos_actor.protocol.messages import scheduler
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.hosts import AnswerInverseOffer
from mesos_actor.protocol.messages.operations import AcknowledgeOperation, OperationUpdate, ReconcileOperations
from mesos_actor.protocol.resources.operations import Kind

CALLS: dict[type[Message], str] = {
    scheduler.Accept: "calls/accept",
    scheduler.Acknowledge: "calls/acknowledge",
    scheduler.Decline: "calls/decline",
    scheduler.Kill: "calls/kill",
    scheduler.ToExecutor: "calls/message",
    scheduler.Reconcile: "calls/reconcile",
    scheduler.RequestDemand: "calls/request",
    scheduler.Revive: "calls/revive",
    scheduler.StopExecutor: "calls/shutdown",
    scheduler.Suppress: "calls/suppress",
    scheduler.Teardown: "calls/teardown",
    AcknowledgeOperation: "calls/acknowledge_operation_status",
    ReconcileOperations: "calls/reconcile_operations",
    AnswerInverseOffer: "calls/accept_inverse_offers",
}
"""Mesos' metric for each type of message from a framework."""
DECLINED_INVERSE = "calls/decline_inverse_offers"
"""Mesos' metric for calls that decline inverse offers."""
EVENTS: dict[type[Message], str] = {
    scheduler.AgentLost: "events/failure",
    scheduler.ExecutorLost: "events/failure",
    scheduler.FromExecutor: "events/message",
    scheduler.Offers: "events/offers",
    scheduler.Rescind: "events/rescind",
    scheduler.Subscribed: "events/subscribed",
    scheduler.Update: "events/update",
    OperationUpdate: "events/update_operation_status",
}
"""Mesos' metric for each type of message to a framework."""
OFFER_OUTCOMES = ("sent", "accepted", "declined", "rescinded")
"""The outcomes by which offers are counted."""
COUNTERS = (
    *dict.fromkeys((*CALLS.values(), DECLINED_INVERSE, "calls/subscribe", *EVENTS.values())),
    *(f"offers/{outcome}" for outcome in OFFER_OUTCOMES),
    *(f"operations/{kind.lower()}" for kind in ("launch", "launch_group", *get_args(Kind))),
)
"""The metrics that every framework has, beside the sums `calls`, `events` and `operations`."""
SPARE_FRAMEWORKS = 100
"""The counters of removed frameworks are deleted when they outnumber the others by this many."""


def with_sums(counts: dict[str, int]) -> dict[str, int]:
    """Return all metrics of a framework, given its counters that are not 0."""
    found = dict.fromkeys(COUNTERS, 0) | counts
    for group in ("calls", "events", "operations"):
        found[group] = sum(count for name, count in counts.items() if name.startswith(f"{group}/"))
    return found


class Traffic:
    """The counters of frameworks' calls, events and offers in one leader's term."""

    def __init__(self, tables: TermTables) -> None:
        self._cluster = tables.cluster
        self._outstanding = tables.outstanding
        self.of_framework: dict[FrameworkId, Counter[str]] = {}
        self.of_principal: Counter[str] = Counter()
        """Calls by the framework's principal."""
        self.offers: Counter[str] = Counter()
        """Offers of all frameworks, including removed ones, by outcome."""

    def count_call(self, sender: Address, message: Message) -> None:
        """Count a message before it is handled, if it is a call of a subscribed framework."""
        if type(message) is scheduler.AcceptGang:
            for accept in message.accepts:
                self.count_call(sender, accept)
        name = CALLS.get(type(message))
        if name is None or (framework := self._cluster.framework_at.get(sender)) is None:
            return
        counts = self._counts(framework)
        counts[DECLINED_INVERSE if isinstance(message, AnswerInverseOffer) and not message.accept else name] += 1
        self.of_principal[framework.info.principal] += 1
        if isinstance(message, scheduler.Accept | scheduler.Decline):
            operations = message.operations if isinstance(message, scheduler.Accept) else ()
            found = filter(None, map(self._outstanding.get, dict.fromkeys(message.offer_ids)))
            if own := sum(record.framework_id == framework.framework_id for record in found):
                self._count_offers(counts, "accepted" if operations else "declined", own)
                for launch in operations:
                    if launch.preceded_by is not None:
                        counts[f"operations/{launch.preceded_by.kind.lower()}"] += 1
                    if launch.tasks:
                        counts["operations/launch_group" if launch.tasks[0].group else "operations/launch"] += 1

    def count_events(self, effects: Iterable[Effect]) -> None:
        """Count the events among the effects of one handler."""
        for effect in effects:
            if type(effect) is not Send or (name := EVENTS.get(type(message := effect.message))) is None:
                continue
            if (framework := self._cluster.framework_at.get(effect.to)) is None:
                continue
            counts = self._counts(framework)
            events = 1
            if type(message) is scheduler.Offers:
                self._count_offers(counts, "sent", len(message.offers))
            elif type(message) is scheduler.Rescind:
                events = len(message.offer_ids)  # Mesos has one event for each offer
                self._count_offers(counts, "rescinded", events)
            elif type(message) is scheduler.Subscribed:
                counts["calls/subscribe"] += 1
            counts[name] += events

    def _count_offers(self, counts: Counter[str], outcome: str, offers: int) -> None:
        counts[f"offers/{outcome}"] += offers
        self.offers[outcome] += offers

    def _counts(self, framework: FrameworkEntry) -> Counter[str]:
        counts = self.of_framework.get(framework.framework_id)
        if counts is None:
            current = self._cluster.frameworks
            if len(self.of_framework) > 2 * len(current) + SPARE_FRAMEWORKS:
                self.of_framework = {key: counts for key, counts in self.of_framework.items() if key in current}
            counts = self.of_framework[framework.framework_id] = Counter()
        return counts
