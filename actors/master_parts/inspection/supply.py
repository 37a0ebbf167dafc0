"""What the leader's answers need to know of hosts that do not exist yet. A feature that starts hosts provides it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple, Protocol

from mesos_actor.actors.metrics.series import Metrics
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.values import AgentInfo


class PossibleHosts(NamedTuple):
    """Equal hosts that could be added. `number` is 0 if all have been."""

    info: AgentInfo
    number: int
    has_end: bool = False
    """Whether each of them leaves after a fixed time."""


class HostWait(NamedTuple):
    """What is done about a job that waits for new hosts."""

    text: str
    is_starting: bool


class HostSupply(Protocol):
    """A source of hosts."""

    def possible_hosts(self) -> list[PossibleHosts]:
        """Return what could be added to the present hosts."""
        ...

    def wait_of(self, framework_id: FrameworkId) -> HostWait | None:
        """None if no new host would help the job."""
        ...

    def problems(self, now_us: int) -> Iterable[Any]:
        """Return a `Problem` for all that needs a person. That class is in a folder which imports this one."""
        ...

    def metrics(self, now_us: int) -> Metrics:
        """Return its series."""
        ...
