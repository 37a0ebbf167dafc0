"""The port that measures the load and memory of the gateway's host."""

import os
from collections.abc import Callable

import psutil

from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import HostLoad, MeasureHost
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender, may_send

ACCEPTS: dict[type[Message], Sender] = {MeasureHost: Sender.PORT}
"""The messages that the port takes, and who may send them."""


class HostLoadPort(BasePort):
    """The port that answers each MeasureHost with the load and memory of this host. `measure` returns further metrics
    by name.
    """

    def __init__(self, measure: Callable[[], dict[str, float]] = lambda: {}) -> None:
        self._measure = measure

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not isinstance(message, MeasureHost) or not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
            return
        memory = psutil.virtual_memory()
        load = HostLoad(
            message.exchange, *os.getloadavg(), os.cpu_count() or 1, memory.free, memory.total, self._measure()
        )
        self._outlet.send(sender, load, cause)
