"""Reaches PostgreSQL and Redis through their own clients, so that the example needs no packages."""

import csv
import io
import json
import os
import subprocess
from collections.abc import Iterable, Sequence
from typing import Any

PSQL = ["psql", "--username=sales", "--dbname=postgres", "--quiet", "--single-transaction", "--set=ON_ERROR_STOP=1"]


def sql(*statements: str, rows: Iterable[Sequence[object]] = ()) -> list[list[str]]:
    """Run the statements as one transaction, and return their rows. `COPY ... FROM STDIN` reads `rows`."""
    given = io.StringIO()
    csv.writer(given).writerows(rows)
    commands = [f"--command={statement}" for statement in statements]
    output = subprocess.check_output([*PSQL, "--csv", "--tuples-only", *commands], input=given.getvalue(), text=True)
    return list(csv.reader(io.StringIO(output)))


def redis(*words: str) -> Any:
    """Run a command, and return its answer."""
    return json.loads(subprocess.check_output(["redis-cli", "-u", os.environ["STREAM"], "-2", "--json", "-e", *words]))
