"""Converts the rows of the leader's query `slurm/jobs` into the entries of Slurm's listings: one for a job, a task of
an array, or an array's waiting tasks.

States come from the batch's records, so a change of leader does not change them, unless it loses a launch: that job is
pending again. The tasks only add hosts and times.
"""

import contextlib
import copy
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache, cached_property
from typing import Any, NamedTuple, get_type_hints

import msgspec

from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.records import CHANGES, END, Records
from mesos_actor.features.jobs.hosting.log import JobLog, chunks_of
from mesos_actor.features.jobs.specs.fields import parse_indexes
from mesos_actor.features.jobs.summary import instance_of
from mesos_actor.features.slurm.dependencies import REASONS, combine_verdicts, read_verdicts
from mesos_actor.features.slurm.descriptions import as_described, read_task_comments
from mesos_actor.features.slurm.hostlist import split_items
from mesos_actor.features.slurm.request import MAX_ARRAY_TASKS, NO_INDEX, Request, array_text, runs_of
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.ownership import TRUSTED

QUERY = "slurm/jobs"
"""The name of the leader's query for Slurm jobs."""
ENDED_QUERY = "slurm/ended"
"""The name of the query for the Slurm jobs in the history."""
TRIAL_QUERY = "slurm/trial"
"""The name of the query that forecasts a job's start for `--test-only`."""
RELEASED = "failed: salloc's command exited with "
"""The start of the outcome of a job of `salloc` whose command has failed; the exit status follows."""
PENDING = "PENDING"
RUNNING = "RUNNING"
COMPLETING = "COMPLETING"
COMPLETED = "COMPLETED"
CANCELLED = "CANCELLED"
LIVE = (PENDING, RUNNING, COMPLETING)
"""The states of a job that has not ended."""
OCCURRING_STATES = {
    PENDING: "PD",
    RUNNING: "R",
    COMPLETING: "CG",
    COMPLETED: "CD",
    CANCELLED: "CA",
    "FAILED": "F",
    "TIMEOUT": "TO",
    "OUT_OF_MEMORY": "OOM",
    "NODE_FAIL": "NF",
    "PREEMPTED": "PR",
}
"""The Slurm states that a job can have here, with their short forms."""
STATES = {
    **OCCURRING_STATES,
    "SUSPENDED": "S",
    "CONFIGURING": "CF",
    "REQUEUED": "RQ",
    "BOOT_FAIL": "BF",
    "DEADLINE": "DL",
    "STOPPED": "ST",
    "RESIZING": "RS",
    "RESV_DEL_HOLD": "RD",
    "REQUEUE_FED": "RF",
    "REQUEUE_HOLD": "RH",
    "REVOKED": "RV",
    "SIGNALING": "SI",
    "SPECIAL_EXIT": "SE",
    "STAGE_OUT": "SO",
}
"""All of Slurm's job states, with their short forms. Filters may name any of them."""
_NO_SUBMISSION = chunks_of({})
_REASONS = {
    "FAILED": "NonZeroExitCode",
    "TIMEOUT": "TimeLimit",
    "OUT_OF_MEMORY": "OutOfMemory",
    "NODE_FAIL": "NodeDown",
}
_WAIT_REASONS = {
    "priority": "Priority",
    "quota": "AssociationResourceLimit",
    "maintenance": "ReqNodeNotAvail",
    "outlasts": "ReqNodeNotAvail",
    "unavailable": "ReqNodeNotAvail",
    "time-limit": "PartitionTimeLimit",
    "unfit": "BadConstraints",
}
"""Slurm's reason for a wait, by the reason in the leader's queue. Any other is `Resources`."""


class Place(msgspec.Struct, frozen=True):
    """A waiting job's place in the leader's queue: a part of a row of the query `queue`. The defaults stand for a job
    that is not in it.
    """

    place: int = 0
    length: int = 0
    reason: str = ""
    start_us: int | None = None
    hosts: tuple[str, ...] = ()


