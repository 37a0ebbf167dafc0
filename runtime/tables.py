"""Reads a table that a user has saved as CSV or TSV: the rows of a sweep, and job logs.

Spreadsheets separate cells by commas, semicolons or tabs, so the header decides which. Every cell is text.
"""

import csv
from collections.abc import Iterable, Iterator

from mesos_actor.protocol.errors import InvalidInput

DELIMITERS = ",;\t"
"""The characters that may separate cells."""
MAX_TITLE_LINES = 20
"""The most lines above a header that are searched, other than empty ones."""


def split_header(line: str) -> dict[str, list[str]]:
    """Return the cells of a line that may be a header, by each delimiter. Raises InvalidInput."""
    return {delimiter: next(read_cells([line], delimiter, strict=False), []) for delimiter in DELIMITERS}


def read_cells(lines: Iterable[str], delimiter: str, *, strict: bool = True) -> Iterator[list[str]]:
    """Yield the cells of each row that is not empty. Blanks around a cell are dropped, unless they are in its quotes.
    Raises InvalidInput; with `strict`, also for a misplaced quote."""
    written: list[str] = []

    def remember(line: str) -> str:
        written.append(line)
        return line

    try:
        for cells in csv.reader(map(remember, lines), delimiter=delimiter, skipinitialspace=True, strict=strict):
            row = "".join(written)
            written.clear()
            if any(map(str.strip, cells)):
                yield [_without_padding(cell, row) for cell in cells]
    except csv.Error as error:
        raise InvalidInput(f"is not CSV: {error}; close each quote") from None


def _without_padding(cell: str, row: str) -> str:
    """The csv module does not say whether a cell was in quotes, so this looks at the row as it is written."""
    bare = cell.strip()
    if bare == cell:
        return cell
    quoted = '"' + cell.replace('"', '""') + '"'
    return cell if quoted in row else bare
