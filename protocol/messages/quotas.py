"""Quotas of roles, time limits of roles and partitions, and the operator's requests that change them."""

from typing import Annotated, Literal

from msgspec import Meta

from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import MAX_FIELDS, Few, Id

Amounts = Annotated[dict[Id[str], int], Meta(max_length=MAX_FIELDS)]
"""Name of a scalar resource -> thousandths."""
PARTITION = "partition"
"""The attribute that lists a host's partitions, with commas."""
DEFAULT_PARTITION = "main"
"""The partition of the hosts that name none."""


class Quota(Value, frozen=True):
    """The guarantees and limits of a role, including the roles below it, in thousandths. A resource that is not named
    has no guarantee and no limit. (Mesos: QuotaConfig)"""

    role: Id[Role]
    guarantees: Amounts = {}
    """Kept free for the role while it consumes less."""
    limits: Amounts = {}
    """The most that the role may consume; 0 forbids the resource."""
    user_limits: Amounts = {}
    """The most that one principal's work may hold, in the role and the roles below it together."""

    @property
    def is_empty(self) -> bool:
        return not (self.guarantees or self.limits or self.user_limits)


class UpdateQuotas(Message, frozen=True):
    """An operator's request to replace the quotas of these roles, all or none. An empty quota removes the role's quota.
    Answer: OperationResult.
    """

    operation_id: Id[OperationId]
    quotas: Few[Quota]
    force: bool = False
    """Accept guarantees above the cluster's capacity, limits below what a role consumes, and roles of no team."""
    keeps_user_limits: bool = False
    """Leave the roles' limits for each user as they are. Mesos' API cannot name them."""


class TimeLimit(Value, frozen=True):
    """An operator's limit on the running time of the tasks in a role and the roles below it, or in a partition."""

    scope: Literal["role", "partition"]
    name: Id[str]
    default_ms: int = 0
    """The time limit of a task that has none; 0: no default."""
    max_ms: int = 0
    """The longest time limit that a task may have; 0: no maximum."""
    idle_ms: int = 0
    """Only for a role: the idle limit of a task that has none; 0: no default."""

    @property
    def is_empty(self) -> bool:
        return not (self.default_ms or self.max_ms or self.idle_ms)


class UpdateTimeLimit(Message, frozen=True):
    """An operator's request to replace the time limit of a role or a partition. An empty one removes it. Answer:
    OperationResult.
    """

    operation_id: Id[OperationId]
    limit: TimeLimit
