"""The durations that masters and agents measure, and report to the leader."""

from mesos_actor.protocol.messages.base import Value


class Timings(Value, frozen=True):
    """The shortest and the longest of a daemon's last few samples of one duration."""

    least_us: int
    """The shortest sample; 0 while there are too few samples."""
    most_us: int
