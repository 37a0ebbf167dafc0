"""Reads a job log's CSV by the names in its header, as a query or a spreadsheet has written it."""

import re
from collections.abc import Iterator
from itertools import chain, islice

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.tables import MAX_TITLE_LINES, read_cells, split_header

COLUMNS = ["submit_s", "run_s", "limit_s", "tasks", "cpus", "mem_mib", "gpus", "user", "role"]
"""The columns of a job log, in the order of a log without a header. The last is optional."""
_NUMBERS = COLUMNS[:7]
_WRITE_HEADER = f"write the header {','.join(COLUMNS[:-1])}, and optionally role"


def read_rows(first: str, rest: Iterator[str]) -> Iterator[dict[str, str]]:
    """Yield each record by its columns, with a point in each decimal number. Raises InvalidInput."""
    if re.match(r'\s*"?[\d.+-]+"?\s*,', first):
        yield from _records(chain([first], rest), COLUMNS, ",", has_header=False)
    else:
        names, delimiter = _find_header(chain([first], rest))
        yield from _records(rest, names, delimiter, has_header=True)


def _find_header(lines: Iterator[str]) -> tuple[list[str], str]:
    """Return the names of the columns, and the delimiter between them."""
    for line in islice(lines, MAX_TITLE_LINES + 1):
        for delimiter, cells in split_header(line).items():
            names = _as_names(cells)
            if len(set(names) & set(COLUMNS)) < 2:
                continue

            for column in COLUMNS:
                if names.count(column) > 1:
                    raise InvalidInput(f"has the column {column} twice; remove one")
                if column not in names and column != "role":
                    raise InvalidInput(f"lacks the column {column}; {_WRITE_HEADER}")
            return names, delimiter
    raise InvalidInput(f"neither a header nor a record of SWF has come up to here; {_WRITE_HEADER}")


def _as_names(cells: list[str]) -> list[str]:
    return [re.sub(r"\s+", "_", cell.strip().lower()) for cell in cells]


def _records(lines: Iterator[str], names: list[str], delimiter: str, *, has_header: bool) -> Iterator[dict[str, str]]:
    needed = max(names.index(column) for column in COLUMNS[:-1]) + 1
    for cells in read_cells(lines, delimiter):
        cells = [cell.strip() for cell in cells]  # no number or name of a log has blanks, even in quotes
        if _as_names(cells) == names[: len(cells)]:  # logs that were joined repeat their header
            continue
        if len(cells) < needed or any(cells[len(names) :]):
            expected = f"its header has {len(names)}; correct it" if has_header else f"no header; {_WRITE_HEADER}"
            raise InvalidInput(f"has {len(cells)} fields, and {expected}")

        record = dict(zip(names, cells, strict=False))
        if delimiter != ",":
            record |= {column: _with_point(column, record[column], delimiter) for column in _NUMBERS}
        yield record


def _with_point(column: str, text: str, delimiter: str) -> str:
    """Spreadsheets write semicolons where a comma is the decimal sign, and a point then separates thousands."""
    separators = ".," if delimiter == ";" else ","
    if re.fullmatch(rf"[1-9]\d{{0,2}}[{separators}]\d{{3}}", text):
        raise InvalidInput(f"{column}: {text!r} is ambiguous; write no separator of thousands, or a fourth decimal")
    return text.replace(",", ".")
