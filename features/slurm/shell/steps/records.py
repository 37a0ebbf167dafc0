"""Reads the steps of jobs from the logs in their sandboxes, or from the masters' copies if a host has left."""

import sys
from collections.abc import Sequence
from typing import NamedTuple

from mesos_actor.features.slurm import hostlist
from mesos_actor.features.slurm.listing import CANCELLED, LIVE, RUNNING, JobId, ListingEntry, TaskAttempt, parse_ids
from mesos_actor.features.slurm.shell import cluster, formats
from mesos_actor.features.slurm.step_log import StepRecord, parse_log
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.ids import AgentId, ContainerId
from mesos_actor.protocol.messages.containers import STEP_LOG, FileData, ReadFile
from mesos_actor.runtime.client import Client, new_id
lazy from mesos_actor.protocol.messages.base import Message
lazy from mesos_actor.protocol.rows.hosts import HostRow
lazy from mesos_actor.runtime.fan_out import fan_out

BATCH = "batch"
"""The id of the step that stands for a job's script."""
MAX_JOBS = 2_000
"""The most jobs whose steps one listing reads, counting each task of an array. Each costs a request to its host."""
MAX_LOG_BYTES = 32 << 20
"""How much of the end of a step log is read. That holds more than Slurm's limit of 40,000 steps."""
PIECE_BYTES = 256 << 10
"""The size of one read of a step log."""
READS_AT_ONCE = 8
"""The most step logs that are read concurrently."""
SILENCE_S = 3.0
"""How long a host may take to answer a read before it counts as silent."""


class JobStep(NamedTuple):
    """A Slurm step, with the job to which it belongs. `step_id` is its number, or BATCH for the script."""

    entry: ListingEntry
    step_id: str
    record: StepRecord

    @property
    def id(self) -> str:
        """The step's full id, such as `7.0` or `7_3.batch`."""
        return f"{self.entry.id}.{self.step_id}"

    @property
    def elapsed_s(self) -> int:
        """How long the step has run."""
        if not self.record.started_s:
            return 0
        return max(0, (self.record.ended_s or self.entry.job.now_s) - self.record.started_s)


class StepId(NamedTuple):
    """The id of a Slurm step as users write it, such as `7.0`. Without `step_id` it names a job with all its steps."""

    job: JobId
    step_id: str = ""

    def names(self, entry: ListingEntry, step_id: str) -> bool:
        """Whether it names this step of the entry or, for an empty `step_id`, the entry itself."""
        if self.step_id not in ("", step_id):
            return False
        if self.job == JobId(entry.job.number):
            return True
        return any(entry.indexes[0] in named.indexes for named in self.job.select(entry.job))


def parse_step_ids(text: str) -> list[StepId]:
    """Return the ids in a list such as `7,8.0,9_3.batch`. Raises InvalidInput."""
    ids = []
    for word in hostlist.split_items(text):
        job, dot, step_id = word.partition(".")
        is_number = step_id.isascii() and step_id.isdecimal() and len(step_id) < 20
        if not job or (dot and not is_number and step_id not in (BATCH, "extern", "interactive")):
            raise InvalidInput(f"Invalid job id {word}; write a step like 7.0 or 7.batch")

        if is_number:
            step_id = str(int(step_id))
        ids += [StepId(job_id, step_id) for job_id in parse_ids(job)]
    return ids


def has_script(entry: ListingEntry) -> bool:
    """Whether the job has the step BATCH. Of a heterogeneous job, the first component does."""
    return entry.job.request.is_batch and not entry.job.component


def script_step(entry: ListingEntry) -> JobStep:
    """Return the step BATCH of a job that has started."""
    request = entry.job.request
    cpus = request.cpus
    if entry.runs:
        cpus = entry.runs[0].cpus_milli // 1_000 or cpus

    record = StepRecord(
        number=0,
        name=BATCH,
        nodes=formats.batch_host(entry, otherwise=""),
        node_count=1,
        tasks=1,
        cpus=cpus,
        gpus=request.gpus,
        limit_s=0,
        started_s=formats.started_s(entry),
        ended_s=formats.ended_s(entry),
    )
    return JobStep(entry, BATCH, record)


def _first_run(entry: ListingEntry) -> TaskAttempt | None:
    """The task that has the job's log."""
    group, index = entry.job.request.instance(entry.indexes[0])
    run = entry.job.runs.get(f"{group}.{index}")
    if entry.has_started and run is not None and run.container_id:
        return run
    return None


