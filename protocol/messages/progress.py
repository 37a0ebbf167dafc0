"""The progress of a job, which its scheduler reports to the leading master for `status` and the web page."""

from __future__ import annotations

from typing import Literal

from ..ids import FrameworkId
from ..resources.bundle import Resources
from .base import Message, Value
from .bounds import Few, Id

FaultKind = Literal["unplaced", "failing", "unready", "given-up", "update-stopped", "starved", "run-failed"]


class Fault(Value, frozen=True):
    """Something that keeps a job from its goal. A report has at most one of each kind."""

    kind: FaultKind
    count: int = 1
    """How many copies or instances have it."""
    task_id: Id[str] = ""
    """A task that shows it."""
    text: Id[str] = ""


class Pending(Value, frozen=True):
    """Equal tasks that wait for an offer."""

    name: Id[str]
    """Their group in a batch; otherwise empty."""
    count: int
    resources: Resources
    """The scalar resources of one task with its sidecars."""
    constraints: Few[Id[str]] = ()


class Progress(Value, frozen=True):
    """The state of a job in numbers. They count a service's copies, a batch's instances, or a cron job's kept runs."""

    wanted: int = 0
    running: int = 0
    ready: int = 0
    """Copies that run and pass their checks."""
    done: int = 0
    failed: int = 0
    skipped: int = 0
    version: int = 0
    """The version that a service is to run."""
    outdated: int = 0
    """Copies that the current update has yet to replace."""
    can_roll_back: bool = False
    schedule: Id[str] = ""
    next_run_us: int = 0
    """When a cron job runs next; 0: it is suspended."""
    pending: Few[Pending] = ()
    faults: Few[Fault] = ()


class ReportProgress(Message, frozen=True):
    """From the scheduler of a job, when its progress has changed: after an instruction, or else at most once a
    second. There is no answer."""

    framework_id: Id[FrameworkId]
    progress: Progress
