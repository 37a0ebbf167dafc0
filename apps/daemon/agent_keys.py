"""The agent's port `keys`: admits the users that the leader names, and lets a joined agent follow a rotation."""

from collections.abc import Callable, Mapping

from mesos_actor.protocol.errors import SecurityError
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.agents import UpdateKeys
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.transport.invitations import has_joined, store_published
from mesos_actor.transport.zmq import ZmqTransport

ACCEPTS: Mapping[type[Message], Sender] = {UpdateKeys: Sender.PORT}
"""The messages that the port accepts, each with who may send it."""


class KeysPort(BasePort):
    """The agent's port that admits users' keys and follows key rotations. `transport` may be called once the runtime
    has started, and has keys.
    """

    def __init__(self, transport: Callable[[], ZmqTransport], has_master: bool = False) -> None:
        self._has_master = has_master
        self._transport = transport

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not (may_send(ACCEPTS, principal, message) and isinstance(message, UpdateKeys)):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
            return
        if self._has_master:  # the master of a one-host cluster admits keys for both
            return
        keys = self._transport().keys
        authenticator = self._transport().authenticator
        assert keys is not None and authenticator is not None
        authenticator.use_registered({public.encode(): name for public, name in message.clients})
        if keys.directory is not None and has_joined(keys.directory):
            try:
                store_published(keys.directory, message.published)
            except SecurityError as error:
                self._outlet.log("keys_not_stored", "error", text=f"{error}; mend that, and restart the agent")
