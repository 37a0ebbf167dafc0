"""A simulated person who submits Slurm jobs, sends them requests, and polls `squeue` until all have ended.

The options, the plan, the scheduler and the listing are the real ones. A script is a process that takes some time. On
several nodes, the script is taken to run a step on each node from its start to its end.
"""

import json
from collections.abc import Callable, Iterator
from functools import partial

import msgspec

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.jobs.hosting.log import JobLog
from mesos_actor.features.jobs.hosting.submission import Submission, read_state
from mesos_actor.features.jobs.summary import instance_of, task_id_of
from mesos_actor.features.slurm import listing
from mesos_actor.features.slurm.allocation import REQUEST, Allocation
from mesos_actor.features.slurm.dependencies import ON_ENDS, parse_dependencies
from mesos_actor.features.slurm.hosts import Host
from mesos_actor.features.slurm.known_options.jobs import SBATCH
from mesos_actor.features.slurm.options import parse
from mesos_actor.features.slurm.planning import Origin, batch_of, plan
from mesos_actor.features.slurm.reopening import continuation_of, continued_records
from mesos_actor.features.slurm.request import LABEL, NEVER, NO_INDEX, Request, TaskDependency
from mesos_actor.features.slurm.scheduler import SlurmJob
from mesos_actor.protocol import instructions
from mesos_actor.protocol.environment import TASK_ID
from mesos_actor.protocol.ids import FrameworkId, OperationId, id_number
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Instruct, Query, QueryResult
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.jobs import JobPage, ReadJob
from mesos_actor.protocol.messages.scheduler import OperationResult, Teardown
from mesos_actor.protocol.task_state import CANCELLED
from mesos_actor.simulation.cluster.agents import Runs, SimAgent
from mesos_actor.simulation.cluster.interfaces.slurm_promises import (
    FAILURE_STATUS,
    Attempt,
    Dependency,
    Description,
    SlurmTask,
    SubmittedJob,
    breaches_of,
)
from mesos_actor.simulation.cluster.interfaces.user import fail_later
from mesos_actor.simulation.cluster.stage import Stage
from mesos_actor.simulation.cluster.workload import OrderSlurmJob, Sbatch
from mesos_actor.simulation.judge.record import Process
from mesos_actor.simulation.world.commands import Run
from mesos_actor.simulation.world.world import InvariantViolation

USER = "sam"
"""The name of the user who submits the Slurm jobs."""
LOOK_US = 4 * SECOND_US
"""The interval at which the user runs `squeue`."""


