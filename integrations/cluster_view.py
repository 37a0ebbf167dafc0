"""What the tests of an integration see of the cluster `two_agents` and of this host's processes."""

import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from mesos_actor.protocol.task_state import TERMINAL
from mesos_actor.runtime.connection import Connection

TIMEOUT_S = 30


def rows(what: str, **match: str) -> list[dict[str, Any]]:
    """The rows of `mesos-actor WHAT --json` whose fields equal `match`, ended ones included."""
    return Connection(os.environ["MESOS_ACTOR_MASTERS"], os.environ["MESOS_ACTOR_KEY_DIR"], timeout_s=TIMEOUT_S).query(
        what, match
    )


def live_tasks() -> list[dict[str, Any]]:
    """The tasks that have not ended."""
    return [row for row in rows("tasks") if row["state"] not in TERMINAL]


def time_limit_ms(task: dict[str, Any]) -> int:
    """The time limit of a task, which its row lacks."""
    shown = subprocess.check_output([sys.executable, "-m", "mesos_actor", "show", task["task_id"], "--json"])
    return int(json.loads(shown)["tasks"][0]["time_limit_ms"])


def command_lines(*texts: str) -> dict[int, str]:
    """The command lines, by pid, that contain all of `texts`. Arguments are separated by spaces."""
    found = {}
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):  # the process has ended
            found[int(path.parent.name)] = path.read_bytes().replace(b"\0", b" ").decode(errors="replace")
    return {pid: line for pid, line in found.items() if all(text in line for text in texts)}
