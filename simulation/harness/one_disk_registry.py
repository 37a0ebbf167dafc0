"""A registry for tests of the master: one disk, no replicas, the same messages. Every start leads in a new term."""

from mesos_actor.actors.actor import Actor, Context, handles
from mesos_actor.protocol import releases
from mesos_actor.protocol.ids import Address, ClusterId, Role, Term, local
from mesos_actor.protocol.messages.clients import WhoLeads
from mesos_actor.protocol.messages.registry import (
    AnyClusterRecord,
    Committed,
    FoundCluster,
    Leading,
    ProposalRefused,
    Propose,
    WeightRecord,
    key_of,
)
from mesos_actor.raft.rules.registry_records import Applied, RegistryState
from mesos_actor.raft.rules.registry_state import apply

STARTS = "starts"
"""The name of an unused role, in whose weight the number of starts is stored."""


class OneDiskRegistry(Actor):
    """A stand-in for the Raft registry in tests, which persists each command's changes on one disk before it answers.
    `term` is the number of its starts.
    """

    def __init__(self, master: Address = local("master"), ahead_us: int = 0) -> None:  # noqa: B008 (a constant string)
        self.master = master
        self.ahead_us = ahead_us
        self.state = RegistryState()
        self.term = Term(0)
        self.index = 0

    def on_start(self, ctx: Context) -> None:
        kept = dict(ctx.recovered)
        starts = kept.pop(STARTS, None)
        self.term = Term(1 + (starts.weight_milli if isinstance(starts, WeightRecord) else 0))
        ctx.persist(STARTS, WeightRecord(Role(STARTS), self.term))
        self.state = RegistryState.load(record for record in kept.values() if isinstance(record, AnyClusterRecord))
        if self.state.cluster is None:
            cluster_id = ClusterId(f"{ctx.rng.getrandbits(64):016x}")
            founded = apply(self.state, FoundCluster(cluster_id, (), "", ctx.now_us, release=str(releases.THIS)))
            assert isinstance(founded, Applied)
            for record in founded.records:
                ctx.persist(key_of(record), record)
        ctx.send(self.master, self._leading())

    @handles(WhoLeads)
    def on_who_leads(self, ctx: Context, sender: Address, message: WhoLeads) -> None:
        ctx.send(sender, self._leading())

    @handles(Propose)
    def on_propose(self, ctx: Context, sender: Address, message: Propose) -> None:
        if message.term != self.term:
            text = f"Proposed in term {message.term}, but it is term {self.term}"
            ctx.send(sender, ProposalRefused(message.operation_id, "stale-term", text))
            return
        outcome = apply(self.state, message.command, message.principal)
        if not isinstance(outcome, Applied):
            ctx.send(sender, ProposalRefused(message.operation_id, outcome.reason, outcome.text))
            return
        for record in outcome.records:
            ctx.persist(key_of(record), record)
        for key in outcome.removed:
            ctx.persist(key, None)
        self.index += 1
        ctx.send(sender, Committed(message.operation_id, self.index, outcome.records, outcome.removed))

    def _leading(self) -> Leading:
        assert self.state.cluster is not None
        return Leading(self.term, self.state.cluster.cluster_id, self.state.records(), self.ahead_us)