class TaskAttempt(NamedTuple):
    """One task of the batch behind a Slurm job. It has no CPUs while it is queued behind another. Only the history has
    its use of resources.
    """

    task_id: str
    host: str
    cpus_milli: int
    started_us: int
    ended_us: int
    cpu_time_ms: int = 0
    memory_peak_bytes: int = 0
    agent_id: str = ""
    container_id: str = ""
    """With the agent's id, this leads to the task's sandbox. The leader adds both only on request."""

    @property
    def is_queued(self) -> bool:
        """Whether it waits at its agent for another task to end."""
        return not self.cpus_milli and not self.ended_us

    def supersedes(self, other: TaskAttempt) -> bool:
        """Whether it is a later attempt of the same instance, or the same attempt with its end."""
        if self.task_id == other.task_id:
            return self.ended_us > 0
        # The ids differ only in the attempt's number, so the longer one is the later one.
        return (len(self.task_id), self.task_id) > (len(other.task_id), other.task_id)


class _Row(msgspec.Struct):
    framework_id: FrameworkId
    request: str
    now_us: int
    log: list[bytes]
    tasks: list[TaskAttempt]
    outcome: str | None = None
    ended_us: int = 0
    is_stopping: bool = False
    lacks_log: bool = False
    is_held_by_restore: bool = False
    queue: Place | None = None
    owner: str = ""
    asker: str = ""


class ListingEntry(NamedTuple):
    """One line of `squeue` or `sacct`: a job, a task of an array, or an array's waiting tasks."""

    job: SlurmJobRow
    indexes: Sequence[int]
    state: str
    reason: str = "None"
    exit_code: str = "0:0"
    restarts: int = 0
    attempt: int = 0
    has_started: bool = False

    @property
    def id(self) -> str:
        """The entry's id: `7`, `7_3` or `7_[4-9%2]`; for a component, `7+1`."""
        if self.job.component is not None:
            return f"{self.job.number}+{self.job.component}"
        if not self.job.request.array:
            return str(self.job.number)
        if len(self.indexes) > 1:
            return f"{self.job.number}_[{self.index_text}]"
        return f"{self.job.number}_{self.index_text}"

    @property
    def index_text(self) -> str:
        """The entry's indexes in its array: `3` or `4-9%2`."""
        text = array_text(runs_of(self.indexes))
        if len(self.indexes) > 1 and self.job.max_running:
            text += f"%{self.job.max_running}"
        return text

    @property
    def array(self) -> str:
        """The entry's indexes as `--array` takes them; empty for a job that is no array."""
        return array_text(runs_of(self.indexes)) if self.job.request.array else ""

    @property
    def raw_id(self) -> int:
        """The id of its last task."""
        return self.job.request.raw_id(self.job.number, self.indexes[-1])

    @property
    def instances(self) -> list[str]:
        """Its instances in the batch, one for each node, as from `instance_of`."""
        name, index = self.job.request.instance(self.indexes[0])
        return [f"{name}.{index + self.job.first_node + node}" for node in range(len(self.job.request.layout))]

    @property
    def runs(self) -> list[TaskAttempt]:
        """The latest task on each node, as far as it is known."""
        if not (self.has_started and self.job.runs):
            return []
        return [self.job.runs[instance] for instance in self.instances if instance in self.job.runs]

    @property
    def comment(self) -> str:
        """The comment of its task, or else that of its job."""
        return self.job.task_comments.get(self.indexes[0], self.job.request.comment)

    @property
    def place(self) -> Place:
        """The entry's place in the queue."""
        return self.job.place if self.state == PENDING else Place()

    def by_component(self) -> list[ListingEntry]:
        """Return an entry for each component of a heterogeneous job; of any other job, itself."""
        numbers = range(len(self.job.request.components))
        return [self._replace(job=self.job.only_component(number)) for number in numbers] or [self]

    def one_by_one(self) -> Iterator[ListingEntry]:
        """Yield an entry for each of its indexes."""
        return (self._replace(indexes=(index,)) for index in self.indexes)