class _LogReader:
    """A reader of jobs' step logs. A host that was silent once is not asked again."""

    def __init__(self, client: Client, agents: Sequence[HostRow]) -> None:
        self._client = client
        self._agents = {agent["agent_id"]: agent for agent in agents if agent["state"] != "gone"}
        self.silent_hosts: set[str] = set()

    async def read_steps(self, entry: ListingEntry, run: TaskAttempt) -> list[JobStep]:
        """There are none if the job has had no step, if its sandbox is gone, or if it is not ours to read."""
        log = b""
        offset_bytes = -MAX_LOG_BYTES
        while len(log) < MAX_LOG_BYTES:
            piece = await self._read(entry, run, offset_bytes)
            if not isinstance(piece, FileData):
                break
            log += piece.data
            offset_bytes = piece.offset_bytes + len(piece.data)
            if not piece.data or offset_bytes >= piece.size_bytes:
                break

        steps = []
        for record in parse_log(log):
            if not 0 <= record.first_node - entry.job.first_node < len(entry.job.request.layout):
                continue  # it belongs to another component
            if record.state == RUNNING and entry.state not in LIVE:  # its srun was killed with the job
                record = record._replace(state=CANCELLED, exit_code="0:9", ended_s=formats.ended_s(entry))
            steps.append(JobStep(entry, str(record.number), record))
        return steps

    async def _read(self, entry: ListingEntry, run: TaskAttempt, offset_bytes: int) -> Message | None:
        container_id = ContainerId(run.container_id)
        agent_id = AgentId(run.agent_id)
        framework_id = entry.job.earlier_containers.get(container_id, entry.job.framework_id)
        request = ReadFile(container_id, framework_id, STEP_LOG, offset_bytes, PIECE_BYTES, new_id(), agent_id=agent_id)

        agent = self._agents.get(agent_id)
        if agent is None:
            try:
                return await self._client.read_saved(request)
            except InvalidInput:  # the masters keep no results, or not for us
                return None

        answer = None
        if agent["state"] in ("active", "recovering") and run.host not in self.silent_hosts:
            answer = await self._client.ask(agent["address"], request, request.operation_id, SILENCE_S)
        if answer is None:
            self.silent_hosts.add(run.host)
        return answer


async def _read_logs(
    client: Client, located: list[tuple[ListingEntry, TaskAttempt]]
) -> tuple[dict[str, list[JobStep]], set[str]]:
    reader = _LogReader(client, await client.query("agents"))
    found = await fan_out(located, lambda pair: reader.read_steps(*pair), READS_AT_ONCE)
    steps = {entry.id: of_entry for (entry, _), of_entry in zip(located, found, strict=True)}
    return steps, reader.silent_hosts


def may_have_steps(entry: ListingEntry) -> bool:
    """Whether `read_steps` would ask a host about this entry."""
    return _first_run(entry) is not None


def read_steps(entries: Sequence[ListingEntry], *, needs_all: bool = False) -> dict[str, list[JobStep]]:
    """Return the numbered steps by the ids of their entries, whose jobs were read with `sandboxes`. If a host is
    silent, this warns or, with `needs_all`, raises Unavailable."""
    located = [(entry, run) for entry in entries if (run := _first_run(entry)) is not None]
    if not located:
        return {}
    if len(located) > MAX_JOBS:
        print(f"warning: only the last {MAX_JOBS} jobs are listed with their steps; name others by id", file=sys.stderr)

    steps, silent_hosts = cluster.connection().call(lambda client: _read_logs(client, located[-MAX_JOBS:]))
    if silent_hosts:
        hosts = formats.text_of(hostlist.compress(sorted(silent_hosts)))
        text = f"no answer from {hosts}, so the steps of the jobs there are not known; try again later"
        if needs_all:
            raise Unavailable(text)
        print(f"warning: {text}", file=sys.stderr)
    return steps


def read_running_steps(ids: Sequence[StepId], filters: dict[str, str], *, needs_all: bool = False) -> list[JobStep]:
    """Return the running steps that `ids` name, or without ids all, of the jobs that pass `filters`."""
    job_ids = [step_id.job for step_id in ids]
    jobs = cluster.connection().ask(lambda client: cluster.read_jobs(client, job_ids, age_s=0, sandboxes=True))
    entries = formats.filter_entries(cluster.entries_of(jobs, job_ids), filters, RUNNING)
    logged = read_steps(entries, needs_all=needs_all)

    steps = []
    for entry in entries:
        steps += [step for step in logged.get(entry.id, ()) if step.record.state == RUNNING]
        if has_script(entry):
            steps.append(script_step(entry))
    return [step for step in steps if not ids or any(named.names(step.entry, step.step_id) for named in ids)]
