"""Detects masters with slow disks by timing their syncs. The leader reports those masters, and transfers its leadership
if another master's disk is much quicker than its own.
"""

import math
from collections.abc import Iterator

from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.health import SLOW_SYNC_US
from mesos_actor.protocol.messages.raft import SLOW_DISK_CONDITION
from mesos_actor.protocol.messages.timings import Timings
from mesos_actor.protocol.slowness import SLOW_FACTOR, TimingWindow, find_slow, timings_text
from mesos_actor.raft.progress import SILENT_S
from mesos_actor.raft.replica import Replica

SLOW_US = 100_000
"""The least duration of a sync that can count as slow beside quicker masters. SLOW_SYNC_US is slow in any case."""
SAMPLES = 5
"""The number of recent syncs by which a disk's speed is judged."""
SAMPLE_S = 1.0
"""The least time between two samples, so that a stall of a second or two does not fill the window."""
RETEST_S = 5.0
"""The interval at which an idle leader writes an empty entry while a master counts as slow. Only a write shows a
recovery.
"""
REPORT_AGAIN_S = 60.0
"""The interval at which a slow master's sync time is reported again. Each report is a warning in the log."""
HAND_OVER_AGAIN_S = 30.0
"""The pause after an attempt to transfer the leadership, since proposals wait during each attempt."""
CIRCLE_S = 86_400.0
"""The pause before a master transfers its leadership again, if it has done so before, was quick as a follower, and
leads again. If leading is what slows a disk, the lead would otherwise circle among the masters for ever.
"""
NO_OP = b"\x01"
"""An entry that changes nothing (pysyncobj: _COMMAND_TYPE.NO_OP)."""


class SyncTimer:
    """A sliding window of the durations of one replica's recent disk syncs."""

    def __init__(self) -> None:
        self.window = TimingWindow(SAMPLES)
        self.sampled_s = -math.inf

    def is_due(self, now_s: float) -> bool:
        """Whether a sync that begins now is a sample."""
        return now_s >= self.sampled_s + SAMPLE_S

    def add(self, started_s: float, ended_s: float) -> None:
        """Record a sync of the log."""
        if self.is_due(started_s):
            self.sampled_s = started_s
            self.window.add(round((ended_s - started_s) * 1_000_000))


class SlowDisks:
    """The leader's record of how fast the masters' disks sync, from which it reports the slow ones. `me` is its own
    name for people.
    """

    def __init__(self, replica: Replica, own: SyncTimer, me: str) -> None:
        self._replica = replica
        self._own = own
        self._me = me
        self._hand_over_at_s = 0.0
        self._handed_over_s = -math.inf
        self._retested_s = 0.0
        #: The masters that are much slower than the others.
        self._slower: list[str] = []
        self.reported: dict[str, float] = {}
        """Each slow master -> when its figure was last reported."""

    def begin_term(self) -> None:
        """Forget what was reported in earlier terms. Call this when the master begins to lead."""
        self.reported.clear()
        self._slower = []
        own = self._own.window.timings
        is_still_slow = own is not None and own.least_us >= SLOW_US
        self._hand_over_at_s = self._handed_over_s + (HAND_OVER_AGAIN_S if is_still_slow else CIRCLE_S)

    def timings(self) -> dict[str, Timings]:
        """Return the sync times of this master and of the followers that answer."""
        replica = self._replica
        found = {
            name: follower.syncs
            for name, follower in replica.leadership.voters.items()
            if replica.now_s - follower.answered_s <= SILENT_S + _busy_s(follower.syncs)
        }
        found[self._me] = self._own.window.timings
        return {name: timings for name, timings in found.items() if timings is not None}

    def changes(self) -> Iterator[ReportCondition]:
        """Yield the conditions that have begun, changed or ended since the last call."""
        timings = self.timings()
        now_s = self._replica.now_s
        self._slower = find_slow(timings, self._slower, SLOW_US)
        slow = [name for name, syncs in timings.items() if name in self._slower or self._is_slow_alone(name, syncs)]
        for name in sorted(self.reported.keys() - slow):
            del self.reported[name]
            yield ReportCondition(f"{SLOW_DISK_CONDITION} of {name}", "")
        for name in slow:
            if now_s >= self.reported.get(name, -math.inf) + REPORT_AGAIN_S:
                self.reported[name] = now_s
                text = f"master {name}: its last syncs took {timings_text(timings[name])}"
                yield ReportCondition(f"{SLOW_DISK_CONDITION} of {name}", text)

    def _is_slow_alone(self, name: str, syncs: Timings) -> bool:
        """Whether a disk is slow whatever the others are. A reported disk stays so until all samples are quick."""
        return (syncs.most_us if name in self.reported else syncs.least_us) >= SLOW_SYNC_US

    def retest(self) -> None:
        """Write an empty entry if a master is called slow and nothing has been written lately."""
        replica = self._replica
        is_due = replica.now_s >= max(self._own.sampled_s, self._retested_s) + RETEST_S
        if self.reported and is_due and replica.leadership.ready and not replica.leadership.transferring:
            self._retested_s = replica.now_s
            replica.submit(NO_OP)
            replica.leadership.flush()

    def next_wake_s(self) -> float:
        """When `retest` should be called again. An only master has no heartbeats that would wake it."""
        return self._replica.now_s + SAMPLE_S if self.reported and self._replica.engine.leads else math.inf

    def hand_over(self, disk_problems: dict[str, str]) -> str:
        """If this master is slow, begin a transfer to a follower that is much quicker. Returns that follower, or ""."""
        replica = self._replica
        if self._me not in self._slower or replica.now_s < self._hand_over_at_s:
            return ""

        timings = self.timings()
        own = timings.pop(self._me)
        if own.least_us < SLOW_US:
            return ""  # it may be recovering
        quicker = [
            name
            for name, theirs in timings.items()
            if SLOW_FACTOR * theirs.most_us <= own.least_us and not disk_problems.get(name)
        ]
        voters = replica.leadership.voters
        target = max(quicker, key=lambda name: (voters[name].match_index, -timings[name].most_us), default="")
        if not target or replica.leadership.transfer(target):
            return ""
        self._handed_over_s = replica.now_s
        self._hand_over_at_s = replica.now_s + HAND_OVER_AGAIN_S
        return target


def _busy_s(syncs: Timings | None) -> float:
    """Return how long its disk can keep a live follower from answering. A turn has up to two syncs."""
    return 0.0 if syncs is None else 2 * syncs.most_us / 1_000_000
