"""Reports to `status` that this host copies an image for each task instead of mounting it, and why."""

from mesos_actor.protocol.ids import FrameworkId, local
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.ports import Outlet, TimerHandle

CONDITION = "image-copies"
"""The name of the host's condition that reports copied images."""
SHOWN_US = 3_600_000_000
"""How long the condition outlasts the last copy. Short tasks suffer most, and are gone when somebody looks."""


class ImageCopies:
    """Raises and clears the host's condition that says that images are copied for each task. Use only on the loop's
    thread.
    """

    def __init__(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._timer: TimerHandle | None = None

    def note(self, framework_id: FrameworkId, reason: str) -> None:
        """Report that a task of this job has got a copy of its image."""
        self.close()
        self._report(f"the image of job {framework_id} is copied for each task, because {reason}")
        self._timer = self._outlet.call_later(SHOWN_US, lambda: self._report(""))

    def close(self) -> None:
        """Cancel the timer."""
        if self._timer is not None:
            self._timer.cancel()

    def _report(self, text: str) -> None:
        self._outlet.send(local("agent"), ReportCondition(CONDITION, text))
