"""Slurm's option `--dependency`: its syntax, and the rules for which tasks of a job it lets start.

A dependency on a job's end is the batch's own: the leader wakes the waiting job for it. Any other is a
`TaskDependency`, for which the scheduler polls the other job's listing. It stores *verdicts*: one byte for each task
of the waiting job, in the order of their indexes. A verdict other than UNMET never changes.
"""

import re
import zlib
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from mesos_actor.features.slurm.options import BadOption
from mesos_actor.features.slurm.request import MAX_ARRAY_TASKS, NEVER, WAITS, Request

MET = 0
"""The verdict that a task's dependency is satisfied."""
UNMET = 1
"""The verdict that a task's dependency is not satisfied yet."""
IMPOSSIBLE = 2
"""The verdict that a task's dependency can never be satisfied."""
REASONS = ("", WAITS, NEVER)
"""Slurm's reason for a task's wait, indexed by verdict."""
ON_ENDS = ("afterok", "afternotok", "afterany")
"""The kinds of dependency that wait for another job's end."""
_JOB = re.compile(r"(?P<number>[0-9]{1,18})(?:_(?P<index>[0-9]{1,10}|\*))?(?:\+(?P<minutes>[0-9]{1,7}))?")


class Item(NamedTuple):
    """One dependency in a value of `--dependency`: its kind, and the job that it awaits. `singleton` has only
    a kind.
    """

    kind: str
    number: int = 0
    array_index: int | None = None
    delay_s: int = 0


def parse_dependencies(text: str) -> list[Item]:
    """Read a value of `--dependency`. Raises BadOption."""
    if "," in text and "?" in text:
        raise BadOption("--dependency: join all items by ',' or all by '?'")

    items = []
    for word in filter(None, re.split("[,?]", text)):
        kind, *ids = word.split(":")
        if word == "singleton":
            items.append(Item(word))
        elif _JOB.fullmatch(kind):
            items += [_parse_item("afterany", job_id) for job_id in (kind, *ids)]
        elif kind in (*ON_ENDS, "after", "aftercorr") and ids:
            items += [_parse_item(kind, job_id) for job_id in ids]
        else:
            kinds = "after, afterany, aftercorr, afternotok or afterok"
            raise BadOption(f"--dependency={word} is not supported; write singleton, or KIND:JOB with {kinds}")
    return items


def _parse_item(kind: str, job_id: str) -> Item:
    match = _JOB.fullmatch(job_id)
    if match is None or (match["minutes"] and kind != "after"):
        raise BadOption(
            f"--dependency={kind}:{job_id} is not supported; name a job as 7 or 7_3, or write after:7+MINUTES"
        )

    array_index = None
    if match["index"] not in (None, "*"):
        array_index = int(match["index"])
    return Item(kind, int(match["number"]), array_index, delay_s=60 * int(match["minutes"] or 0))


def record_key(position: int) -> str:
    """The key under which the scheduler stores the verdicts of one of `Request.task_dependencies`."""
    return f"verdicts/{position}"


def encode_verdicts(verdicts: bytes) -> bytes:
    """Return the value of such a record."""
    return zlib.compress(verdicts)


def read_verdicts(request: Request, records: Mapping[str, bytes]) -> list[bytes]:
    """Return the verdicts of each task dependency. Raises ValueError if a record is malformed."""
    if not request.task_dependencies:
        return []

    count = len(request.indexes())
    all_unmet = bytes([UNMET]) * count
    stored = (records.get(record_key(position)) for position in range(len(request.task_dependencies)))
    return [all_unmet if data is None else _decode_verdicts(data, count) for data in stored]


def _decode_verdicts(data: bytes, count: int) -> bytes:
    try:
        verdicts = zlib.decompressobj().decompress(data, MAX_ARRAY_TASKS)
    except zlib.error as error:
        raise ValueError(error) from None

    if len(verdicts) != count or max(verdicts) > IMPOSSIBLE:
        raise ValueError("the verdicts are not those of this job")
    return verdicts


def combine_verdicts(request: Request, each: Iterable[bytes], outcomes: Mapping[int, str]) -> bytes:
    """Return the verdicts of all dependencies together. `outcomes` has the awaited jobs that have ended."""
    distinct = set(each)
    if request.dependencies:
        verdict = REASONS.index(request.dependency_reason(outcomes))
        distinct.add(bytes([verdict]) * len(request.indexes()))

    choose = min if request.needs_any else max
    return bytes(map(choose, zip(*distinct, strict=True)))
