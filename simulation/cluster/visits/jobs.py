"""Simulated command-line sessions (visits) in which an owner inspects one job, or makes a dry run of a job file. Both
use the pure code of the real commands.
"""

import json
import tomllib
from typing import Any

import msgspec

from mesos_actor.features.jobs.default_memory import MEMORY_SHARE, questions_of, with_memory
from mesos_actor.features.jobs.hosting.log import JobLog
from mesos_actor.features.jobs.hosting.submission import SUBMISSION, Submission, read_state
from mesos_actor.features.jobs.report.builder import ReportBuilder, Sources
from mesos_actor.features.jobs.report.failures import TAIL_BYTES, Sample, TaskKey, last_line
from mesos_actor.features.jobs.report.instances import BatchLog
from mesos_actor.features.jobs.report.origin import Origin
from mesos_actor.features.jobs.report.sums import TaskSums
from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.features.jobs.specs.definition import definition_text
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.features.jobs.specs.workers import worker_specs
from mesos_actor.features.jobs.summary import has_ended
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.clients import Instruct, ResolveImage, TimeRequest
from mesos_actor.protocol.messages.containers import FileData, ReadFile
from mesos_actor.protocol.messages.history import QueryHistory
from mesos_actor.protocol.messages.jobs import JobPage, ReadJob
from mesos_actor.protocol.messages.questions import OperationResult, Query, QueryResult
from mesos_actor.protocol.rows.jobs import JobRow
from mesos_actor.protocol.rows.tasks import TaskRow
from mesos_actor.simulation.cluster.visits.listings import succeeded_tasks
from mesos_actor.simulation.cluster.visits.terminal import GaveUp, Terminal, expect

MAX_EXPLAINED_TASKS = 3
"""The most tasks of one job that a visit inspects in detail."""
HOLD_MS = 2_000
"""The time for which a visit waits for a job's end."""


async def show_job(terminal: Terminal, job_id: FrameworkId) -> None:
    """Wait a moment for the job's end, and then read all that the cluster says about the job."""
    match: dict[str, str] = {"framework_id": job_id}
    waited = await terminal.get(
        QueryResult, Query(terminal.new_id(), "frameworks", match, until="over", hold_ms=HOLD_MS)
    )
    if not waited.rows:
        return  # the cluster has forgotten the job
    job: JobRow = json.loads(waited.rows[0])

    await terminal.query("why", match)
    tasks = await terminal.query("tasks", match)
    for task in tasks[:MAX_EXPLAINED_TASKS]:
        await terminal.query("why", match | {"task_id": task["task_id"]})

    submission, kept = await _read_log(terminal, job_id)
    _check_definition(submission)
    if submission.kind != "batch" and not has_ended(job):
        await _ask_scheduler(terminal, job_id, submission)

    logs = [BatchLog(job, batch_spec(submission.spec), kept)] if submission.kind == "batch" else []
    await _check_report(terminal, job, logs, tasks)


async def _read_log(terminal: Terminal, job_id: FrameworkId) -> tuple[Submission, dict[str, bytes]]:
    answer = await terminal.ask(ReadJob(terminal.new_id(), job_id))
    if not isinstance(answer, OperationResult) or not answer.ok:
        raise GaveUp
    page = msgspec.msgpack.decode(answer.data, type=JobPage)
    if page.has_more:
        raise GaveUp

    log = JobLog()
    log.replay(page.chunks)
    if not log.state.get(SUBMISSION):
        raise GaveUp
    return read_state(log.state)


def _check_definition(submission: Submission) -> None:
    """The definition that `show` prints must be a valid file, which gives the same definition."""
    printed = tomllib.loads(definition_text(submission.kind, submission.spec, is_whole=True))
    again = tomllib.loads(definition_text(submission.kind, printed))
    expect(again == printed, f"a job's definition is shown as {printed}, which means {again}")


