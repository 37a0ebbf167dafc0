"""Formatting of times, sizes and job fields as Slurm writes them, and the output formats of `squeue` and `sinfo`."""

import os
import posixpath
import re
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from mesos_actor.features.slurm import hostlist
from mesos_actor.features.slurm.allocation import Allocation, Node
from mesos_actor.features.slurm.hosts import natural
from mesos_actor.features.slurm.known_options.fields import NULL as NULL
from mesos_actor.features.slurm.known_options.fields import Constant
from mesos_actor.features.slurm.listing import CANCELLED, COMPLETING, LIVE, PENDING, STATES, ListingEntry
from mesos_actor.features.slurm.options import Options, split_gres
from mesos_actor.features.slurm.shell.cluster import belongs_to
from mesos_actor.protocol.errors import InvalidInput

_MAX_TIME_S = 1 << 35
"""The latest time that is formatted, about the year 3000. A time may come from another user's request, and `localtime`
fails on huge ones.
"""
_UNIT_BYTES = {"k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "t": 1 << 40, "p": 1 << 50}
_UNPRINTABLE = re.compile("[\0-\x1f\x7f-\x9f\ud800-\udfff]")


def text_of(value: object) -> str:
    """Return a value as one line without control characters: it may be another user's."""
    return _UNPRINTABLE.sub("?", str(value))


def date(time_s: int, otherwise: str = "Unknown") -> str:
    """`2030-01-31T22:00:00` or as SLURM_TIME_FORMAT says, in local time. Raises InvalidInput."""
    if not 0 < time_s < _MAX_TIME_S:
        return otherwise

    moment = time.localtime(time_s)
    pattern = os.environ.get("SLURM_TIME_FORMAT") or "standard"
    if pattern == "standard":
        pattern = "%Y-%m-%dT%H:%M:%S"
    elif pattern == "relative":
        pattern = _relative_pattern(moment, time.localtime())
    elif "%" not in pattern:
        raise InvalidInput(f"invalid SLURM_TIME_FORMAT {pattern!r}; give standard, relative, or one like '%a %T'")
    return time.strftime(pattern, moment)


def _relative_pattern(moment: time.struct_time, now: time.struct_time) -> str:
    if moment.tm_year != now.tm_year:
        return "%-d %b %Y"

    days_ahead = moment.tm_yday - now.tm_yday
    if 1 < days_ahead < 7:
        return "%a %H:%M"
    return {-1: "Ystday %H:%M", 0: "%H:%M:%S", 1: "Tomorr %H:%M"}.get(days_ahead, "%-d %b %H:%M")


def duration(seconds: int, is_short: bool = False) -> str:
    """Format a duration: `00:02:00` or `1-02:00:00`; in short `2:00` or `1:30:00`."""
    minutes, seconds = divmod(seconds, 60)
    hours, minutes = divmod(minutes, 60)
    days, hours = divmod(hours, 24)

    if days:
        return f"{days}-{hours:02}:{minutes:02}:{seconds:02}"
    if not is_short:
        return f"{hours:02}:{minutes:02}:{seconds:02}"
    if hours:
        return f"{hours}:{minutes:02}:{seconds:02}"
    return f"{minutes}:{seconds:02}"


def limit(entry: ListingEntry, is_short: bool = False) -> str:
    """Format a job's time limit."""
    if not entry.job.limit_s:
        return "UNLIMITED"
    return duration(entry.job.limit_s, is_short)


def size(mib: int) -> str:
    """Format a size, such as `1500M` or `4G`."""
    if mib and mib % 1_024 == 0:
        return f"{mib // 1_024}G"
    return f"{mib}M"


def convert_sizes(text: str, unit: str) -> str:
    """Return a text in which what `size` has written is in a unit of `--units`."""

    def convert(match: re.Match[str]) -> str:
        amount = int(match[1]) * _UNIT_BYTES[match[2].lower()] / _UNIT_BYTES[unit]
        decimals = 0 if amount.is_integer() else 2
        return f"{amount:.{decimals}f}{unit.upper()}"

    return re.sub(r"\b(\d{1,18})([MG])\b", convert, text)


def memory(size_bytes: int, unit: str) -> str:
    """`1536K` or `1.50M`, for a value of `--units`; empty for 0."""
    if not size_bytes:
        return ""

    amount = size_bytes / _UNIT_BYTES[unit]
    if unit == "k":
        return f"{amount:.0f}K"
    return f"{amount:.2f}{unit.upper()}"


def cpu_time(total_ms: int) -> str:
    """`01:02.345` below an hour, and otherwise `01:02:03`."""
    seconds, ms = divmod(total_ms, 1_000)
    if total_ms and seconds < 3_600:
        return f"{seconds // 60:02}:{seconds % 60:02}.{ms:03}"
    return duration(seconds)


def started_s(entry: ListingEntry) -> int:
    """When the job started; 0 if that is not known."""
    return min((run.started_us for run in entry.runs), default=0) // 1_000_000


def ended_s(entry: ListingEntry) -> int:
    """When the job ended; 0 if it has not."""
    if entry.state in LIVE:
        return 0

    # Its tasks may be forgotten, or it never had any.
    last_task_s = max((run.ended_us for run in entry.runs), default=0) // 1_000_000
    return last_task_s or entry.job.ended_s or entry.job.now_s


def elapsed_s(entry: ListingEntry) -> int:
    """How long the job has run."""
    start_s = started_s(entry)
    if not start_s:
        return 0

    end_s = ended_s(entry) or entry.job.now_s
    return max(0, end_s - start_s)


def eligible_s(entry: ListingEntry) -> int:
    """When the job was submitted, or its `--begin`; 0 while it is held or waits for other jobs."""
    if entry.reason.startswith(("JobHeld", "Dependency")):
        return 0
    return max(entry.job.request.submitted_s, entry.job.begin_s)


def waited_s(entry: ListingEntry, since_s: int) -> int:
    """How long the job has waited for its start after `since_s`; 0 without `since_s`."""
    if not since_s:
        return 0
    until_s = started_s(entry) or ended_s(entry) or entry.job.now_s
    return max(0, until_s - since_s)


def accounted_state(entry: ListingEntry) -> str:
    """The job's state for `sacct` and mail. Only the tasks of a cancelled job are still stopping."""
    return CANCELLED if entry.state == COMPLETING else entry.state


def array_task_id(entry: ListingEntry) -> str:
    """The entry's indexes in its array."""
    if not entry.job.request.array:
        return "N/A"
    return entry.index_text


def account_name(role: str) -> str:
    """A role as `sshare` and `sacctmgr` list it."""
    return "default" if role == "*" else role


def qos(entry: ListingEntry) -> str:
    """The quality of service that the job has named."""
    return entry.job.request.variables.get("SLURM_JOB_QOS", "normal")


def resources(entry: ListingEntry) -> str:
    """The job's resources on all nodes, as `cpu=2,mem=1G,node=1`."""
    request = entry.job.request
    node_count = len(request.layout)

    items = [f"cpu={cpus(entry)}"]
    if request.gpus:
        items.append(f"gres/gpu={request.gpus * node_count}")
    items += [f"gres/{name}={number * node_count}" for name, number in request.gres.items()]
    items.append(f"mem={size(request.mem_mib * node_count)}")
    items.append(f"node={node_count}")
    return ",".join(items)


def nodes(entry: ListingEntry) -> str:
    """The list of the job's nodes; empty before its start."""
    return hostlist.compress(run.host for run in entry.runs)


def cpus(entry: ListingEntry) -> int:
    """The job's CPUs on all nodes."""
    request = entry.job.request
    allocated = sum(run.cpus_milli for run in entry.runs) // 1_000
    requested = request.cpus * len(request.layout)
    return allocated or requested


def batch_host(entry: ListingEntry, otherwise: str) -> str:
    """The node that runs the job's script."""
    if not entry.runs:
        return otherwise
    return entry.runs[0].host


def dependency(entry: ListingEntry) -> str:
    """The dependencies that the job waits for."""
    if not entry.reason.startswith("Dependency"):
        return NULL

    request = entry.job.request
    separator = "?" if request.needs_any else ","
    on_ends = [f"{kind}:{number}" for kind, number in request.dependencies]
    return separator.join([*on_ends, *map(str, request.task_dependencies)])


def file(entry: ListingEntry, stream: int) -> str:
    """The path of the script's input (0), output (1) or error (2)."""
    job = entry.job
    node = Node(batch_host(entry, otherwise="%N"), cpus=0)
    allocation = Allocation(job.request, job.framework_id, entry.indexes[-1], nodes=[node], node=0, restarts=0)
    return posixpath.join(job.request.directory, allocation.file_name(job.request.files[stream]))


_FILTERS: dict[str, Callable[[ListingEntry], Iterable[str]]] = {
    "name": lambda entry: [entry.job.request.name],
    "account": lambda entry: [entry.job.request.account],
    "partition": lambda entry: entry.job.request.partition.split(","),
    "qos": lambda entry: [qos(entry)],
    "reason": lambda entry: [entry.reason],
    "wckey": lambda entry: [entry.job.request.noted.get("wckey", "")],
    "constraints": lambda entry: re.findall(r"[\w.-]+", entry.job.request.noted.get("constraint", "")),
    "licenses": lambda _: [],
    "reservation": lambda _: [],
}
"""By option, the values of an entry. It passes if the option lists one of them."""


def filter_entries(
    entries: Iterable[ListingEntry], options: Options, states: str, expands: bool = False
) -> list[ListingEntry]:
    """Return the entries in these states that pass the filters among `options`, one for each line. `expands` gives
    waiting tasks a line each. Raises InvalidInput."""
    wanted_states = set(states.upper().split(","))
    unknown = wanted_states - {*STATES, *STATES.values(), "ALL"}
    if unknown:
        raise InvalidInput(f"Invalid job state specified: {min(unknown)}; give some of {','.join(STATES)}, or all")

    filters = {name: set(options[name].split(",")) for name in _FILTERS if name in options}
    if "user" in options:
        users = options["user"].split(",")
        entries = [entry for entry in entries if any(belongs_to(entry.job, user) for user in users)]

    selected: list[ListingEntry] = []
    for entry in entries:
        if wanted_states.isdisjoint({entry.state, STATES.get(entry.state), "ALL"}):
            continue
        if any(values.isdisjoint(_FILTERS[name](entry)) for name, values in filters.items()):
            continue

        if expands or entry.state != PENDING:
            selected.extend(entry.one_by_one())
        else:
            selected.append(entry)

    hosts = set(hostlist.expand(options.get("nodelist", "")))
    if hosts:
        return [entry for entry in selected if any(run.host in hosts for run in entry.runs)]
    return selected


def print_parsable(lines: Iterable[Sequence[str]], options: Options) -> None:
    """Print cells with a delimiter after each or, for `--parsable2`, only between them."""
    for cells in lines:
        print(parsable_line(cells, options))


def parsable_line(cells: Sequence[str], options: Options) -> str:
    """Return one line of `print_parsable`."""
    delimiter = options.get("delimiter", "|")
    return delimiter.join(cells) + ("" if "parsable2" in options else delimiter)


class Field[T](NamedTuple):
    """A column of `squeue` or `sinfo`: its letter for `-o`, its names for `-O`, its header, and its value."""

    letter: str
    names: str
    header: str
    value: Callable[[T], object]
    is_constant: bool = False


def constant_field(constant: Constant) -> Field[Any]:
    """Return the field that always has the constant's text."""
    return Field(constant.letter, constant.name, constant.header, lambda _: constant.text, is_constant=True)


class Column[T](NamedTuple):
    """A field as a format places it: the text before it, and Python's specification of its width and alignment."""

    prefix: str
    field: Field[T]
    spec: str


class Format[T]:
    """The output format of `squeue` or `sinfo`: the columns that `--format` or `--Format` name, or else `default`.
    Raises InvalidInput.
    """

    def __init__(self, fields: Sequence[Field[T]], options: Options, default: str) -> None:
        self._by_letter = {field.letter: field for field in fields if field.letter}
        self.columns: list[Column[T]] = []
        #: The text after the last column.
        self._suffix = ""

        if options.get("format") == "%all" or options.get("Format", "").lower() == "all":
            self._parse_letters("|".join(f"%{letter}" for letter in sorted(self._by_letter, key=str.swapcase)))
        elif "Format" in options:
            self._parse_names(options["Format"], fields)
        else:
            self._parse_letters(options.get("format", default))

    def _parse_names(self, text: str, fields: Sequence[Field[T]]) -> None:
        """Read items of the form `NAME[:[.][WIDTH][SUFFIX]]`."""
        by_name = {name.lower(): field for field in fields for name in field.names.split()}
        for item in filter(None, text.split(",")):
            name, dot, width, suffix = re.findall(r"([^:]*):?(\.?)(\d{0,4})(.*)", item, re.DOTALL)[0]
            if ":" not in item:
                width = "20"

            # Slurm lets long values run into each other. Here a space follows, which is taken from the padding.
            field = _find_field(by_name, name.strip().lower(), "--Format")
            spec = _format_spec(int(width or 0), aligns_right=bool(dot), space_follows=not suffix)
            self.columns.append(Column(self._suffix, field, spec))
            self._suffix = suffix or " "

    def _parse_letters(self, text: str) -> None:
        """Read a text with fields of the form `%[.][WIDTH]LETTER`."""
        # Slurm splits the text at runs of `%`, so `%%i` is `%i`. ReFrame relies on that.
        text = re.sub("%+", "%", text).removesuffix("%")
        position = 0
        for match in re.finditer(r"%(\.?)(\d{0,4})#?([A-Za-z])", text):
            dot, width, letter = match.groups()
            field = _find_field(self._by_letter, letter, "--format")
            spec = _format_spec(int(width or 0), aligns_right=bool(dot))
            self.columns.append(Column(text[position : match.start()], field, spec))
            position = match.end()
        self._suffix = text[position:]

    def sorted(self, rows: Iterable[T], keys: str) -> list[T]:
        """Return the rows in the order of `--sort`."""
        ordered = list(rows)
        # Sorting is stable, so the most significant key goes last.
        for sign, letter in reversed(re.findall(r"([+-]?)([A-Za-z])", keys)):
            value = _find_field(self._by_letter, letter, "--sort").value
            ordered.sort(key=lambda row: natural(str(value(row))), reverse=sign == "-")
        return ordered

    def print(self, rows: Iterable[T], has_header: bool) -> None:
        """Print the rows."""
        lines = []
        if has_header:
            lines.append([column.field.header for column in self.columns])
        for row in rows:
            lines.append([text_of(column.field.value(row)) for column in self.columns])

        for cells in lines:
            padded = [
                column.prefix + format(cell, column.spec) for column, cell in zip(self.columns, cells, strict=True)
            ]
            print("".join(padded) + self._suffix)


def _format_spec(width: int, *, aligns_right: bool, space_follows: bool = False) -> str:
    """Return the specification that pads and cuts a text to `width`; for 0, the one that leaves it as it is."""
    if not width:
        return ""
    if aligns_right:
        return f">{width}.{width}"
    if space_follows:
        return f"<{width - 1 or ''}.{width}"
    return f"<{width}.{width}"


def _find_field[T](fields: Mapping[str, T], name: str, option: str) -> T:
    if name not in fields:
        raise InvalidInput(f"{option}: the field {name!r} is not supported; there are: {' '.join(fields)}")
    return fields[name]


def _real_or_expected_start_s(entry: ListingEntry) -> int:
    return started_s(entry) or (entry.place.start_us or 0) // 1_000_000


def start_s(entry: ListingEntry) -> int:
    """When the job has started, is expected to, or may at the earliest; 0 if that is not known."""
    if entry.place.place:  # its --begin has passed
        return _real_or_expected_start_s(entry)
    return started_s(entry) or entry.job.begin_s


def scheduled_nodes(entry: ListingEntry) -> str:
    """The nodes on which the job is expected to start."""
    return hostlist.compress(sorted(entry.place.hosts, key=natural)) or NULL


def priority(entry: ListingEntry) -> int:
    """The job's priority. As in Slurm, the highest goes first, and a held job has 0. Any other job outside the queue
    has 1.
    """
    if entry.job.is_held:
        return 0
    if not entry.place.place:
        return 1
    return 2 + entry.place.length - entry.place.place


def end_s(entry: ListingEntry) -> int:
    """When the job has ended, or will reach its time limit; 0 if that is not known."""
    if entry.state not in LIVE:
        return ended_s(entry)

    begin_s = _real_or_expected_start_s(entry)
    if begin_s and entry.job.limit_s:
        return begin_s + entry.job.limit_s
    return 0


def gres(entry: ListingEntry) -> str:
    """The job's generic resources on each node."""
    asked = split_gres(entry.job.request.noted.get("gres", ""))
    if asked:
        return ",".join(f"gres:{item}" for item in asked)
    if not entry.job.request.gpus:
        return "N/A"
    return f"gres:gpu:{entry.job.request.gpus}"
