"""The name and the comments that `scontrol update` gives to a Slurm job, as records of the job's scheduler.

They change nothing about where and when the job runs. But a script that requeues itself keeps its remaining time in its
comment, so the records outlast requeues and leaders, and each task of an array can have a comment of its own.
"""

from collections.abc import Iterable, Mapping

from mesos_actor.features.slurm.request import Request
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.instructions import Describe

MAX_TEXT_CHARS = 1_024
"""The longest name or comment."""
MAX_TASK_COMMENTS_BYTES = 1 << 20
"""The most that the comments of an array's single tasks take together, with their keys. Each listing carries them."""
_NAME = "name"
_COMMENT = "comment"
_TASK_COMMENT = "task-comment/"


def changed_records(change: Describe, indexes: Iterable[int], kept: Mapping[str, bytes]) -> dict[str, bytes | None]:
    """Return the records to write for `change`; None deletes one. `indexes` are those that it selects, if it is for
    single tasks. Raises InvalidInput."""
    for key, text in (("JobName", change.name), ("Comment", change.comment)):
        if text is not None and len(text) > MAX_TEXT_CHARS:
            raise InvalidInput(f"{key} has more than {MAX_TEXT_CHARS} characters; shorten it")

    records: dict[str, bytes | None] = {}
    if change.name is not None:
        if change.array or not change.name:
            raise InvalidInput("JobName cannot be empty, or differ among the tasks of an array; name the whole job")
        records[_NAME] = change.name.encode()
    if change.comment is None:
        return records

    comment = change.comment.encode()
    of_tasks = {key: data for key, data in kept.items() if key.startswith(_TASK_COMMENT)}
    if not change.array:
        return records | dict.fromkeys(of_tasks) | {_COMMENT: comment}

    new = {f"{_TASK_COMMENT}{index}": comment for index in indexes}
    if sum(len(key) + len(data) for key, data in (of_tasks | new).items()) > MAX_TASK_COMMENTS_BYTES:
        raise InvalidInput("the comments of the array's tasks would take more than 1 MiB; comment on the whole job")
    return records | new


def as_described(request: Request, kept: Mapping[str, bytes]) -> Request:
    """Return the request with the job's present name and comment."""
    if _NAME in kept:
        request = request._replace(name=kept[_NAME].decode())
    if _COMMENT in kept:
        request = request._replace(comment=kept[_COMMENT].decode())
    return request


def read_task_comments(kept: Mapping[str, bytes]) -> dict[int, str]:
    """Return the comments of single tasks, by their indexes in the array."""
    keys = (key for key in kept if key.startswith(_TASK_COMMENT))
    return {int(key.removeprefix(_TASK_COMMENT)): kept[key].decode() for key in keys}
