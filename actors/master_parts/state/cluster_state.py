"""The leader's cluster state: agents, frameworks, tasks, executors, and the resources that they hold.

Rule 1: the resources of a task or executor count in its agent's `used` from when it is added until they are released,
and a release is counted once. Rule 2: the core is notified of releases in `flush`, summed over the turn, and of
everything else at once. `consistency.py` checks both.
"""

from collections import Counter
from collections.abc import Iterable

from mesos_actor.actors.composition import Composition
from mesos_actor.actors.master_parts.scheduling import HostSpec, SchedulerCore
from mesos_actor.actors.master_parts.state.audit_log import AuditLog
from mesos_actor.actors.master_parts.state.change_log import ChangeLog
from mesos_actor.actors.master_parts.state.completed import CompletedTable
from mesos_actor.actors.master_parts.state.entries import (
    AgentEntry,
    ExecutorEntry,
    FrameworkEntry,
    PrincipalUsage,
    TaskEntry,
    update_bytes,
)
from mesos_actor.actors.master_parts.state.framework_index import FrameworkIndex
from mesos_actor.actors.master_parts.state.host_kinds import HostKinds
from mesos_actor.actors.master_parts.state.key_table import KeyTable
from mesos_actor.actors.master_parts.state.maintenance_schedule import MaintenanceSchedule
from mesos_actor.actors.master_parts.state.master_process import MasterProcess
from mesos_actor.actors.master_parts.state.pauses import PauseTable
from mesos_actor.actors.master_parts.state.preferences import preferences_of
from mesos_actor.actors.master_parts.state.restore import RestoreState
from mesos_actor.actors.master_parts.state.secret_store import SecretStore
from mesos_actor.actors.master_parts.state.slow_hosts import HostSpeeds
from mesos_actor.actors.master_parts.state.suspects import Suspect
from mesos_actor.actors.master_parts.state.time_limits import TimeLimitTable, withheld_constraints
from mesos_actor.actors.master_parts.state.unreachable_tasks import UnreachableTasks
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.actors.task_history import note
from mesos_actor.protocol import releases
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.decoded_size import decoded_bytes
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ExecutorId,
    FrameworkId,
    Node,
    OperationId,
    Principal,
    Role,
    TaskId,
    is_sidecar,
    node_of,
)
from mesos_actor.protocol.labels import labels_error
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.health import DISK_HANGS, LAUNCHER, OBSTACLES
from mesos_actor.protocol.messages.hosts import HOST_STOPS, Maintenance
from mesos_actor.protocol.messages.jobs import (
    SubmitJob,
    claimed_properties,
    is_batch,
)
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.messages.registry import AgentRecord, FrameworkRecord, GoneAgentsRecord
from mesos_actor.protocol.messages.scheduler import Subscribe
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.protocol.priorities import EXCLUSIVE_LABEL
from mesos_actor.protocol.resources.bundle import Resources, total
from mesos_actor.protocol.task_state import TERMINAL, Reason, TaskState

MAX_KILLS = 10_000
"""Limit on pending kills of still unknown tasks on a silent agent. Further ones are dropped: the framework retries."""
MAX_MAIL = 4
"""The most messages that wait for the scheduler of a dormant job. The senders of further ones repeat them."""
MAX_MAILED_STATUSES = 2 * MAX_FEW
"""The most status updates from the master itself that wait for the scheduler of a dormant job. Reconciliation tells the
rest, but without their causes.
"""
type Key = tuple[FrameworkId, AgentId, Role]
MAX_LONGEST_RUNS = 10_000
"""The most principals whose longest task is remembered. The planner takes any other for a newcomer."""


