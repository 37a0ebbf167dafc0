"""Messages for reloading a master's or an agent's configuration file."""

from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import Few, Id


class ReloadSettings(Message, frozen=True):
    """An operator's request to a process's port `settings` to read the configuration file again. Answer:
    OperationResult, whose `data` is a JSON array of the settings that differ from the running ones.
    """

    operation_id: Id[OperationId]


class ApplySettings(Message, frozen=True):
    """A message from the port `settings` that gives its master or agent new settings, as (field, value) pairs."""

    values: Few[tuple[Id[str], int]]


class KeysChanged(Message, frozen=True):
    """A notification from the port `settings` to its master that the key directory has changed, which may end the links
    of all peers.
    """

    only_authorized: bool = False
    """Only the files under `authorized/` have changed."""
