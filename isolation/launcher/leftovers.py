"""Names the processes that have outlived a task's command, and that the task's end therefore kills.

Such a process may have had output or a result still to write, as it could in a shell. Standard library only.
"""

import contextlib
from collections.abc import Iterable

from mesos_actor.isolation.launcher import process_tree as tree
from mesos_actor.isolation.launcher.process_names import PMI_SERVER_NAME, RELAY_NAME

MAX_NAMED = 5
"""The most programs that the warning names."""
MAX_EXAMINED = 1_000
"""The most processes whose names are read."""


def names_of(pids: Iterable[int]) -> list[str]:
    """Return the programs' names of those processes that are not ending anyway."""
    names = set()
    for pid in list(pids)[:MAX_EXAMINED]:
        stat = tree.stat_of(pid)
        if stat is not None and stat.alive and not stat.is_exiting:
            with contextlib.suppress(OSError):  # it has just ended
                name = tree.read(f"/proc/{pid}/comm").decode(errors="replace")
                names.add("".join(filter(str.isprintable, name)))
    return sorted(names - {RELAY_NAME, PMI_SERVER_NAME})


def describe(names: list[str]) -> str:
    """Return the warning about the programs `names`."""
    listed = ", ".join(names[:MAX_NAMED]) + (" and others" if len(names) > MAX_NAMED else "")
    return (
        f"processes were still running when the command ended, and were killed: {listed}; "
        "if they must finish, let the command wait for them"
    )
