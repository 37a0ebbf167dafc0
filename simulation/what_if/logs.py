"""Reads logs of jobs: the Standard Workload Format (SWF) and our CSV, either of which may be compressed by gzip.

SWF: Chapin et al., "Benchmarks and Standards for the Evaluation of Parallel Job Schedulers" (JSSPP 1999).
"""

import gzip
import math
import re
import zlib
from collections.abc import Iterator
from itertools import chain
from pathlib import Path

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import role_error
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.runtime.user_text import stream_lines
from mesos_actor.simulation.what_if.csv_rows import read_rows
from mesos_actor.simulation.what_if.workload import HostGroup, LoggedJob, Size, Workload, parse_hosts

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
    try:
        with path.open("rb") as file:
            content = gzip.GzipFile(fileobj=file) if file.peek(2).startswith(GZIP_MAGIC) else file
            reader.read(stream_lines(content, MAX_LINE_CHARS), max_jobs)
    except InvalidInput as error:
        raise InvalidInput(f"{path}, {reader.source}: {error}") from None
    except (OSError, EOFError, zlib.error) as error:
        cause = getattr(error, "strerror", None) or error
        raise InvalidInput(f"{path}: cannot be read: {cause}; name a log in SWF or CSV") from None
    return reader.workload


class _LogReader:
    """A parser of a job log in SWF or CSV. The first line that is no comment decides the format."""

    def __init__(self) -> None:
        self.workload = Workload()
        #: The line that was read last.
        self.source = "line 0"

    def read(self, lines: Iterator[str], max_jobs: int) -> None:
        records = self._without_comments(lines)
        first = next(records, None)
        if first is None:
            return

        is_swf = re.fullmatch(r"[\s\d.eE+-]+", first)
        for record in chain([first], records) if is_swf else read_rows(first, records):
            if isinstance(record, str):
                self._read_swf(record.split(), self.source)
            else:
                self._read_csv(record, self.source)
            if 0 < max_jobs <= len(self.workload.jobs):
                break

    def _without_comments(self, lines: Iterator[str]) -> Iterator[str]:
        # A line of a table with semicolons begins with one if its first cell is empty.
        has_semicolons = False
        for number, line in enumerate(lines, 1):
            self.source = f"line {number}"
            has_semicolons |= bool(re.search(r';\s*"?run_s\b|\brun_s"?\s*;', line, re.IGNORECASE))
            text = line.strip().removeprefix('"')
            if text.startswith("#") or (text.startswith(";") and not has_semicolons):
                self._read_comment(text[1:].strip())
            elif line.strip():
                yield line

    def _read_comment(self, text: str) -> None:
        if text.startswith("hosts:"):
            # A spreadsheet divides the comment into cells, or quotes it, and fills up its row.
            groups = re.sub(r"(?<=\w)[;\t](?!\d+x)", ",", text.removeprefix("hosts:").rstrip('",;\t'))
            self.workload.hosts += parse_hosts(groups.split())

        # SWF lets a job use any processors, so its machine is one pool. MaxNodes only stands in for MaxProcs.
        found = re.match(r"(MaxProcs|MaxNodes)\s*:\s*([1-9]\d{0,7})\b", text)
        if found and (found[1] == "MaxProcs" or not self.workload.hosts):
            self.workload.hosts = [HostGroup(1, SWF_PROCESSOR.times(int(found[2])))]

    def _read_csv(self, row: dict[str, str], source: str) -> None:
        role = row.get("role") or "*"
        problem = role_error(role)
        if problem:
            raise InvalidInput(problem)
        # Only comments may be in other encodings, as those of old logs are. Two users must not become one.
        if "\N{REPLACEMENT CHARACTER}" in row["user"]:
            raise InvalidInput("is not UTF-8 text; save it as UTF-8")

        cpus_milli = round(_number("cpus", row["cpus"]) * MILLI)
        job = LoggedJob(
            source=source,
            user=row["user"],
            submit_s=_number("submit_s", row["submit_s"]),
            run_times_s=(_number("run_s", row["run_s"]),),
            size=Size(cpus_milli, _whole("mem_mib", row["mem_mib"], 1), _whole("gpus", row["gpus"], 0)),
            ranks=_whole("tasks", row["tasks"], -1),
            limit_s=max(0, math.ceil(_number("limit_s", row["limit_s"]))),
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
