"""Gives the scheduler core its settings, and answers its questions from the master's tables."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.master_parts.inspection.consumption import consumption
from mesos_actor.actors.master_parts.scheduling import (
    NEVER_US,
    HostFacts,
    HostSpec,
    Load,
    Occupant,
    QueueEntry,
    Window,
    slots_of,
)
from mesos_actor.actors.master_parts.sharing.victim_costs import BudgetedCosts
from mesos_actor.actors.master_parts.state.entries import AgentEntry, TaskEntry
from mesos_actor.actors.master_parts.state.term_tables import TermTables
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.ids import AgentId, TaskId, is_in_group, is_sidecar
from mesos_actor.protocol.messages.jobs import claimed_properties, is_batch
from mesos_actor.protocol.messages.values import Demand, Offer
from mesos_actor.protocol.ownership import PREEMPTION
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import Attributes, Resources, total
from mesos_actor.protocol.task_state import TaskState

MAX_EXAMINED_OFFERS = 100
"""The most outstanding offers that `uncut_lasting_offers` examines."""
SUSPECT_STREAK = 3
"""The number of quick failures in a row on a host after which every job prefers other hosts. A job's own failure counts
at once.
"""
_NOTHING = Resources()


class _Owner(NamedTuple):
    """The properties that the tasks of one job have in common."""

    job: QueueEntry
    runs_until_stopped: bool
    slots: int


def sidecars_on(agent: AgentEntry) -> dict[TaskEntry, list[TaskEntry]]:
    """Return each of the agent's main tasks that holds resources, with its sidecars. A sidecar without a main task
    counts as a main task.
    """
    held = [task for task in agent.tasks if task.held]
    groups: dict[TaskEntry, list[TaskEntry]] = {task: [] for task in held}
    sidecars = [task for task in held if is_sidecar(task.task_id)]
    by_id = {(task.framework_id, task.role, task.task_id): task for task in held} if sidecars else {}
    for sidecar in sidecars:
        main = by_id.get((sidecar.framework_id, sidecar.role, TaskId(sidecar.task_id.rpartition(":")[0])))
        if main in groups and not groups[sidecar]:
            groups[main].append(sidecar)
            del groups[sidecar]
    return groups


class MasterFacts(HostFacts):
    """The master's implementation of `HostFacts`, which answers the scheduler core's questions about hosts and tasks.
    Creating it attaches it to the term's scheduler core.
    """

    def __init__(self, tables: TermTables) -> None:
        self._tables = tables
        self._cluster = tables.cluster
        self._state = tables.scheduling.state
        self.use_settings(None, tables.settings)

    def use_settings(self, _ctx: Context | None, settings: MasterSettings) -> None:
        """Pass the settings on to the scheduler core."""
        self._state.usage.half_life_us = settings.fair_share_half_life_ms * 1_000
        self._state.overdue_after_us = settings.overdue_after_ms * 1_000

    def may_kill_for_team(self, principal: str) -> bool:
        return self._cluster.access.has(principal, "kill")

    def granting_role(self, principal: str, role: str) -> str:
        return self._cluster.access.granting_role(principal, role)

    def are_roles_teams(self) -> bool:
        return self._cluster.access.enforced

    # -- hosts

    def spec(self, agent_id: AgentId, total: Resources, attributes: Attributes) -> HostSpec:
        return HostSpec.of(agent_id, self._cluster.agents[agent_id].info)

    def spec_of_absent(self, agent_id: AgentId) -> HostSpec | None:
        agent = self._cluster.agents.get(agent_id) or self._cluster.inactive_agents.get(agent_id)
        return None if agent is None else HostSpec.of(agent_id, agent.info)

    def windows(self, agent_id: AgentId) -> Sequence[Window]:
        windows: tuple[Window, ...] = ()
        agent = self._cluster.vacating.get(agent_id)
        if agent is not None and agent.unavailability is not None:
            start_us = agent.unavailability.start_ns // 1_000
            duration_ns = agent.unavailability.duration_ns
            windows += (Window(start_us, NEVER_US if duration_ns is None else start_us + duration_ns // 1_000),)

        agent = self._cluster.ephemeral.get(agent_id)
        if agent is not None and agent.ends_us:
            windows += (Window(agent.ends_us, is_host_end=True),)
        return windows

    def ephemeral_hosts(self) -> Collection[AgentId]:
        return self._cluster.ephemeral

    def roles_past_cordon(self, agent_id: AgentId) -> Collection[str]:
        agent = self._cluster.agents.get(agent_id)
        if agent is None or not (agent.connected and agent.takes_only_borrowers):
            return ()
        return agent.total.volumes().roles()

    def exclusive_hosts(self) -> Collection[AgentId]:
        return self._cluster.exclusive_tasks

    def has_exclusive_task(self, agent_id: AgentId) -> bool:
        tasks = self._cluster.exclusive_tasks.get(agent_id)
        return tasks is not None and any(map(self._is_exclusive, tasks))

    def _is_exclusive(self, task: TaskEntry) -> bool:
        """Whether the task counts as exclusive. Anybody can label a small task as exclusive. That must not close a host
        for which its role has not paid.
        """
        if not task.held or task not in self._cluster.exclusive_tasks.get(task.agent_id, ()):
            return False
        whole = self._cluster.agents[task.agent_id].info.resources
        return any(0 < whole.scalar(name) <= 2 * task.resources.scalar(name) for name in ("cpus", "mem"))

    def has_suspects(self) -> bool:
        return bool(self._cluster.suspects or self._cluster.speeds.disks.slow)

    def is_suspect(self, job: QueueEntry, agent_id: AgentId) -> bool:
        if self._cluster.speeds.has_slow_disk(agent_id):
            return True
        suspect = self._cluster.suspects.get(agent_id)
        if suspect is None or not suspect.streak or job.pending is None or not job.pending.is_packed:
            return False
        return len(suspect.streak) >= SUSPECT_STREAK or suspect.streak[-1].task.framework_id == job.framework_id

    def is_withheld(self, job: QueueEntry, agent_id: AgentId) -> bool:
        return bool(self._cluster.why_withheld(job.framework_id, agent_id))

    def avoided_hosts(self, job: QueueEntry) -> Mapping[AgentId, str]:
        return self._cluster.pauses.avoided.get(job.framework_id, {})

    def has_declined(self, job: QueueEntry, agent_id: AgentId) -> bool:
        return agent_id in self._cluster.frameworks[job.framework_id].declines

    def is_recovering(self, now_us: int) -> bool:
        recovered_us = self._tables.term.since_us + self._tables.settings.quota_recovery_timeout_ms * 1_000
        return bool(self._cluster.not_reregistered) and now_us < recovered_us

    # -- tasks

    def occupants(self, agent_id: AgentId) -> list[Occupant]:
        agent = self._cluster.agents[agent_id]
        owners: dict[tuple[str, str], _Owner] = {}
        occupants = []
        for task, sidecars in sidecars_on(agent).items():
            key = (task.framework_id, task.role)
            if key not in owners:
                owners[key] = self._owner_of(task)
            occupants.append(self._occupant_of(agent, owners[key], task, sidecars))

        if agent.executors:
            occupants += self._executors_on(agent, occupants)
        return occupants

    def _owner_of(self, task: TaskEntry) -> _Owner:
        framework = self._cluster.frameworks[task.framework_id]
        job = self._state.frameworks[task.framework_id].jobs[task.role]
        slots = slots_of(is_exclusive=False, is_on_every_host=framework.is_on_every_host)
        return _Owner(job, claimed_properties(framework.info.labels).runs_until_stopped, slots)

    def _occupant_of(self, agent: AgentEntry, owner: _Owner, task: TaskEntry, sidecars: list[TaskEntry]) -> Occupant:
        resources = task.resources
        unlisted_ports = task.summary.unlisted_ports
        for sidecar in sidecars:
            resources += sidecar.resources
            unlisted_ports += sidecar.summary.unlisted_ports

        slots = owner.slots
        if self._cluster.exclusive_tasks and self._is_exclusive(task):
            slots = slots_of(is_exclusive=True, is_on_every_host=False)
        unlisted = ranges.canonical((port, port) for port in unlisted_ports) if unlisted_ports else ()

        # Any job may claim the capacity of an elastic instance that is stopping, so the plans of earlier jobs must
        # count on it.
        is_ending = agent.is_ending(task)
        is_yielding = is_ending and owner.runs_until_stopped and owner.job.preferences.min_tasks is not None
        is_victim = task.killed_by == PREEMPTION
        return Occupant(
            owner.job,
            "task",
            resources,
            Load.of(resources, self._state.kinds, slots, unlisted),
            since_us=task.running_since_us,
            time_limit_us=task.summary.max_completion_ms * 1_000,
            runs_until_stopped=owner.runs_until_stopped,
            is_ending=is_ending,
            is_preempted=is_yielding or is_victim,
            is_victim=is_victim,
            number=task.number,
            subject=task,
        )

    def _executors_on(self, agent: AgentEntry, tasks: list[Occupant]) -> list[Occupant]:
        """List the agent's executors as occupants. An executor is taken to end some time after its newest task. One
        without a task may stay for ever.
        """
        newest = {}
        for occupant in tasks:
            assert isinstance(occupant.subject, TaskEntry)
            newest[occupant.subject.framework_id, occupant.subject.executor_id] = occupant

        occupants = []
        for framework_id, executors in agent.executors.items():
            for executor_id, executor in executors.items():
                resources = executor.info.resources
                if not (executor.held and resources):
                    continue

                job = self._state.frameworks[framework_id].jobs[executor.role]
                load = Load.of(resources, self._state.kinds, slots=1)
                occupant = Occupant(job, "executor", resources, load, runs_until_stopped=True, subject=executor)
                task = newest.get((framework_id, executor_id))
                if task is not None:
                    occupant = replace(occupant, since_us=task.since_us, runs_until_stopped=task.runs_until_stopped)
                occupants.append(occupant)
        return occupants

    def victim_costs(self, now_us: int, *, is_elastic: bool) -> BudgetedCosts:
        return BudgetedCosts(self._cluster, now_us, is_elastic=is_elastic)

    def revision(self, agent_id: AgentId) -> int:
        return self._cluster.agents[agent_id].revision

    def ending_with_driver(self, task: Occupant) -> Occupant:
        job = task.job
        driver = self._cluster.frameworks.get(job.preferences.driver)
        if driver is None or not is_batch(driver.job):
            return task
        if driver.info.principal != job.user.principal or job.role not in driver.info.roles:
            return task

        running = next((entry for entry in driver.tasks.values() if entry.held), None)
        if running is None:  # the workers are about to be killed
            return replace(task, is_preempted=True)

        limit_us = running.summary.max_completion_ms * 1_000
        return replace(task, since_us=running.running_since_us, time_limit_us=limit_us, runs_until_stopped=False)

    def used(self, job: QueueEntry, agent_id: AgentId) -> Resources:
        return self._cluster.agents[agent_id].used.get((job.framework_id, job.role), _NOTHING)

    def unlisted_ports_in_use(self, agent_id: AgentId) -> ranges.Ranges:
        return self._cluster.agents[agent_id].unlisted_ports_in_use()

    def peers(self, job: QueueEntry, demand: Demand) -> Iterator[tuple[AgentId, Occupant]]:
        framework = self._cluster.frameworks.get(job.framework_id)
        if framework is None:
            return

        runs_until_stopped = claimed_properties(framework.info.labels).runs_until_stopped
        no_load = Load(self._state.kinds.zero)
        ignored = set(demand.ignored_tasks)
        for task_id, task in framework.tasks.items():
            if task.held and is_in_group(task_id, demand.group) and task_id not in ignored:
                limit_us = task.summary.max_completion_ms * 1_000
                yield (
                    task.agent_id,
                    Occupant(job, "task", _NOTHING, no_load, task.running_since_us, limit_us, runs_until_stopped),
                )
        for agent_id in demand.absent_peers:
            yield agent_id, Occupant(job, "kept", _NOTHING, no_load, runs_until_stopped=True)

    def longest_run_us(self, principal: str) -> int:
        return self._cluster.longest_runs_us.get(principal, 0)

    # -- offers

    def offers(self) -> Iterator[tuple[QueueEntry, Resources]]:
        for held in self._tables.outstanding.all():
            yield self._state.frameworks[held.framework_id].jobs[held.offer.role], held.offer.resources

    def offered_by_role(self, roles: Collection[str]) -> Mapping[str, Mapping[str, int]]:
        return consumption(roles, ((held.offer.role, held.offer.resources) for held in self._tables.outstanding.all()))

    def uncut_offers(self) -> Iterator[tuple[QueueEntry, Offer]]:
        for held in islice(self._tables.outstanding.all(), MAX_EXAMINED_OFFERS):
            job = self._state.frameworks[held.framework_id].jobs[held.offer.role]
            if job.may_return_part(held.offer.assigned):
                yield job, held.offer

    # -- elastic work

    def minimum_held(self, job: QueueEntry) -> Resources | None:
        count = job.preferences.min_tasks
        if not count:
            return _NOTHING

        tasks = self._cluster.frameworks[job.framework_id].tasks.values()
        held = [task for task in tasks if task.held and task.role == job.role]
        kept = set(islice((task.task_id for task in held if not is_sidecar(task.task_id)), count))
        if len(kept) < count:
            return None
        return total(task.resources for task in held if task.task_id.partition(":")[0] in kept)

    def unyielding_tasks(self, job: QueueEntry) -> set[TaskEntry]:
        """The oldest of the job's tasks that work, up to its minimum; and the task by which a service scales."""
        if not (job.preferences.min_tasks or job.preferences.is_service):
            return set()

        tasks = self._cluster.frameworks[job.framework_id].tasks.values()
        held = [task for task in tasks if task.held and task.role == job.role]
        probes = [task for task in held if job.preferences.is_service and is_sidecar(task.task_id)]

        instances = (task for task in held if not is_sidecar(task.task_id))
        ranked = [task for task in instances if task.killed_by != PREEMPTION]
        ranked.sort(key=lambda task: task.running_since_us)
        ranked.sort(key=lambda task: task.state is not TaskState.RUNNING or task.healthy is False)
        # An instance that is ending counts last, but it does count: its replacement needs the capacity.
        ranked.sort(key=lambda task: self._cluster.agents[task.agent_id].is_ending(task))
        return {*probes, *ranked[: job.preferences.min_tasks]}
