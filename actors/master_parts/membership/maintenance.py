"""The master's handling of host maintenance: operators' cordons, drains and the maintenance schedule, and the evictions
that follow.

Source: Mesos src/master/http.cpp `drainAgent`, `deactivateAgent`, `updateMaintenanceSchedule`.
"""

from itertools import islice

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import after_commit, recovers, timer
from mesos_actor.actors.master_parts.kills import Kills
from mesos_actor.actors.master_parts.membership.agent_failures import MACHINE_DOWN, AgentFailures
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.quarantine import Quarantine
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.losses import at_stake
from mesos_actor.actors.master_parts.state.registry_client import Operation, RegistryClient, request_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import Address, FrameworkId
from mesos_actor.protocol.messages.agents import ShutdownAgent, ShutdownExecutor, Vacate, Vacated
from mesos_actor.protocol.messages.bounds import MAX_REASON_CHARS
from mesos_actor.protocol.messages.health import CRASHES, FEWER_RESOURCES, AcceptResources
from mesos_actor.protocol.messages.hosts import (
    HANDLES_DRAINS,
    AnswerInverseOffer,
    ChangeMaintenance,
    Cordon,
    CordonAgent,
    Drain,
    InverseOffer,
    InverseOffers,
    UncordonAgent,
)
from mesos_actor.protocol.messages.registry import (
    AgentRecord,
    Committed,
    MaintenanceRecord,
    SetCordon,
    SetMaintenance,
)
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.messages.values import Unavailability
from mesos_actor.protocol.ownership import DRAIN
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TERMINAL

PASS_US = 500_000
"""The interval between passes over the draining agents."""
MAX_KILLS_PER_PASS = 1_000
"""The most tasks that one pass over the draining agents kills."""
REPEAT_PASSES = 4
"""The number of passes after which unchanged inverse offers are sent again."""
EMPTY_PASSES = 20
"""The number of passes for which an empty list of inverse offers is repeated."""


def _main_task_of(task: TaskEntry) -> tuple[FrameworkId, str]:
    return task.framework_id, task.task_id.partition(":")[0]


# Evicts the tasks of draining agents, and sends inverse offers.
#
# A periodic pass compares the tables with the requests in the registry. So a new leader, a returning agent and a lost
# message need no code of their own. The pass runs only while an agent is draining or in the maintenance schedule.


