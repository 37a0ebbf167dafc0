"""A preemption or hold that is under way (preemption.py), and the ending of its victims."""

from __future__ import annotations

from collections import deque

import msgspec

from ...protocol.ids import AgentId
from ...protocol.messages.agents import ShutdownExecutor
from ...protocol.ownership import PREEMPTION
from ..actor import Context
from ..allocator.agent_pool import AgentPool, Claim
from ..allocator.nodes import RoleMember
from ..allocator.state import AllocatorState
from ..master_parts.kills import Kills
from ..master_parts.offers import Offers
from ..master_parts.tables.entries import ExecutorEntry, TaskEntry
from ..master_parts.tables.term_tables import TermTables
from .victims import Holding, has_not_ended, is_ending, tasks_of

VICTIMS_PER_PASS = 2_000
"""The victims of one effort that a pass asks to end. More would delay the leader's heartbeats."""

Owner = tuple[str, str, bool]
"""Who pauses after an effort: a principal and a role, or for a hold a team and no role; and whether it is a hold."""


class Effort(msgspec.Struct, eq=False):
    """The claims of one plan."""

    client: RoleMember
    owner: Owner
    is_hold: bool
    began_us: int
    deadline_us: int
    #: the client's `accepts` at the beginning
    accepts: int
    claims: dict[AgentPool, Claim] = {}
    #: the tasks and executors that have not ended yet, with their agents
    victims: list[tuple[AgentId, Holding]] = []
    #: those that were not yet asked to end
    unasked: deque[tuple[AgentId, Holding]] = msgspec.field(default_factory=deque)
    #: whether the victims were told to end at once
    is_forced: bool = False

    @classmethod
    def begin(cls, client: RoleMember, owner: Owner, now_us: int, timeout_us: int) -> Effort:
        return cls(client, owner, owner[2], now_us, now_us + timeout_us, client.accepts)

    def exceeds_a_limit(self, state: AllocatorState) -> bool:
        """Whether the held resources and the consumption of the role are together above a limit. Limits do
        not count holds, so other frameworks may have used the room since the plan."""
        account = self.client.account
        if account is None or len(account.chain) == 1:
            return False
        kept = [tuple(map(min, claim.vector, pool.unreserved_vector())) for pool, claim in self.claims.items()]
        for meter in account.meters:
            held = sum(vector[meter.place] for vector in kept)
            if held and any(outer.consumed + held > outer.limit for outer in meter.chain[1:]):
                return True
        return False


class Evictions:
    """Ends the victims of preemptions: first with their grace periods, and then at once."""

    def __init__(self, tables: TermTables, state: AllocatorState, offers: Offers, kills: Kills) -> None:
        self.tables = tables
        self.cluster = tables.cluster
        self.state = state
        self.offers = offers
        self.kills = kills

    def begin(self, ctx: Context, effort: Effort, agent_id: AgentId, victim: Holding) -> None:
        """Take back an offer, or make a task or an executor a victim, for the next calls of `ask`."""
        if isinstance(victim.subject, str):
            self.offers.rescind(ctx, [victim.subject], "quota")
            return
        effort.unasked.append((agent_id, victim))
        effort.victims.append((agent_id, victim))
        # A sidecar should end with its main task. One that only has a sidecar's name is killed at the limit.
        effort.victims += ((agent_id, Holding(victim.client, one, (), ())) for one in victim.sidecars)

    def ask(self, ctx: Context, effort: Effort) -> None:
        """Ask the next `VICTIMS_PER_PASS` victims to end, each executor with its tasks."""
        for _ in range(min(len(effort.unasked), VICTIMS_PER_PASS)):
            agent_id, victim = effort.unasked.popleft()
            if agent_id in self.cluster.agents and victim.client.framework_id in self.state.frameworks:
                self._ask(ctx, effort, agent_id, victim)

    def _ask(self, ctx: Context, effort: Effort, agent_id: AgentId, victim: Holding) -> None:
        subject, framework_id, agent = victim.subject, victim.client.framework_id, self.cluster.agents[agent_id]
        assert not isinstance(subject, str)
        if isinstance(subject, ExecutorEntry) and not subject.held:  # its id may be a new executor's by now
            return
        outranks = self.state.outranks(effort.client, victim.client)
        why = "has a higher priority" if outranks else "is guaranteed"
        is_seen = self.cluster.access.may_see_role(self.state.frameworks[framework_id].principal, effort.client.role)
        whose = f"in role '{effort.client.role}'" if is_seen else "of another team"
        cause = f"for a task {whose} that {why}"
        for task in tasks_of(agent, framework_id, subject):
            if task.is_live and not is_ending(agent, task):
                self.tables.journal.add(ctx, "task-preempted", cause, agent_id, framework_id, task.task_id)
                ctx.log("task_preempted", task=task.task_id, framework=framework_id, by=effort.client.framework_id)
                task.killed_by = PREEMPTION
                self.kills.kill(ctx, task, -1)
        if isinstance(subject, ExecutorEntry):
            subject.preempted_until_us = effort.deadline_us
            ctx.send(agent.address, ShutdownExecutor(self.tables.term.number, framework_id, subject.info.executor_id))
            return
        # The victim may have finished already, and any task of its queue may have the resources by now.
        for task in (one for first in (subject, *victim.sidecars) for one in first.queue if one.is_live):
            effort.victims.append((agent_id, Holding(victim.client, task, (), ())))
            if not is_ending(agent, task):
                task.killed_by = PREEMPTION
                self.kills.kill(ctx, task, -1)

    def follow(self, ctx: Context, effort: Effort) -> None:
        """Forget the victims that have ended. When the longest grace period is over, end the others at once, whatever
        delays they have asked for. A custom executor that keeps its task is killed."""
        effort.victims = [one for one in effort.victims if has_not_ended(one[1].subject)]
        limit_us = effort.began_us + self.tables.settings.preemption_max_grace_ms * 1_000
        if effort.is_forced or effort.unasked or ctx.now_us < limit_us:
            return
        effort.is_forced = True
        for agent_id, (client, subject, *_) in effort.victims:
            agent = self.cluster.agents.get(agent_id)
            if agent is None or not agent.connected or isinstance(subject, str):
                continue
            if isinstance(subject, TaskEntry) and not subject.executor_id:
                self.kills.kill(ctx, subject, 0)
            else:
                name = subject.executor_id if isinstance(subject, TaskEntry) else subject.info.executor_id
                ctx.send(agent.address, ShutdownExecutor(self.tables.term.number, client.framework_id, name, True))
