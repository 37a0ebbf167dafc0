"""Output of the command line: tables for people, JSON for programs, one line for an error."""

import json
import sys
from collections.abc import Sequence
from typing import Any, NoReturn
lazy from pathlib import Path

from mesos_actor.apps.terminal.cells import age as age
from mesos_actor.apps.terminal.cells import printable as printable
from mesos_actor.apps.terminal.cells import size as size
from mesos_actor.apps.terminal.style import Style
from mesos_actor.runtime.standard_streams import complain
lazy from mesos_actor.apps.terminal.table import VIEW, sorted_rows
lazy from mesos_actor.apps.terminal.table import Column as Column
lazy from mesos_actor.apps.terminal.table import Row as Row
lazy from mesos_actor.apps.terminal.table import table_lines as table_lines
lazy from mesos_actor.protocol.rows.jobs import Applied


def print_rows[RowT: Row = Any](
    rows: Sequence[RowT], columns: Sequence[Column[RowT]], as_json: bool, empty: str
) -> None:
    """Print rows as a table that fits the terminal, or with `as_json` as one JSON array. No rows: `empty` on standard
    error, and nothing (or `[]`) on standard output. Follows the options that `listing` adds to a command."""
    view = VIEW.get()
    if as_json:
        print(json.dumps(sorted_rows(rows, columns, view.sort), indent=2, sort_keys=True))
    else:
        lines = view.lines(rows, columns, Style.of(sys.stdout))
        if rows:
            print("\n".join(lines))
        else:
            note(empty)


def print_object(data: Row, as_json: bool) -> None:
    """Print one object, a field a line, or as JSON."""
    if as_json:
        print(json.dumps(data, indent=2, sort_keys=True))
        return
    indent = max((len(name) for name in data), default=0) + 2
    style = Style.of(sys.stdout)
    for name, value in data.items():
        print(name.replace("_", " ").ljust(indent) + f"\n{' ' * indent}".join(style.wrap(printable(value), indent)))


def fail(text: str, status: int = 1) -> NoReturn:
    """Print one line on standard error and exit."""
    note(f"mesos-actor: {' '.join(text.split())}")
    raise SystemExit(status)


def write_file(path: Path, text: str, where: str) -> None:
    """Write a file that the user has asked for, or exit with an error that begins with `where`."""
    try:
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        fail(f"{where}: cannot be written: {error.strerror}")


def note(text: str) -> None:
    """Print a line for the user on standard error, apart from machine-readable output. It stays one line without
    control characters, whatever a peer has put into `text`."""
    complain(text and printable(" ".join(text.splitlines())))


def print_applied(applied: Applied, *, is_for_log: bool = False) -> None:
    """Tell a person what was done with a definition. For a job, a pipe gets only its number, unless `is_for_log`."""
    if "number" in applied and not is_for_log and not sys.stdout.isatty():
        print(applied["number"], flush=True)
        return
    for line in applied["lines"]:
        print(line and printable(line), flush=True)
