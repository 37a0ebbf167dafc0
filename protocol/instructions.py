"""The instructions that the built-in schedulers take. Those for users' actors are in features/user_actors/frames.py.

An instruction travels in `Instruct.data` as JSON, such as `{"do": "scale", "instances": 3}`. That form must not change,
because programs inside running tasks, such as `scancel`, still send it after an upgrade.
"""

import json
from typing import Any

import msgspec

from mesos_actor.protocol.errors import InvalidInput


class JobInstruction(
    msgspec.Struct, frozen=True, tag_field="do", tag=str.lower, omit_defaults=True, forbid_unknown_fields=True
):
    """Base class of the instructions."""

    @classmethod
    def verb(cls) -> str:
        """The instruction's name in its JSON, and in messages."""
        return cls.__name__.lower()


class Show(JobInstruction, frozen=True):
    """Asks for the state of a service, a cron job or a namespace. `brief` omits a service's settled instances."""

    brief: bool = False


class Apply(JobInstruction, frozen=True):
    """Gives a service or a cron job a new job file."""

    spec: dict[str, Any]


class Plan(JobInstruction, frozen=True):
    """Asks a service what `Apply` would do."""

    spec: dict[str, Any]


class History(JobInstruction, frozen=True):
    """Asks for a service's versions."""


class Scale(JobInstruction, frozen=True):
    """Sets the number of a service's instances."""

    instances: int


class Retire(JobInstruction, frozen=True):
    """Stops one instance of a service, such as `web.2`, without a replacement."""

    copy: str = ""


class Restart(JobInstruction, frozen=True):
    """Replaces every instance of a service."""


class Retry(JobInstruction, frozen=True):
    """Starts the instances that wait after failures. `empty` accepts an empty volume in place of a lost volume."""

    empty: bool = False


class Rollback(JobInstruction, frozen=True):
    """Returns a service to the version `to`, or else to its last good version."""

    to: int | None = None


class Promote(JobInstruction, frozen=True):
    """Lets a service's update go on past its canaries."""


class Pause(JobInstruction, frozen=True):
    """Holds a service's update."""


class Suspend(JobInstruction, frozen=True):
    """Lets a cron job start no scheduled runs."""


class Resume(JobInstruction, frozen=True):
    """Undoes `Pause` or `Suspend`."""


class Remove(JobInstruction, frozen=True):
    """Ends a service."""


class Trigger(JobInstruction, frozen=True):
    """Starts a run of a cron job now."""


class AdoptRerun(JobInstruction, frozen=True):
    """Tells a cron job that the batch `rerun_id` runs its batch `run_id` again."""

    rerun_id: str
    run_id: str


class Cancel(JobInstruction, frozen=True):
    """Ends the instance of a batch's `task` for good, or indexes of a Slurm job's `array`, such as `1-3,7`."""

    task: str = ""
    array: str = ""


class Requeue(JobInstruction, frozen=True):
    """Stops running tasks of a batch, and runs them again."""

    tasks: tuple[str, ...] = ()


class Update(JobInstruction, frozen=True):
    """Changes keys of a batch; None: unchanged. The last two keys apply to all groups of the batch."""

    hold: bool | None = None
    start_at: int | None = None
    priority: int | None = None
    nice: int | None = None
    time_limit: int | float | str | None = None
    max_running: int | None = None

    def changes(self) -> dict[str, Any]:
        """Return the keys that change, as in a job file."""
        return {key: value for key, value in msgspec.structs.asdict(self).items() if value is not None}


Control = Show | Scale | Restart | Retry | Rollback | Remove | Cancel | Requeue | Update | Trigger | Suspend | Resume
"""What the right `kill` allows on another user's job. These start or stop only what the job's owner has specified."""
AnyInstruction = Control | AdoptRerun | Apply | Plan | History | Retire | Promote | Pause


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