class SlurmJobRow:
    """A Slurm job or job array, parsed from a row of the leader's query. Raises ValueError or InvalidInput for a row
    that `sbatch` has not caused.
    """

    def __init__(self, data: Mapping[str, Any]) -> None:
        row = msgspec.convert(data, _Row)
        request = checked_request(row.request)
        if request is None:
            raise ValueError("its label is no request")

        #: The name of its key, and that of the key which has asked.
        self.owner = row.owner
        self.asker = row.asker
        #: The label may claim any user, so it counts only for the cluster's own key, which several people may hold.
        self.user = row.owner if is_personal(row.owner) else request.user

        #: See `only_component`.
        self.component: int | None = None
        self.first_node = 0
        self._row = row
        self.framework_id = row.framework_id
        #: Anybody's label can name earlier jobs, so a continuation stands for those only before its own owner.
        self.framework_ids = [*(request.earlier_ids if row.asker in ("", row.owner) else ()), row.framework_id]
        self.number = id_number(self.framework_ids[0])
        #: None while the job lives.
        self.outcome = row.outcome
        #: The row of a continuation lacks the inherited records until its scheduler has written them again.
        self.has_begun = bool(row.log or row.lacks_log or row.outcome is not None or not request.earlier_ids)
        self.now_s = row.now_us // 1_000_000
        self.ended_s = row.ended_us // 1_000_000
        #: Whether the log was too long to be sent. Then all tasks seem not to have started.
        self.lacks_log = row.lacks_log
        #: The registry drops the log of a large job that has completed, and with it what `scontrol` has changed.
        self.has_dropped_log = row.outcome == "finished" and not (row.log or row.lacks_log)
        self.is_held_by_restore = row.is_held_by_restore
        self.place = row.queue or Place()
        #: Instance -> its latest task.
        self.runs: dict[str, TaskAttempt] = {}
        #: A container -> the earlier job that has run it, if this job is a continuation.
        self.earlier_containers: dict[str, FrameworkId] = {}
        self.add_runs(row.tasks)

        # A log begins with the submission. The row leaves that out, so an empty one takes its place.
        log = JobLog()
        log.replay([*_NO_SUBMISSION, *row.log])
        self._stored = {key.partition("/")[2]: value for key, value in log.state.items()}

        # What `scontrol` has changed overrides the request.
        self.request = as_described(request, self._stored)
        self.task_comments = read_task_comments(self._stored)
        changes = json.loads(self._stored[CHANGES]) if CHANGES in self._stored else {}
        self.is_held = changes.get("hold", request.is_held)
        self.nice = changes.get("nice", request.nice)
        self.begin_s: int = changes.get("start_at", request.begin_s)
        self.max_running = changes.get("max_running", request.max_running)
        self.limit_s = duration_ms(changes.get("time_limit", request.limit_s), "time_limit") // 1_000
        self._records = Records(request.row(), self._stored)
        self._verdicts = read_verdicts(request, self._stored)

    def only_component(self, number: int) -> SlurmJobRow:
        """Return a copy with the request and the nodes of one component, for its line in a listing."""
        part = copy.copy(self)
        part.request, nodes = self.request.component(number)
        part.component = number
        part.first_node = nodes.start
        return part

    def add_runs(self, runs: Iterable[TaskAttempt]) -> None:
        """Keep the latest attempt of each instance. A later report about it wins, if it has the end."""
        for run in runs:
            instance = instance_of(run.task_id)
            if instance not in self.runs or run.supersedes(self.runs[instance]):
                self.runs[instance] = run

    def _ranges(self) -> Iterator[tuple[Sequence[int], InstanceRecord | None]]:
        if "array" in self._records.names:
            return self._records.ranges("array")
        return (((index,), self._records.get(self.request.instance(index))) for index in self.request.indexes())

    @cached_property
    def entries(self) -> list[ListingEntry]:
        """The started and the ended ones by index, and then the waiting ones. Ended ones may have several indexes."""
        entries: list[ListingEntry] = []
        waiting: list[int] = []
        for entry in self._recorded_entries():
            is_queued = entry.state == RUNNING and any(run.is_queued for run in entry.runs)
            if is_queued or (entry.state == PENDING and not entry.restarts):
                waiting += entry.indexes
            else:
                entries.append(entry)

        running = sum(entry.state == RUNNING for entry in entries)
        entries = [part for entry in entries for part in self._with_reasons(entry, running)]
        if waiting:
            for dependency_reason, indexes in self._by_dependency_reason(waiting).items():
                entries.append(ListingEntry(self, indexes, PENDING, self._pending_reason(running, dependency_reason)))
        return [part for entry in entries for part in self._by_comment(entry)] if self.task_comments else entries

    def forget_entries(self) -> None:
        """Drop the cached entries. They refer to the job, so only a full collection of garbage would free both."""
        vars(self).pop("entries", None)

    def _with_reasons(self, entry: ListingEntry, running: int) -> list[ListingEntry]:
        """A task that was requeued may never have started, and then still has its dependencies."""
        if entry.state != PENDING:
            return [entry]
        by_reason = self._by_dependency_reason(list(entry.indexes)).items()
        return [
            entry._replace(indexes=indexes, reason=self._pending_reason(running, why)) for why, indexes in by_reason
        ]

    def _by_comment(self, entry: ListingEntry) -> list[ListingEntry]:
        by_comment: dict[str | None, list[int]] = {}
        for index in entry.indexes:
            by_comment.setdefault(self.task_comments.get(index), []).append(index)
        return [entry._replace(indexes=indexes) for indexes in by_comment.values()]

    def _by_dependency_reason(self, waiting: list[int]) -> dict[str, list[int]]:
        if not self._verdicts:
            return {self.request.dependency_reason(self._dependency_outcomes): waiting}

        groups: dict[str, list[int]] = {}
        for index in waiting:
            groups.setdefault(REASONS[self._verdicts_by_index[index]], []).append(index)
        return groups

    def _recorded_entries(self) -> Iterator[ListingEntry]:
        """Yield an entry for each range of equal records. Running tasks get one each: their hosts and times differ."""
        for indexes, record in self._ranges():
            entry = self._entry(indexes, record)
            if entry.state == RUNNING:
                yield from entry.one_by_one()
            else:
                yield entry

    def _entry(self, indexes: Sequence[int], record: InstanceRecord | None) -> ListingEntry:
        if self._row.outcome == "finished":  # the log may be gone
            return ListingEntry(self, indexes, COMPLETED, has_started=True)

        # An instance without a record has not been launched, and is listed like one that awaits a retry.
        record = record or InstanceRecord("launched", 0, 0, awaits_retry=True)
        entry = ListingEntry(self, indexes, RUNNING, restarts=record.restarts, attempt=record.attempt, has_started=True)
        if record.state == "failed":
            state, _, code = (record.why or "FAILED 1:0").partition(" ")
            reason = _REASONS.get(state, "None")
            restarts = max(0, record.restarts - 1)
            return entry._replace(state=state, reason=reason, exit_code=code, restarts=restarts)
        if record.state == "done":
            return entry._replace(state=COMPLETED)
        if record.state in ("cancelled", "skipped"):
            return entry._replace(state=CANCELLED)

        # The record has no end. If the whole job has one, the instance was cancelled with it.
        if self._row.outcome is not None:
            return self._ended_with_job(entry._replace(has_started=not record.awaits_retry), self._row.outcome)

        if record.awaits_retry:
            return entry._replace(state=PENDING, has_started=False)
        if record.state == "requeueing":
            return entry._replace(state=PENDING, restarts=record.restarts + 1, has_started=False)
        if record.state == "cancelling":
            return entry._replace(state=COMPLETING)
        return entry

    def _ended_with_job(self, entry: ListingEntry, outcome: str) -> ListingEntry:
        status = outcome.removeprefix(RELEASED)
        if self.request.is_allocation and status.isdecimal():
            return entry._replace(state="FAILED", reason=_REASONS["FAILED"], exit_code=f"{status}:0")
        if self._row.is_stopping and entry.has_started:
            return entry._replace(state=COMPLETING)
        return entry._replace(state=CANCELLED)

    def _pending_reason(self, running: int, dependency_reason: str) -> str:
        """Return Slurm's word for why the job's waiting tasks do not start."""
        if self._row.outcome is not None:
            return ""
        if self.lacks_log:
            return "StatesUnknown"
        if self.is_held_by_restore:
            return "JobHeldAdmin"
        if self.is_held:
            return "JobHeldUser"
        if dependency_reason:
            return dependency_reason
        if self.begin_s > self.now_s:
            return "BeginTime"
        if 0 < self.max_running <= running:
            return "JobArrayTaskLimit"
        return _WAIT_REASONS.get(self.place.reason, "Resources")

    @cached_property
    def _verdicts_by_index(self) -> dict[int, int]:
        combined = combine_verdicts(self.request, self._verdicts, self._dependency_outcomes)
        return dict(zip(self.request.indexes(), combined, strict=True))

    @cached_property
    def _dependency_outcomes(self) -> dict[int, str]:
        """The outcomes of the awaited jobs that have ended, by their numbers."""
        prefix = f"{END}/"
        return {
            id_number(FrameworkId(key.removeprefix(prefix))): outcome.decode()
            for key, outcome in self._stored.items()
            if key.startswith(prefix)
        }


