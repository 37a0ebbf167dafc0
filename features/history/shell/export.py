"""Writes history rows as CSV or Parquet, page by page. Times become timestamps in UTC, and durations become seconds."""

import contextlib
import csv
import json
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from pathlib import Path
from typing import Any, TextIO

lazy import pyarrow as pa
lazy from pyarrow import parquet

from mesos_actor.protocol.errors import InvalidInput, StorageError

type Row = Mapping[str, Any]
type Write = Callable[[Sequence[Row]], None]
type Columns = Mapping[str, type]
"""The name of each field of a row, and its type: str, int or float."""

EPOCH = datetime.fromtimestamp(0, UTC)
"""The beginning of Unix time."""
MAX_TIME_US = 250_000_000_000 * 1_000_000
"""The latest time that is exported. Later times, which only a wrong clock gives, do not fit a datetime."""
DURATIONS = ("elapsed_us",)
"""The fields in microseconds that are durations, and not points in time."""
FORMULA_STARTS = ("=", "+", "-", "@", "\t", "\r")
"""The first characters with which a spreadsheet would read a CSV cell as a formula."""
ROW_GROUP_ROWS = 20_000
"""The rows that are collected for one row group of a Parquet file."""


def _exported(name: str, kind: type) -> tuple[str, type]:
    if not name.endswith("_us"):
        return name, kind
    return (name.removesuffix("_us") + "_s", float) if name in DURATIONS else (name.removesuffix("_us"), datetime)


def _value(name: str, value: Any) -> Any:
    if name in DURATIONS:
        return value / 1e6
    if name.endswith("_us"):
        return EPOCH + timedelta(microseconds=value) if 0 < value < MAX_TIME_US else None
    return json.dumps(value) if isinstance(value, list) else value


@lru_cache(maxsize=4_096)
def _second_text(time_s: int) -> str:
    """Most times of one task share their second, and a datetime for each would cost more than the rest of its row."""
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(time_s))


def _csv_column(name: str, kind: type, values: list[Any]) -> list[Any]:
    if _exported(name, kind)[1] is datetime:
        return [
            f"{_second_text(time_us // 1_000_000)}.{time_us % 1_000_000:06}+00:00"
            if 0 < time_us < MAX_TIME_US
            else None
            for time_us in values
        ]
    if name in DURATIONS or list in set(map(type, values)):
        values = [_value(name, value) for value in values]

    # Users choose names and messages, and a spreadsheet would run such a cell as a formula.
    formulas = {value for value in set(values) if isinstance(value, str) and value.startswith(FORMULA_STARTS)}
    if not formulas:
        return values
    return [f"'{value}" if value in formulas else value for value in values]


def _csv_writer(file: TextIO, columns: Columns) -> Write:
    writer = csv.writer(file)
    writer.writerow(_exported(*column)[0] for column in columns.items())

    def write(rows: Sequence[Row]) -> None:
        # Column by column, since most columns need no conversion.
        cells = [_csv_column(name, kind, [row.get(name) for row in rows]) for name, kind in columns.items()]
        writer.writerows(zip(*cells, strict=True))

    return write


@contextlib.contextmanager
def _parquet_writer(path: Path, columns: Columns) -> Iterator[Write]:
    try:
        types = {str: pa.string(), int: pa.int64(), float: pa.float64(), datetime: pa.timestamp("us", "UTC")}
        open_writer = parquet.ParquetWriter
    except ImportError as error:
        raise InvalidInput(f"--export: {error}; in a checkout, run: pip install '.[parquet]'") from None
    schema = pa.schema([(name, types[kind]) for name, kind in (_exported(*column) for column in columns.items())])
    waiting: list[Row] = []

    def write(rows: Sequence[Row], least: int = ROW_GROUP_ROWS) -> None:
        waiting.extend(rows)
        if len(waiting) >= least:
            writer.write_table(
                pa.table([[_value(name, row.get(name)) for row in waiting] for name in columns], schema=schema)
            )
            waiting.clear()

    with open_writer(path, schema) as writer:
        yield write
        write((), least=1)


@contextlib.contextmanager
def exporting(target: str, columns: Columns) -> Iterator[Write]:
    """Yield a function that appends rows to a `.csv` or `.parquet` file; `-` is CSV on standard output. The file gets
    its name only if the block succeeds. Raises InvalidInput, StorageError."""
    if target == "-":
        yield _csv_writer(sys.stdout, columns)
        return
    path = Path(target)
    if path.suffix not in (".csv", ".parquet"):
        raise InvalidInput(f"--export: {target!r} has no known format; name a .csv or .parquet file, or - for CSV")
    partial = path.with_name(f".{path.name}.partial")
    try:
        if path.suffix == ".csv":
            with partial.open("w", newline="", encoding="utf-8") as file:
                yield _csv_writer(file, columns)
        else:
            with _parquet_writer(partial, columns) as write:
                yield write
        partial.replace(path)
    except OSError as error:
        raise StorageError(f"--export: {target} cannot be written: {error.strerror or error}") from None
    finally:
        with contextlib.suppress(OSError):
            partial.unlink()
