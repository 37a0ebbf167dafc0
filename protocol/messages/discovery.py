"""Service discovery metadata of a task: the name and the ports under which clients find the task."""

from __future__ import annotations

from .base import Value
from .bounds import Few, Id, Text

VISIBILITIES = ("FRAMEWORK", "CLUSTER", "EXTERNAL")


class NamedPort(Value, frozen=True):
    """A port on which a task serves. (Mesos: Port)"""

    number: int
    name: Id[str] = ""
    protocol: Id[str] = ""
    """`tcp`, `udp`, or several with commas. Empty: not stated."""
    visibility: Id[str] = ""
    labels: Few[tuple[Text, Text]] = ()


class Discovery(Value, frozen=True):
    """Describes a task for service discovery. Endpoint lists use `name` and `ports`; the other fields are only passed
    on to readers of Mesos' APIs. (Mesos: DiscoveryInfo)"""

    name: Id[str] = ""
    """Empty: the task's name."""
    ports: Few[NamedPort] = ()
    """The main port comes first. Empty: the task's `ports` resources."""
    visibility: Id[str] = "CLUSTER"
    environment: Id[str] = ""
    location: Id[str] = ""
    version: Id[str] = ""
    labels: Few[tuple[Text, Text]] = ()
