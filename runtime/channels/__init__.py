"""How a `Client`'s requests travel: on an asyncio loop (`looped`), or blocking the caller (`blocking`)."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from ...protocol.ids import Address, Node, OperationId
    from ...protocol.messages.base import Message
    from ...transport.security import Keys

Report = Callable[[str, Mapping[str, object]], None]
"""Receives the transport's events, such as a failed handshake."""


class Channel(Protocol):
    """Carries requests and their answers, and keeps the list of masters up to date. It knows nothing of leaders."""

    @property
    def keys(self) -> Keys | None:
        """The keys in use, once it is open; None without security."""
        ...

    async def open(self) -> None:
        """Call this before the first request."""

    async def close(self) -> None:
        """End all links."""

    async def ask(self, to: Address, message: Message, operation_id: OperationId, timeout_s: float) -> Message | None:
        """Send `message` and return the answer with `operation_id`; None on timeout, or if the link is lost.
        After a timeout, a master is not sent the same request again, and its late answer counts (unanswered.py)."""

    async def sleep(self, seconds: float) -> None:
        """Let this time pass."""

    def is_absent(self, node: Node) -> bool:
        """Whether the latest attempt to connect to `node` found nobody there."""
        ...

    def is_connected(self, node: Node) -> bool:
        """Whether a link to `node` is up."""
        ...
