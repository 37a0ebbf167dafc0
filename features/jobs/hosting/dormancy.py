"""Dormant jobs: the leader stops the scheduler of a batch that only waits or runs, and restarts it when there is
something to do.

Its demand stays in the core. An offer, an instruction, any news of a task, its start time or the end of a job that
it awaits wakes it. What it waits for follows from its log, so the copy in the registry only saves the next leader
from starting a scheduler to find out. That leader expects each of the job's tasks from its agent, and wakes the job if
the agent comes without the task or is given up.
"""

from collections import OrderedDict
from collections.abc import Iterator, Mapping

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import after_commit, after_refusal, on_event, timer
from mesos_actor.actors.master_parts.inspection.queries import Candidate, View, number_position
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.offers import constraints_error
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.registry_client import Operation
from mesos_actor.features.jobs.hosting.processes import SchedulerProcesses
from mesos_actor.features.jobs.hosting.requests import Jobs
from mesos_actor.protocol.ids import FrameworkId, id_number, is_sidecar
from mesos_actor.protocol.messages.jobs import JobWait, ReportWait, is_batch
from mesos_actor.protocol.messages.registry import Committed, FrameworkRecord, ProposalRefused, SetJobWait
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.protocol.validation.rules import demands_error

DEPENDENTS_QUERY = "jobs/dependents"
"""The query for the batches that await the end of the job `framework_id`."""
MAX_WRITES = 32
"""The most waits of dormant jobs that are being written to the registry at one time."""
RETRY_US = 60 * SECOND_US
"""The pause after the registry has refused a wait, as it does when it is full."""
MAX_TIMER_US = 30 * 86_400 * SECOND_US
"""The longest timer for the start time of a dormant job. A job with a later start time is woken in between."""


def _runs_as_reported(framework: FrameworkEntry, wait: JobWait) -> bool:
    """Whether the job has just the tasks that its scheduler knows of, which all run and have no update on its way."""
    tasks = framework.tasks.values()
    if any(task.state is not TaskState.RUNNING or task.waiting for task in tasks):
        return False
    return set(wait.running) == {(task.task_id, task.agent_id) for task in tasks if not is_sidecar(task.task_id)}


