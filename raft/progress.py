"""Tracks a follower's replication progress on the leader, and builds the next message for it."""

from collections.abc import Iterator, Mapping

from msgspec import Struct, field

from mesos_actor.protocol.ids import Node, Term
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.raft import (
    DISK_CONDITION,
    SILENT_CONDITION,
    AppendEntries,
    InstallChunk,
    LogEntry,
    Origin,
)
from mesos_actor.protocol.messages.registry import Followers
from mesos_actor.protocol.messages.timings import Timings
from mesos_actor.raft.log import Journal

WINDOW = 14
"""The number of replies after which a clock sample with a slower round trip is accepted too, because clocks drift. They
take five seconds when idle.
"""
APART_US = 1_000_000
"""The offset between two masters' clocks from which on operators are warned."""


class ClockOffset(Struct, eq=False):
    """An estimate of how far another master's clock is ahead of ours. `ahead_us` is None before the first reply.

    A simplified form of NTP (RFC 5905, section 8): it uses the recent reply with the shortest round trip, because the
    error is at most half the round-trip time.
    """

    ahead_us: int | None = None
    apart_us: int = 0
    """`ahead_us` if the offset reaches APART_US even allowing for measurement error, else 0."""
    _took_us: int = 0
    _age: int = 0

    def answered(self, asked_us: int, theirs_us: int, now_us: int) -> None:
        """Add a sample: request sent at `asked_us` and reply received at `now_us` on our clock, reply sent at
        `theirs_us` on the other clock."""
        took_us = now_us - asked_us
        self._age += 1
        if took_us < 0 or (self.ahead_us is not None and took_us > self._took_us and self._age <= WINDOW):
            return
        self.ahead_us = theirs_us - (asked_us + now_us) // 2
        self._took_us = took_us
        self._age = 0
        self.apart_us = self.ahead_us if abs(self.ahead_us) - took_us // 2 >= APART_US else 0


SILENT_S = 5.0
"""How long a follower may be silent before it is reported. A restart takes less."""
MAX_BATCH_BYTES = 1 << 20
"""The most bytes of log entries in one message. A single larger entry is sent alone."""
MAX_IN_FLIGHT_ENTRIES = 20_000
"""The most entries that may be sent to a follower and not acknowledged. Beyond that, it gets only heartbeats."""
CHUNK_BYTES = 1 << 18
"""The bytes of a snapshot in one message. The next chunk is sent when this one is acknowledged."""


class EncodedSnapshot(Struct, eq=False):
    """The leader's newest snapshot, encoded for sending."""

    index: int
    checksum: int
    data: bytes


class FollowerProgress(Struct, eq=False):
    """The leader's record of how much of the log one follower has. `match_index`: its last durable matching entry.
    `next_index`: the next to send, optimistically.
    """

    next_index: int
    answered_s: float
    match_index: int = 0
    probing: bool = False
    """After a rejection, send one message at a time until the logs match. (Otherwise each rejection in flight would
    cause everything to be resent.)"""
    round: int = 0
    """The newest round of heartbeats that the follower has answered."""
    clock: ClockOffset = field(default_factory=ClockOffset)
    counts: bool = True
    """False for a new disk that is not admitted yet: it receives the log but does not count towards a quorum."""
    blob: EncodedSnapshot | None = None
    """The snapshot that is being sent to the follower."""
    offset_bytes: int = 0
    syncs: Timings | None = None
    """How long the follower's last syncs took."""

    def acknowledged(self, next_index: int) -> bool:
        """Record that the follower has all entries before `next_index`. Returns whether `match_index` advanced."""
        self.probing = self.probing and next_index < self.next_index
        self.next_index = max(self.next_index, next_index)
        if next_index - 1 <= self.match_index:
            return False
        self.match_index = next_index - 1
        self.blob = None
        return True

    def refused(self, next_index: int) -> bool:
        """Move back after a rejection; the lowest requested index wins. Returns whether `next_index` changed."""
        wanted = max(self.match_index + 1, min(self.next_index, next_index))
        changed = wanted < self.next_index
        self.next_index = wanted
        self.probing = self.probing or changed
        return changed

    def needs_snapshot(self, journal: Journal) -> bool:
        """Whether the log does not reach back far enough."""
        return self.next_index - 1 < journal.first_index

    def entries(
        self, journal: Journal, origin: Origin, commit_index: int, round_: int, now_us: int = 0, is_idle: bool = False
    ) -> AppendEntries:
        """Build the next AppendEntries. It is empty if there are no new entries or too many are in flight."""
        previous = self.next_index - 1
        found: tuple[LogEntry, ...] = ()
        if previous < journal.last_index and previous - self.match_index < MAX_IN_FLIGHT_ENTRIES:
            taken = journal.entries(self.next_index, MAX_BATCH_BYTES)
            found = tuple(LogEntry(index, Term(term), data) for data, index, term in taken)
            if not self.probing:
                self.next_index = found[-1].index + 1
        previous_term = journal.term_at(previous)
        assert previous_term is not None
        return AppendEntries(
            origin, previous, Term(previous_term), commit_index, round_, found, now_us, self.clock.apart_us, is_idle
        )

    def chunk(self, blob: EncodedSnapshot, origin: Origin, round_: int) -> InstallChunk:
        """Build the snapshot chunk that the follower needs next."""
        if self.blob is None or self.blob.index != blob.index:
            self.blob = blob
            self.offset_bytes = 0
        data = self.blob.data[self.offset_bytes : self.offset_bytes + CHUNK_BYTES]
        return InstallChunk(
            origin, round_, blob.index, self.blob.checksum, len(self.blob.data), self.offset_bytes, data
        )


