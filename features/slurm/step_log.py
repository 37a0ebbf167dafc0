"""The log of a job's steps: `srun` appends a line of JSON when a step begins, and another when it ends.

It is a file in the sandbox, so a step costs the masters nothing. Every `srun` imports this; keep it light.
"""

import json
from collections.abc import Sequence
from typing import NamedTuple

lazy import msgspec

MAX_NAME_CHARS = 100
"""Limit on a step's name in the log."""


class TaskExit(NamedTuple):
    """The exit code of one task of a Slurm step, and the resources that the task has used."""

    rank: int
    node: str
    code: int
    """The exit status, or the negated number of a signal."""
    user_ms: int = 0
    system_ms: int = 0
    max_rss_bytes: int = 0


class StepRecord(NamedTuple):
    """One line of a Slurm job's step log, which describes a step. It replaces an earlier line with the same step
    number.
    """

    number: int
    name: str
    nodes: str
    """The step's nodes, as a list of hosts: `n[1-2]`."""
    node_count: int
    tasks: int
    cpus: int
    gpus: int
    limit_s: int
    started_s: int
    first_node: int = 0
    """The position of the step's first node in the job."""
    ended_s: int = 0
    state: str = "RUNNING"
    exit_code: str = "0:0"
    user_ms: int = 0
    system_ms: int = 0
    max_rss_bytes: int = 0
    max_rss_node: str = ""
    max_rss_task: int = 0
    average_rss_bytes: int = 0

    def encode(self) -> bytes:
        """Return the line."""
        return json.dumps(self._asdict(), separators=(",", ":")).encode() + b"\n"

    def ended(self, now_s: int, status: int, exits: Sequence[TaskExit]) -> StepRecord:
        """Return the record of the step's end. `status` is that of `srun`. `exits` may lack tasks."""
        if status == 0:
            record = self._replace(state="COMPLETED")
        elif status > 128 and all(task.code != status for task in exits):
            record = self._replace(state="CANCELLED", exit_code=f"0:{status - 128}")  # Slurm's word for any signal
        else:
            record = self._replace(state="FAILED", exit_code=f"{status}:0")

        record = record._replace(ended_s=now_s)
        if not exits:
            return record

        largest = max(exits, key=lambda task: task.max_rss_bytes)
        return record._replace(
            user_ms=sum(task.user_ms for task in exits),
            system_ms=sum(task.system_ms for task in exits),
            max_rss_bytes=largest.max_rss_bytes,
            max_rss_node=largest.node,
            max_rss_task=largest.rank,
            average_rss_bytes=sum(task.max_rss_bytes for task in exits) // len(exits),
        )


def parse_log(data: bytes) -> list[StepRecord]:
    """Return the steps by number. Other lines are skipped: the log may be cut at either end, and is a user's file."""
    records = {}
    for line in data.splitlines():
        try:
            fields = msgspec.json.decode(line, type=dict[str, int | str])
            fields = StepRecord._field_defaults | fields
            record = msgspec.convert([fields.get(name) for name in StepRecord._fields], StepRecord)
        except ValueError, msgspec.DecodeError:
            continue
        if all(0 <= value < 1 << 63 for value in record if isinstance(value, int)):
            records[record.number] = record
    return sorted(records.values())
