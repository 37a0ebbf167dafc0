"""The leader's rules for jobs that have a parent job. All state follows from the jobs' labels, so a new leader goes on
where the last one has stopped.

- A job is cancelled when its parent has ended.
- A driver's workers get offers only together with the driver (scheduling/offers/workers.py), or while it runs. They
  are killed when it does not, so its next attempt has new ones.
- A driver whose host is unreachable may still run. Like the ranks of a gang, its workers run on until there is capacity
  for a whole new attempt beside them, and at most for the outage window.
"""

from mesos_actor.actors.actor import Context
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.reconciliation import patience_ms
from mesos_actor.actors.master_parts.scheduling import SchedulingState, workers_of
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.protocol.ids import AgentId, FrameworkId, id_number
from mesos_actor.protocol.messages.jobs import PARENT_LABEL
from mesos_actor.protocol.messages.registry import RemoveFramework
from mesos_actor.protocol.task_state import CANCELLED

CHECK_US = 500_000
"""The interval at which jobs are checked against their parents."""
MAX_REMOVALS = 100
"""The most removals of child jobs that are being written at one time."""


class Parents:
    """The part of the master that ends child jobs with their parents, and ties workers to their driver. It has a timer
    only while a job has a parent.
    """

    def __init__(self, term: LeaderTerm) -> None:
        self._term = term
        self._cluster = term.cluster
        self._state = term.tables.scheduling.state
        self._parents: dict[FrameworkEntry, FrameworkId] = {}
        #: driver -> the agents on which this leader has seen its latest attempt
        self._driver_agents: dict[FrameworkId, set[AgentId]] = {}

    @on_event("framework_loaded")
    def recover(self, ctx: Context, framework: FrameworkEntry) -> None:
        self.track(ctx, framework)

    @on_event("framework_changed")
    def track(self, ctx: Context, framework: FrameworkEntry) -> None:
        parent_id = framework.info.labels.get(PARENT_LABEL)
        if parent_id and framework.framework_id in self._cluster.frameworks:
            self._parents[framework] = FrameworkId(parent_id)
            self._term.tables.timers.arm(ctx, "parents", CHECK_US)
        else:
            self._parents.pop(framework, None)

    @timer("parents")
    def check_parents(self, ctx: Context, _rest: str) -> None:
        for child, parent_id in self._parents.items():
            if parent_id not in self._cluster.frameworks:
                self._cancel(ctx, child, parent_id)

        self._cluster.flush()
        for ended in self._driver_agents.keys() - self._state.workers.keys():
            del self._driver_agents[ended]
        for driver in filter(None, map(self._cluster.frameworks.get, self._state.workers)):
            self._follow_driver(ctx, self._state, driver)
        if self._parents:
            self._term.tables.timers.arm(ctx, "parents", CHECK_US)

    def _cancel(self, ctx: Context, child: FrameworkEntry, parent_id: FrameworkId) -> None:
        registry = self._term.registry
        subject = ("framework", child.framework_id)
        if registry.pending.about(subject) is None and registry.pending.count(RemoveFramework) < MAX_REMOVALS:
            outcome = f"{CANCELLED}: job {id_number(parent_id)} has ended"
            registry.propose(ctx, subject, registry.removal_of(ctx, child.framework_id, outcome))

    def _follow_driver(self, ctx: Context, state: SchedulingState, driver: FrameworkEntry) -> None:
        agents = {task.agent_id for task in driver.tasks.values() if task.held}
        is_running = bool(agents)
        if is_running:
            self._driver_agents[driver.framework_id] = agents

        for job in state.frameworks[driver.framework_id].jobs.values():
            # Its task may be on an agent that has not reported to this leader, unless it asks for capacity again.
            has_ended = not job.holds and (job in state.waiting or not self._cluster.not_reregistered)
            if is_running:
                job.fits_beside_workers = False

            for workers in workers_of(state, job):
                if workers.has_driver != is_running:
                    self._term.tables.scheduling.set_has_driver(workers, has_driver=is_running)
                    self._term.offers.schedule_allocation(ctx)
                if has_ended and workers.holds and (job.fits_beside_workers or not self._may_return(ctx, driver)):
                    self._kill_tasks(ctx, self._cluster.frameworks[workers.framework_id])

    def _may_return(self, ctx: Context, driver: FrameworkEntry) -> bool:
        """Whether the driver may run on an agent that is still awaited. For a new leader, that can be any of them."""
        inactive = self._cluster.inactive_agents
        records = filter(None, map(inactive.get, self._driver_agents.get(driver.framework_id, inactive)))
        unreachable = (record for record in records if record.state == "unreachable")
        return any(patience_ms(self._cluster, record, record.since_us, ctx.now_us) for record in unreachable)

    def _kill_tasks(self, ctx: Context, workers: FrameworkEntry) -> None:
        for task in workers.tasks.values():
            if task.is_live and not task.summary.sidecar and not self._cluster.agents[task.agent_id].is_ending(task):
                self._term.kills.kill(ctx, task, -1)
