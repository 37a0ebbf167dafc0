"""What calls and actors print goes to their worker's sandbox, where `mesos-actor logs` reads it."""

from __future__ import annotations

import io
import sys
from pathlib import Path


def has_output(sandbox: Path) -> bool:
    """Return whether anything was written to the sandbox's stdout or stderr."""
    try:
        return bool((sandbox / "stdout").stat().st_size or (sandbox / "stderr").stat().st_size)
    except FileNotFoundError:  # the work has deleted it, so there is nothing to read
        return False


def print_by_line() -> None:
    """Flush stdout after each line, as on a terminal, so that a line can be read while the work goes on."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
