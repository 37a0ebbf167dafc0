"""Port forwarding: a session that carries a client's TCP connections to one port of a task. Its streams are a
multiplexer's batches.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Generator, Iterable

from mesos_actor.isolation.exec_sessions.session import Streams
from mesos_actor.isolation.exec_sessions.target import Targets
from mesos_actor.isolation.exec_sessions.task_network import LOOPBACK, LOOPBACK_IPV6, TaskNetwork
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.exec_sessions import BATCH_BYTES, ExecResult, OpenForward
from mesos_actor.runtime.multiplexer import MAX_CONNECTIONS, Multiplexer

MAX_CONNECTIONS_OF_ALL = 4 * MAX_CONNECTIONS
"""The most connections that one agent forwards; a tenant may have MAX_CONNECTIONS. Each can hold BATCH_BYTES of its
memory.
"""
CONNECT_TIMEOUT_S = 30
"""The timeout for connecting to a task's port."""
POLL_S = 0.01
"""The interval at which an unfinished step in the task's network is polled."""


class Forwarding(Streams):
    """A session that forwards a client's TCP connections to a task's port, and answers `request`. `sessions` is a live
    view of all the agent's sessions. Raises MesosActorError.
    """

    def __init__(
        self, request: OpenForward, targets: Targets, send: Callable[[ExecResult], None], sessions: Iterable[Streams]
    ) -> None:
        super().__init__(request.session, request.launch.tenant, send)
        self._network = TaskNetwork(request.launch, request.pid, targets, request.as_task)
        if request.refusal_on_host and self._network.is_on_host:
            raise InvalidInput(request.refusal_on_host)

        self.tenant = request.launch.tenant
        self.multiplexer = Multiplexer(BATCH_BYTES, self._read, connect=self._connect)
        self._port = request.port
        self._sessions = sessions
        self._preparing = asyncio.Lock()
        self._answer(request.operation_id)

    async def _connect(self) -> socket.socket:
        self._check_limits()
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                own_address = await self._finish(self._network.own_address())
                for address in dict.fromkeys((LOOPBACK, own_address or LOOPBACK, LOOPBACK_IPV6)):
                    connection = await self._connect_to(address)
                    if connection is not None:
                        return connection
        except OSError as error:
            raise Unavailable(f"port {self._port}: {error.strerror or 'the connection timed out'}") from None
        raise Unavailable(f"nothing listens on port {self._port}")

    def _check_limits(self) -> None:
        forwards = [session for session in self._sessions if isinstance(session, Forwarding)]
        total = sum(forward.multiplexer.connection_count for forward in forwards)
        own = sum(forward.multiplexer.connection_count for forward in forwards if forward.tenant == self.tenant)
        if total > MAX_CONNECTIONS_OF_ALL or own > MAX_CONNECTIONS:
            raise Unavailable(
                f"a host forwards {MAX_CONNECTIONS_OF_ALL} connections, {MAX_CONNECTIONS} for one team; close some"
            )

    async def _connect_to(self, address: str) -> socket.socket | None:
        connection = await self._finish(self._network.socket_for(address))
        if connection is None:
            return None

        with contextlib.ExitStack() as undo:
            undo.enter_context(connection)
            if self._wait_status is not None:  # the port may be another task's by now
                raise Unavailable("the task has ended")
            try:
                await self._loop.sock_connect(connection, (address, self._port))
            except ConnectionRefusedError:
                return None
            undo.pop_all()
        return connection

    async def _finish[T](self, steps: Generator[bool, None, T]) -> T:
        """Run the steps to their end. Calls take turns, so that a burst of connections starts only one helper
        process.
        """
        async with self._preparing:
            try:
                while True:
                    next(steps)
                    await asyncio.sleep(POLL_S)
            except StopIteration as end:
                result: T = end.value
                return result
            finally:
                steps.close()

    def _on_thread[T](self, work: Callable[[], T], then: Callable[[T], None]) -> None:
        """No thread is needed: unlike a pipe, a socket has no lock that the task could hold."""
        if not self._is_closed:
            then(work())

    def _next_output(self) -> tuple[bytes, bool]:
        assert self._reading is not None
        return self.multiplexer.pop_batch(self._reading.max_bytes), False

    def _watch_output(self, is_wanted: bool) -> None:
        """Do nothing: the multiplexer always reports output."""

    def _write(self) -> None:
        try:
            self.multiplexer.feed(self._unwritten)
        except InvalidInput as error:
            self._finish_write(str(error))
        else:
            self._finish_write()

    def _signal(self, number: int) -> None:
        self._send(ExecResult(OperationId(""), self._name, wait_status=number))

    def close(self) -> None:
        super().close()
        self.multiplexer.close()
        self._network.close()