def is_personal(principal: str) -> bool:
    """Whether a key's name tells who its holder is."""
    return bool(principal) and principal not in TRUSTED


@cache
def _request_fields() -> type[msgspec.Struct]:
    """Return a struct with the fields of `Request`, as which msgspec checks a JSON object in one step."""
    defaults = Request._field_defaults
    fields = [(name, kind, defaults.get(name, msgspec.NODEFAULT)) for name, kind in get_type_hints(Request).items()]
    return msgspec.defstruct("RequestFields", fields)


def _decode_request(text: str) -> Request:
    try:
        fields = msgspec.json.decode(text, type=_request_fields())
    except msgspec.DecodeError:  # a path that is no UTF-8 has lone surrogates, which only `json` reads
        fields = msgspec.convert(json.loads(text), _request_fields())
    return Request._make(msgspec.structs.astuple(fields))


def checked_request(text: str) -> Request | None:
    """Return the request in a label or a variable; None if that is anything else."""
    try:
        request = _decode_request(text)
        count = sum(map(len, request.ranges()))
    except msgspec.DecodeError, ValueError, TypeError, AttributeError, OverflowError, RecursionError:
        return None

    is_well_formed = request.layout and len(request.files) == 3 and all(request.ranges())
    if not is_well_formed or count > MAX_ARRAY_TASKS:
        return None

    amounts = (request.cpus, request.mem_mib, request.gpus, *request.layout)
    if not all(0 <= amount < 1 << 63 for amount in amounts):
        return None

    node_counts = [component.node_count for component in request.components]
    if node_counts and (min(node_counts) < 1 or sum(node_counts) != len(request.layout)):
        return None
    return request


