"""How the user wants the running command's tables. `listing` sets it from the options."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextvars import ContextVar
from typing import NamedTuple

from .style import Style
from .table import Column, Row, sort_keys, sorted_rows, table_lines


class View(NamedTuple):
    """The values of `--output wide` and `--sort`."""

    wide: bool = False
    sort: str = ""

    def lines(self, rows: Sequence[Row], columns: Sequence[Column], style: Style) -> Iterator[str]:
        """Yield a table in this view. The columns that it is sorted by are always shown. Raises InvalidInput."""
        kept = [column for column, _ in sort_keys(columns, self.sort)]
        rows = sorted_rows(rows, columns, self.sort)
        return table_lines(rows, columns, style._replace(width=0) if self.wide else style, kept)


VIEW: ContextVar[View] = ContextVar("view", default=View())  # noqa: B039 - immutable
