"""The interface through which the leader's queries learn of hosts that could be started but do not exist yet. A feature
that starts hosts implements it.
"""

from collections.abc import Iterable
from typing import Any, NamedTuple, Protocol

from mesos_actor.actors.metrics.series import Metrics
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.values import AgentInfo


class PossibleHosts(NamedTuple):
    """A number of identical hosts that could be added to the cluster. `number` is 0 if all have been added."""

    info: AgentInfo
    number: int
    has_end: bool = False
    """Whether each of them leaves after a fixed time."""


class HostWait(NamedTuple):
    """A description of what is being done for a job that waits for new hosts."""

    text: str
    is_starting: bool


class HostSupply(Protocol):
    """The interface of a feature that can start new hosts, as the leader's queries see it."""

    def possible_hosts(self) -> list[PossibleHosts]:
        """Return what could be added to the present hosts."""
        ...

    def wait_of(self, framework_id: FrameworkId) -> HostWait | None:
        """Return what is being done to get hosts for the job; None if no new host would help it."""
        ...

    def problems(self, now_us: int) -> Iterable[Any]:
        """Return a `Problem` for all that needs a person. That class is in a folder which imports this one."""
        ...

    def metrics(self, now_us: int) -> Metrics:
        """Return the metrics of the host supply."""
        ...