def jobs_of(rows: Iterable[Mapping[str, Any]]) -> Iterator[SlurmJobRow]:
    """Yield the jobs among the rows. Anybody can give a framework the label, which must not break the listing."""
    jobs = []
    for row in rows:
        with contextlib.suppress(ValueError, InvalidInput):
            jobs.append(SlurmJobRow(row))
    return iter(newest_of(jobs))


def newest_of(jobs: Iterable[SlurmJobRow]) -> list[SlurmJobRow]:
    """Return one job for each id: its last continuation, if it has any. Of two rows of one job, the later counts."""
    newest: dict[int, SlurmJobRow] = {}
    for job in jobs:
        other = newest.get(job.number)
        if job.has_begun and (other is None or id_number(other.framework_id) <= id_number(job.framework_id)):
            newest[job.number] = job
    return list(newest.values())


class JobId(NamedTuple):
    """A Slurm job id as users write it: a raw id, or an array's id with indexes."""

    number: int
    indexes: frozenset[int] | None = None

    def select(self, job: SlurmJobRow) -> list[ListingEntry]:
        """Return the entries of `job` that it names, with only the indexes that it names."""
        if self.indexes is None and self.number == job.number:
            return job.entries

        wanted = self._indexes_in(job)
        if not wanted:
            return []

        selected = []
        for entry in job.entries:
            indexes = sorted(wanted.intersection(entry.indexes))
            if indexes:
                selected.append(entry._replace(indexes=indexes))
        return selected

    def _indexes_in(self, job: SlurmJobRow) -> frozenset[int]:
        if self.indexes is None:
            # The reverse of `Request.raw_id`. The last task is left out, because its id is that of the whole array.
            indexes = job.request.indexes()
            position = self.number - job.number - 1
            if 0 <= position < len(indexes) - 1:
                return frozenset([indexes[position]])
        elif self.number == job.number:
            return self.indexes - {NO_INDEX}
        return frozenset()


def parse_ids(text: str) -> list[JobId]:
    """Return the ids in a list such as `7,8_3 9_[1-4]`. Raises InvalidInput."""
    ids = []
    for word in split_items(text):
        match = re.fullmatch(r"(?P<number>[0-9]{1,18})(?:_(?:\*|\[?(?P<indexes>[0-9,:-]+)(?:%\d+)?\]?))?", word)
        if re.fullmatch(r"[0-9]+\+[0-9]+", word):
            raise InvalidInput(f"{word}: single components of a heterogeneous job are not supported; leave out the +")
        if match is None:
            raise InvalidInput(f"Invalid job id {word}; write 7, 7_3 or 7_[1-4]")

        indexes = None
        if match["indexes"]:
            indexes = frozenset(parse_indexes(tuple(match["indexes"].split(",")), "Invalid job id"))
        ids.append(JobId(int(match["number"]), indexes))
    return ids
