"""Operators' kill requests that no agent has confirmed yet. Pure.

A master that loses leadership forgets its pending kills. So the operator gets `ok` only once the agent has the order,
and retries until then, with the next leader if necessary.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from ...protocol.access import Access
from ...protocol.ids import Address, FrameworkId, OperationId, Principal, TaskId
from ...protocol.messages.clients import KillByOperator

MAX_ORDERS = 1_000
"""Limit on pending orders; further ones are refused. A client gets half of what others leave."""
PATIENCE_US = 3_000_000
"""Timeout for the agent's confirmation; after it, the order is reported to the operator as unconfirmed."""


class KillOrder(msgspec.Struct):
    """A kill order and its sender."""

    asker: Address
    message: KillByOperator
    principal: Principal
    since_us: int
    framework_id: FrameworkId = FrameworkId("")
    """The task's framework, once it is known."""


class KillOrders:
    """The pending kill orders."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._waiting: dict[tuple[Address, OperationId], KillOrder] = {}

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def __iter__(self) -> Iterator[KillOrder]:
        return iter(list(self._waiting.values()))

    def put(self, order: KillOrder) -> bool:
        """Add an order. A retry does not extend its timeout. Returns False if too many are pending."""
        key = (order.asker, order.message.operation_id)
        known = self._waiting.get(key)
        owners = (one.principal for one in self._waiting.values())
        if known is None and self._access.is_full_for(order.principal, len(self._waiting), MAX_ORDERS, owners):
            return False
        order.since_us = order.since_us if known is None else known.since_us
        self._waiting[key] = order
        return True

    def done(self, order: KillOrder) -> None:
        """Remove an order that was answered."""
        self._waiting.pop((order.asker, order.message.operation_id), None)

    def take(self, framework_id: FrameworkId, task_id: TaskId) -> list[KillOrder]:
        """Remove and return the orders for this task."""
        if not self._waiting:
            return []
        found = [o for o in self if (o.framework_id, o.message.task_id) == (framework_id, task_id)]
        for order in found:
            self.done(order)
        return found