class DormantJobs:
    """The part of the master that stops the schedulers of idle batches, and wakes them again."""

    def __init__(self, term: LeaderTerm) -> None:
        self._term = term
        self._cluster = term.cluster
        self._timers = term.tables.timers
        self._registry = term.registry
        self._processes = term.extensions.get(SchedulerProcesses)
        self._jobs = term.extensions.get(Jobs)
        self.waits: dict[FrameworkId, JobWait] = {}
        """Of the dormant jobs that nothing has woken."""
        #: a framework -> those of them that await its end
        self._dependents: dict[FrameworkId, dict[FrameworkEntry, None]] = {}
        #: those of them whose wait is not in the registry
        self._unstored: OrderedDict[FrameworkId, None] = OrderedDict()
        term.operators.add_query(DEPENDENTS_QUERY, (self._list_dependents, number_position))

    def _list_dependents(self, view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
        awaited_id = match.get("framework_id", "")
        dependents = (job for job in view.viewer.frameworks() if awaited_id in job.awaited)
        for number, job in sorted((id_number(job.framework_id), job) for job in dependents):
            if number > after:
                yield str(number), {"framework_id": job.framework_id, "number": number, "name": job.info.name}.copy, 1

    @on_event("framework_loaded")
    def recover(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Put a dormant job back in the queue, and start the scheduler of any other."""
        job = framework.job
        if job is None or not job.is_complete:
            return

        if job.wait is not None and self._is_unmet(ctx, framework, job.wait) and self._has_its_agents(job.wait):
            self._make_dormant(ctx, framework, job.wait)
            for task_id, agent_id in job.wait.running:
                self._cluster.agents[agent_id].expected_tasks[framework.framework_id, task_id] = None
            return

        self._processes.add(ctx, framework)
        # A batch must not lose its turn to the jobs behind it, nor a service the capacity of its instances that are
        # down.
        if is_batch(job) or job.properties.has_service_instances:
            self._term.offers.await_demand(ctx, framework)

    def _has_its_agents(self, wait: JobWait) -> bool:
        return all(agent_id in self._cluster.agents for _, agent_id in wait.running)

    @handles(ReportWait, sender=Sender.FRAMEWORK)
    def on_report_wait(self, ctx: Context, framework: FrameworkEntry, message: ReportWait) -> None:
        """Stop the job's scheduler, unless something has happened that it did not know of. It then reports again."""
        job = framework.job
        wait = message.wait
        if job is None or demands_error(wait.demands, framework.info) or constraints_error(wait.demands):
            ctx.warn("unexpected_message", kind="ReportWait", sender=framework.address)
            return
        if message.next_index != job.next_index or self._is_busy(framework) or not self._is_unmet(ctx, framework, wait):
            return
        if not _runs_as_reported(framework, wait) or self._term.earlier_ends.are_in_flight(ctx, framework):
            return

        self._processes.remove(ctx, framework)
        self._make_dormant(ctx, framework, wait)
        if wait != job.wait:
            self._unstored[framework.framework_id] = None
            self._timers.arm(ctx, "store-waits", 0)

    def _is_busy(self, framework: FrameworkEntry) -> bool:
        framework_id = framework.framework_id
        return bool(
            self._term.tables.outstanding.count_of(framework_id)
            or self._term.operators.instructions.get(framework_id)
            or framework_id in self._term.sessions.postponed
            or self._registry.pending.about(("job", framework_id))
            or self._registry.pending.about(("framework", framework_id))
        )

    def _is_unmet(self, ctx: Context, framework: FrameworkEntry, wait: JobWait) -> bool:
        """Whether its time is still to come, its hold is the same, and all that it awaits exists for its owner."""
        if wait.is_held_by_restore != self._cluster.restore.holds(framework):
            return False
        if 0 < wait.until_us <= ctx.now_us + ctx.wall_clock().ahead_us:
            return False

        owner = framework.info.principal
        awaited = map(self._cluster.frameworks.get, wait.awaited)
        return all(other is not None and self._cluster.access.may_see(owner, other.info) for other in awaited)

    def _make_dormant(self, ctx: Context, framework: FrameworkEntry, wait: JobWait) -> None:
        framework.suppressed = () if wait.demands else framework.info.roles
        self._term.frameworks.make_dormant(ctx, framework)
        framework.awaited = wait.awaited
        self._term.progress_reports.store(ctx, framework, wait.progress)
        if wait.demands:
            self._term.offers.set_demand(ctx, framework, wait.demands)

        self.waits[framework.framework_id] = wait
        for other_id in wait.awaited:
            self._dependents.setdefault(other_id, {})[framework] = None
        if wait.until_us:
            left_us = wait.until_us - ctx.now_us - ctx.wall_clock().ahead_us
            self._timers.reset(ctx, f"wake:{framework.framework_id}", min(left_us, MAX_TIMER_US))

    # -- waking -------------------------------------------------------------------------------------------------------

    @on_event("framework_changed")
    def on_framework_changed(self, ctx: Context, framework: FrameworkEntry) -> None:
        if framework.is_dormant:
            self._wake(ctx, framework)
        elif framework.framework_id not in self._cluster.frameworks:
            self._forget_wait(ctx, framework)
            self._wake_dependents(ctx, framework)

    def _wake_dependents(self, ctx: Context, ended: FrameworkEntry) -> None:
        for dependent in sorted(self._dependents.get(ended.framework_id, ()), key=lambda job: job.number):
            self._wake(ctx, dependent)

    @timer("wake")
    def on_start_time(self, ctx: Context, framework_id: str) -> None:
        self._wake(ctx, self._cluster.frameworks[FrameworkId(framework_id)])

    def _wake(self, ctx: Context, framework: FrameworkEntry) -> None:
        self._forget_wait(ctx, framework)
        self._processes.add(ctx, framework)

    def _forget_wait(self, ctx: Context, framework: FrameworkEntry) -> None:
        wait = self.waits.pop(framework.framework_id, None)
        if wait is None:
            return

        self._unstored.pop(framework.framework_id, None)
        if wait.until_us:
            self._timers.cancel(ctx, f"wake:{framework.framework_id}")
        for other_id in dict.fromkeys(wait.awaited):
            del self._dependents[other_id][framework]
            if not self._dependents[other_id]:
                del self._dependents[other_id]

    # -- the registry -------------------------------------------------------------------------------------------------

    @timer("store-waits")
    def store_waits(self, ctx: Context, _rest: str) -> None:
        while self._unstored and self._registry.pending.count(SetJobWait) < MAX_WRITES:
            framework_id = next(iter(self._unstored))
            framework = self._cluster.frameworks[framework_id]
            assert framework.job is not None
            max_bytes = self._jobs.max_bytes(framework.info.principal)
            command = SetJobWait(framework_id, framework.job.next_index, self.waits[framework_id], max_bytes)

            if not self._registry.propose(ctx, ("job-wait", self._registry.proposals), command):
                self._timers.reset(ctx, "store-waits", RETRY_US)
                return
            del self._unstored[framework_id]

    @after_commit(SetJobWait)
    def wait_stored(self, ctx: Context, _operation: Operation, committed: Committed) -> None:
        for record in committed.records:
            if isinstance(record, FrameworkRecord) and record.framework_id in self._cluster.frameworks:
                self._cluster.frameworks[record.framework_id].job = record.job
        if self._unstored:
            self._timers.advance(ctx, "store-waits", 0)

    @after_refusal(SetJobWait)
    def wait_refused(self, ctx: Context, operation: Operation, refused: ProposalRefused) -> bool:
        assert isinstance(operation.command, SetJobWait)
        if refused.reason == "invalid":
            if operation.command.framework_id in self.waits:
                self._unstored[operation.command.framework_id] = None
            self._timers.reset(ctx, "store-waits", RETRY_US)
        elif refused.reason not in ("not-leading", "stale-term"):  # one owner's full space must not hold up the others
            self._timers.arm(ctx, "store-waits", 0)
        return True
