"""Refusals: replies that say why a message was rejected and, where relevant, which master leads."""

from __future__ import annotations

from ...protocol.ids import Address, OperationId, Term
from ...protocol.messages.base import Message
from ...protocol.messages.scheduler import ASK_ELSEWHERE, OTHER_TERM, Refused
from ...protocol.ownership import TRUSTED
from ..actor import Context


class Replies:
    """Sends refusals, and tracks the last known leader."""

    def __init__(self) -> None:
        self.leader = Address("")
        self.term = Term(0)
        """The leader's term."""

    def refuse(self, ctx: Context, to: Address, about: Message, reason: str, text: str, fatal: bool = False) -> None:
        """Send a refusal of the message `about`."""
        elsewhere = reason in ASK_ELSEWHERE or reason == OTHER_TERM
        leader, term = (self.leader, self.term) if elsewhere else (Address(""), Term(0))
        operation_id = getattr(about, "operation_id", OperationId(""))
        ctx.send(to, Refused(reason, text, fatal, leader, operation_id, type(about).__name__, term))

    def key_holder(self, ctx: Context, sender: Address, message: Message) -> Address | None:
        """Return the sender if it holds the cluster key; otherwise send a refusal."""
        if ctx.principal in TRUSTED:
            return sender
        text = f"{type(message).__name__} needs the cluster's key; '{ctx.principal}' holds another"
        ctx.warn("unauthorized", sender=sender, principal=ctx.principal, about=type(message).__name__)
        self.refuse(ctx, sender, message, "unauthorized", text, fatal=True)
        return None
