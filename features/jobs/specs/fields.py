"""The fields that specs share, as users write them: names, roles, texts, durations, and indexes such as `20-29`."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Annotated, Any
lazy import difflib

import msgspec

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Role, id_error, is_plain, plain_name, role_error
from mesos_actor.protocol.priorities import priority_error
from mesos_actor.protocol.resources.ranges import canonical
from mesos_actor.protocol.resources.text import shown


@lru_cache(maxsize=16)
def parse_indexes(items: tuple[int | str, ...], field: str) -> Sequence[int]:
    """Return the sorted numbers of `items`, which are numbers or inclusive ranges with an optional step. Raises
    InvalidInput for anything else, an empty range, or too many numbers."""
    spans: list[range] = []
    count = 0
    for item in items:
        match = re.fullmatch(r"([0-9]{1,18})(?:-([0-9]{1,18})(?::([0-9]{1,18}))?)?", str(item).strip())
        if match is None:
            advice = "write numbers and ranges such as 3, 20-29 and 0-100:5"
            if "%" in str(item):  # Slurm's throttle
                advice += ", and set max_running in place of %"
            raise InvalidInput(f"{field}: cannot read {shown(str(item))}; {advice}")

        first = int(match[1])
        last = int(match[2] or match[1])
        step = int(match[3] or 1)
        if first > last or not step:
            raise InvalidInput(f"{field}: {item} is an empty range; put the lower number first, and step by 1 or more")

        spans.append(range(first, last + 1, step))
        count += len(spans[-1])
        if count > MAX_INSTANCES:
            raise InvalidInput(f"{field}: has more than {MAX_INSTANCES} numbers; split it")

    if len(spans) == 1:
        return spans[0]
    return tuple(sorted(set[int]().union(*spans)))


def index_texts(indexes: Iterable[int]) -> list[str]:
    """The shortest items that `parse_indexes` reads as these indexes, in order."""
    ranges = canonical((index, index) for index in indexes)
    return [str(first) if first == last else f"{first}-{last}" for first, last in ranges]


Amount = int | float | str
"""An amount in user syntax: `2`, `0.5`, `"512MiB"`. Floats are parsed from their shortest representation."""
Duration = Annotated[Amount, msgspec.Meta(title="duration")]
Size = Annotated[Amount, msgspec.Meta(title="size")]

MAX_INSTANCES = 1_000_000
"""The most tasks one batch may have."""
MAX_GROUPS = 100_000
"""The most task groups a batch may have."""
MAX_EXPANDED_BYTES = 32 << 20
"""The most that defaults, variables, local files or items may add to a job. It is twice what the masters accept."""
MAX_SERVICE_INSTANCES = 100_000
"""The most tasks one service may have."""
MAX_STEM_CHARS = 48
"""The most characters of a name that become a part of the tasks' ids."""
CHANGEABLE_KEYS = (
    *("cpus", "mem", "disk", "time_limit", "idle_limit", "kill_grace", "retries", "requeues", "warn_before"),
    *("warn_signal", "max_running", "max_failures", "placement", "limits", "constraints", "workdir"),
    "checkpoint_wait",
)
"""The keys of a group that a rerun may change without a whole new definition."""


def program_name(line: str) -> str:
    """Derive a job's name, which needs no quoting, from the program at the start of a command."""
    program = "".join(line.split()[:1]).rstrip("/").rpartition("/")[2]
    return plain_name(program[:MAX_STEM_CHARS], "run")


def group_name(job_name: str, program: str) -> str:
    """Derive the name of a batch's only group from the job's name, or else from its `program_name`."""
    stem = plain_name(job_name[:MAX_STEM_CHARS], program)
    # The instance 0 of a group `python3.11` would read like an attempt of the instance 11 of `python3`.
    return re.sub(r"\.(?=\d+$)", "-", stem)


def check_name(name: str, where: str) -> None:
    """Refuse a name that cannot be part of an id."""
    problem = id_error(name)
    if not problem and len(name) > 64:
        problem = f"{name!r} is longer than 64 characters"
    if problem:
        raise InvalidInput(f"{where}.name: {problem}; use letters, digits, '_', '.' and '-'")


def check_plain(name: str, where: str) -> None:
    """Refuse a name that would need quotes in a shell."""
    if not is_plain(name):
        text = f"{where}.name: {name!r} is part of its tasks' ids, which would need quotes in a shell"
        raise InvalidInput(
            f"{text}; call it {plain_name(name, 'work')!r}, or anything of letters, digits, '_', '.', '-'"
        )


