"""Events that describe changes of the mirrored state. Names follow Mesos' operator events (`master::Event`)."""

from __future__ import annotations

import msgspec

from ....protocol.messages.watching import AgentRow, FrameworkRow, TaskRow

Transition = tuple[int, str, str, str]
"""`(time_us, state, reason, message)`"""


class Restarted(msgspec.Struct, frozen=True):
    """The mirror was rebuilt, so events may have been missed."""


class TaskAdded(msgspec.Struct, frozen=True):
    """A task was launched, or returned with its agent. `history` ends with the task's state at that time. Each later
    transition in `task` follows as a TaskUpdated."""

    task: TaskRow
    history: tuple[Transition, ...]


class TaskUpdated(msgspec.Struct, frozen=True):
    """A task made this transition."""

    task: TaskRow
    transition: Transition


class AgentAdded(msgspec.Struct, frozen=True):
    """A new or previously unreachable agent registered."""

    agent: AgentRow


class AgentRemoved(msgspec.Struct, frozen=True):
    """An agent became `unreachable` or `gone`. Mesos' event stream reports neither."""

    agent: AgentRow


class FrameworkAdded(msgspec.Struct, frozen=True):
    """A framework subscribed with this leader for the first time."""

    framework: FrameworkRow


class FrameworkUpdated(msgspec.Struct, frozen=True):
    """A framework resubscribed or changed its FrameworkInfo."""

    framework: FrameworkRow


class FrameworkRemoved(msgspec.Struct, frozen=True):
    """A framework was removed; its tasks have ended before."""

    framework: FrameworkRow


Event = (
    Restarted
    | TaskAdded
    | TaskUpdated
    | AgentAdded
    | AgentRemoved
    | FrameworkAdded
    | FrameworkUpdated
    | FrameworkRemoved
)
