"""A service's recent crashes, in a record of bounded size. The back-off forgets a crash after a minute of uptime."""

import msgspec

from mesos_actor.protocol.ids import TaskId

HOUR_US = 3_600 * 1_000_000
"""One hour, the period by which crashes are counted."""
DAY_HOURS = 24
"""The number of hours for which crashes are remembered."""
FREQUENT_CRASHES = 3
"""The number of crashes of one version within an hour that counts as a problem."""


class Crash(msgspec.Struct, array_like=True, frozen=True):
    """The record of one crash: a service's instance that had started has exited unasked, or was killed by its health
    check.
    """

    at_us: int
    task_id: TaskId
    version: int


class CrashLog(msgspec.Struct, array_like=True):
    """The recent crashes of all instances of a service, persisted under `crashes`."""

    by_hour: dict[int, int] = {}
    """The hour since 1970 -> its crashes. Has at most DAY_HOURS entries."""
    latest: list[Crash] = []
    """At most FREQUENT_CRASHES, oldest first."""

    def add(self, crash: Crash) -> None:
        """Count a crash, and forget what is no longer needed."""
        hour = crash.at_us // HOUR_US
        self.by_hour[hour] = self.by_hour.get(hour, 0) + 1
        if len(self.by_hour) > DAY_HOURS:
            del self.by_hour[min(self.by_hour)]
        self.latest = [*self.latest, crash][-FREQUENT_CRASHES:]

    def count_last_day(self, now_us: int) -> int:
        """Return the crashes of this hour and of the 23 before it."""
        this_hour = now_us // HOUR_US
        return sum(count for hour, count in self.by_hour.items() if this_hour - hour < DAY_HOURS)

    def is_frequent(self, version: int, now_us: int) -> bool:
        """Whether this version keeps crashing. Other versions do not count, so a correction ends the problem."""
        recent = [crash for crash in self.latest if crash.version == version and now_us - crash.at_us < HOUR_US]
        return len(recent) == FREQUENT_CRASHES
