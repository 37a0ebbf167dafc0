"""Passes the orders that a master's ports have served to the leader's audit log."""

from __future__ import annotations

from collections import deque

from msgspec.structs import replace

from ...protocol.ids import Address, Node
from ...protocol.messages.access import OrderServed
from ...protocol.ownership import LOCAL
from ..actor import Context
from .auditor import Auditor

MAX_HELD = 100
"""Orders that wait for a leader; the oldest is dropped."""


class AuditRelay:
    """A part of every master. It outlives terms, because a transfer of leadership is answered between two."""

    def __init__(self) -> None:
        self._held: deque[OrderServed] = deque(maxlen=MAX_HELD)

    def take(self, ctx: Context, order: OrderServed, auditor: Auditor | None, leader: Address) -> None:
        """Record, forward or hold `order`. One from another master waits for the next leader, so it cannot circle."""
        is_own = ctx.principal == LOCAL
        if is_own:
            order = replace(order, source=ctx.origin_of(Node(order.source)) or order.source)
        self._held.append(order)
        self.flush(ctx, auditor, leader if is_own else Address(""))

    def flush(self, ctx: Context, auditor: Auditor | None, leader: Address) -> None:
        """Give the held orders to `auditor` if this master leads, or else to `leader` if that is known."""
        while self._held and (auditor is not None or leader):
            if auditor is not None:
                auditor.record(ctx, self._held.popleft())
            else:
                ctx.send(leader, self._held.popleft())
