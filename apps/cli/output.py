"""Output of the command line: tables for people, JSON for programs, one line for an error."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NoReturn

from mesos_actor.runtime.standard_streams import complain

Row = Mapping[str, Any]


class Column:
    """One column of a table: its heading, and how a row becomes its text."""

    __slots__ = ("heading", "right", "text")

    def __init__(self, heading: str, text: str | Callable[[Row], Any], right: bool = False) -> None:
        self.heading = heading
        self.text: Callable[[Row], Any] = text if callable(text) else _field(text)
        self.right = right


def _field(name: str) -> Callable[[Row], Any]:
    return lambda row: row.get(name, "")


def print_rows(rows: Sequence[Row], columns: Sequence[Column], as_json: bool, empty: str) -> None:
    """Print rows as a table, or with `as_json` as one JSON array. No rows: `empty` on standard error, and nothing (or
    `[]`) on standard output."""
    if as_json:
        print(json.dumps(list(rows), indent=2, sort_keys=True))
        return
    if not rows:
        note(empty)
        return
    heading, *lines = table_lines(rows, columns)
    print(f"\x1b[1m{heading}\x1b[0m" if sys.stdout.isatty() else heading, *lines, sep="\n")


def table_lines(rows: Sequence[Row], columns: Sequence[Column]) -> Iterator[str]:
    """Yield the heading and the rows of a table, aligned."""
    cells = [[c.heading for c in columns], *([printable(c.text(row)) for c in columns] for row in rows)]
    widths = [max(len(line[i]) for line in cells) for i in range(len(columns))]
    for line in cells:
        padded = (
            text.rjust(width) if column.right else text.ljust(width)
            for text, width, column in zip(line, widths, columns, strict=True)
        )
        yield "  ".join(padded).rstrip()


def printable(value: Any) -> str:
    """Return the value as text without control characters; `-` if it is empty."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, list | tuple):
        value = ",".join(str(item) for item in value)
    # Text from a peer must not control the terminal.
    return "".join(c if c.isprintable() else "?" for c in str(value)) or "-"


def print_object(data: Row, as_json: bool) -> None:
    """Print one object, a field a line, or as JSON."""
    if as_json:
        print(json.dumps(data, indent=2, sort_keys=True))
        return
    width = max((len(name) for name in data), default=0)
    for name, value in data.items():
        print(f"{name.replace('_', ' ').ljust(width)}  {printable(value)}")


def age(us: int) -> str:
    """How long ago a moment was, in the two largest units: `3d4h`, `12s`."""
    if not us:
        return "-"
    seconds = max(0, int(time.time() - us / 1_000_000))
    for size, unit, smaller, smaller_unit in ((86_400, "d", 3_600, "h"), (3_600, "h", 60, "m"), (60, "m", 1, "s")):
        if seconds >= size:
            return f"{seconds // size}{unit}{seconds % size // smaller}{smaller_unit}"
    return f"{seconds}s"


def size(count: int) -> str:
    """Bytes with a unit: `3.1 MiB`."""
    amount, unit = float(count), "B"
    for larger in ("KiB", "MiB", "GiB"):
        if amount < 1024:
            break
        amount, unit = amount / 1024, larger
    return f"{amount:.0f} {unit}" if unit == "B" or amount >= 100 else f"{amount:.1f} {unit}"


def dropped_text(task_id: str, path: str, size_bytes: int) -> str:
    """Return the notice that part of a task's output is no longer stored."""
    return f"mesos-actor: {size(size_bytes)} of {task_id}'s {path} are not kept any more; what follows is newer"


def truncated_text(task_id: str, path: str) -> str:
    """Return the notice that a task has truncated the file that is being followed."""
    return f"mesos-actor: {task_id} has truncated its {path}, so output may be missing; let it append (>>, tee -a)"


def fail(text: str, status: int = 1) -> NoReturn:
    """Print one line on standard error and exit."""
    note(f"mesos-actor: {' '.join(text.split())}")
    raise SystemExit(status)


def note(text: str) -> None:
    """Print a line for the user on standard error, apart from machine-readable output."""
    complain(text)


def joined(words: Iterable[str]) -> str:
    return ", ".join(words) or "none"
