"""Gives the built-in allocator its settings, and what it needs of the master's tables to plan starts."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import islice

from msgspec.structs import replace

from ...protocol.ids import AgentId, is_sidecar
from ...protocol.messages.jobs import claimed_properties, is_batch
from ...protocol.messages.values import Demand
from ...protocol.ownership import PREEMPTION
from ...protocol.priorities import EXCLUSIVE_LABEL
from ...protocol.resources.bundle import Resources, total
from ...protocol.task_state import TaskState
from ..actor import Context
from ..scheduling.plans import NEVER_US, HostFacts, Occupant, Window
from ..scheduling.preemption.victims import is_unique
from ..scheduling.queue.nodes import QueueEntry
from ..scheduling.state import SchedulingState
from ..settings import MasterSettings
from ..tables.entries import TaskEntry
from ..tables.term_tables import TermTables

MAX_EXAMINED_OFFERS = 100
SUSPECT_STREAK = 3
"""After this many quick failures in a row, every job prefers other hosts. A job's own failure counts at once."""


def running_since_us(task: TaskEntry) -> int:
    """When the task's time limit began to count; the time of its launch, if it does not run yet."""
    return next((time_us for time_us, state, _, _ in task.history if state == TaskState.RUNNING), task.launched_us)


class MasterFacts(HostFacts):
    """The facts of one term."""

    def __init__(self, tables: TermTables, state: SchedulingState) -> None:
        self._tables = tables
        self._cluster = tables.cluster
        self._state = state
        self.use_settings(None, tables.settings)

    def use_settings(self, _ctx: Context | None, settings: MasterSettings) -> None:
        """Pass the settings on to the allocator."""
        self._state.usage.half_life_us = settings.fair_share_half_life_ms * 1_000
        self._state.overdue_after_us = settings.overdue_after_ms * 1_000

    def occupants(self, agent_id: AgentId) -> Iterator[Occupant]:
        agent = self._cluster.agents[agent_id]
        frameworks = self._state.frameworks
        # Executors and sidecars are taken to end with the task that they serve.
        served: dict[tuple[str, str], Occupant] = {}
        held = (task for task in agent.tasks if task.held and task.resources)
        for task in sorted(held, key=lambda task: is_sidecar(task.task_id)):
            main = served.get((task.framework_id, task.task_id.rpartition(":")[0]))
            if main is not None:
                yield replace(main, resources=task.resources)
                continue

            job = frameworks[task.framework_id].jobs[task.role]
            kind = claimed_properties(self._cluster.frameworks[task.framework_id].info.labels)
            limit_us = task.summary.max_completion_ms * 1_000
            occupant = Occupant(job, task.resources, running_since_us(task), limit_us, kind.runs_until_stopped)
            if job.preferences.driver:
                occupant = self._ending_with_driver(occupant)
            if job.is_elastic and task.killed_by == PREEMPTION:  # plans deduct its claimant's room already
                occupant = self._ending_now(occupant)
            served[task.framework_id, task.executor_id or task.task_id] = occupant
            yield occupant

        for framework_id, executors in agent.executors.items():
            for executor_id, executor in executors.items():
                resources = executor.info.resources
                if not (executor.held and resources):
                    continue
                job = frameworks[framework_id].jobs[executor.role]
                idle = Occupant(job, resources, since_us=0, time_limit_us=0, runs_until_stopped=True)
                newest_task = served.get((framework_id, executor_id), idle)
                yield replace(newest_task, job=job, resources=resources, time_limit_us=0)

    def _ending_with_driver(self, worker: Occupant) -> Occupant:
        driver = self._cluster.frameworks.get(worker.job.preferences.driver)
        job = worker.job
        if driver is None or not is_batch(driver.job):
            return worker
        if driver.info.principal != job.user.principal or job.role not in driver.info.roles:
            return worker

        task = next((task for task in driver.tasks.values() if task.held), None)
        if task is None:
            return self._ending_now(worker)

        limit_us = task.summary.max_completion_ms * 1_000
        return replace(worker, since_us=running_since_us(task), time_limit_us=limit_us, runs_until_stopped=False)

    def _ending_now(self, occupant: Occupant) -> Occupant:
        """It gets the shortest possible limit, since 0 would mean none."""
        return replace(occupant, since_us=self._state.now_us, time_limit_us=1, runs_until_stopped=False)

    def ephemeral_hosts(self) -> Collection[AgentId]:
        return self._cluster.ephemeral

    def uncut_lasting_offers(self) -> Iterator[Resources]:
        for held in islice(self._tables.outstanding.all(), MAX_EXAMINED_OFFERS):
            job = self._state.frameworks[held.framework_id].jobs[held.offer.role]
            is_uncut = job.preferences.is_service if job.pending is None else not job.pending.is_exact
            if is_uncut and held.offer.agent_id not in self._cluster.ephemeral:
                yield held.offer.resources

    def lasts_for(self, demand: Demand, agent_id: AgentId) -> bool:
        left_ms = self._cluster.agents[agent_id].time_left_ms(self._state.now_us)
        return not (demand.needs_lasting_host or 0 < left_ms < demand.time_limit_ms)

    def window(self, agent_id: AgentId) -> Window | None:
        maintenance = self._maintenance(agent_id)
        agent = self._cluster.ephemeral.get(agent_id)
        if agent is None or not agent.ends_us:
            return maintenance
        if maintenance and maintenance.start_us < agent.ends_us and self._state.now_us < maintenance.end_us:
            return maintenance
        return Window(agent.ends_us, NEVER_US, is_host_end=True)

    def _maintenance(self, agent_id: AgentId) -> Window | None:
        agent = self._cluster.vacating.get(agent_id)
        if agent is None or agent.unavailability is None:
            return None

        start_us = agent.unavailability.start_ns // 1_000
        if agent.unavailability.duration_ns is None:
            return Window(start_us, NEVER_US)
        return Window(start_us, start_us + agent.unavailability.duration_ns // 1_000)

    def is_suspect(self, job: QueueEntry, agent_id: AgentId) -> bool:
        suspect = self._cluster.suspects.get(agent_id)
        if suspect is None or not suspect.streak:
            return False
        return len(suspect.streak) >= SUSPECT_STREAK or suspect.streak[-1].task.framework_id == job.framework_id

    def has_exclusive_task(self, agent_id: AgentId) -> bool:
        wishes = (holder.pending for holder in self._state.hosts[agent_id].taken if holder.pending is not None)
        if any(pending.is_exclusive and agent_id in pending.offered_counts for pending in wishes):
            return True
        return any(
            task.held and EXCLUSIVE_LABEL in task.summary.labels for task in self._cluster.agents[agent_id].tasks
        )

    def has_its_one_task(self, job: QueueEntry, demand: Demand, agent_id: AgentId) -> bool:
        runs_there = (job.framework_id, job.role) in self._cluster.agents[agent_id].used
        return runs_there and not demand.gang and is_unique(demand)

    def minimum_held(self, job: QueueEntry) -> Resources | None:
        count = job.preferences.min_tasks
        if not count:
            return Resources()

        tasks = self._cluster.frameworks[job.framework_id].tasks.values()
        held = [task for task in tasks if task.held and task.role == job.role]
        kept = set(islice((task.task_id for task in held if not is_sidecar(task.task_id)), count))
        if len(kept) < count:
            return None
        return total(task.resources for task in held if task.task_id.partition(":")[0] in kept)

    def longest_run_us(self, principal: str) -> int:
        return self._cluster.longest_runs_us.get(principal, 0)

    def is_recovering(self, now_us: int) -> bool:
        recovered_us = self._tables.term.since_us + self._tables.settings.quota_recovery_timeout_ms * 1_000
        return bool(self._cluster.not_reregistered) and now_us < recovered_us
