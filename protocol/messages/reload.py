"""Reloading a master's or an agent's configuration file."""

from __future__ import annotations

from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import Few, Id


class ReloadSettings(Message, frozen=True):
    """Operator to a process's port `settings`: read the configuration file again. Answer: OperationResult, whose `data`
    is a JSON array of the settings that differ from the running ones."""

    operation_id: Id[OperationId]


class ApplySettings(Message, frozen=True):
    """The port `settings` to its master or agent: use these (field, value) pairs from now on."""

    values: Few[tuple[Id[str], int]]


class KeysChanged(Message, frozen=True):
    """The port `settings` to its master: the key directory has changed, which may end the links of all peers."""

    only_authorized: bool = False
    """Only the files under `authorized/` have changed."""
