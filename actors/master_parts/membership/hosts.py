"""Operator requests about hosts: cordons, drains and the maintenance schedule. Each takes effect once it is committed.

Source: Mesos src/master/http.cpp `drainAgent`, `deactivateAgent`, `updateMaintenanceSchedule`.
"""

from __future__ import annotations

from ....protocol.ids import Address
from ....protocol.messages.hosts import ChangeMaintenance, Cordon, CordonAgent, UncordonAgent
from ....protocol.messages.registry import AgentRecord, Committed, MaintenanceRecord, SetCordon, SetMaintenance
from ....protocol.messages.scheduler import OperationResult
from ....protocol.senders import Sender
from ...actor import Context, handles
from ...composition import after_commit, recovers
from ...problems.quarantine import Quarantine
from ..offers import Offers
from ..proposals import Operation
from ..registry_client import RegistryClient, request_of
from ..tables.entries import AgentEntry
from ..tables.term_tables import TermTables


class Hosts:
    """Stores the requests in the registry and applies them to offers. `Drains` evicts the tasks."""

    def __init__(self, tables: TermTables, registry: RegistryClient, offers: Offers, quarantine: Quarantine) -> None:
        self.tables = tables
        self.cluster = tables.cluster
        self.registry = registry
        self.offers = offers
        self.quarantine = quarantine

    @handles(CordonAgent, UncordonAgent, ChangeMaintenance, sender=Sender.OPERATOR)
    def on_request(
        self, ctx: Context, sender: Address, message: CordonAgent | UncordonAgent | ChangeMaintenance
    ) -> None:
        """Propose the change, which the registry validates. The id keeps a late duplicate from undoing a newer one."""
        if not message.operation_id:
            self.tables.replies.refuse(ctx, sender, message, "invalid", "operation_id is empty; give a unique id")
            return
        command: SetCordon | SetMaintenance
        if isinstance(message, CordonAgent):
            command = SetCordon(message.agent_id, Cordon(ctx.now_us, message.reason, message.drain))
        elif isinstance(message, UncordonAgent):
            command = SetCordon(message.agent_id, None)
            if self._releases_only(ctx, message):
                ctx.send(sender, OperationResult(message.operation_id, ok=True))
                return
        else:
            command = SetMaintenance(message.action, message.windows, message.machines)
        request_id = f"{ctx.principal} {type(message).__name__} {message.operation_id}"
        self.registry.propose(ctx, ("hosts", request_id), command, request_of(ctx, sender, message), request_id)

    def _releases_only(self, ctx: Context, message: UncordonAgent) -> bool:
        """End the agent's quarantine, which is not in the registry. Returns whether that completes the request."""
        agent = self.cluster.agents.get(message.agent_id)
        if agent is None or message.agent_id not in self.cluster.suspects:
            return False
        self.quarantine.release(ctx, message.agent_id, f"ordered by '{ctx.principal}'")
        return agent.cordon is None

    @after_commit(SetCordon)
    def cordon_set(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        for record in committed.records:
            assert isinstance(record, AgentRecord)
            known, cordon = self.cluster.any_agent(record.agent_id), record.cordon
            if known is None or known.cordon == cordon:
                continue
            if isinstance(known, AgentEntry):
                known.cordon = cordon
                self.cluster.apply_schedule(known)
                self._offer_anew(ctx, known)
            else:
                self.cluster.inactive_agents[record.agent_id] = record
            kind = "agent-uncordoned" if cordon is None else "agent-draining" if cordon.drain else "agent-cordoned"
            reason = f": {cordon.reason}" if cordon and cordon.reason else ""
            self._report(ctx, kind, f"ordered by '{operation.principal}'{reason}", record.agent_id)
        self.registry.answer_done(ctx, operation)

    @after_commit(SetMaintenance)
    def maintenance_set(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        command, (record,) = operation.command, committed.records
        assert isinstance(command, SetMaintenance) and isinstance(record, MaintenanceRecord)
        if record.maintenance != self.cluster.maintenance:
            self.use_schedule(ctx, record)
            machines = command.machines or [one for window in command.windows for one in window.machines]
            names = ", ".join(one.hostname or one.ip for one in machines) or "(no machines)"
            self._report(ctx, "maintenance-changed", f"ordered by '{operation.principal}': {command.action} {names}")
        self.registry.answer_done(ctx, operation)

    @recovers(MaintenanceRecord)
    def use_schedule(self, ctx: Context, record: MaintenanceRecord) -> None:
        self.cluster.set_maintenance(record.maintenance)
        for agent in self.cluster.agents.values():
            if self.cluster.apply_schedule(agent):
                self._offer_anew(ctx, agent)

    def _offer_anew(self, ctx: Context, agent: AgentEntry) -> None:
        self.cluster.changes.note(("agent", agent.agent_id))
        self.tables.timers.reset(ctx, "drains", 0)
        if agent.connected:
            self.tables.allocator.set_agent_active(agent.agent_id, agent.ready)
            self.offers.rescind(ctx, self.tables.outstanding.of_agent(agent.agent_id), "maintenance")
            self.offers.want_allocation(ctx)

    def _report(self, ctx: Context, kind: str, cause: str, agent_id: str = "") -> None:
        ctx.log(kind.replace("-", "_"), agent=agent_id, text=cause)
        self.tables.journal.add(ctx, kind, cause, agent_id)
