"""Turns the tasks in a cluster's history back into the jobs that were submitted."""

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.simulation.what_if.workload import MAX_JOBS, LoggedJob, Size, Workload

MIB = 1 << 20
"""The bytes in a mebibyte."""


class _ResourceRequest(msgspec.Struct, frozen=True):
    """The columns in which the tasks of one job agree."""

    framework_id: FrameworkId
    principal: str
    role: str
    submitted_us: int
    cpus_milli: int
    mem_bytes: int
    gpus_milli: int
    time_limit_ms: int = 0
    gang_size: int = 0
    priority: int = 0


class _Run(NamedTuple):
    started_us: int
    duration_us: int


class HistoryReader:
    """A reader that rebuilds submitted jobs from the history's table `tasks`. It takes the rows page by page, and keeps
    two numbers of each.
    """

    def __init__(self) -> None:
        self._workload = Workload()
        self._runs: defaultdict[_ResourceRequest, list[_Run]] = defaultdict(list)
        self._row_count = 0

    def add_rows(self, rows: Iterable[Mapping[str, Any]]) -> None:
        """Add one page of rows. Raises InvalidInput if there are too many."""
        for row in rows:
            self._row_count += 1
            if self._row_count > MAX_JOBS:
                raise InvalidInput(f"the history has more than {MAX_JOBS:,} tasks; choose a period with --since")

            request = msgspec.convert(row, _ResourceRequest)
            if not row["started_us"]:
                self._workload.count_oddity("unknown_run_time", _name_job(request))
                continue
            if not row["ended_us"]:
                self._workload.count_oddity("unfinished", _name_job(request))

            ended_us = row["ended_us"] or row["launched_us"] + row["elapsed_us"]
            self._runs[request].append(_Run(row["started_us"], max(1, ended_us - row["started_us"])))

    def finish(self) -> Workload:
        """Return the jobs, without hosts."""
        for request, runs in self._runs.items():
            runs.sort()
            if request.submitted_us and not request.gang_size:
                self._add_job(request, runs, request.submitted_us)
                continue

            ranks = request.gang_size or 1
            for first in range(0, len(runs), ranks):
                # A gang's later attempts were not waiting since its submission.
                submitted_us = request.submitted_us if first == 0 else 0
                self._add_job(request, runs[first : first + ranks], submitted_us)
        return self._workload

    def _add_job(self, request: _ResourceRequest, runs: Sequence[_Run], submitted_us: int) -> None:
        if not request.submitted_us:
            self._workload.count_oddity("not_batch", _name_job(request))

        run_times_s = tuple(run.duration_us / SECOND_US for run in runs)
        if request.gang_size:
            run_times_s = (max(run_times_s),)

        started_us = runs[0].started_us
        job = LoggedJob(
            source=_name_job(request),
            user=request.principal,
            submit_s=(submitted_us or started_us) / SECOND_US,
            run_times_s=run_times_s,
            size=Size(request.cpus_milli, max(1, request.mem_bytes // MIB), request.gpus_milli // MILLI),
            ranks=request.gang_size or 1,
            limit_s=math.ceil(request.time_limit_ms / 1_000),
            role=request.role,
            priority=request.priority,
            logged_wait_s=max(0, started_us - submitted_us) / SECOND_US if submitted_us else None,
        )
        self._workload.add(job)


def _name_job(request: _ResourceRequest) -> str:
    return f"job {id_number(request.framework_id)}"
