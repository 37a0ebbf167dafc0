"""The instructions that the built-in schedulers take. Those for users' actors are in features/user_actors/frames.py.

An instruction travels in `Instruct.data` as JSON, such as `{"do": "scale", "instances": 3}`. That form must not change,
because programs inside running tasks, such as `scancel`, still send it after an upgrade.
"""

import json
from typing import Annotated, Any

import msgspec

from mesos_actor.protocol.errors import InvalidInput

HOLD_S = 2.0
"""The longest time for which a service delays its answer to a `Show` with `unless`."""
MAX_SOURCE_CHARS = 500
"""The longest name of a job's folder or file."""
_SourceText = Annotated[str, msgspec.Meta(max_length=MAX_SOURCE_CHARS)]


class JobInstruction(
    msgspec.Struct, frozen=True, tag_field="do", tag=str.lower, omit_defaults=True, forbid_unknown_fields=True
):
    """The base class of the instructions that clients send to a job's built-in scheduler."""

    @classmethod
    def verb(cls) -> str:
        """The instruction's name in its JSON, and in messages."""
        return cls.__name__.lower()


class Show(JobInstruction, frozen=True):
    """An instruction that asks for the state of a service, a cron job or a namespace. `brief` omits a service's settled
    instances. With `unless`, a service delays its answer for up to HOLD_S, as long as its state has that `digest`.
    A cron job also tells which of `times_s` have finished.
    """

    brief: bool = False
    unless: str = ""
    times_s: tuple[int, ...] = ()


class Source(msgspec.Struct, frozen=True):
    """The job file that has made a service or a cron job."""

    folder: _SourceText
    file: _SourceText


class Guard(msgspec.Struct, frozen=True):
    """The condition of a change: the job still has the stamp that the plan has `seen`. The job then gets `stamp`."""

    seen: _SourceText
    stamp: _SourceText
    source: Source | None = None


class Apply(JobInstruction, frozen=True):
    """An instruction that gives a service or a cron job a new job file."""

    spec: dict[str, Any]
    guard: Guard | None = None


class Claim(JobInstruction, frozen=True):
    """An instruction that only gives a service or a cron job a new stamp, so that earlier deployments stop."""

    guard: Guard


class Plan(JobInstruction, frozen=True):
    """An instruction that asks a service what a new job file would change: a dry run of `Apply`."""

    spec: dict[str, Any]


class History(JobInstruction, frozen=True):
    """An instruction that asks for a service's versions."""


class Scale(JobInstruction, frozen=True):
    """An instruction that sets the number of a service's instances."""

    instances: int


class Retire(JobInstruction, frozen=True):
    """An instruction that stops one instance of a service, such as `web.2`, without a replacement."""

    copy: str = ""


class Restart(JobInstruction, frozen=True):
    """An instruction that replaces the instances of a service that have these `tasks`, or else all."""

    tasks: tuple[str, ...] = ()


class Retry(JobInstruction, frozen=True):
    """An instruction that starts the instances that wait after failures. `empty` accepts an empty volume in place of a
    lost volume.
    """

    empty: bool = False


class Rollback(JobInstruction, frozen=True):
    """An instruction that returns a service to the version `to`, or else to its last good version."""

    to: int | None = None


class Promote(JobInstruction, frozen=True):
    """An instruction that lets a service's rolling update continue past its canaries."""


class Pause(JobInstruction, frozen=True):
    """An instruction that pauses a service's rolling update."""


class Suspend(JobInstruction, frozen=True):
    """An instruction that stops a cron job from starting scheduled runs."""


class Resume(JobInstruction, frozen=True):
    """An instruction that resumes a service's paused update, or a suspended cron job."""


class Remove(JobInstruction, frozen=True):
    """An instruction that ends a service."""


class CheckRights(JobInstruction, frozen=True):
    """An instruction without any effect. The master refuses it to whoever may not stop the service or cron job."""


class Trigger(JobInstruction, frozen=True):
    """An instruction that starts a run of a cron job now."""


