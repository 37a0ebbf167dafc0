"""Chooses the Python of an actor's worker. An actor is stored with its program's version of Python, and outlives it.

Like bootstrap.py, this imports little, because every worker's start waits for it.
"""

import json
import re
import sys

from mesos_actor.features.workers.shell import bootstrap
from mesos_actor.features.workers.shell.caches import VERSION

OLDEST_PYTHON = (3, 15)
"""The oldest version on which this release runs."""


def enter_environment(module: str) -> None:
    """Like `bootstrap.enter`, but take the agent's Python in place of an earlier one that the host cannot provide.
    Whether the actor starts there depends on its code; see stored_code.py."""
    wanted = json.loads(sys.argv[-1]) if sys.argv[1:] else {}
    python = _version_of(wanted)
    if python is None or python >= sys.version_info[:2]:
        bootstrap.enter(module)
        return

    if python >= OLDEST_PYTHON:
        bootstrap.enter(module)
        if not bootstrap.problems:
            return
        bootstrap.problems.clear()  # if the cause is not the version, the second attempt meets it too

    # The program's folders of packages are for its own Python. Its list of packages serves any.
    sys.argv[1:] = [json.dumps(wanted | {"python": VERSION})] if "digest" in wanted else []
    bootstrap.enter(module)


def _version_of(wanted: dict[str, object]) -> tuple[int, int] | None:
    """None if the user has named an interpreter by its path or command, for which no other may stand in."""
    found = re.fullmatch(r"(\d+)\.(\d+)", str(wanted.get("version") or wanted.get("python")))
    return (int(found[1]), int(found[2])) if found else None
