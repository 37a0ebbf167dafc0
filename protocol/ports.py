"""The interfaces of ports: I/O adapters, each with a mailbox, that perform I/O for the pure actors.

An actor sends to a port as to any actor (`ctx.send(local("containerizer"), LaunchContainer(...))`) and gets replies as
messages. A port may use files, processes and descriptors. A fake port that uses only its `Outlet` runs both in the real
runtime and in the simulator, with virtual time.

Life cycle:

1. `start(outlet)` is called before any actor of the process starts, in the order in which ports were added. In the real
   runtime the asyncio loop is already running, so a port may watch descriptors with `asyncio.get_running_loop()`.
2. `on_message` is called for each message. All calls come from one loop, one at a time, so a blocking port blocks the
   process.
3. `close()` is called at a graceful stop, in reverse order, after every actor's `on_stop` and its messages were
   handled. It is not called if the process is killed.

If a port raises, the current message is lost and the traceback is logged. The port is not restarted, because its state
is external. Only a StorageError terminates the process: effects that depend on the failed write must stay invisible.
"""

import random
from collections.abc import Callable
from typing import Any, Protocol, runtime_checkable

from mesos_actor.protocol.ids import Address, Node, Principal
from mesos_actor.protocol.messages.base import Message


class TimerHandle(Protocol):
    """A handle for cancelling a call that `call_later` has scheduled. asyncio's TimerHandle fits this interface."""

    def cancel(self) -> None:
        """Cancel the call. Does nothing if it has already run."""


class Outlet(Protocol):
    """The interface through which a port (an I/O adapter) sends messages, reads the clock, sets timers and logs. Use it
    only from the loop's thread.
    """

    @property
    def name(self) -> str:
        """The port's mailbox name."""
        ...

    @property
    def node(self) -> Node:
        """The process the port lives in."""
        ...

    @property
    def rng(self) -> random.Random:
        """The random number generator: seeded in a simulation, from the operating system otherwise."""
        ...

    def now_us(self) -> int:
        """The wall clock in microseconds since 1970, never going back within one incarnation of the process."""
        ...

    def send(self, to: Address, message: Message, cause: str = "") -> None:
        """Send `message` from this port. It is delivered in a later step, never inside this call."""

    def call_later(self, delay_us: int, fn: Callable[[], None]) -> TimerHandle:
        """Call `fn` after `delay_us`, on the loop; 0 means soon, never inside this call."""
        ...

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        """One structured log line. Levels: `debug`, `info`, `warning`, `error`."""


class Port(Protocol):
    """The interface of an I/O adapter: a mailbox that, unlike an actor, may perform I/O. The module docstring describes
    its life cycle.
    """

    def start(self, outlet: Outlet) -> None:
        """Called at each process start; store the outlet. An exception terminates the process."""

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        """Handle a message; log and drop unknown ones. Any peer of the process can reach its ports, so requests meant
        only for local actors must require the principal `local`."""

    def close(self) -> None:
        """Release all resources, within a short time. `outlet` must not be used afterwards."""


class BasePort:
    """A base class with the default `start` and `close`, for a port that has nothing to open or to release."""

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet

    def close(self) -> None:
        """Do nothing."""


@runtime_checkable
class Batching(Protocol):
    """The interface of a port that batches its work, and flushes it at the end of each turn."""

    def on_flush(self) -> None:
        """Called at the end of every turn in which the port had messages."""


@runtime_checkable
class Urgent(Protocol):
    """A marker for a port whose remote messages and link-loss events are handled first, in their own order. A leader
    that handles its followers' replies late would conclude that it is isolated.
    """

    urgent: bool


@runtime_checkable
class LinkListener(Protocol):
    """The interface of a port that is notified of lost links, as all actors are. It counts as a message for
    `Batching`.
    """

    def on_link_lost(self, node: Node) -> None:
        """The link with `node` ended, or the process behind it was restarted."""
