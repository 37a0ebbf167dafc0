"""Runs a process's actors and ports on one asyncio loop.

Turns (turns.py) run for at most `wake_ms`, then yield to I/O and other users of the loop.
"""

import asyncio
import time
from collections.abc import Callable
from typing import Any, cast

from mesos_actor.protocol.errors import ConfigError, InternalError, MesosActorError, StorageError
from mesos_actor.protocol.ids import Address, Node, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.ports import Port
from mesos_actor.runtime.commits import CommittingLoop
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.store import Store
from mesos_actor.runtime.supervisor import Supervisor
from mesos_actor.runtime.turns import PortCell, RuntimeSettings
from mesos_actor.transport.transport import Deliver, LinkLost, Regulated, Transport

__all__ = ["Runtime", "RuntimeSettings", "TransportFactory"]

CROWDED_WAKE_NS = 2_000_000
"""How long turns run before yielding while the transport has a backlog, so that new requests are read soon."""

type TransportFactory = Callable[[Deliver, LinkLost], Transport]
"""A function that creates the transport when the runtime starts, on its loop. Both callbacks are called on that loop's
thread.
"""


class Runtime(CommittingLoop):
    """The asyncio runtime that runs all actors and ports of one process.

    Add actors with `spawn` and ports with `add_port`, then use `async with runtime: await runtime.wait()`. Call all
    methods from the loop's thread.
    The process ends when `stop` is called, when its last actor has ended, or by an error: a StorageError, or an
    InternalError when the supervisor gave up.
    """

    def __init__(
        self,
        *,
        transport: TransportFactory | None = None,
        store: Store | None = None,
        log: Log | None = None,
        supervisor: Supervisor | None = None,
        settings: RuntimeSettings | None = None,
    ) -> None:
        """`store` is needed by durable actors only, and closed at the end."""
        super().__init__(store, log or Log(), supervisor or Supervisor(), settings or RuntimeSettings())
        self._make_transport = transport
        self._loop: asyncio.AbstractEventLoop | None = None
        self._done = asyncio.Event()
        self._failure_told = False
        self._closed = False
        self._alarm: asyncio.TimerHandle | None = None
        self._alarm_us = 0

    # -- set-up and life cycle ------------------------------------------------------------------------------------

    def add_port(self, name: str, port: Port) -> None:
        """Add a port (a mailbox that may perform I/O). Allowed only before the start. Raises ConfigError."""
        self._check_name(name)
        if self._running:
            raise ConfigError(f"port {name!r}: ports are added before the process starts")
        cell = PortCell(name, port)
        self._ports.append(cell)
        self._names[name] = cell

    async def start(self) -> None:
        """Open the transport, start the ports, then the actors. On an exception, closes everything and re-raises."""
        self._loop = asyncio.get_running_loop()
        try:
            if self._make_transport is not None:
                self.transport = self._make_transport(self._deliver, self._link_lost)
            if isinstance(transport := cast(object, self.transport), Regulated):
                self._regulated = transport
                transport.regulate(self._inbox.__len__, frozenset(port.name for port in self._ports if port.urgent))
            for name, target in self._names.items():
                self._add_routes(name, target)
            for port_cell in self._ports:
                port_cell.port.start(RuntimeOutlet(self, self._loop, port_cell.name))
                port_cell.started = True
            self._start_all()
            self._finish_turn()
        except BaseException:
            self._close()
            raise
        self._schedule()

    def follow_node(self) -> None:
        """Tell the actors the transport's new node name. Messages to the former one are still delivered here."""
        for name, target in self._names.items():
            self._add_routes(name, target)
        for cell in self.cells.values():
            cell.ctx.node = self._node()

    def _origin_of(self, node: Node) -> str:
        return "" if self._regulated is None else self._regulated.origin_of(node)

    async def wait(self) -> None:
        """Return when the process should end. Raises the error that ended it."""
        await self._done.wait()
        if self._failure is not None:
            self._failure_told = True
            raise self._failure

    async def stop(self, drain_s: float | None = None) -> None:
        """Stop gracefully: the actors in reverse start order, then the ports, then the transport. Idempotent.

        The effects of each `on_stop`, and the local messages they cause, are handled before the next actor stops.
        Remote messages are dropped meanwhile. After `drain_s` (default: `drain_ms`), the remaining actors terminate
        without `on_stop`.
        """
        if self._stopping:
            return
        self._stopping = True
        limit_s = self.settings.drain_ms / 1000 if drain_s is None else drain_s
        deadline_ns = time.monotonic_ns() + int(limit_s * 1e9)
        try:
            if not isinstance(self._failure, StorageError) and not self._closed and self._loop is not None:
                self._drain(deadline_ns)
        finally:
            self._close()
            self._done.set()

    def request_stop(self) -> None:
        """Make `wait` return, so that its caller stops the process; for signal handlers."""
        self._done.set()

    def abort(self, error: MesosActorError) -> None:
        """End at once, as in a crash: no actor gets `on_stop`, and `wait` raises `error`."""
        if not self._closed:
            self._failure = self._failure or error
            self._close()
            self._done.set()

    async def __aenter__(self) -> Runtime:
        await self.start()
        return self

    async def __aexit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        await self.stop()
        if error is None and self._failure is not None and not self._failure_told:
            raise self._failure

    # -- the loop -------------------------------------------------------------------------------------------------

    def _schedule(self) -> None:
        if not self._scheduled and self._loop is not None:
            self._scheduled = True
            self._loop.call_soon(self._wake)

    def _schedule_later(self, delay_s: float) -> None:
        if self._loop is not None:
            self._loop.call_later(delay_s, self._schedule)

    def _schedule_threadsafe(self) -> None:
        assert self._loop is not None
        self._loop.call_soon_threadsafe(self._on_synced)

    def _on_synced(self) -> None:
        if self._sync is not None and not self._scheduled:
            self._wake()

    def _wake(self) -> None:
        self._scheduled = False
        if self._stopping or self._failure is not None:
            return
        started_ns = time.monotonic_ns()
        deadline_ns = started_ns + self.settings.wake_ms * 1_000_000
        regulated = self._regulated
        try:
            while True:
                self._fire_due()
                turned_ns = time.monotonic_ns()
                self._turn()
                if not self._running:
                    return
                if regulated is not None and regulated.crowded:
                    regulated.deliver_waiting(time.monotonic_ns() - turned_ns)
                    deadline_ns = min(deadline_ns, started_ns + CROWDED_WAKE_NS)
                due_us = self._timers.next_due_us()
                now_ns = time.monotonic_ns()
                if not self._inbox and not self._urgent and (due_us is None or due_us > now_ns // 1_000):
                    break
                if now_ns > deadline_ns:
                    self._schedule()
                    return
            self._set_alarm(due_us)
            if self.cells and all(cell.actor is None for cell in self.cells.values()):
                self._done.set()
        except Exception as error:  # noqa: BLE001 a bug of ours: nothing may go on as if it had not happened
            self._log("error", "runtime_failed", {"error": error}, "", "")
            self._fail(InternalError(f"the runtime failed: {error!r}"))

    def _set_alarm(self, due_us: int | None) -> None:
        if self._alarm is not None:
            if due_us == self._alarm_us:
                return
            self._alarm.cancel()
            self._alarm = None
        if due_us is not None and self._loop is not None:
            delay_us = max(0, due_us - time.monotonic_ns() // 1_000)
            self._alarm = self._loop.call_later(delay_us / 1e6, self._on_alarm)
            self._alarm_us = due_us

    def _on_alarm(self) -> None:
        self._alarm = None
        self._schedule()

    # -- ending ---------------------------------------------------------------------------------------------------

    def _fail(self, error: MesosActorError) -> None:
        self._running = False
        if self._failure is None:
            self._failure = error
            self._log("error", "process_failing", {"kind": type(error).__name__, "text": str(error)}, "", "")
        self._done.set()

    def _drain(self, deadline_ns: int) -> None:
        self._ending = True
        self._finish_turn()  # completes the commits that linger or are on the thread
        for name in reversed(list(self.cells)):
            if time.monotonic_ns() > deadline_ns:
                self._log("warning", "drain_cut_short", {"actors": " ".join(self.alive())}, "", "")
                return
            self._stop(self.cells[name])
            self._finish_turn()
            while self._inbox and not isinstance(self._failure, StorageError) and time.monotonic_ns() < deadline_ns:
                self._turn()

    def _close(self) -> None:
        """Release everything in reverse order, and log failures."""
        self._closed = True
        self._running = False
        self._stopping = True
        if self._alarm is not None:
            self._alarm.cancel()
        for cell in reversed(self._ports):
            if cell.started:
                self._guarded(cell.name, cell.port.close)
        if self.transport is not None:
            self._guarded("transport", self.transport.close)
        self._close_store()


class RuntimeOutlet:
    """The real runtime's `Outlet`: a port's access to actors and to time."""

    def __init__(self, runtime: Runtime, loop: asyncio.AbstractEventLoop, name: str) -> None:
        self._runtime = runtime
        self._loop = loop
        self._address = local(name)
        self.name = name
        self.rng = runtime._rng(name, 0)

    @property
    def node(self) -> Node:
        return self._runtime._node()

    def now_us(self) -> int:
        return self._runtime._now_us()

    def send(self, to: Address, message: Message, cause: str = "") -> None:
        self._runtime._send_from(self.name, self._address, cause, to, message)
        self._runtime._schedule()

    def call_later(self, delay_us: int, fn: Callable[[], None]) -> asyncio.TimerHandle:
        return self._loop.call_later(max(0, delay_us) / 1e6, self._runtime._guarded, self.name, fn)

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        self._runtime._log(level, event, fields, self.name, "")
