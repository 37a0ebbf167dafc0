"""Kinds of senders. Every actor handler and every port declares which kind may send each message."""

from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple

from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.ownership import LOCAL, TRUSTED


class Sender(Enum):
    """The kinds of senders that a message handler can declare as authorized."""

    ANYBODY = "anybody who may connect; what is asked for is judged by its principal"
    PORT = "a port, or another actor, of the same process"
    KEY_HOLDER = "a holder of the cluster's key"
    HOST = "a holder of the cluster's key, or of an agent's own key"
    OPERATOR = "a holder of the cluster's key, or a principal with the right for this request"
    OWNER = "the owner of what the request is about, or a principal with the right; the handler checks which"
    MASTER = "a master: the one that was asked or is followed, as the message demands"
    LEADER = "the leading master that is followed, in its newest term"
    AGENT = "an agent: one that is registered with the master, or the executor's own"
    KNOWN_AGENT = "an agent that has registered, also while it is away"
    ASKED = "whoever was asked for it, recognised by the id of the question"
    FRAMEWORK = "a subscribed framework, for itself"
    NEW_EXECUTOR = "a process with the key of the container for which it registers"
    EXECUTOR = "a registered executor, for itself"


def may_send(accepts: Mapping[type[Message], Sender], principal: Principal, message: Message) -> bool:
    """Whether `principal` may send `message` to a port that declares `accepts`. Ports check only the principal."""
    sender = accepts.get(type(message))
    if sender is Sender.KEY_HOLDER:
        return principal in TRUSTED
    if sender is Sender.PORT:
        return principal == LOCAL
    return sender is not None


class UserBacklog(NamedTuple):
    """Statistics of the queued messages from senders other than daemons. The default means that none waits."""

    lasting_us: int = 0
    """For how long such messages have been queued without a break."""
    longest_wait_us: int = 0
    messages: int = 0
    heaviest: str = ""
    """The principal with the most of these messages."""
    heaviest_messages: int = 0