class Drains(TermPart):
    """The leader's part that evicts the tasks of draining hosts. `Hosts` records the drains."""

    def __init__(self, tables: TermTables, kills: Kills, failures: AgentFailures) -> None:
        super().__init__(tables)
        self.kills = kills
        self.failures = failures
        #: framework -> (the inverse offers last sent, passes since they changed)
        self._sent: dict[FrameworkId, tuple[list[InverseOffer], int]] = {}
        self._kills_left = 0

    @timer("drains")
    def run_pass(self, ctx: Context, _rest: str) -> None:
        self._kills_left = MAX_KILLS_PER_PASS
        wanted: dict[FrameworkId, list[InverseOffer]] = {framework_id: [] for framework_id in self._sent}
        for agent in self.cluster.vacating.values():
            self._add_inverse_offers(ctx, agent, wanted)
            if (drain := agent.drain) is not None and agent.connected:
                self._vacate(ctx, agent)
                if ctx.now_us >= agent.deadline_us:
                    self._evict(ctx, agent, drain)
                self._finish(ctx, agent, drain)
        for framework_id, offers in wanted.items():
            self._send(ctx, framework_id, offers)
        if self.cluster.vacating or self._sent:
            self.timers.arm(ctx, "drains", PASS_US)

    def _handles_drains(self, framework_id: FrameworkId) -> bool:
        framework = self.cluster.frameworks.get(framework_id)
        return framework is not None and HANDLES_DRAINS in framework.info.labels

    def _is_last_out(self, framework_id: FrameworkId) -> bool:
        return self._handles_drains(framework_id) and self.cluster.frameworks[framework_id].is_on_every_host

    def _is_in_use(self, agent: AgentEntry) -> bool:
        """Whether a task may still need the host's own services. Before the agent has reported, that is not known."""
        others = (task for task in agent.tasks if not self._is_last_out(task.framework_id))
        return not agent.registered or any(task.state not in TERMINAL for task in others)

    def _evict(self, ctx: Context, agent: AgentEntry, drain: Drain) -> None:
        """Kill the tasks that no framework moves, and shut down their executors afterwards."""
        live = [task for task in agent.tasks if task.state not in TERMINAL]
        doomed = (task for task in live if drain.force or not self._handles_drains(task.framework_id))
        if agent.ledger is not None and not drain.force:
            # A backup of a volume could not run again elsewhere, so the drain waits for it, and for its sidecars.
            borrowers = {_main_task_of(task) for task in live if any(mount.borrowed for mount in task.summary.mounts)}
            doomed = (task for task in doomed if _main_task_of(task) not in borrowers)
        if self._is_in_use(agent):
            doomed = (task for task in doomed if not self._is_last_out(task.framework_id))
        due = (task for task in doomed if self.kills.would_hasten(task, drain.max_grace_ms))
        for task in islice(due, self._kills_left):
            self._kills_left -= 1
            if (task.framework_id, task.task_id) not in agent.kills:
                task.killed_by = DRAIN
                self.kills.kill(ctx, task, -1)
            # Only the agent knows the task's grace period, and a second kill can only shorten it.
            if drain.max_grace_ms >= 0:
                self.kills.kill(ctx, task, drain.max_grace_ms)
        busy = {(task.framework_id, task.executor_id) for task in live}
        for framework_id, executors in agent.executors.items():
            for executor_id in executors if drain.force or not self._handles_drains(framework_id) else ():
                if (framework_id, executor_id) not in busy:
                    ctx.send(agent.address, ShutdownExecutor(self.term.number, framework_id, executor_id))

    def _vacate(self, ctx: Context, agent: AgentEntry) -> None:
        """Have the agent warn its tasks and save their results. It is drained when it is empty and has done so."""
        is_empty = not agent.executors and all(task.state in TERMINAL for task in agent.tasks)
        if not is_empty:
            agent.emptied_us = 0
        elif not agent.emptied_us:
            agent.emptied_us = ctx.now_us

        if not (is_empty and agent.saves_results):
            self._set_drained(ctx, agent, is_drained=is_empty)
        if agent.saves_results and (agent.save_problem or agent.homes or not agent.drained):
            left_ms = max(0, agent.deadline_us - ctx.now_us) // 1_000
            ctx.send(agent.address, Vacate(self.term.number, left_ms, agent.emptied_us, agent.drain_since_us))

    @handles(Vacated, sender=Sender.AGENT)
    def on_vacated(self, ctx: Context, agent: AgentEntry, message: Vacated) -> None:
        if agent.drain is not None and 0 < message.emptied_us == agent.emptied_us:
            agent.save_problem = message.problem[:MAX_REASON_CHARS]
            agent.homes = message.homes
            self._set_drained(ctx, agent, is_drained=True)
            self._finish(ctx, agent, agent.drain)

    def _set_drained(self, ctx: Context, agent: AgentEntry, *, is_drained: bool) -> None:
        if is_drained != agent.drained:
            agent.drained = is_drained
            self.cluster.changes.note(("agent", agent.agent_id))
            earlier = [event.kind for event in self.journal.topics["cluster"] if event.agent_id == agent.agent_id]
            if is_drained and earlier[-1:] != ["agent-drained"]:  # a former leader may have recorded it
                self.journal.add(ctx, "agent-drained", "no task or executor is left", agent.agent_id)

    def _finish(self, ctx: Context, agent: AgentEntry, drain: Drain) -> None:
        """Remove a drained agent, if requested, once the frameworks have acknowledged the ends."""
        if not agent.drained or self.failures.is_busy(agent.agent_id):
            return
        awaited = (task.framework_id for task in agent.tasks)
        if any(not drain.force or self.cluster.frameworks[framework_id].is_active for framework_id in awaited):
            return
        if agent.down:
            ctx.send(agent.address, ShutdownAgent(MACHINE_DOWN, end_tasks=True))
            self.failures.mark_unreachable(ctx, agent.agent_id, "its machine is down for maintenance")
        elif drain.mark_gone and not at_stake(agent, drain.lose):
            self.failures.end_drain(ctx, agent.agent_id, "its drain is complete")

    def _add_inverse_offers(
        self, ctx: Context, agent: AgentEntry, wanted: dict[FrameworkId, list[InverseOffer]]
    ) -> None:
        answers = {}
        for framework_id in dict.fromkeys((*(used_by for used_by, _ in agent.used), *agent.executors)):
            draining = agent.drain is not None and self._handles_drains(framework_id)
            when = Unavailability(agent.deadline_us * 1_000) if draining else agent.unavailability
            if when is not None:
                info = agent.info
                overdue = draining and ctx.now_us >= agent.deadline_us
                is_in_use = draining and self._is_last_out(framework_id) and self._is_in_use(agent)
                offer = InverseOffer(
                    agent.agent_id, info.hostname, when, draining, overdue, info.address, info.http_port, is_in_use
                )
                wanted.setdefault(framework_id, []).append(offer)
                answers[framework_id] = ("UNKNOWN", ctx.now_us)
        answers |= {name: answer for name, answer in agent.answers.items() if name in self.cluster.frameworks}
        if answers != agent.answers:
            agent.answers = answers
            self.cluster.changes.note(("agent", agent.agent_id))

    def _send(self, ctx: Context, framework_id: FrameworkId, offers: list[InverseOffer]) -> None:
        before, passes = self._sent.pop(framework_id, ([], 0))
        passes = passes + 1 if offers == before else 0
        framework = self.cluster.frameworks.get(framework_id)
        if framework is not None and not framework.connected and self._handles_drains(framework_id):
            self._sent[framework_id] = (before, 0)  # when it returns, it must hear that a drain has ended meanwhile
        elif framework is not None and framework.connected and (offers or passes < EMPTY_PASSES):
            self._sent[framework_id] = (offers, passes)
            if passes % REPEAT_PASSES == 0:
                ctx.send(framework.address, InverseOffers(tuple(offers)))

    @handles(AnswerInverseOffer, sender=Sender.FRAMEWORK)
    def on_answer(self, ctx: Context, framework: FrameworkEntry, message: AnswerInverseOffer) -> None:
        agent = self.cluster.vacating.get(message.agent_id)
        if agent is not None and framework.framework_id in agent.answers:
            agent.answers[framework.framework_id] = ("ACCEPT" if message.accept else "DECLINE", ctx.now_us)
            self.cluster.changes.note(("agent", agent.agent_id))


