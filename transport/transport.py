"""The interface and guarantees of every transport.

**At most once, in order within an epoch, possibly lost.** A reconnect or a peer's restart begins a new epoch, and both
sides are notified. Higher layers assume no more than this. Nothing is delivered after `close`.
"""

from collections.abc import Callable
from typing import Protocol, runtime_checkable

from mesos_actor.protocol.ids import Address, Node, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.senders import UserBacklog

type Deliver = Callable[[str, Address, Principal, str, Message], None]
"""A callback `(actor, sender, principal, cause, message)` that takes a decoded message for the mailbox `actor` of this
process.
"""

type LinkLost = Callable[[Node], None]
"""A callback `(node)` for when the epoch with that peer has ended, or connecting has timed out. Called once."""


class Transport(Protocol):
    """The interface through which a process sends messages to other processes. `node` is its name on the network."""

    node: Node

    def send(self, to: Address, sender: str, cause: str, message: Message) -> None:
        """Queue `message` from the local actor `sender` for another process. Never blocks, and never raises because of
        the peer. If the queue is full, the newest message is dropped and counted."""

    def flush(self) -> None:
        """Send the messages queued since the last call, in one frame per peer."""

    def watch(self, node: Node) -> None:
        """Open a link to `node`, so that its loss will be reported."""

    def close(self) -> None:
        """Send queued messages until the linger timeout, then stop permanently."""


@runtime_checkable
class Regulated(Protocol):
    """A transport with backpressure: it delivers no faster than the process can handle, and serves peers fairly."""

    def regulate(self, waiting: Callable[[], int], urgent: frozenset[str]) -> None:
        """Enable backpressure. `waiting()` returns the number of messages queued in the process. Messages from holders
        of the cluster's key to the `urgent` mailboxes are always delivered at once."""

    def origin_of(self, node: Node) -> str:
        """The IP address from which `node` is connected to us; empty if it is not."""
        ...

    @property
    def crowded(self) -> bool:
        """Whether received messages are waiting for delivery."""
        ...

    def backlog_us(self) -> int:
        """For how long a master, an agent or a scheduler process has had messages waiting here without a break."""
        ...

    def user_backlog(self) -> UserBacklog:
        """The messages of everybody else that wait here."""
        ...

    def deliver_waiting(self, turn_ns: int = 0) -> None:
        """Deliver some waiting messages if the process has space. `turn_ns` is the duration of its last turn."""
