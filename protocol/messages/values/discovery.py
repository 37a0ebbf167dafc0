"""How other programs find a task: its name and its ports."""

from ..base import Value
from ..bounds import Few, Id, Text

VISIBILITIES = ("FRAMEWORK", "CLUSTER", "EXTERNAL")


class NamedPort(Value, frozen=True):
    """A port on which a task serves. (Mesos: Port)"""

    number: int
    """The port's number."""
    name: Id[str] = ""
    """The name under which endpoint lists have it, such as `http`."""
    protocol: Id[str] = ""
    """`tcp`, `udp`, or several with commas. Empty: not stated."""
    visibility: Id[str] = ""
    """As in `Discovery`, for this port alone."""
    labels: Few[tuple[Text, Text]] = ()
    """Keys and values for readers of Mesos' APIs."""


class Discovery(Value, frozen=True):
    """Describes a task for service discovery. Endpoint lists use `name` and `ports`; the other fields are only passed
    on to readers of Mesos' APIs. (Mesos: DiscoveryInfo)"""

    name: Id[str] = ""
    """Empty: the task's name."""
    ports: Few[NamedPort] = ()
    """The main port comes first. Empty: the task's `ports` resources."""
    visibility: Id[str] = "CLUSTER"
    """Who is meant to find the task: `FRAMEWORK`, `CLUSTER` or `EXTERNAL`."""
    environment: Id[str] = ""
    """Free text, such as `production`."""
    location: Id[str] = ""
    """Free text, such as the name of a data centre."""
    version: Id[str] = ""
    """The service's version, as free text."""
    labels: Few[tuple[Text, Text]] = ()
    """Further keys and values."""