class ClusterState:
    """The leader's tables of agents, frameworks, tasks and executors, and of the resources that they hold. Every lookup
    is a dictionary lookup.
    """

    def __init__(
        self,
        settings: MasterSettings,
        scheduling: SchedulerCore,
        process: MasterProcess,
        composition: Composition,
        changes: ChangeLog,
    ) -> None:
        self.settings = settings
        self.scheduling = scheduling
        self.changes = changes
        self.composition = composition
        self.agents: dict[AgentId, AgentEntry] = {}
        self.host_kinds = HostKinds()
        #: unreachable and gone agents
        self.inactive_agents: dict[AgentId, AgentRecord] = {}
        self.gone_agents = GoneAgentsRecord()
        #: agent -> its unreachable tasks, which are also in their frameworks' `unreachable`
        self.unreachable_on: dict[AgentId, dict[TaskEntry, None]] = {}
        #: unreachable tasks from an earlier term, known to this leader only through their frameworks
        self.awaited = UnreachableTasks()
        self.frameworks: dict[FrameworkId, FrameworkEntry] = {}
        self.removed: dict[FrameworkId, FrameworkRecord] = {}
        self.failures = process.failures
        self.restore = RestoreState()
        #: those of `frameworks` that a restored registry lacks (membership/restores.py)
        self.orphans: dict[FrameworkId, FrameworkEntry] = {}
        #: `ClusterRecord.release`
        self.finished_release = str(releases.THIS)
        #: As in Followers.
        self.follower_releases: dict[str, str] = {}
        #: agent -> until when its ends from before the restore are awaited (membership/earlier_ends.py)
        self.recalling: dict[AgentId, int] = {}
        #: agent -> the removed frameworks whose tasks still use their grace periods there
        self.stopping: dict[AgentId, set[FrameworkId]] = {}
        #: the submitted services
        self.services: set[FrameworkId] = set()
        #: agent -> its tasks that say they are exclusive
        self.exclusive_tasks: dict[AgentId, dict[TaskEntry, None]] = {}
        #: the frameworks that have subscribed, ended, or been woken by this handler, for the event `framework_changed`
        self.changed_frameworks: dict[FrameworkEntry, None] = {}
        #: role -> the number of its live frameworks
        self.role_members: Counter[Role] = Counter()
        self.batch_count = 0
        self.task_count = 0
        #: (the principal of its process, the mailbox of an assigned scheduler) -> its job's owner
        self.scheduler_owners: dict[tuple[Principal, Address], Principal] = {}
        #: agents that have not reported their tasks yet
        self.not_reregistered: dict[AgentId, None] = {}
        self.completed = CompletedTable(settings, self.frameworks, changes)
        self.access = Access()
        self.usages: dict[Principal, PrincipalUsage] = {}
        #: principal -> the duration of the longest task that it has finished; the latest to finish one is last
        self.longest_runs_us: dict[str, int] = {}
        self.audit = AuditLog()
        self.secrets = SecretStore(process.cluster_keys)
        self.keys = KeyTable(process.key_files(), self._roles_of)
        self.weights: dict[Role, int] = {}
        self.quotas: dict[Role, Quota] = {}
        self.time_limits = TimeLimitTable(self.agents, scheduling.state.matching)
        scheduling.state.matching.keep_also(lambda: withheld_constraints(self.frameworks.values()))

        # Indexes of `agents` and `frameworks`. A dictionary without values is a set that keeps its order, which a
        # simulation needs in order to repeat itself.
        self.agent_at: dict[Address, AgentEntry] = {}
        self.framework_at: dict[Address, FrameworkEntry] = {}
        self.agents_on: dict[Node, dict[AgentEntry, None]] = {}
        self.frameworks_on: dict[Node, dict[FrameworkEntry, None]] = {}
        self.frameworks_of: dict[Principal, dict[FrameworkEntry, None]] = {}
        self.framework_index = FrameworkIndex()
        #: `RegisterAgent.registration` -> the agent
        self.agent_with: dict[str, AgentEntry] = {}
        self._executor_agents: dict[FrameworkId, dict[AgentId, None]] = {}

        #: what was released since the last flush
        self.unflushed: dict[Key, list[Resources]] = {}
        self.last_number = 0
        #: whether an agent has had operations in this term; reservations can make offers and rows large
        self.has_ledgers = False
        self.schedule = MaintenanceSchedule(Maintenance())
        #: agents that are draining or in the maintenance schedule
        self.vacating: dict[AgentId, AgentEntry] = {}
        #: those of `agents` that are ephemeral
        self.ephemeral: dict[AgentId, AgentEntry] = {}
        #: agents whose latest tasks failed quickly, and the frameworks to which each is not offered for that reason
        self.suspects: dict[AgentId, Suspect] = {}
        self.withheld: dict[AgentId, frozenset[FrameworkId]] = {}
        self.pauses = PauseTable()
        #: the agents that cannot start some frameworks' tasks (`find_obstacle`)
        self.impaired: set[AgentId] = set()
        self.speeds = HostSpeeds()
        #: the condition, HOST_STOPS, LAUNCHER or DISK_HANGS, with which an agent's last absence began in this term
        self.absences: dict[AgentId, str] = {}

    def next_number(self) -> int:
        self.last_number += 1
        return self.last_number

    # -- agents

    def admit_agent(self, record: AgentRecord) -> AgentEntry:
        """Add an agent that is in the registry but has not reported its tasks. An existing entry gets the new info."""
        self.inactive_agents.pop(record.agent_id, None)
        entry = self.agents.get(record.agent_id)
        if entry is None:
            entry = AgentEntry(self.next_number(), record.agent_id, record.info, record.registration, record.cordon)
            self.agents[record.agent_id] = entry
            self.agent_with[record.registration] = entry
            self.not_reregistered[record.agent_id] = None

        entry.info = record.info
        entry.key_id = record.key_id
        entry.admitted_us = record.since_us
        self.host_kinds.put(entry.agent_id, entry.info)
        self.scheduling.describe_host(HostSpec.of(entry.agent_id, entry.info))
        if entry.info.ephemeral:
            self.ephemeral[entry.agent_id] = entry
        self.apply_schedule(entry)
        self.changes.note(("agent", record.agent_id))
        return entry

    def why_withheld(self, framework_id: FrameworkId, agent_id: AgentId) -> str:
        """Return why the agent is not offered to this framework, although it is to others; empty if it is."""
        if framework_id in self.withheld.get(agent_id, ()):
            return "the job's tasks fail on this host"
        return self.pauses.avoided.get(framework_id, {}).get(agent_id) or self.find_obstacle(framework_id, agent_id)

    def find_obstacle(self, framework_id: FrameworkId, agent_id: AgentId) -> str:
        """Return why the agent cannot start the framework's tasks, such as one of its OBSTACLES; empty if it can."""
        framework = self.frameworks.get(framework_id) if agent_id in self.impaired else None
        if framework is None:
            return ""

        agent = self.agents[agent_id]
        for kind, image_types in framework.obstacles.items():
            if agent.has_condition(kind) and agent.image_types in image_types:
                return OBSTACLES[kind]
        return ""

    def update_impaired(self, entry: AgentEntry) -> None:
        """Follow a change of the agent's conditions."""
        if any(map(entry.has_condition, OBSTACLES)):
            self.impaired.add(entry.agent_id)
        else:
            self.impaired.discard(entry.agent_id)

    def any_agent(self, agent_id: AgentId) -> AgentEntry | AgentRecord | None:
        """Return the agent in any state, or None if it is unknown."""
        return self.agents.get(agent_id) or self.inactive_agents.get(agent_id)

    def is_gone(self, agent_id: AgentId) -> bool:
        """Whether the agent was removed for good, however long ago."""
        record = self.inactive_agents.get(agent_id)
        return self.gone_agents.has(agent_id) if record is None else record.state == "gone"

    def set_maintenance(self, maintenance: Maintenance) -> None:
        """Replace the schedule. The caller applies it to each agent."""
        self.schedule = MaintenanceSchedule(maintenance)
        self.changes.note(("master",))

    def apply_schedule(self, entry: AgentEntry) -> bool:
        """Update what follows from the schedule and the agent's cordon. Returns whether its maintenance has changed."""
        unavailability = self.schedule.unavailability_of(entry.info)
        is_down = self.schedule.is_down(entry.info)
        changed = unavailability != entry.unavailability or is_down != entry.down
        entry.unavailability = unavailability
        entry.down = is_down
        if entry.drain is None:
            entry.drained = False
            entry.emptied_us = 0
            entry.save_problem = ""

        if entry.drain or entry.unavailability:
            self.vacating[entry.agent_id] = entry
        else:
            self.vacating.pop(entry.agent_id, None)

        # The frameworks' answers were about the earlier plan, and say nothing about this one.
        if changed or entry.agent_id not in self.vacating:
            entry.answers.clear()
        return changed

    def connect_agent(self, entry: AgentEntry, address: Address) -> None:
        """Bind the agent to `address`, replacing any other agent there."""
        self._unbind_agent(entry)
        former = self.agent_at.get(address)
        if former is not None:
            self._unbind_agent(former)
            former.connected = False
            self.changes.note(("agent", former.agent_id))

        entry.address = address
        entry.connected = True
        self.agent_at[address] = entry
        self.agents_on.setdefault(node_of(address), {})[entry] = None
        self.changes.note(("agent", entry.agent_id))

    def _unbind_agent(self, entry: AgentEntry) -> None:
        if self.agent_at.get(entry.address) is entry:
            del self.agent_at[entry.address]
        _discard(self.agents_on, node_of(entry.address), entry)
        entry.address = Address("")

    @property
    def is_upgrade_finished(self) -> bool:
        """Whether the additions of this release may be stored."""
        return releases.parse_release(self.finished_release) >= releases.THIS

    def addition_error(self, message: SubmitJob | Instruct | Subscribe) -> str:
        """Why the job in the message must not be stored before the upgrade is finished; empty if it may."""
        release = releases.parse_release(message.release)
        return releases.addition_error(message.addition, release, self.finished_release) or ""

    def is_any_connected(self, agent_ids: Iterable[AgentId]) -> bool:
        """Whether one of these agents is connected."""
        return any(agent_id in self.agents and self.agents[agent_id].connected for agent_id in agent_ids)

    def awaits_hosts_after_restore(self, now_us: int) -> bool:
        """Whether nothing is offered, because a restored registry has agents that may still come."""
        return bool(self.not_reregistered) and self.restore.is_recent(now_us, self.settings)

    def forget_agent(self, entry: AgentEntry, record: AgentRecord | None) -> None:
        """Remove an agent that is unreachable or gone (`record`), or has left. Its tasks must be removed first."""
        assert not entry.tasks
        self.wake_for_missing_tasks(entry)
        self._unbind_agent(entry)
        entry.connected = False
        del self.agents[entry.agent_id]
        self.host_kinds.drop(entry.agent_id)
        self.pop_stopping(entry.agent_id)
        self.impaired.discard(entry.agent_id)
        self.speeds.forget(entry.agent_id)
        self.absences = {name: kind for name, kind in self.absences.items() if name in self.inactive_agents}
        self.absences.pop(entry.agent_id, None)
        for kind in filter(entry.has_condition, (LAUNCHER, HOST_STOPS, DISK_HANGS)):
            self.absences[entry.agent_id] = kind
        self.vacating.pop(entry.agent_id, None)
        self.ephemeral.pop(entry.agent_id, None)
        self.not_reregistered.pop(entry.agent_id, None)
        if self.agent_with.get(entry.registration) is entry:
            del self.agent_with[entry.registration]
        if record is not None:
            self.inactive_agents[entry.agent_id] = record
        self.changes.note(("agent", entry.agent_id))

        # The scheduler core forgets the whole agent, and must not be told of its releases afterwards.
        for framework_id, agent_id, role in list(self.unflushed):
            if agent_id == entry.agent_id:
                del self.unflushed[framework_id, agent_id, role]
        entry.used = {}
        self.scheduling.remove_agent(entry.agent_id)

    def in_use(self, entry: AgentEntry) -> Resources:
        return total(entry.used.values())

    # -- frameworks

    def admit_framework(self, record: FrameworkRecord) -> FrameworkEntry:
        """Add a framework. It gets no offers until it connects."""
        entry = self.frameworks.get(record.framework_id)
        if entry is None:
            limit = self.settings.max_completed_tasks_per_framework
            entry = FrameworkEntry.of(self.next_number(), record, limit)
            # Holders of the cluster's key have no limits per principal, so their tasks need not be measured.
            if record.info.principal not in TRUSTED:
                entry.usage = self.usages.setdefault(record.info.principal, PrincipalUsage())
            self.frameworks[record.framework_id] = entry
            self.role_members.update(entry.info.roles)
            self.batch_count += is_batch(entry.job)
            if entry.job is not None and entry.job.properties.has_service_instances:
                self.services.add(entry.framework_id)
            self.scheduling.add_framework(entry.framework_id, record.info.roles, ())
            self.scheduling.set_framework_active(entry.framework_id, active=False)
            self.frameworks_of.setdefault(record.info.principal, {})[entry] = None
            self.set_info(entry, record.info)
            self.changes.note(("framework", entry.framework_id))
        return entry

    def _roles_of(self, framework_id: str) -> tuple[str, ...]:
        framework = self.frameworks.get(FrameworkId(framework_id))
        return () if framework is None else framework.info.roles

    def set_info(self, entry: FrameworkEntry, info: FrameworkInfo) -> None:
        """Replace a framework's info, and tell the scheduler core what its labels ask for."""
        entry.label_error = labels_error(info.labels) or ""
        self._leave_roles(entry)
        self.role_members.update(info.roles)
        entry.info = info
        self.framework_index.put(entry.framework_id, info)
        self.scheduling.set_preferences(entry.framework_id, preferences_of(entry, self.may_fix_ports(entry.info)))

    def refresh_preferences(self, entry: FrameworkEntry) -> None:
        """Tell the scheduler core if a new access table has changed what the framework may do."""
        known = self.scheduling.state.frameworks[entry.framework_id].preferences
        if known.may_use_unlisted_ports != self.may_fix_ports(entry.info):
            self.scheduling.set_preferences(entry.framework_id, preferences_of(entry, self.may_fix_ports(entry.info)))

    def may_fix_ports(self, info: FrameworkInfo) -> bool:
        """Whether it is a job that may take ports outside the agents' resources. A team could block the host's."""
        if not claimed_properties(info.labels).may_fix_ports:
            return False
        return not self.access.enforced or self.access.has(info.principal, "all")

    def change_owner(self, entry: FrameworkEntry, info: FrameworkInfo) -> None:
        """Move a disconnected job, which has no executors, from one client key to that of `info`."""
        former = self.usages[entry.info.principal]
        entry.usage = self.usages.setdefault(info.principal, PrincipalUsage())
        for task in entry.tasks.values():
            for usage, sign in ((former, -1), (entry.usage, 1)):
                usage.tasks += sign
                usage.task_bytes += sign * task.size_bytes
                usage.update_bytes += sign * sum(map(update_bytes, task.waiting))
        entry.usage.past_bytes += former.past_bytes  # an upper bound, which the next trimming corrects

        _discard(self.frameworks_of, entry.info.principal, entry)
        self.frameworks_of.setdefault(info.principal, {})[entry] = None
        entry.operation_id = OperationId("")
        self.set_info(entry, info)
        self.changes.note(("framework", entry.framework_id))

    def _leave_roles(self, entry: FrameworkEntry) -> None:
        for role in entry.info.roles:
            self.role_members[role] -= 1
            if not self.role_members[role]:
                del self.role_members[role]

    def connect_framework(self, entry: FrameworkEntry, address: Address) -> None:
        self.disconnect_framework(entry)
        entry.address = address
        entry.connected = True
        entry.deadline_us = 0
        entry.is_at_fault = False
        self.changed_frameworks[entry] = None
        self.framework_at[address] = entry
        self.frameworks_on.setdefault(node_of(address), {})[entry] = None
        self.changes.note(("framework", entry.framework_id))

    def disconnect_framework(self, entry: FrameworkEntry) -> None:
        if self.framework_at.get(entry.address) is entry:
            del self.framework_at[entry.address]
        _discard(self.frameworks_on, node_of(entry.address), entry)
        entry.address = Address("")
        entry.connected = False
        entry.is_dormant = False
        entry.mail = ()
        self.changes.note(("framework", entry.framework_id))
        self.composition.emit("framework_state_changed", entry.framework_id)

    def wake(self, entry: FrameworkEntry) -> None:
        """Ask for the job's scheduler, if the job is dormant."""
        if entry.is_dormant:
            self.changed_frameworks[entry] = None

    def post(self, entry: FrameworkEntry, message: Message, max_mail: int = MAX_MAIL) -> bool:
        """Wake a dormant job, and keep a message for its scheduler. Returns False if there is no space for that."""
        self.wake(entry)
        if len(entry.mail) >= max_mail:
            return False
        entry.mail += (message,)
        return True

    def wake_for_missing_tasks(self, agent: AgentEntry) -> None:
        """Wake the jobs whose tasks the agent was to report. Call this when it has reported all, or never will."""
        for framework_id, _ in agent.expected_tasks:
            if framework_id in self.frameworks:
                self.wake(self.frameworks[framework_id])
        agent.expected_tasks.clear()

    def pop_stopping(self, agent_id: AgentId) -> set[FrameworkId]:
        """Remove and return an agent's entry in `stopping`."""
        stopping = self.stopping.pop(agent_id, set())
        for framework_id in sorted(stopping):
            self.composition.emit("framework_state_changed", framework_id)
        return stopping

    def agents_of(self, entry: FrameworkEntry) -> list[AgentEntry]:
        """Return the agents with tasks or executors of the framework, oldest first, without visiting the others."""
        ids = {*self._executor_agents.get(entry.framework_id, ()), *(task.agent_id for task in entry.tasks.values())}
        return sorted(filter(None, map(self.agents.get, ids)), key=lambda agent: agent.number)

    def forget_framework(self, entry: FrameworkEntry, record: FrameworkRecord) -> None:
        """Remove a framework. Its tasks and executors must be removed from their agents first."""
        assert not entry.tasks
        self.disconnect_framework(entry)
        for task_id in list(entry.unreachable):
            self.pop_unreachable(entry, task_id)

        del self.frameworks[entry.framework_id]
        self.orphans.pop(entry.framework_id, None)
        self.failures.suspended.pop(entry.framework_id, None)
        self._leave_roles(entry)
        self.batch_count -= is_batch(entry.job)
        self.services.discard(entry.framework_id)
        self.changed_frameworks[entry] = None
        _discard(self.frameworks_of, entry.info.principal, entry)
        self.removed[entry.framework_id] = record
        self.framework_index.put_ended(record)
        entry.unregistered_us = record.since_us
        entry.job = None
        self.completed.add_framework(entry, self.access)

        # The scheduler core must get the framework's resources back while it still knows the framework.
        self.flush()
        self.scheduling.remove_framework(entry.framework_id)

    def forget_unused_usages(self) -> None:
        """Drop the `usages` of the principals of which no framework is left, live or completed."""
        in_use = {framework.usage for framework in (*self.frameworks.values(), *self.completed.frameworks)}
        self.usages = {principal: usage for principal, usage in self.usages.items() if usage in in_use}

    # -- tasks

    def add_task(self, framework: FrameworkEntry, agent: AgentEntry, task: TaskEntry) -> None:
        """Add a task to its framework and agent. Its resources are counted separately, by `hold`."""
        # Equal tasks share one object, to save memory.
        if task.resources == framework.last_resources:
            task.resources = framework.last_resources

        framework.last_resources = task.resources
        self.task_count += task.task_id not in framework.tasks
        framework.tasks[task.task_id] = task
        agent.tasks[task] = None
        if framework.is_dormant or agent.expected_tasks:
            self._wake_unless_expected(framework, agent, task)
        if task.summary.unlisted_ports:
            agent.port_holders[task] = None
        if EXCLUSIVE_LABEL in task.summary.labels:
            self.exclusive_tasks.setdefault(agent.agent_id, {})[task] = None
        if task.framework_id in self.services and task.state in TERMINAL:
            self.composition.emit("instance_ended", task)

        agent.revision += 1
        self.changes.note(task)
        if framework.usage is not None:
            framework.usage.tasks += 1
            framework.usage.measure(task)

    def _wake_unless_expected(self, framework: FrameworkEntry, agent: AgentEntry, task: TaskEntry) -> None:
        """Wake a dormant job for a task that it does not expect: one from a lost agent, or newer than a restored
        backup.
        """
        key = (task.framework_id, task.task_id)
        is_expected = key in agent.expected_tasks or is_sidecar(task.task_id)
        agent.expected_tasks.pop(key, None)
        if not is_expected or task.state is not TaskState.RUNNING:
            self.wake(framework)

    def hold(self, agent: AgentEntry, framework: FrameworkId, role: Role, resources: Resources) -> None:
        """Count `resources` as used. The caller marks the tasks and executors that use them as `held`."""
        agent.revision += 1
        key = (framework, role)
        if key in agent.used:
            agent.used[key] += resources
        else:
            agent.used[key] = resources

    def release(self, agent: AgentId, holder: TaskEntry | ExecutorEntry, framework: FrameworkId) -> None:
        """Free the resources of a task or executor at the next flush, if it holds any and no queued task takes them."""
        if not holder.held:
            return
        holder.held = False
        self.revise(agent)

        if isinstance(holder, TaskEntry):
            if framework in self.services and holder.state in TERMINAL:
                self.composition.emit("instance_ended", holder)
            resources = holder.resources
            if holder.queue:
                successor = holder.pass_on(self.agents.get(agent))
                if successor is not None:
                    self.changes.note(successor)
                    return
        else:
            resources = holder.info.resources

        if resources:
            self.unflushed.setdefault((framework, agent, holder.role), []).append(resources)

    def revise(self, agent_id: AgentId) -> None:
        """Note that a task on the agent has changed, so that plans read the agent anew."""
        agent = self.agents.get(agent_id)
        if agent is not None:
            agent.revision += 1

    def flush(self) -> None:
        """Tell the scheduler core what was released since the last time."""
        if not self.unflushed:
            return

        freed = self.unflushed
        self.unflushed = {}
        for (framework_id, agent_id, role), bundles in freed.items():
            agent = self.agents.get(agent_id)
            if agent is None:
                continue

            released = bundles[0] if len(bundles) == 1 else total(bundles)
            recovered = agent.give_back((framework_id, role), released)
            if recovered:
                self.scheduling.recover(framework_id, agent_id, role, recovered, were_used=True)

    def change(self, task: TaskEntry, state: TaskState, now_us: int, reason: str, message: str) -> bool:
        """Apply a valid state transition. Returns True if the task has just ended or become unreachable."""
        task.state = state
        note(task.history, now_us, state, reason, message)
        self.changes.note(task)
        if task.framework_id in self.frameworks:
            self.wake(self.frameworks[task.framework_id])
        if not task.held:
            return False
        if state not in TERMINAL and state is not TaskState.UNREACHABLE:
            self.revise(task.agent_id)
            return False

        self.release(task.agent_id, task, task.framework_id)
        return True

    def record_run(self, task: TaskEntry) -> None:
        """Count a task that has just finished in `longest_runs_us`."""
        owner = self.frameworks[task.framework_id].info.principal
        run_us = task.updated_us - task.launched_us
        # Removing the entry first moves it to the end, so the owner who has been inactive longest is evicted.
        self.longest_runs_us[owner] = max(self.longest_runs_us.pop(owner, 0), run_us)
        if len(self.longest_runs_us) > MAX_LONGEST_RUNS:
            del self.longest_runs_us[next(iter(self.longest_runs_us))]

    def forget_task(self, task: TaskEntry) -> None:
        """Move a task to the history: its end was acknowledged, or its agent or framework was removed."""
        framework = self.frameworks.get(task.framework_id)
        agent = self.agents.get(task.agent_id)
        if agent is not None:
            agent.tasks.pop(task, None)
            agent.port_holders.pop(task, None)
            if self.exclusive_tasks:
                _discard(self.exclusive_tasks, task.agent_id, task)
            if agent.kills:
                agent.kills.pop((task.framework_id, task.task_id), None)

        waiting = task.waiting
        task.waiting = []
        if framework is None:
            return
        if framework.tasks.get(task.task_id) is task:
            del framework.tasks[task.task_id]
            self.task_count -= 1
            usage = framework.usage
            if usage is not None:
                usage.tasks -= 1
                usage.task_bytes -= task.size_bytes
                usage.update_bytes -= sum(map(update_bytes, waiting))

        # An unreachable task may come back, so its id stays taken.
        if task.state is TaskState.UNREACHABLE:
            framework.unreachable[task.task_id] = task
            self.unreachable_on.setdefault(task.agent_id, {})[task] = None
            self.changes.note(task)
            if len(framework.unreachable) > self.settings.max_completed_tasks_per_framework:
                self.pop_unreachable(framework, next(iter(framework.unreachable)))
        else:
            self.completed.add_task(framework, task)

    def pop_unreachable(self, framework: FrameworkEntry, task_id: TaskId) -> TaskEntry | None:
        """Remove and return a task's unreachable entry, if any: the task is back with a new entry, or is forgotten."""
        task = framework.unreachable.pop(task_id, None)
        if task is not None:
            _discard(self.unreachable_on, task.agent_id, task)
            self.changes.note(task.number)
        return task

    def end_unreachable(
        self, agent_id: AgentId, state: TaskState, now_us: int, reason: Reason, message: str
    ) -> list[TaskEntry]:
        """Move the agent's unreachable tasks to the terminal `state`, and return them."""
        tasks = list(self.unreachable_on.get(agent_id, ()))
        for task in tasks:
            framework = self.frameworks[task.framework_id]
            del framework.unreachable[task.task_id]
            _discard(self.unreachable_on, agent_id, task)
            self.change(task, state, now_us, reason, message)
            self.completed.add_task(framework, task)
        return tasks

    # -- executors

    def add_executor(self, agent: AgentEntry, framework: FrameworkId, executor: ExecutorEntry) -> None:
        agent.executors.setdefault(framework, {})[executor.info.executor_id] = executor
        self._executor_agents.setdefault(framework, {})[agent.agent_id] = None
        self.changes.note(("executor", agent.agent_id, framework, executor.info.executor_id))
        self._count_executor(framework, executor, 1)

    def executors_of(self, framework_id: FrameworkId) -> list[ExecutorEntry]:
        agents = (self.agents[agent_id] for agent_id in self._executor_agents.get(framework_id, ()))
        return [executor for agent in agents for executor in agent.executors[framework_id].values()]

    def _count_executor(self, framework_id: FrameworkId, executor: ExecutorEntry, sign: int) -> None:
        framework = self.frameworks.get(framework_id)
        if framework is not None and framework.usage is not None:
            framework.usage.task_bytes += sign * decoded_bytes(executor.info)

    def will_restart(self, agent: AgentEntry, framework: FrameworkId, executor: ExecutorId) -> bool:
        """Whether an ended executor will be restarted. The agent ends all its tasks before it reports the exit, so any
        remaining tasks were launched since."""
        return any(
            task.executor_id == executor and task.framework_id == framework and task.state not in TERMINAL
            for task in agent.tasks
        )

    def forget_executor(self, agent: AgentEntry, framework: FrameworkId, executor: ExecutorId) -> ExecutorEntry | None:
        """Remove an ended executor and free its resources."""
        executors = agent.executors.get(framework)
        if executors is None:
            return None

        entry = executors.pop(executor, None)
        if not executors:
            del agent.executors[framework]
            _discard(self._executor_agents, framework, agent.agent_id)
        if entry is not None:
            self.release(agent.agent_id, entry, framework)
            self._count_executor(framework, entry, -1)
            self.changes.note(("executor", agent.agent_id, framework, executor))
        return entry


def _discard[K, V](index: dict[K, dict[V, None]], key: K, value: V) -> None:
    members = index.get(key)
    if members is not None:
        members.pop(value, None)
        if not members:
            del index[key]
