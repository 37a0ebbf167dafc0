"""Messages between an agent and its disk port, which measures the work directory's file system and the sandboxes."""

from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.base import Message, Value


class DiskSpace(Message, frozen=True):
    """A report to the agent of whether the work directory's file system is full. Sent on each change, and every 0.5 s
    while full.
    """

    free_bytes: int
    missing_bytes: int
    """How much must be freed before the disk no longer counts as full."""
    lacking: str = ""
    """`space` or `inodes`; empty: the disk is not full."""
    missing_inodes: int = 0
    text: str = ""
    """A human-readable description."""
    free_inodes: int = 0
    """Set if inodes are lacking."""


class LookAtDisk(Message, frozen=True):
    """A request to check whether the disk is full, after a write failed. Only a write attempt reveals a quota. Answer:
    DiskSpace.
    """


class MeasureSandboxes(Message, frozen=True):
    """A request for the disk usage of sandboxes. Answer: SandboxSizes."""

    containers: tuple[tuple[FrameworkId, ContainerId], ...]


class SandboxSize(Value, frozen=True):
    """The disk usage of one sandbox."""

    container_id: ContainerId
    used_bytes: int
    inodes: int
    text: str = ""
    """A human-readable description that names the largest directory."""
    settled_bytes: int = 0
    """The part of `used_bytes` in files that have not changed for an hour."""
    settled_inodes: int = 0


class SandboxSizes(Message, frozen=True):
    """A reply with the disk usage of the requested sandboxes. Those that no longer exist are omitted."""

    sizes: tuple[SandboxSize, ...]
