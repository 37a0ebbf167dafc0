"""The attributes with which a framework subscribes to the master. A client that only submits a job needs this, and no
`Framework`.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Role, role_error
from mesos_actor.protocol.labels import PREEMPTIBLE_LABEL, PRIORITY_LABEL
from mesos_actor.protocol.messages.hosts import HANDLES_DRAINS
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.priorities import REVOCABLE_LABEL, priority_error


class FrameworkIdentity(NamedTuple):
    """The attributes of a `Framework` that make its FrameworkInfo."""

    name: str
    roles: Sequence[str]
    labels: Mapping[str, str]
    priority: int
    preemptible: bool
    takes_revocable: bool
    failover_timeout_s: float
    handles_drains: bool = False
    user: str = ""
    hostname: str = ""
    webui_url: str = ""

    def info(self) -> FrameworkInfo:
        """Return what the framework subscribes with. Raises ConfigError for invalid attributes."""
        if isinstance(self.roles, str) or not self.roles:
            raise ConfigError(f"roles: {self.roles!r} is not a list of roles; write roles = ('name',)")

        for role in self.roles:
            problem = role_error(role)
            if problem:
                raise ConfigError(f"roles: {problem}; choose another name")

        if not 0 <= self.failover_timeout_s <= 10 * 365 * 86_400:
            raise ConfigError(f"failover_timeout_s: {self.failover_timeout_s!r} is not a time from 0 to ten years")

        problem = priority_error(self.priority)
        if problem:
            raise ConfigError(problem)

        # FrameworkInfo has no fields for these, so they travel as labels.
        labels = dict(self.labels)
        if self.handles_drains:
            labels[HANDLES_DRAINS] = "true"
        if self.priority:
            labels[PRIORITY_LABEL] = str(self.priority)
        if self.preemptible:
            labels[PREEMPTIBLE_LABEL] = "0"
        if self.takes_revocable:
            labels[REVOCABLE_LABEL] = "true"

        return FrameworkInfo(
            name=self.name,
            user=self.user,
            roles=tuple(Role(role) for role in self.roles),
            failover_timeout_ms=round(self.failover_timeout_s * 1000),
            hostname=self.hostname,
            webui_url=self.webui_url,
            labels=labels,
        )