class Hosts(TermPart):
    """The leader's part that stores cordons, drains and the maintenance schedule in the registry, and applies them to
    offers. `Drains` evicts the tasks.
    """

    def __init__(self, tables: TermTables, registry: RegistryClient, offers: Offers, quarantine: Quarantine) -> None:
        super().__init__(tables)
        self.registry = registry
        self.offers = offers
        self.quarantine = quarantine

    @handles(CordonAgent, UncordonAgent, ChangeMaintenance, sender=Sender.OPERATOR)
    def on_request(
        self, ctx: Context, sender: Address, message: CordonAgent | UncordonAgent | ChangeMaintenance
    ) -> None:
        """Propose the change, which the registry validates. The id keeps a late duplicate from undoing a newer one."""
        if not message.operation_id:
            self.replies.refuse(ctx, sender, message, "invalid", "operation_id is empty; give a unique id")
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
        """End the agent's quarantine or rest, and accept its fewer resources; none is in the registry. Returns whether
        that completes the request."""
        agent = self.cluster.agents.get(message.agent_id)
        if agent is None:
            return False

        is_suspect = message.agent_id in self.cluster.suspects
        if is_suspect:
            self.quarantine.release(ctx, message.agent_id, f"requested by '{ctx.principal}'")
        # The uncordon that ends a maintenance must not accept, unseen, what the host has lost in that maintenance.
        if agent.cordon is not None:
            return False

        awaits_operator = agent.connected and any(map(agent.has_condition, (FEWER_RESOURCES, CRASHES)))
        if awaits_operator:
            ctx.send(agent.address, AcceptResources(self.term.number))
        return is_suspect or awaits_operator

    @after_commit(SetCordon)
    def cordon_set(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        assert isinstance(operation.command, SetCordon)
        # The stored cordon may keep an earlier drain or reason, which the event must not credit to this request.
        requested = operation.command.cordon
        for record in committed.records:
            assert isinstance(record, AgentRecord)
            known = self.cluster.any_agent(record.agent_id)
            cordon = record.cordon
            if known is None or known.cordon == cordon:
                continue
            if isinstance(known, AgentEntry):
                known.cordon = cordon
                self.cluster.apply_schedule(known)
                self._offer_anew(ctx, known)
            else:
                self.cluster.inactive_agents[record.agent_id] = record
            if requested is None:
                kind = "agent-uncordoned"
            elif requested.drain:
                kind = "agent-draining"
            else:
                kind = "agent-cordoned"
            reason = f": {requested.reason}" if requested and requested.reason else ""
            self._report(ctx, kind, f"requested by '{operation.principal}'{reason}", record.agent_id)
        self.registry.answer_done(ctx, operation)

    @after_commit(SetMaintenance)
    def maintenance_set(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        command = operation.command
        (record,) = committed.records
        assert isinstance(command, SetMaintenance) and isinstance(record, MaintenanceRecord)
        if record.maintenance != self.cluster.schedule.maintenance:
            self.use_schedule(ctx, record)
            machines = command.machines or [machine for window in command.windows for machine in window.machines]
            names = ", ".join(machine.hostname or machine.ip for machine in machines) or "(no machines)"
            self._report(ctx, "maintenance-changed", f"requested by '{operation.principal}': {command.action} {names}")
        self.registry.answer_done(ctx, operation)

    @recovers(MaintenanceRecord)
    def use_schedule(self, ctx: Context, record: MaintenanceRecord) -> None:
        self.cluster.set_maintenance(record.maintenance)
        for agent in self.cluster.agents.values():
            if self.cluster.apply_schedule(agent):
                self._offer_anew(ctx, agent)

    def _offer_anew(self, ctx: Context, agent: AgentEntry) -> None:
        self.cluster.changes.note(("agent", agent.agent_id))
        self.timers.reset(ctx, "drains", 0)
        if agent.connected:
            self.scheduling.set_agent_active(agent.agent_id, agent.ready)
            self.offers.rescind(ctx, self.outstanding.of_agent(agent.agent_id), "maintenance")
            self.offers.schedule_allocation(ctx)

    def _report(self, ctx: Context, kind: str, cause: str, agent_id: str = "") -> None:
        ctx.log(kind.replace("-", "_"), agent=agent_id, text=cause)
        self.journal.add(ctx, kind, cause, agent_id)