def check_range(value: int, least: int, most: int, field: str) -> None:
    """Refuse a number that is too small or too large."""
    if not least <= value <= most:
        raise InvalidInput(f"{field}: {value} is not from {least} to {most}")


def check_priority(priority: int) -> None:
    """Raise InvalidInput for a priority that is out of range."""
    problem = priority_error(priority)
    if problem:
        raise InvalidInput(problem)


def check_role(role: str) -> None:
    """Refuse an invalid role name."""
    check_text(role, "role")
    problem = role_error(Role(role))
    if problem:
        raise InvalidInput(f"role: {problem}; write a value like 'ads' or 'ads/web'")


def nearest(word: str, known: list[str]) -> str:
    """A suffix for an error text that suggests the closest known word; empty if there is none."""
    close = difflib.get_close_matches(word, known, n=1)
    if not close:
        return ""
    return f"; did you mean {close[0]!r}?"


def check_text(text: str, field: str) -> None:
    """Refuse a text that cannot be sent in a message or passed to a program."""
    if "\0" in text:
        raise InvalidInput(f"{field}: {shown(text)} has a NUL character in it; leave that out")
    try:
        text.encode()
    except UnicodeEncodeError:
        raise InvalidInput(f"{field}: {shown(text)} is not valid Unicode text; write it in UTF-8") from None


TABLES_WITH_WORKDIRS = ("task", "service", "sidecar")
"""The keys of a job file whose tables can have files, a workdir or secrets of their own."""


def tables_in(table: object) -> Iterator[dict[str, Any]]:
    """Yield a job's keys, and each table below them that can have files, a workdir or secrets of its own."""
    if not isinstance(table, dict):
        return
    yield table
    for tables in map(table.get, TABLES_WITH_WORKDIRS):
        if isinstance(tables, list | tuple):
            for inner in tables:
                yield from tables_in(inner)


def workdirs_in(job: object) -> Iterator[str]:
    """Yield each `workdir` of a job's keys, which need not be checked yet."""
    return (table["workdir"] for table in tables_in(job) if isinstance(table.get("workdir"), str) and table["workdir"])


def stored_files_in(job: object) -> Iterator[dict[str, Any]]:
    """Like `workdirs_in`, for the tables of the carried files that have the key `stored`."""
    for table in tables_in(job):
        files = list(table["files"]) if isinstance(table.get("files"), list | tuple) else []
        if isinstance(table.get("item_files"), dict):
            files += table["item_files"].values()
        yield from (file for file in files if isinstance(file, dict) and isinstance(file.get("stored") or None, str))


def archives_in(job: object) -> list[str]:
    """Return all that the masters must store for a job: its workdirs and its large files."""
    return [*workdirs_in(job), *(file["stored"] for file in stored_files_in(job))]


# -- a batch's size, checked on its unvalidated keys before defaults, files or items multiply them ---------------------


def size_of(value: Any) -> int:
    """Return about the size of parsed keys as JSON."""
    return len(repr(value))


def check_group_count(count: int) -> None:
    """Raise InvalidInput for a batch with no group, or too many."""
    if not 1 <= count <= MAX_GROUPS:
        key = "batch" if count else "task"  # to find the line of a key, a huge file would be parsed again
        raise InvalidInput(f"{key}: a batch has from 1 to {MAX_GROUPS} groups of tasks, and this batch has {count}")


def check_instance_count(count: int) -> None:
    """Raise InvalidInput if the groups so far have too many instances."""
    if count > MAX_INSTANCES:
        raise InvalidInput(
            f"task: a batch has at most {MAX_INSTANCES} instances, and this batch has {count} or more; split it"
        )


def count_items(group: Any) -> int:
    """Return the number of items and rows that an unvalidated group lists."""
    lists = (group.get("each"), group.get("table")) if isinstance(group, Mapping) else ()
    return sum(len(items) for items in lists if isinstance(items, list))


def check_defaults(defaults: Mapping[str, Any], groups: Sequence[Any]) -> None:
    """Raise InvalidInput if the groups would be too large with the defaults written into them."""
    tables = [group for group in groups if isinstance(group, dict)]
    added_bytes = 0
    for key, value in defaults.items():
        heirs = sum(key not in table or isinstance(value, dict) for table in tables)
        added_bytes += heirs * size_of(value)
        if added_bytes > MAX_EXPANDED_BYTES:
            raise InvalidInput(
                f"defaults.{key}: in {heirs:,} groups, the defaults would add more than {MAX_EXPANDED_BYTES >> 20} "
                "MiB; shorten them, or split the batch"
            )
