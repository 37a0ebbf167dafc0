"""The messages that tell a user when and why a sandbox was removed."""

import time

from mesos_actor.protocol.messages.containers import REMOVED, Removal

DELETED = "the job's owner or an operator has deleted the job's files"
"""Why the files went that `files delete` has taken."""


def utc_text(time_s: float) -> str:
    """Return a Unix time for a reader whose time zone is unknown."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(time_s))


def removal_cause(removal: Removal) -> str:
    """Say when and why the sandbox was removed."""
    if not 0 < removal.removed_s < 1 << 32:
        return "the agent has no record of when or why, which is usual if the task wrote nothing"

    why = "the host's disk was full" if removal.is_for_room else "the host's time for files (gc_delay) was over"
    if removal.is_deleted:
        why = DELETED
    return f"removed at {utc_text(removal.removed_s)}, because {why}"


def removal_error(removal: Removal) -> str:
    """Return the error of a read in the sandbox."""
    return f"{REMOVED}: {removal_cause(removal)}"
