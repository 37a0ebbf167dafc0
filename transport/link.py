"""Epochs and sequence numbers: at-most-once, ordered delivery over a network that loses, duplicates or reorders.

Rule 1: within an epoch, delivered frames have strictly increasing sequence numbers. Rule 2: an ended epoch is never
resumed. Rule 3: a receiver is notified of a new epoch before any frame of it is delivered. Pure: no clock, no socket;
the simulated and the real transport use the same three classes.
"""

import enum

from msgspec import Struct


class FrameVerdict(enum.Enum):
    """A receiver's possible decisions about a frame, by its epoch and sequence number."""

    DELIVER = "deliver"
    NEW_EPOCH = "new-epoch"
    """Report the end of the previous epoch, if any, then deliver."""
    LATE = "late"
    """Duplicate, out of order, or from an ended epoch: drop."""


class EpochMint(Struct, eq=False):
    """Generates strictly increasing epoch numbers. They are based on the clock, so they also increase over restarts."""

    _last: int = 0

    def next(self, now_us: int) -> int:
        """The number of the epoch that begins now."""
        self._last = max(self._last + 1, now_us)
        return self._last


class Outgoing(Struct, eq=False):
    """The sending half of a link in one epoch."""

    epoch: int
    sequence: int = 0
    """The number of the last frame stamped; the first of an epoch gets 1."""

    def stamp(self) -> int:
        """The sequence number for the next frame."""
        self.sequence += 1
        return self.sequence


class Incoming(Struct, eq=False):
    """The receiving half of a link. `epoch` is None until the first frame."""

    epoch: int | None = None
    sequence: int = 0
    """The number of the last frame let through in this epoch."""

    def judge(self, epoch: int, sequence: int) -> FrameVerdict:
        """Classify a frame by its epoch and sequence number, and record it unless it is LATE."""
        if epoch == self.epoch:
            if sequence <= self.sequence:
                return FrameVerdict.LATE
            self.sequence = sequence
            return FrameVerdict.DELIVER
        if self.epoch is not None and epoch < self.epoch:
            return FrameVerdict.LATE
        self.epoch = epoch
        self.sequence = sequence
        return FrameVerdict.NEW_EPOCH
