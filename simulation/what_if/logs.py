"""Reads logs of jobs: the Standard Workload Format (SWF) and our CSV, either of which may be compressed by gzip.

SWF: Chapin et al., "Benchmarks and Standards for the Evaluation of Parallel Job Schedulers" (JSSPP 1999).
"""

from __future__ import annotations

import gzip
import io
import math
import re
import zlib
from collections.abc import Iterator
from pathlib import Path

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import role_error
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.simulation.what_if.workload import HostGroup, LoggedJob, Size, Workload, parse_hosts

CSV_COLUMNS = ["submit_s", "run_s", "limit_s", "tasks", "cpus", "mem_mib", "gpus", "user", "role"]
"""The columns of a job log in our CSV format. The last is optional."""
SWF_FIELDS = 18
"""The number of fields in a record of SWF."""
SWF_PARTIAL_STATUSES = (2, 3, 4)
"""The statuses with which SWF marks a record of a partial execution."""
SWF_PROCESSOR = Size(MILLI, 32, 0)
"""The resources that one processor of an SWF log stands for. Most logs do not know a job's memory, so it gets too
little to matter.
"""
GZIP_MAGIC = b"\x1f\x8b"
"""The first bytes of a gzip file."""
MAX_LINE_CHARS = 65_536
"""The length at which a log's line is refused."""
MAX_NUMBER = 1e15
"""The largest magnitude of a number in a log."""


def read_log(path: Path, max_jobs: int = 0) -> Workload:
    """Return a log's hosts and its first `max_jobs` usable jobs; 0: all. Raises InvalidInput with a line's number."""
    reader = _LogReader()
    for number, line in enumerate(_read_lines(path), 1):
        try:
            reader.read_line(line, f"line {number}")
        except InvalidInput as error:
            raise InvalidInput(f"{path}, line {number}: {error}") from None
        if 0 < max_jobs <= len(reader.workload.jobs):
            break
    return reader.workload


def _read_lines(path: Path) -> Iterator[str]:
    try:
        with path.open("rb") as file:
            content = gzip.GzipFile(fileobj=file) if file.peek(2).startswith(GZIP_MAGIC) else file
            # The comments of old logs are in all sorts of encodings.
            with io.TextIOWrapper(content, encoding="utf-8-sig", errors="replace") as text:
                yield from iter(lambda: text.readline(MAX_LINE_CHARS), "")
    except (OSError, EOFError, zlib.error) as error:
        cause = getattr(error, "strerror", None) or error
        raise InvalidInput(f"{path}: cannot be read: {cause}; name a log in SWF or CSV") from None


class _LogReader:
    """A parser of a job log in SWF or CSV. The first record decides the format."""

    def __init__(self) -> None:
        self.workload = Workload()
        self._is_csv: bool | None = None

    def read_line(self, line: str, source: str) -> None:
        if len(line) >= MAX_LINE_CHARS:
            raise InvalidInput(f"has {MAX_LINE_CHARS:,} characters or more; write one job on each line")
        line = line.strip()
        if not line or line[0] in "#;":
            self._read_comment(line[1:].strip())
            return

        if self._is_csv is None:
            self._is_csv = "," in line
        if self._is_csv:
            self._read_csv([field.strip() for field in line.split(",")], source)
        else:
            self._read_swf(line.split(), source)

    def _read_comment(self, text: str) -> None:
        if text.startswith("hosts:"):
            self.workload.hosts += parse_hosts(text.removeprefix("hosts:").split())

        # SWF lets a job use any processors, so its machine is one pool. MaxNodes only stands in for MaxProcs.
        found = re.match(r"(MaxProcs|MaxNodes)\s*:\s*([1-9]\d{0,7})\b", text)
        if found and (found[1] == "MaxProcs" or not self.workload.hosts):
            self.workload.hosts = [HostGroup(1, SWF_PROCESSOR.times(int(found[2])))]

    def _read_csv(self, fields: list[str], source: str) -> None:
        if len(fields) not in (len(CSV_COLUMNS) - 1, len(CSV_COLUMNS)):
            raise InvalidInput(f"has {len(fields)} fields; write {','.join(CSV_COLUMNS[:-1])}, and optionally a role")
        if fields == CSV_COLUMNS[: len(fields)]:
            return

        submit, run, limit, tasks, cpus, mem, gpus, user, *rest = fields
        role = "".join(rest) or "*"
        problem = role_error(role)
        if problem:
            raise InvalidInput(problem)

        size = Size(round(_number("cpus", cpus) * MILLI), _whole("mem_mib", mem, 1), _whole("gpus", gpus, 0))
        job = LoggedJob(
            source=source,
            user=user,
            submit_s=_number("submit_s", submit),
            run_times_s=(_number("run_s", run),),
            size=size,
            ranks=_whole("tasks", tasks, -1),
            limit_s=max(0, math.ceil(_number("limit_s", limit))),
            role=role,
        )
        self.workload.add(job)

    def _read_swf(self, fields: list[str], source: str) -> None:
        if len(fields) != SWF_FIELDS:
            raise InvalidInput(f"has {len(fields)} fields, and a record of SWF has {SWF_FIELDS}; correct or remove it")

        _job, submit, wait, run, allocated, _cpu, _mem, requested, limit, _requested_mem, status, user = fields[:12]
        if _number("status", status) in SWF_PARTIAL_STATUSES:
            self.workload.count_oddity("partial", source)
            return

        processors = _whole("allocated processors", allocated, -1)
        if processors <= 0:
            processors = _whole("requested processors", requested, -1)

        wait_s = _number("wait time", wait)
        job = LoggedJob(
            source=source,
            user=user,
            submit_s=_number("submit time", submit),
            run_times_s=(_number("run time", run),),
            size=SWF_PROCESSOR,
            ranks=processors,
            limit_s=max(0, math.ceil(_number("requested time", limit))),
            logged_wait_s=wait_s if wait_s >= 0 else None,
        )
        self.workload.add(job)


def _number(field: str, text: str) -> float:
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if math.isnan(value) or abs(value) > MAX_NUMBER:
        raise InvalidInput(f"{field}: {text[:40]!r} is not a usable number; correct or remove the line")
    return value


def _whole(field: str, text: str, least: int) -> int:
    value = _number(field, text)
    if value < least or not value.is_integer():
        raise InvalidInput(f"{field}: {text[:40]!r} is not a whole number from {least} on; correct or remove the line")
    return int(value)
