"""The files that the removal of a host would destroy, as the registry keeps them while the host is unreachable."""

from mesos_actor.protocol.messages.base import Value


class HostFiles(Value, frozen=True):
    """What only one host has besides its volumes, by its last report."""

    results: str = ""
    """A description of its unsaved results; empty if it has none."""
    homes: tuple[str, ...] = ()
