"""Reads the rows of `query` as Slurm's jobs: one entry for a job, a task of an array, or an array's waiting tasks.

States come from the batch's records, so a change of leader does not change them, unless it loses a launch: that job is
pending again. The tasks only add hosts and times.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, NamedTuple

import msgspec

from ...protocol.durations import duration_ms
from ...protocol.errors import InvalidInput
from ...protocol.ids import FrameworkId, id_number
from ..jobs.batch.attempts import InstanceRecord
from ..jobs.batch.records import CHANGES, END, Records
from ..jobs.hosting.log import JobLog, chunks_of
from ..jobs.specs.fields import parse_indexes
from ..jobs.summary import instance_of
from .request import MAX_ARRAY_TASKS, NO_INDEX, Request, array_text, runs_of

QUERY = "slurm/jobs"
PENDING = "PENDING"
RUNNING = "RUNNING"
COMPLETING = "COMPLETING"
COMPLETED = "COMPLETED"
CANCELLED = "CANCELLED"
LIVE = (PENDING, RUNNING, COMPLETING)
STATES = {PENDING: "PD", RUNNING: "R", COMPLETING: "CG", COMPLETED: "CD", CANCELLED: "CA", "FAILED": "F"}
STATES |= {"TIMEOUT": "TO", "OUT_OF_MEMORY": "OOM", "NODE_FAIL": "NF", "PREEMPTED": "PR", "SUSPENDED": "S"}
STATES |= {"CONFIGURING": "CF", "REQUEUED": "RQ", "BOOT_FAIL": "BF", "DEADLINE": "DL", "STOPPED": "ST"}
"""With their short forms. From SUSPENDED on they never occur, but filters may name them."""
_REASONS = {
    "FAILED": "NonZeroExitCode",
    "TIMEOUT": "TimeLimit",
    "OUT_OF_MEMORY": "OutOfMemory",
    "NODE_FAIL": "NodeDown",
}


class Run(NamedTuple):
    """One task of the batch. It has no CPUs while it is queued behind another. Only the history has the last two."""

    task_id: str
    host: str
    cpus_milli: int
    started_us: int
    ended_us: int
    cpu_time_ms: int = 0
    memory_peak_bytes: int = 0


class _Row(msgspec.Struct):
    framework_id: FrameworkId
    request: str
    now_us: int
    log: list[bytes]
    tasks: list[Run]
    outcome: str | None = None
    ended_us: int = 0
    is_stopping: bool = False
    lacks_log: bool = False


class Entry(NamedTuple):
    """One line of a listing. Only waiting tasks share one."""

    job: Job
    indexes: Sequence[int]
    state: str
    reason: str = "None"
    exit_code: str = "0:0"
    restarts: int = 0
    attempt: int = 0
    has_started: bool = False

    @property
    def id(self) -> str:
        """`7`, `7_3` or `7_[4-9%2]`."""
        if not self.job.request.array:
            return str(self.job.number)
        return f"{self.job.number}_{f'[{self.index_text}]' if len(self.indexes) > 1 else self.index_text}"

    @property
    def index_text(self) -> str:
        """`3` or `4-9%2`."""
        limit = self.job.max_running if len(self.indexes) > 1 else 0
        return array_text(runs_of(self.indexes)) + f"%{limit}" * bool(limit)

    @property
    def raw_id(self) -> int:
        """The id of its last task."""
        return self.job.request.raw_id(self.job.number, self.indexes[-1])

    @property
    def instances(self) -> list[str]:
        """Its instances in the batch, one for each node, as from `instance_of`."""
        name, index = self.job.request.instance(self.indexes[0])
        return [f"{name}.{index + node}" for node in range(len(self.job.request.layout))]

    @property
    def runs(self) -> list[Run]:
        """The latest task on each node, as far as it is known."""
        return [self.job.runs[one] for one in self.instances if self.has_started and one in self.job.runs]

    def one_by_one(self) -> Iterator[Entry]:
        """Yield an entry for each of its indexes."""
        return (self._replace(indexes=(index,)) for index in self.indexes)


class Job:
    """A job or an array. Raises ValueError or InvalidInput for a row that `sbatch` has not caused."""

    def __init__(self, data: Mapping[str, Any]) -> None:
        self._row = row = msgspec.convert(data, _Row)
        if (request := checked_request(row.request)) is None:
            raise ValueError("its label is no request")
        self.request = request
        self.framework_id = row.framework_id
        self.number = id_number(row.framework_id)
        self.now_s = row.now_us // 1_000_000
        self.ended_s = row.ended_us // 1_000_000
        #: Whether the log was too long to be sent. Then all tasks seem not to have started.
        self.lacks_log = row.lacks_log
        self.runs: dict[str, Run] = {}
        self.add_runs(row.tasks)
        log = JobLog()
        log.replay([*chunks_of({}), *row.log])  # in place of the submission
        self._kept = {key.partition("/")[2]: value for key, value in log.state.items()}
        changes = json.loads(self._kept.get(CHANGES, b"{}"))
        self.is_held = changes.get("hold", request.is_held)
        self.begin_s = changes.get("start_at", request.begin_s)
        self.max_running = changes.get("max_running", request.max_running)
        self.limit_s = duration_ms(changes.get("time_limit", request.limit_s), "time_limit") // 1_000
        self._records = Records(request.row(), self._kept)

    def add_runs(self, runs: Iterable[Run]) -> None:
        """Keep the latest attempt of each instance. A later report about it wins, if it has the end."""
        for run in runs:
            before = self.runs.setdefault(instance := instance_of(run.task_id), run)
            if (len(run.task_id), run.task_id, run.ended_us > 0) >= (len(before.task_id), before.task_id, True):
                self.runs[instance] = run

    def _ranges(self) -> Iterator[tuple[Sequence[int], InstanceRecord | None]]:
        if "array" in self._records.names:
            return self._records.ranges("array")
        return (((index,), self._records.get(self.request.instance(index))) for index in self.request.indexes())

    @cached_property
    def entries(self) -> list[Entry]:
        """The started and the ended ones by index, and then the waiting ones. Ended ones may have several indexes."""
        found = list[Entry]()
        waiting = list[int]()
        for indexes, record in self._ranges():
            entry = self._entry(indexes, record)
            for one in entry.one_by_one() if entry.state == RUNNING else (entry,):
                is_queued = one.state == RUNNING and any(not (run.cpus_milli or run.ended_us) for run in one.runs)
                if is_queued or (one.state == PENDING and not one.restarts):
                    waiting += one.indexes
                else:
                    found.append(one)
        found += [Entry(self, waiting, PENDING)] if waiting else []
        reason = self._reason(sum(one.state == RUNNING for one in found)) if self._row.outcome is None else ""
        return [one._replace(reason=reason) if one.state == PENDING else one for one in found]

    def _entry(self, indexes: Sequence[int], record: InstanceRecord | None) -> Entry:
        if self._row.outcome == "finished":  # the log is gone
            return Entry(self, indexes, COMPLETED, has_started=True)
        record = record or InstanceRecord("launched", 0, 0, awaits_retry=True)
        entry = Entry(self, indexes, RUNNING, restarts=record.restarts, attempt=record.attempt, has_started=True)
        if record.state == "failed":
            state, _, code = (record.why or "FAILED 1:0").partition(" ")
            reason = _REASONS.get(state, "None")
            restarts = max(0, record.restarts - 1)
            return entry._replace(state=state, reason=reason, exit_code=code, restarts=restarts)
        if record.state in ("done", "cancelled", "skipped"):
            return entry._replace(state=COMPLETED if record.state == "done" else CANCELLED)
        if record.awaits_retry:
            return entry._replace(state=PENDING if self._row.outcome is None else CANCELLED, has_started=False)
        if self._row.outcome is not None:
            return entry._replace(state=COMPLETING if self._row.is_stopping else CANCELLED)
        if record.state == "requeueing":
            return entry._replace(state=PENDING, restarts=record.restarts + 1, has_started=False)
        return entry._replace(state=COMPLETING) if record.state == "cancelling" else entry

    def _reason(self, running: int) -> str:
        ends = {key.removeprefix(f"{END}/"): end for key, end in self._kept.items() if key.startswith(f"{END}/")}
        text = self.request.dependency_reason({id_number(FrameworkId(one)): end.decode() for one, end in ends.items()})
        reasons = {
            "StatesUnknown": self.lacks_log,
            "JobHeldUser": self.is_held,
            text: text,
            "BeginTime": self.begin_s > self.now_s,
            "JobArrayTaskLimit": 0 < self.max_running <= running,
        }
        return next((reason for reason, holds in reasons.items() if holds), "Resources")


def checked_request(text: str) -> Request | None:
    """Return the request in a label or a variable; None if that is anything else."""
    try:
        request = msgspec.convert(list(Request.decode(text)), Request)
        count = sum(map(len, request.ranges()))
    except (ValueError, TypeError, AttributeError, OverflowError, RecursionError):
        return None
    is_sound = request.layout and len(request.files) == 3 and all(request.ranges())
    return request if is_sound and count <= MAX_ARRAY_TASKS else None


def jobs_of(rows: Iterable[Mapping[str, Any]]) -> Iterator[Job]:
    """Yield the jobs among the rows. Anybody can give a framework the label, which must not break the listing."""
    for row in rows:
        try:
            yield Job(row)
        except (ValueError, InvalidInput):
            continue


class JobId(NamedTuple):
    """An id as users write it: a raw id, or an array's with indexes."""

    number: int
    indexes: frozenset[int] | None = None

    def select(self, job: Job) -> list[Entry]:
        """Return the entries of `job` that it names, with only the indexes that it names."""
        if self.indexes is None and self.number == job.number:
            return job.entries
        if self.indexes is None:
            every = job.request.indexes()
            at = self.number - job.number - 1
            wanted = frozenset(every[at : at + 1] if 0 <= at < len(every) - 1 else ())
        else:
            wanted = self.indexes - {NO_INDEX} if self.number == job.number else frozenset()
        parts = ((one, sorted(wanted.intersection(one.indexes))) for one in (job.entries if wanted else ()))
        return [one._replace(indexes=indexes) for one, indexes in parts if indexes]


def parse_ids(text: str) -> list[JobId]:
    """Return the ids in a list such as `7,8_3 9_[1-4]`. Raises InvalidInput."""
    ids = []
    for word in re.findall(r"(?:\[[^\]]*\]|[^,\s])+", text):
        if (found := re.fullmatch(r"([0-9]{1,18})(?:_(?:\*|\[?([0-9,:-]+)(?:%\d+)?\]?))?", word)) is None:
            raise InvalidInput(f"Invalid job id {word}; write 7, 7_3 or 7_[1-4]")
        indexes = frozenset(parse_indexes(tuple(found[2].split(",")), "Invalid job id")) if found[2] else None
        ids.append(JobId(int(found[1]), indexes))
    return ids
