"""Quotas of roles, and the operator's request that changes them."""

from typing import Annotated

from msgspec import Meta

from ..ids import OperationId, Role
from .base import Message, Value
from .bounds import MAX_FIELDS, Few, Id

Amounts = Annotated[dict[Id[str], int], Meta(max_length=MAX_FIELDS)]
"""Name of a scalar resource -> thousandths."""


class Quota(Value, frozen=True):
    """The guarantees and limits of a role, including the roles below it, in thousandths. A resource that is not named
    has no guarantee and no limit. (Mesos: QuotaConfig)"""

    role: Id[Role]
    guarantees: Amounts = {}
    """Kept free for the role while it consumes less."""
    limits: Amounts = {}
    """The most that the role may consume; 0 forbids the resource."""

    @property
    def is_empty(self) -> bool:
        return not (self.guarantees or self.limits)


class UpdateQuotas(Message, frozen=True):
    """Operator: replace the quotas of these roles, all or none. An empty quota removes the role's quota. Answer:
    OperationResult."""

    operation_id: Id[OperationId]
    quotas: Few[Quota]
    force: bool = False
    """Accept guarantees above the cluster's capacity, and limits below what a role consumes."""
