"""The versions of a service that the leader refuses to launch. Nothing should be preempted for their next attempts."""

from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import Reason, TaskState

PAUSE_US = 3_600 * 1_000_000
"""How long a refused version may preempt nothing. The owner may get the missing right at any time, and on a full
cluster only a preemption can find that out.
"""
MIN_EARLIER_FAILURES = 2
"""The earlier failures after which an invalid launch marks its version as refused. A launch may also be invalid by
chance, for example if an operation on its volume came too early.
"""


class RefusedVersions:
    """The versions of a service whose launches the leader has refused. They are kept in memory only, so a new scheduler
    tries once more.
    """

    def __init__(self) -> None:
        #: a version's number -> when its pause ends
        self._until_us: dict[int, int] = {}

    def note(self, version: int, status: Status, earlier_failures: int, now_us: int) -> None:
        """Process the update of a task of this version."""
        is_lasting = status.reason is Reason.TASK_UNAUTHORIZED or earlier_failures >= MIN_EARLIER_FAILURES
        if status.state is TaskState.ERROR and is_lasting:
            self._until_us[version] = now_us + PAUSE_US
        elif status.state is TaskState.RUNNING:
            self._until_us.pop(version, None)

    def paused(self, now_us: int) -> dict[int, int]:
        """Return the numbers of the versions that may preempt nothing now, each with the end of its pause."""
        return {version: until_us for version, until_us in self._until_us.items() if until_us > now_us}