class SlurmUser:
    """A simulated user of Slurm's commands, who carries out the steps `Sbatch` and `OrderSlurmJob` of one workload."""

    def __init__(self, sim: Stage) -> None:
        self._sim = sim
        self.jobs: dict[str, SubmittedJob] = {}
        self._submissions: dict[SubmittedJob, OperationId] = {}
        #: The latest line of `squeue` for each task that has not ended; None before the first.
        self._live: dict[SlurmTask, listing.ListingEntry | None] = {}
        #: (job's id, task id) -> what that process has read in its variables.
        self._allocations: dict[tuple[str, str], Allocation] = {}
        #: The id of the framework that `squeue` has last shown for a job, if that is a continuation.
        self._continuations: dict[SubmittedJob, FrameworkId] = {}
        #: The requests for the logs of ended jobs, each with the line of the task that is to run again.
        self._log_reads: dict[OperationId, listing.ListingEntry] = {}
        self._unconfirmed: dict[OperationId, Description] = {}
        self._continued: set[FrameworkId] = set()
        self._query: OperationId | None = None
        self._queried_s = 0.0

        for agent in sim.agents:
            self._teach_scripts(agent)
        sim.when_agent_added.append(self._teach_scripts)
        sim.world.listen(QueryResult, self._on_rows)
        sim.world.listen(OperationResult, self._on_result)
        sim.world.schedule.after(LOOK_US, self._look)
        sim.final_checks.append(self._check)

    def unfinished(self) -> Iterator[str]:
        for task, entry in self._live.items():
            yield f"the Slurm job {task.name} ({entry.state}, {entry.reason})" if entry else f"sbatch of {task.name}"

    def do(self, step: Sbatch | OrderSlurmJob) -> None:
        """Carry out one step."""
        if isinstance(step, Sbatch):
            self._submit(step)
            return

        job = self.jobs.get(step.job)
        if job is None:
            return  # shrinking has removed the job
        if step.verb == "cancel":
            self._cancel(job, step.index)
        elif step.verb == "requeue":
            self._requeue(job)
        elif step.verb == "comment":
            self._comment(job, step.index if job.step.array else None)
        elif step.verb == "rename":
            self._rename(job)
        elif step.verb == "rerun":
            job.are_failures_requeued = job.step.may_requeue
        else:
            self._release(job)

    # -- sbatch -------------------------------------------------------------------------------------------------------

    def _submit(self, step: Sbatch) -> None:
        tasks = {index: SlurmTask(f"{step.name}_{index}") for index in step.array} or {NO_INDEX: SlurmTask(step.name)}
        dependencies = []
        for text in step.dependencies:
            kind, _, awaited = text.partition(":")
            name, _, index = awaited.partition("_")
            if name in self.jobs:
                dependencies.append(Dependency(kind, self.jobs[name], int(index) if index else None))

        # No listing has the job without its first name and comment, so these count as confirmed from the outset.
        descriptions = [Description("JobName", step.name, None, -1, -1), Description("Comment", "", None, -1, -1)]
        job = self.jobs[step.name] = SubmittedJob(step, tasks, dependencies, descriptions)
        self._live |= dict.fromkeys(tasks.values())
        origin = Origin(USER, "login", f"/home/{USER}", self._sim.world.now_us // SECOND_US, "job.sh")
        self._submissions[job] = self._sim.clients.ask(partial(self._submission, job, origin), USER)

    def _id_of(self, job: SubmittedJob) -> FrameworkId:
        if job in self._continuations:
            return self._continuations[job]
        answer = self._sim.clients.answer(self._submissions[job])
        return FrameworkId(answer.data.decode() if answer is not None and answer.ok else "")

    def _submission(self, job: SubmittedJob, origin: Origin, operation_id: OperationId) -> Message | None:
        awaited_ids = [self._id_of(dependency.job) for dependency in job.dependencies]
        if not all(awaited_ids):
            return None

        options, _ = parse(SBATCH, _options_of(job.step))
        request, group, _ = plan(options, origin, [_host_of(agent) for agent in self._sim.agents])
        request = self._with_dependencies(request, job)
        numbers = {number for _, number in request.dependencies}
        after = [job_id for job_id in dict.fromkeys(awaited_ids) if id_number(job_id) in numbers]
        spec = batch_of(request, group, "*", after)
        submission = Submission("batch", spec, {LABEL: request.encode()}, "slurm")
        return submission.message(operation_id, SlurmJob(spec), len(job.tasks))

    def _with_dependencies(self, request: Request, job: SubmittedJob) -> Request:
        words = []
        for kind, awaited, index in job.dependencies:
            suffix = "" if index is None else f"_{index}"
            words.append(f"{kind}:{id_number(self._id_of(awaited))}{suffix}")

        items = parse_dependencies(",".join(words))
        on_ends = [item for item in items if item.kind in ON_ENDS and item.array_index is None]
        return request._replace(
            dependencies=[(item.kind, item.number) for item in on_ends],
            task_dependencies=[TaskDependency(*item) for item in items if item not in on_ends],
            needs_any=job.step.needs_any,
        )

    # -- the scripts --------------------------------------------------------------------------------------------------

    def _teach_scripts(self, agent: SimAgent) -> None:
        agent.runs = partial(self._run_of, agent.runs)

    def _run_of(self, others: Runs, launch: LaunchContainer) -> Run:
        if REQUEST not in launch.command.env:
            return others(launch)
        allocation = Allocation.of(launch.command.env | launch.env)
        job = self.jobs.get(allocation.request.name)
        if job is None:
            return others(launch)

        self._allocations[launch.framework_id, launch.env[TASK_ID]] = allocation
        if allocation.node:
            return Run(duration_us=None)
        index = allocation.array_index if job.step.array else 0
        status = FAILURE_STATUS if index in job.step.failing else 0
        return Run(duration_us=round(job.step.seconds * SECOND_US), exit_status=status)

    # -- scancel and scontrol -----------------------------------------------------------------------------------------

    def _cancel(self, job: SubmittedJob, index: int | None) -> None:
        if index is None or not job.step.array:
            tasks = list(job.tasks.values())
            self._request(job, lambda operation_id, job_id: Teardown(job_id, operation_id, CANCELLED))
        else:
            tasks = [job.tasks[index]]
            self._instruct(job, instructions.Cancel(array=str(index)))
        for task in tasks:
            task.cancelled_s = min(task.cancelled_s, self._sim.now_s)

    def _requeue(self, job: SubmittedJob) -> None:
        if not job.step.may_requeue:
            return  # scontrol refuses
        for task in job.tasks.values():
            entry = self._live.get(task)
            if entry is not None and entry.state == listing.RUNNING:
                task.requeued_s = min(task.requeued_s, self._sim.now_s)
                task_ids = [task_id_of(instance, entry.attempt) for instance in entry.instances]
                self._instruct(job, instructions.Requeue(tuple(task_ids)))

    def _rerun(self, job: SubmittedJob, line: listing.ListingEntry) -> None:
        """Requeue a failed task. This is repeated after each listing that still shows the failure."""
        if line.job.outcome is None:
            self._instruct(job, instructions.Reopen(line.array, line.attempt))
        elif not any(entry.state in listing.LIVE for entry in line.job.entries):
            reading = self._sim.clients.ask(lambda operation_id: ReadJob(operation_id, line.job.framework_id), USER)
            self._log_reads[reading] = line

    def _continue(self, line: listing.ListingEntry, page: JobPage) -> None:
        log = JobLog()
        log.replay(page.chunks)
        submission, kept = read_state(log.state)
        job = line.job
        continuation = continuation_of(submission, job.framework_id)
        records = continued_records(job.request, kept, [(line.indexes, line.attempt)], is_held=False)
        scheduler = SlurmJob(continuation.spec)
        if job.framework_id not in self._continued:
            self._continued.add(job.framework_id)
            count = len(job.request.indexes())
            self._sim.clients.ask(partial(continuation.message, scheduler=scheduler, numbers=count, kept=records), USER)

    def _release(self, job: SubmittedJob) -> None:
        if job.step.is_held and job.released_s > self._sim.now_s:
            job.released_s = self._sim.now_s
            self._instruct(job, instructions.Update(hold=False))

    def _comment(self, job: SubmittedJob, index: int | None) -> None:
        comment = Description("Comment", f"comment {len(job.descriptions)}", index, self._sim.now_s)
        job.descriptions.append(comment)
        request = instructions.Describe(comment=comment.text, array="" if index is None else str(index))
        self._unconfirmed[self._instruct(job, request)] = comment

    def _rename(self, job: SubmittedJob) -> None:
        """The new name begins with the first, by which `_on_rows` finds the job."""
        name = Description("JobName", f"{job.step.name}:{len(job.descriptions)}", None, self._sim.now_s)
        job.descriptions.append(name)
        self._unconfirmed[self._instruct(job, instructions.Describe(name=name.text))] = name

    def _on_result(self, _host: str, result: Message) -> None:
        assert isinstance(result, OperationResult)
        if result.ok and result.operation_id in self._unconfirmed:
            self._unconfirmed.pop(result.operation_id).confirmed_s = self._sim.now_s
        if result.ok and result.operation_id in self._log_reads:
            self._continue(self._log_reads.pop(result.operation_id), msgspec.msgpack.decode(result.data, type=JobPage))

    def _instruct(self, job: SubmittedJob, request: instructions.AnyInstruction) -> OperationId:
        data = instructions.encode(request)
        return self._request(job, lambda operation_id, job_id: Instruct(operation_id, job_id, data))

    def _request(self, job: SubmittedJob, make: Callable[[OperationId, FrameworkId], Message]) -> OperationId:
        def request(operation_id: OperationId) -> Message | None:
            job_id = self._id_of(job)
            is_live = any(task in self._live for task in job.tasks.values())
            return make(operation_id, job_id) if job_id and is_live else None

        return self._sim.clients.ask(request, USER)

    # -- squeue -------------------------------------------------------------------------------------------------------

    def _look(self) -> None:
        sim = self._sim
        sim.world.schedule.after(LOOK_US, self._look)
        if sim.world.plan.calm:
            for job in self.jobs.values():
                self._release(job)

        if self._live and (self._query is None or sim.clients.answer(self._query)):
            match = {"own": "", "queue": "", "ended_tasks": ""}
            self._queried_s = sim.now_s
            self._query = sim.clients.ask(lambda operation_id: Query(operation_id, listing.QUERY, match), USER)

    def _on_rows(self, _host: str, result: Message) -> None:
        assert isinstance(result, QueryResult)
        if result.operation_id != self._query:
            return

        for listed in listing.jobs_of(map(json.loads, result.rows)):
            job = self.jobs.get(listed.request.name.partition(":")[0])
            if job is None:
                continue
            if listed.request.earlier_ids:
                self._continuations[job] = listed.framework_id
            lines = [line for entry in listed.entries for line in entry.one_by_one()]
            if sorted(line.indexes[0] for line in lines) != sorted(job.tasks):
                self._fail(f"{job.step.name} is listed as {[line.id for line in lines]}")
                return
            for line in lines:
                self._read_line(job, line)
                self._check_descriptions(job, line)

    def _read_line(self, job: SubmittedJob, line: listing.ListingEntry) -> None:
        task = job.tasks[line.indexes[0]]
        task.slurm_ids.add(line.raw_id)
        may_rerun = job.are_failures_requeued and task in self._live
        if line.state == "FAILED" and may_rerun and task.failed_attempt in (None, line.attempt):
            task.failed_attempt = line.attempt
            task.requeued_s = min(task.requeued_s, self._sim.now_s)
            self._rerun(job, line)
        elif line.state not in listing.LIVE:
            ending = f"{line.state} {line.exit_code}"
            if task.ending not in ("", ending):
                self._fail(f"{task.name} was shown as {task.ending}, and is now {ending}")
            task.ending = ending
            self._live.pop(task, None)
        elif task in self._live:
            self._live[task] = line
            if line.reason == NEVER and not task.is_said_never_to_start:
                task.is_said_never_to_start = True
                self._cancel(job, line.indexes[0])

    def _check_descriptions(self, job: SubmittedJob, line: listing.ListingEntry) -> None:
        if line.job.has_dropped_log:
            return  # Slurm's commands then read the history, which these runs do not keep

        index = line.indexes[0]
        for key, shown in (("JobName", line.job.request.name), ("Comment", line.comment)):
            possible = job.possible_texts(key, index, self._queried_s)
            if shown not in possible:
                text = f"{job.tasks[index].name} is {line.state} with the {key} {shown!r}, and not one of {possible}"
                fail_later(self._sim.world, "slurm-descriptions-last", text)

    def _fail(self, text: str) -> None:
        fail_later(self._sim.world, "slurm-states-are-true", text)

    # -- the verdict --------------------------------------------------------------------------------------------------

    def _check(self) -> None:
        record = self._sim.read_record()
        processes: dict[SlurmTask, list[Process]] = {}
        for process in record.processes:
            if allocation := self._allocations.get((process.job_id, process.task_id)):
                task = self.jobs[allocation.request.name].tasks[allocation.array_index]
                processes.setdefault(task, []).append(process)
                task.slurm_ids.add(allocation.job_id)
        for task, own in processes.items():
            task.processes = own
            task.attempts = list(self._attempts_among(own))

        for job in self.jobs.values():
            if breach := next(breaches_of(job, record), None):
                raise InvariantViolation(breach)

    def _attempts_among(self, processes: list[Process]) -> Iterator[Attempt]:
        for script in processes:
            allocation = self._allocations[script.job_id, script.task_id]
            if not allocation.node:
                together = (process for process in processes if _attempt_of(process) == _attempt_of(script))
                yield Attempt(script, [process for process in together if process is not script], allocation.restarts)


def _attempt_of(process: Process) -> str:
    return process.task_id.removeprefix(instance_of(process.task_id))


def _host_of(agent: SimAgent) -> Host:
    resources = agent.settings.resources
    cpus = resources.scalar("cpus") // 1_000
    mem_mib = resources.scalar("mem") // 1_000
    return Host(agent.settings.hostname, "idle", cpus, mem_mib, gpus=0, used_cpus=0, used_mib=0, attributes={})


def _options_of(step: Sbatch) -> list[str]:
    options = [f"--job-name={step.name}", f"--nodes={step.nodes}", f"--time={step.limit_minutes}", "--mem=32"]
    if step.array:
        throttle = f"%{step.throttle}" if step.throttle else ""
        options.append(f"--array={','.join(map(str, step.array))}{throttle}")
    if step.is_held:
        options.append("--hold")
    if not step.may_requeue:
        options.append("--no-requeue")
    if step.ends_if_never:
        options.append("--kill-on-invalid-dep=yes")
    return options
