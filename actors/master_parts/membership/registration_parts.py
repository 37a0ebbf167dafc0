"""Assembles the registrations that are too large for one message."""

from __future__ import annotations

import msgspec

from ....protocol.ids import Address, Node, node_of
from ....protocol.messages.agents import RegisterAgent, RegistrationPart, RegistrationPartReceived
from ....protocol.senders import Sender
from ...access.authorizer import Authorizer
from ...actor import Context, handles
from ..replies import Replies
from .agents import Agents

MAX_UNFINISHED_BYTES = 1 << 30
"""The parts that a leader keeps for all agents together. Above it, the largest registration must start again."""


class RegistrationParts:
    """The unfinished registration of each agent."""

    def __init__(self, agents: Agents, authorizer: Authorizer, replies: Replies) -> None:
        self._authorizer = authorizer
        self._agents = agents
        self._replies = replies
        #: sender -> its attempt, and the bytes so far
        self._unfinished: dict[Address, tuple[int, bytearray]] = {}

    @handles(RegistrationPart, sender=Sender.HOST)
    def on_part(self, ctx: Context, sender: Address, part: RegistrationPart) -> None:
        """Keep the part and ask for the next, or register the agent. A repeated or stale part is ignored."""
        attempt, data = self._unfinished.get(sender, (None, bytearray()))
        if attempt != part.attempt:
            data = bytearray()
        if part.offset_bytes != len(data):
            return
        data += part.data
        if part.is_last:
            self._unfinished.pop(sender, None)
            self._register(ctx, sender, part, data)
            return
        self._unfinished[sender] = part.attempt, data
        while sum(len(kept) for _, kept in self._unfinished.values()) > MAX_UNFINISHED_BYTES:
            largest = max(self._unfinished, key=lambda one: len(self._unfinished[one][1]))
            ctx.warn("registration_dropped", sender=largest, size_bytes=len(self._unfinished.pop(largest)[1]))
        if sender in self._unfinished:
            ctx.send(sender, RegistrationPartReceived(part.attempt, len(data)))

    def _register(self, ctx: Context, sender: Address, last: RegistrationPart, data: bytearray) -> None:
        try:
            whole = msgspec.msgpack.decode(data, type=RegisterAgent)
        except (msgspec.DecodeError, RecursionError, UnicodeDecodeError) as error:
            self._replies.refuse(ctx, sender, last, "invalid", f"RegistrationPart.data is no RegisterAgent: {error}")
            return
        if self._authorizer.host(ctx, sender, whole) is not None:
            self._agents.on_register_agent(ctx, sender, whole)

    def link_lost(self, node: Node) -> None:
        for sender in [one for one in self._unfinished if node_of(one) == node]:
            del self._unfinished[sender]
