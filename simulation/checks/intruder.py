"""Authorization invariants: a hostile client cannot act for another user's framework or as an operator."""

from __future__ import annotations

from ...protocol.ids import FrameworkId, Principal, Role
from ...protocol.messages.agents import AcknowledgeUpdate, KillTask, RunTasks
from ...protocol.messages.base import Message
from ...protocol.messages.containers import FileData, ReadFile
from ...protocol.messages.listings import FileList, ListFiles
from ...protocol.messages.registry import AgentRecord, Committed, FrameworkRecord, WeightRecord
from ...protocol.messages.scheduler import (
    ExecutorLost,
    FromExecutor,
    Instruction,
    OperationResult,
    Subscribed,
    ToExecutor,
    Update,
)
from ...protocol.messages.values import FrameworkInfo
from ...protocol.ownership import may_act_for
from ..cluster.cluster import SimCluster
from ..cluster.intruder import INTRUDER, MARK, MARK_BYTES, MARK_NUMBER
from ..world.trace import Event
from .access import KnowsTheRules
from .base import ClusterInvariant


class NobodyActsForAnother(ClusterInvariant):
    """A framework never changes owner. A hostile client's requests do not affect other users, whether they reach the
    registry, an agent, an executor or another framework. The client receives no messages meant for others."""

    name = "nobody-acts-for-another"
    looks_at = (
        *(Committed, RunTasks, KillTask, AcknowledgeUpdate, ToExecutor, Instruction, OperationResult),
        *(Subscribed, Update, FromExecutor, ExecutorLost),
    )

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: framework -> its owner at admission
        self._owners: dict[FrameworkId, Principal] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Committed):
            # Only a master's own registry commits. The same message from another host is refused.
            for record in message.records if event.sender.startswith("/") else ():
                self._judge_record(record)
            return
        if message is None or not self.sim.clients.intruders:
            return
        framework = getattr(message, "framework_id", FrameworkId(""))
        owner = self._owners.get(framework, INTRUDER)
        here = self.sim.world.hosts[event.host].principal == INTRUDER
        if here and owner != INTRUDER:
            self.fail(f"{event.host} was told {type(message).__name__} of framework {framework}, which is {owner}'s")
        if not here and (owner != INTRUDER or not framework) and _is_marked(message) and self._is_obeyed(event):
            self.fail(f"{event.host} got {type(message).__name__} of framework {framework}, as an intruder wished")

    def _is_obeyed(self, event: Event) -> bool:
        """Whether the receiver trusts this event's sender. The intruder itself may send anything."""
        node = event.sender.rpartition("/")[0]
        source = self.sim.world.nodes.get(node)
        return source is None or self.sim.world.hosts[source].principal != INTRUDER

    def _judge_record(self, record: object) -> None:
        match record:
            case FrameworkRecord():
                name, principal = record.framework_id, record.info.principal
                owner = self._owners.setdefault(name, principal)
                if principal != owner:
                    self.fail(f"framework {name} was {owner}'s and is {principal}'s now")
                if record.removed and record.outcome == MARK and owner != INTRUDER:
                    self.fail(f"framework {name} of {owner} was ended by an intruder")
            case WeightRecord(weight_milli=weight) if weight == MARK_NUMBER:
                self.fail(f"an intruder has weighed role {record.role}")
            case AgentRecord(state="gone") if self.sim.clients.intruders:
                machine = next((agent for agent in self.sim.agents if agent.agent_id == record.agent_id), None)
                if machine is not None and not machine.host.gone:
                    self.fail(f"{machine.name} was marked gone by an intruder")
            case _:
                pass


def _is_marked(message: Message) -> bool:
    match message:
        case RunTasks():
            return any(task.task_id.startswith(MARK) for task in message.tasks)
        case KillTask():
            return message.grace_ms == MARK_NUMBER
        case AcknowledgeUpdate():
            return message.update_id.startswith(MARK)
        case ToExecutor() | Instruction() | OperationResult():
            return message.data == MARK_BYTES
        case _:
            return False


class SandboxesArePrivate(KnowsTheRules):
    """Only a framework's owner, its team and operators receive files and listings of its sandboxes. An owner that has
    lost the framework's role does not, once the agent has the latest table."""

    name = "sandboxes-are-private"
    looks_at = (*KnowsTheRules.looks_at, RunTasks, ReadFile, ListFiles, FileData, FileList)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._infos: dict[FrameworkId, FrameworkInfo] = {}
        #: framework -> the named roles that it has had at every launch
        self._roles: dict[FrameworkId, set[Role]] = {}
        #: (host, operation) of the requests that must be refused
        self._forbidden: set[tuple[str, str]] = set()

    def look(self, event: Event) -> None:
        super().look(event)
        message, source = event.message, self.sim.world.nodes.get(event.sender.rpartition("/")[0], "")
        if isinstance(message, RunTasks) and self.sim.is_master(source):
            self._infos[message.framework_id] = message.framework
            roles = set(message.framework.roles) - {Role("*")}
            self._roles.setdefault(message.framework_id, roles).intersection_update(roles)
        elif isinstance(message, ReadFile | ListFiles) and source:
            asker = Principal(self.sim.world.hosts[source].principal)
            is_executor = asker == f"executor:{message.container_id}"
            info = self._infos.get(message.framework_id, FrameworkInfo("", principal=asker))
            is_granted = self.is_in_team(asker, info) or self.has(asker, "exec")
            is_former = asker == info.principal and self._has_lost_role(asker, message.framework_id, event.host)
            if is_former or not (is_executor or may_act_for(info.principal, asker) or is_granted):
                self._forbidden.add((source, message.operation_id))
        elif (
            isinstance(message, FileData | FileList)
            and (event.host, message.operation_id) in self._forbidden
            and self.agent_on(source)
        ):
            self.fail(f"{event.host} got {type(message).__name__} of another principal's or role's sandbox")

    def _has_lost_role(self, owner: str, framework_id: FrameworkId, host: str) -> bool:
        latest, roles, agent = len(self.tables) - 1, sorted(self._roles.get(framework_id, ())), self.agent_on(host)
        if not (roles and agent and agent.up and agent.actor.workload.access.table == self.tables[latest]):
            return False
        is_granted = self.has_roles(owner, roles, latest) or self.has(owner, "exec", latest)
        return self.is_restricted(owner, latest) and not is_granted


INTRUSION: tuple[type[ClusterInvariant], ...] = (NobodyActsForAnother,)
"""The invariants that the simulated intruder's requests exercise."""
