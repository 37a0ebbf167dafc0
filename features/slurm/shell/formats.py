"""Slurm's ways of writing values, and the formats of `squeue` and `sinfo`."""

from __future__ import annotations

import posixpath
import re
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Generic, NamedTuple, TypeVar

from ....protocol.errors import InvalidInput
from .. import hostlist
from ..allocation import Allocation, Node
from ..hosts import natural
from ..listing import LIVE, PENDING, STATES, Entry
from ..options import Options

T = TypeVar("T")
NULL = "(null)"
_UNPRINTABLE = re.compile("[\0-\x1f\x7f-\x9f\ud800-\udfff]")


def text_of(value: object) -> str:
    """Return a value as one line without control characters: it may be another user's."""
    return _UNPRINTABLE.sub("?", str(value))


def date(time_s: int, otherwise: str = "Unknown") -> str:
    """`2030-01-31T22:00:00`, in local time."""
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(time_s)) if 0 < time_s < 1 << 35 else otherwise


def duration(seconds: int, is_short: bool = False) -> str:
    """`00:02:00` or `1-02:00:00`; in short `2:00` or `1:30:00`."""
    days = seconds // 86_400
    hours = seconds // 3_600 % 24
    rest = f"{seconds // 60 % 60:02}:{seconds % 60:02}"
    if days or not is_short:
        return f"{days}-" * bool(days) + f"{hours:02}:{rest}"
    return f"{hours}:{rest}" if hours else rest.removeprefix("0")


def limit(entry: Entry, is_short: bool = False) -> str:
    """The time limit."""
    return duration(entry.job.limit_s, is_short) if entry.job.limit_s else "UNLIMITED"


def size(mib: int) -> str:
    """`1500M` or `4G`."""
    return f"{mib // 1_024}G" if mib and not mib % 1_024 else f"{mib}M"


def started_s(entry: Entry) -> int:
    """When it started; 0 if that is not known."""
    return min((run.started_us for run in entry.runs), default=0) // 1_000_000


def ended_s(entry: Entry) -> int:
    """When it ended; 0 if it has not."""
    last_s = max((run.ended_us for run in entry.runs), default=0) // 1_000_000
    return 0 if entry.state in LIVE else last_s or entry.job.ended_s or entry.job.now_s


def elapsed_s(entry: Entry) -> int:
    """How long it has run."""
    return max(0, (ended_s(entry) or entry.job.now_s) - start_s) if (start_s := started_s(entry)) else 0


def nodes(entry: Entry) -> str:
    """The list of its nodes; empty before its start."""
    return hostlist.compress(run.host for run in entry.runs)


def cpus(entry: Entry) -> int:
    """Its CPUs on all nodes."""
    request = entry.job.request
    return sum(run.cpus_milli for run in entry.runs) // 1_000 or request.cpus * len(request.layout)


def dependency(entry: Entry) -> str:
    """What it waits for."""
    request = entry.job.request
    items = (f"{kind}:{number}" for kind, number in request.dependencies if entry.reason.startswith("Dependency"))
    return ",?"[request.needs_any].join(items) or NULL


def file(entry: Entry, stream: int) -> str:
    """The path of the script's input (0), output (1) or error (2)."""
    job = entry.job
    host = Node(entry.runs[0].host if entry.runs else "%N", 0)
    allocation = Allocation(job.request, job.framework_id, entry.indexes[-1], [host], 0, 0)
    return posixpath.join(job.request.directory, allocation.file_name(job.request.files[stream]))


def chosen(entries: Iterable[Entry], options: Options, states: str, expands: bool = False) -> list[Entry]:
    """Return the entries in these states that pass the filters among `options`, one for each line. `expands` gives
    waiting tasks a line each. Raises InvalidInput."""
    words = set(states.upper().split(","))
    if unknown := words - {*STATES, *STATES.values(), "ALL"}:
        raise InvalidInput(f"Invalid job state specified: {min(unknown)}; give some of {','.join(STATES)}, or all")
    filters = {name: options[name].split(",") for name in ("user", "name", "partition", "account") if name in options}
    found = [
        part
        for one in entries
        if words & {one.state, STATES.get(one.state), "ALL"}
        and all(getattr(one.job.request, name) in values for name, values in filters.items())
        for part in (one.one_by_one() if expands or one.state != PENDING else (one,))
    ]
    hosts = set(hostlist.expand(options.get("nodelist", "")))
    return [one for one in found if not hosts or any(run.host in hosts for run in one.runs)]


class Field(NamedTuple, Generic[T]):
    """A column of `squeue` or `sinfo`: its letter for `-o`, its names for `-O`, its header, and its value."""

    letter: str
    names: str
    header: str
    value: Callable[[T], object]


class Format(Generic[T]):
    """The columns that `--format` or `--Format` name, or else `default`. Raises InvalidInput."""

    def __init__(self, fields: Sequence[Field[T]], options: Options, default: str) -> None:
        self._by_letter = {one.letter: one for one in fields if one.letter}
        #: The text before a column, the column, and its format specification.
        self.columns: list[tuple[str, Field[T], str]] = []
        if "Format" in options:
            by_name = {name.lower(): one for one in fields for name in one.names.split()}
            self._end = ""
            for item in filter(None, options["Format"].split(",")):
                name, dot, width, suffix = re.findall(r"([^:]*):?(\.?)(\d{0,4})(.*)", item, re.DOTALL)[0]
                width = width or "20" * (":" not in item)
                spec = _spec(dot, width, has_space=not (dot or suffix))
                self.columns.append((self._end, _known(by_name, name.strip().lower(), "--Format"), spec))
                self._end = suffix or " "  # Slurm lets long values run into each other
            return
        *parts, self._end = re.split(r"%(\.?)(\d{0,4})#?([A-Za-z])", options.get("format", default))
        for before, dot, width, letter in zip(*[iter(parts)] * 4, strict=True):
            self.columns.append((before, _known(self._by_letter, letter, "--format"), _spec(dot, width)))

    def sorted(self, rows: Iterable[T], keys: str) -> list[T]:
        """Return the rows in the order of `--sort`."""
        found = list(rows)
        for sign, letter in reversed(re.findall(r"([+-]?)([A-Za-z])", keys)):
            value = _known(self._by_letter, letter, "--sort").value
            found.sort(key=lambda row: natural(str(value(row))), reverse=sign == "-")
        return found

    def print(self, rows: Iterable[T], has_header: bool) -> None:
        """Print the rows."""
        lines = [[field.header for _, field, _ in self.columns]] * has_header
        lines += ([text_of(field.value(row)) for _, field, _ in self.columns] for row in rows)
        for cells in lines:
            print("".join(f"{at[0]}{cell:{at[2]}}" for at, cell in zip(self.columns, cells, strict=True)) + self._end)


def _spec(dot: str, width: str, has_space: bool = False) -> str:
    return f"{'>' if dot else '<'}{int(width) - has_space or ''}.{int(width)}" if int(width or 0) else ""


def _known(fields: Mapping[str, T], name: str, option: str) -> T:
    if name not in fields:
        raise InvalidInput(f"{option}: the field {name!r} is not supported; there are: {' '.join(fields)}")
    return fields[name]
