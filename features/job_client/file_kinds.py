"""Detects from a file's keys whether it describes a service, a batch, a cron job, a pool or the teams."""

import enum
from typing import Any

from mesos_actor.protocol.errors import InvalidInput


class FileKind(enum.Enum):
    """The kinds of file that `apply` takes. The value is its name in messages."""

    SERVICE = "service"
    BATCH = "batch"
    CRON_JOB = "cron job"
    POOL = "pool"
    TEAMS = "list of teams"


FILE_KIND_BY_KEY = {
    "schedule": FileKind.CRON_JOB,
    "task": FileKind.BATCH,
    "max": FileKind.POOL,
    "teams": FileKind.TEAMS,
    "command": FileKind.SERVICE,
    "shell": FileKind.SERVICE,
    "container": FileKind.SERVICE,
    "service": FileKind.SERVICE,
}
"""The kind of file that each top-level key indicates. Every valid file has one of these keys at its top."""
PART_OF = {"task": "schedule", "service": "task"}
"""For a top-level key, the other key beside which it does not indicate the file's kind: a cron job has tasks, and a
batch may have services as its workers.
"""


def kind_of_file(written: Any) -> FileKind:
    """Return the kind of a parsed file. Raises InvalidInput if its keys are those of no kind, or of several."""
    keys = set(written) if isinstance(written, dict) else set()
    if "id" in keys and "name" not in keys:
        raise InvalidInput("id: this looks like a file of Marathon; convert it with: mesos-actor service import FILE")

    deciding_keys = [key for key in FILE_KIND_BY_KEY if key in keys and PART_OF.get(key) not in keys]
    if not deciding_keys:
        raise InvalidInput(
            "cannot tell what this file describes. Give a service a `command` or `shell`, a batch a [[task]], a cron "
            "job a `schedule`, a pool its `max`, or a team its [teams.NAME]; see docs/reference/job-files.md. "
            "A file of settings is for: mesos-actor start --config FILE"
        )

    first = deciding_keys[0]
    kind = FILE_KIND_BY_KEY[first]
    for key in deciding_keys:
        if FILE_KIND_BY_KEY[key] is not kind:
            raise InvalidInput(_conflict(first, key))
    return kind


def _conflict(first: str, second: str) -> str:
    """Return the error for a file with the keys of two kinds. It begins with a key, by which it gets its line."""
    first_kind = FILE_KIND_BY_KEY[first]
    second_kind = FILE_KIND_BY_KEY[second]
    step = "remove one of the two keys"
    if first_kind in (FileKind.BATCH, FileKind.CRON_JOB) and second in ("command", "shell", "container"):
        step = f"move `{second}` below a [[task]], or {step}"
    cause = f"at the top of a file it means a {second_kind.value}, but `{first}` means a {first_kind.value}"
    return f"{second}: {cause}; {step}"