class Backfill(JobInstruction, frozen=True):
    """An instruction that queues a run of a cron job for each past time from `since_s` to `until_s` that has not
    finished, or with `again` for each.
    """

    since_s: int
    until_s: int
    max_running: int = 1
    again: bool = False
    dry_run: bool = False


class CancelBackfill(JobInstruction, frozen=True):
    """An instruction that ends the queued and the active runs of a cron job's backfills."""


class GiveUp(JobInstruction, frozen=True):
    """An instruction that releases a cron job from its queued, failed and missed times from `since_s` to `until_s`."""

    since_s: int
    until_s: int


class Rerun(JobInstruction, frozen=True):
    """An instruction that has a cron job submit the next attempt of one of its runs, from its stored definition. It is
    no `Control`, because the sender chooses keys and checkpoints.
    """

    run_id: str
    predecessor_id: str
    """The newest attempt of the batch `run_id`."""
    scheduled_s: int
    groups: dict[str, dict[str, Any]]
    """The name of each group -> its `indexes`, and other keys that differ from the stored ones."""
    keys: dict[str, Any] = {}
    """The keys of the batch that differ from the stored ones."""
    records: dict[str, bytes] = {}
    """The records with which the rerun's scheduler starts."""


class AdoptRerun(JobInstruction, frozen=True):
    """An instruction that notifies a cron job that the batch `rerun_id` is a rerun of its batch `run_id`."""

    rerun_id: str
    run_id: str


class Cancel(JobInstruction, frozen=True):
    """An instruction that cancels the instance of a batch's `task` for good, or indexes of a Slurm job's `array`, such
    as `1-3,7`.
    """

    task: str = ""
    array: str = ""


class Requeue(JobInstruction, frozen=True):
    """An instruction that stops running tasks of a batch, and runs them again."""

    tasks: tuple[str, ...] = ()


class Update(JobInstruction, frozen=True):
    """An instruction that changes keys of a batch; None: unchanged. The last two keys apply to all groups of
    the batch.
    """

    hold: bool | None = None
    start_at: int | None = None
    priority: int | None = None
    nice: int | None = None
    time_limit: int | float | str | None = None
    max_running: int | None = None

    def changes(self) -> dict[str, Any]:
        """Return the keys that change, as in a job file."""
        return {key: value for key, value in msgspec.structs.asdict(self).items() if value is not None}


class Describe(JobInstruction, frozen=True):
    """An instruction that changes the name or the comment of a Slurm job; None: unchanged. With indexes in `array`, the
    comment is only for those tasks. It is no `Control`, because the job's script may act on its comment.
    """

    name: str | None = None
    comment: str | None = None
    array: str = ""


class Reopen(JobInstruction, frozen=True):
    """An instruction that runs the tasks `array` of a Slurm job again, if they have ended with this attempt. Without
    indexes, the job is no array.
    """

    array: str = ""
    attempt: int = 0


_CronControl = Trigger | Backfill | CancelBackfill | GiveUp | Suspend | Resume
_ServiceControl = Scale | Restart | Retry | Rollback | Remove
Control = Show | CheckRights | _ServiceControl | Cancel | Requeue | Update | _CronControl
"""The instructions that the right `kill` allows on another user's job. These start or stop only what the job's owner
has specified.
"""
_Deployment = Apply | Claim | Plan | History | Retire | Promote | Pause
AnyInstruction = Control | _Deployment | Rerun | AdoptRerun | Describe | Reopen


def encode(instruction: msgspec.Struct) -> bytes:
    """Return `Instruct.data` for an instruction."""
    return json.dumps(msgspec.to_builtins(instruction)).encode()


def decode(data: bytes) -> AnyInstruction:
    """Read `Instruct.data`. Raises InvalidInput."""
    try:
        instruction: AnyInstruction = msgspec.convert(json.loads(data), AnyInstruction)
    except (ValueError, RecursionError, msgspec.ValidationError) as error:
        raise InvalidInput(f"the instruction is malformed: {error}") from None
    return instruction


SHOW = encode(Show())
"""The encoded instruction that asks for a job's state."""