class MasterConditions:
    """Tracks the masters' problems, and which of them were reported to the leading master in this term."""

    def __init__(self) -> None:
        #: other master -> how many seconds its clock was reported to be ahead
        self._ahead_s: dict[str, int] = {}
        self._silent: set[str] = set()
        self._followers = Followers(())
        self.disk_problems: dict[str, str] = {}
        """The latest disk problem of each master; empty if it has none."""
        self._reported_disks: dict[str, str] = {}

    def changes(self, others: Mapping[str, FollowerProgress], now_s: float) -> list[ReportCondition]:
        """Return the conditions that have begun, changed or ended since the last call."""
        return [*self._clocks(others), *self._absences(others, now_s), *self._disks()]

    def changed_followers(
        self, others: Mapping[str, FollowerProgress], releases: Mapping[str, str]
    ) -> Followers | None:
        """Return the masters that answer, unless they are those of the last call. Call it after `changes`."""
        nodes = tuple(Node(f"tcp://{name}") for name in others if name not in self._silent)
        followers = Followers(nodes, {name: releases[name] for name in others if name in releases})
        if followers == self._followers:
            return None
        self._followers = followers
        return followers

    @property
    def are_reported(self) -> bool:
        """Whether any condition has begun and not ended."""
        return bool(self._silent) or any(self._ahead_s.values()) or any(self._reported_disks.values())

    def forget(self, name: str) -> list[ReportCondition]:
        """Return the conditions that end because the master `name` was removed."""
        self.disk_problems[name] = ""
        return [ReportCondition(f"clock of {name}", "")] if self._ahead_s.pop(name, 0) else []

    def _clocks(self, others: Mapping[str, FollowerProgress]) -> Iterator[ReportCondition]:
        for name, progress in others.items():
            reported = self._ahead_s.get(name, 0)
            apart_us = progress.clock.apart_us
            seconds = apart_us and round(apart_us / APART_US)
            if seconds == reported or (reported and seconds and abs(seconds - reported) == 1):
                continue
            self._ahead_s[name] = seconds
            how = f"{abs(seconds)} s {'ahead of' if seconds > 0 else 'behind'} that of the leading master"
            text = f"the clock of master {name} is {how}: set it (NTP), then start that master anew"
            yield ReportCondition(f"clock of {name}", text if seconds else "")

    def _absences(self, others: Mapping[str, FollowerProgress], now_s: float) -> Iterator[ReportCondition]:
        silent = {name for name, progress in others.items() if now_s - progress.answered_s > SILENT_S}
        if silent == self._silent:
            return
        masters = len(others) + 1
        tally = f"{masters - len(silent)} of {masters} masters answer, and {masters // 2 + 1} are needed for any change"
        changed = sorted(silent | self._silent)
        self._silent = silent
        for name in changed:
            text = f"master {name} is silent: {tally}" if name in silent else ""
            yield ReportCondition(f"{SILENT_CONDITION} of {name}", text)

    def _disks(self) -> Iterator[ReportCondition]:
        for name, text in self.disk_problems.items():
            if text != self._reported_disks.get(name, ""):
                self._reported_disks[name] = text
                yield ReportCondition(f"{DISK_CONDITION} of {name}", text and f"master {name}: {text}")
