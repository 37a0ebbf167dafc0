"""Reads the file of a sweep's `table`, and tells such a file from a list of items."""

import io
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import dropwhile

from mesos_actor.features.jobs.specs.fields import MAX_EXPANDED_BYTES, MAX_INSTANCES
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.text import shown
from mesos_actor.runtime.tables import DELIMITERS, MAX_TITLE_LINES, read_cells, split_header
from mesos_actor.runtime.user_text import name_of, read_argument

SAMPLED_LINES = 100
"""How many lines of a list of items are compared with a table."""
_IS_NUMBER = re.compile(r"[-+]?(\d+[.,]?\d*|\.\d+)([eE][-+]?\d+)?").fullmatch
_IS_YEAR = re.compile(r"(19|20)\d\d").fullmatch
_HAS_LETTER = re.compile(r"[^\W\d]").search
_IS_CODE = re.compile(r"^[-\[]|[{=]|://").search
"""Finds what marks options, JSON and URLs, which often have commas."""


def read_table(argument: str) -> list[dict[str, str]]:
    """Return the rows of a file, or of standard input for `-`, by the names in its first line. Raises InvalidInput,
    which begins with the file and the line."""
    text = read_argument(argument)
    number = 0

    def numbered_lines() -> Iterator[str]:
        nonlocal number
        for line in io.StringIO(text):
            number += 1
            yield line

    try:
        lines = dropwhile(lambda line: not line.strip(DELIMITERS + " \n"), numbered_lines())
        header = next(lines, "")
        delimiter = _delimiter_of(header)
        names = next(read_cells([header], delimiter), [])
        rows = list(_by_names(read_cells(lines, delimiter), names))
    except InvalidInput as error:
        raise InvalidInput(f"{name_of(argument)}:{number}: {error}") from None
    if not rows:
        raise InvalidInput(f"{name_of(argument)}: has no row below its header, so there is nothing to run")
    return rows


def _delimiter_of(header: str) -> str:
    found = [delimiter for delimiter, cells in split_header(header).items() if len(cells) > 1]
    if len(found) > 1:
        raise InvalidInput(f"the header has both {found[0]!r} and {found[1]!r}; leave one of them out of the names")
    return found[0] if found else ","


def _by_names(rows: Iterator[list[str]], names: list[str]) -> Iterator[dict[str, str]]:
    """A column without a name, such as the index that pandas writes, is left out."""
    named = {name: place for place, name in enumerate(names) if name}
    for name, count in Counter(filter(None, names)).items():
        if count > 1:
            raise InvalidInput(f"the header has {shown(name)} twice; rename one")

    # Each row repeats the names, so a long header multiplies the file.
    most_rows = min(MAX_INSTANCES, MAX_EXPANDED_BYTES // max(1, sum(map(len, named))))
    needed = max(named.values(), default=0) + 1
    for count, cells in enumerate(rows, 1):
        if count > most_rows:
            raise InvalidInput(f"a table with this header has at most {most_rows:,} rows; split it")
        if len(cells) < needed or any(cells[len(names) :]):
            raise InvalidInput(
                f"has {len(cells)} cells, and the header has {len(names)}; begin the file with the names of the "
                "columns, and put a cell with a delimiter in double quotes"
            )
        if len(named) == 1 or cells != names:  # tables that were joined repeat their header
            yield {name: cells[place] for name, place in named.items()}


def looks_like_table(lines: Sequence[str], command: Sequence[str]) -> bool:
    """Whether the lines, which are to be the items of `command`, seem to be a header and its rows."""
    sample = [line.strip(" ") for line in lines[:SAMPLED_LINES] if line.strip(DELIMITERS + " ")]
    if len(sample) < 2:
        return False

    first, *rest = (line.strip('"') for line in sample)
    if any(f"{{{first}}}" in word for word in command):
        return True
    if _is_name(first) and all(map(_IS_NUMBER, rest)):
        return True

    return any(_has_header(_sample_rows(sample, delimiter)) for delimiter in DELIMITERS)


def _sample_rows(lines: Sequence[str], delimiter: str) -> list[list[str]]:
    try:
        return list(read_cells((f"{line}\n" for line in lines), delimiter, strict=False))
    except InvalidInput:  # a cell beyond the limit of tables
        return []


def _has_header(rows: list[list[str]]) -> bool:
    """Whether most rows have the same number of cells, above one, and the first such row seems to name the columns."""
    [(width, count)] = Counter(map(len, rows)).most_common(1) or [(0, 0)]
    if width < 2 or count < 2 or 2 * count <= len(rows):
        return False

    # A spreadsheet pads a title with empty cells.
    wide = [row for row in rows if len(row) == width and sum(map(bool, row)) > 1]
    if len(wide) < 2 or rows.index(wide[0]) > MAX_TITLE_LINES:
        return False
    header, *others = wide
    if all(map(_is_name, filter(None, header))):
        return True

    # Some names are numbers, such as years. The header then differs in kind from all rows in some column.
    for cell, *column in zip(header, *others, strict=True):
        if not _IS_NUMBER(cell) and all(map(_IS_NUMBER, column)):
            return True
    return _is_name(header[0]) and all(map(_IS_YEAR, header[1:]))


def _is_name(cell: str) -> bool:
    return bool(_HAS_LETTER(cell) or cell == "#") and not (_IS_NUMBER(cell) or _IS_CODE(cell))