async def _ask_scheduler(terminal: Terminal, job_id: FrameworkId, submission: Submission) -> None:
    questions: list[instructions.AnyInstruction] = [instructions.Show()]
    if submission.kind in ("service", "cron"):
        questions.append(instructions.CheckRights())
    if submission.kind == "service":
        questions += [instructions.History(), instructions.Plan(submission.spec | {"mem": 48})]
    for question in questions:
        await terminal.ask(Instruct(terminal.new_id(), job_id, instructions.encode(question)))


async def _check_report(terminal: Terminal, job: JobRow, logs: list[BatchLog], tasks: list[TaskRow]) -> None:
    job_id = job["framework_id"]
    answer = await terminal.ask(QueryHistory(terminal.new_id(), "tasks", {"framework_id": job_id}, view="sums"))
    sums = msgspec.json.decode(answer.rows[0], type=TaskSums) if isinstance(answer, QueryResult) else TaskSums()
    origin = Origin(job, logs[0].spec if logs else None)
    builder = ReportBuilder(Sources([job], logs, sums, tasks, origin))

    wanted = {failed.key for failed in builder.wanted_samples()[:MAX_EXPLAINED_TASKS]}
    samples = {}
    for task in tasks:
        key = TaskKey(job_id, task["task_id"])
        if key in wanted:
            samples[key] = Sample(error_file=origin.error_file(task), line=await _read_last_line(terminal, task))

    report = builder.build(samples)
    successes = len(succeeded_tasks(terminal.sim, job_id))
    expect(report.instances.get("finished", 0) <= successes, f"{successes} tasks have succeeded, but: {report}")
    for log in logs:
        instances = sum(len(group.chosen()) for group in log.spec.task)
        expect(sum(report.instances.values()) == instances, f"the batch has {instances} instances, but: {report}")


async def _read_last_line(terminal: Terminal, task: Any) -> str:
    if not task.get("agent_address") or not task["container_id"]:
        return ""
    read = ReadFile(task["container_id"], task["framework_id"], "stderr", -TAIL_BYTES, TAIL_BYTES, terminal.new_id())
    answer = await terminal.ask(read, task["agent_address"])
    return last_line(answer.data) if isinstance(answer, FileData) else ""


async def try_file(terminal: Terminal, file: dict[str, Any]) -> None:
    """Check a file as `apply` does before it sends anything. A mistake may only raise InvalidInput."""
    try:
        if "schedule" in file:
            await _try_batch(terminal, cron_spec(file).batch_keys)
        elif "task" in file:
            await _try_batch(terminal, file)
        else:
            await _try_service(terminal, file)
    except InvalidInput as error:
        expect("`$." not in str(error), f"a mistake in a file is explained in msgspec's words: {error}")


async def _try_batch(terminal: Terminal, file: dict[str, Any]) -> None:
    spec = batch_spec(file)
    spec.check_names()
    worker_specs(spec)

    sizes_mib = {}
    for name, question in questions_of(spec, file).items():
        answer = await terminal.ask(Query(terminal.new_id(), MEMORY_SHARE, question.needs.match()))
        if isinstance(answer, QueryResult):
            sizes_mib[name] = question.default_mib([json.loads(row) for row in answer.rows])

    for group in batch_spec(with_memory(file, sizes_mib)).task:
        await terminal.ask(Query(terminal.new_id(), "fit", group.needs(spec.role).match()))
        await terminal.ask(Query(terminal.new_id(), TimeRequest.QUERY, group.time_request(spec.role).match()))


async def _try_service(terminal: Terminal, file: dict[str, Any]) -> None:
    spec = service_spec(file)
    spec.check_ports("service")
    needs = spec.needs(spec.role)
    await terminal.ask(Query(terminal.new_id(), "fit", needs.match()))
    if spec.container is not None and spec.container.image:
        await terminal.ask(ResolveImage(terminal.new_id(), needs.role, spec.container.to_spec("container")))
