"""The client of `forward`: accepts connections on loopback, and carries them to a running task of a job.

All connections to one task share one session, a **tunnel**. When the task stops being the best choice, new connections
get a new tunnel, and the old one lasts as long as its connections. While there is none, they wait in the backlog.
"""

import asyncio
import contextlib
import signal
import socket
from collections.abc import Awaitable, Callable, Sequence

import msgspec

from mesos_actor.features.commands.shell.exec_session import REPEAT_S, SessionStreams, ask_until_answered, run_beside
from mesos_actor.features.gateway.shell.port_sharing.accepted import until_readable
from mesos_actor.protocol.errors import MesosActorError, Unavailable
from mesos_actor.protocol.messages.exec_sessions import BATCH_BYTES, ControlExec, ExecResult, StartForward
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.values import NamedPort
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.agent_client import agent_of, read_task, result_of
from mesos_actor.runtime.multiplexer import MAX_CONNECTIONS, Multiplexer
lazy from mesos_actor.protocol.rows.tasks import TaskRow

WINDOW_BYTES = 8 * BATCH_BYTES
"""What is buffered for a connection whose program does not read, so that it stops no other connection."""
LOOK_S = 1.0
"""The interval at which the leader is asked about the task to which connections are forwarded."""
ACCEPT_AGAIN_S = 0.05
"""The pause before the listener tries again to accept a connection."""
CLOSE_S = 1.0
"""How long to wait for the agent to confirm the end. Otherwise the session times out."""


class Tunnel:
    """A session with the agent of `task` that carries forwarded TCP connections to a port of that task. `tell` gets
    messages for the user.
    """

    def __init__(self, client: Client, task: TaskRow, tell: Callable[[str], None]) -> None:
        self.task = task
        self.is_retired = False
        self._client = client
        self._tell = tell
        self._agent = agent_of(task)
        self._name = new_id()
        self._has_new_connection = False
        self._has_output = asyncio.Event()
        self._multiplexer = Multiplexer(WINDOW_BYTES, self._has_output.set, on_reset=self._report)

    def _report(self, text: str) -> None:
        self._tell(f"{self.task['task_id']}: {text}")

    async def open(self, port: str, as_task: bool = False) -> NamedPort:
        """Return the port that `port` means. Raises Unavailable if another attempt may help, else MesosActorError."""
        request = StartForward(new_id(), self._name, self.task["container_id"], port, as_task)
        answer = await self._client.ask(self._agent, request, request.operation_id, self._client.timeout_s)
        if isinstance(answer, Refused) and answer.reason == "unknown-container":
            raise Unavailable(f"{self.task['task_id']} does not run on {self.task['hostname']} now")

        result = result_of(answer)
        if result is None:
            raise Unavailable(f"the agent of {self.task['hostname']} does not answer")
        return msgspec.json.decode(result.data, type=NamedPort)

    async def accept(self, listener: socket.socket) -> None:
        """Take the listener's connections until cancelled."""
        while True:
            await until_readable(listener)  # unlike `sock_accept`, this loses no connection when it is cancelled
            if self._multiplexer.connection_count >= MAX_CONNECTIONS:
                await asyncio.sleep(ACCEPT_AGAIN_S)
                continue

            try:
                accepted, _ = listener.accept()
            except OSError as error:
                self._tell(f"cannot accept a connection: {error.strerror}")
                await asyncio.sleep(ACCEPT_AGAIN_S)
            else:
                self.add(accepted)

    def add(self, connection: socket.socket) -> None:
        """Take a connected socket over, and carry its data to the port."""
        connection.settimeout(0)
        self._has_new_connection = True
        self._multiplexer.add(connection)

    async def run(self) -> None:
        """Move the data until the session ends, or until the tunnel is retired and idle."""
        streams = SessionStreams(self._client, self._agent, self._name)
        moving = run_beside(streams.receive(self._feed), streams.send(self._next_batch))
        loops: list[asyncio.Task[object]] = [asyncio.create_task(moving), asyncio.create_task(self._keep_alive())]
        try:
            done, _ = await asyncio.wait(loops, return_when=asyncio.FIRST_COMPLETED)
            await asyncio.gather(*done)
        except MesosActorError as error:
            self._report(str(error))
        finally:
            for loop in loops:
                loop.cancel()

    async def close(self) -> None:
        """Abort the connections, and end the session."""
        self._multiplexer.close()
        request = ControlExec(new_id(), self._name, signal=int(signal.SIGKILL))
        await self._client.ask(self._agent, request, request.operation_id, CLOSE_S)

    async def _feed(self, result: ExecResult) -> None:
        self._multiplexer.feed(result.data)

    async def _next_batch(self, max_bytes: int) -> bytes:
        while not (batch := self._multiplexer.pop_batch(max_bytes)):
            self._has_output.clear()
            await self._has_output.wait()
        return batch

    async def _keep_alive(self) -> None:
        limit_s = REPEAT_S + self._client.timeout_s
        was_needed = True
        while was_needed or self._has_new_connection:
            self._has_new_connection = False
            was_needed = not self.is_retired or self._multiplexer.connection_count > 0
            await asyncio.sleep(REPEAT_S)  # also after the last connection, whose last batch may be on its way
            await ask_until_answered(self._client, self._agent, ControlExec(new_id(), self._name), limit_s)


def _is_ready(task: TaskRow) -> bool:
    return task["state"] == TaskState.RUNNING and task["healthy"] is not False


class Forwarder:
    """A port forwarder that keeps a tunnel open to a running task of a job, as its tasks come and go. `find_tasks`
    returns its running tasks; it raises Unavailable while there are none, and another MesosActorError when there will
    be none. `port` is as in StartForward.
    """

    def __init__(
        self,
        client: Client,
        find_tasks: Callable[[], Awaitable[Sequence[TaskRow]]],
        port: str,
        tell: Callable[[str], None],
    ) -> None:
        self._client = client
        self._find_tasks = find_tasks
        self._port = port
        self._print = tell
        self._last_told = ""

    def _tell(self, text: str) -> None:
        if text != self._last_told:
            self._print(text)
        self._last_told = text

    async def open_tunnel(self) -> Tunnel:
        """Wait for a task, and return a tunnel to it. Raises MesosActorError if the job ends or its agent refuses."""
        attempts = 0
        while True:
            try:
                tasks = await self._find_tasks()
                # A server that listens only on loopback never becomes ready, and this is the way to reach it.
                choices = list(filter(_is_ready, tasks)) or tasks
                task = choices[attempts % len(choices)]
                tunnel = Tunnel(self._client, task, self._tell)
                port = await tunnel.open(self._port)
            except Unavailable as error:
                self._tell(f"waiting: {error}")
                attempts += 1
                await asyncio.sleep(LOOK_S)
            else:
                self._port = port.name or self._port  # the next instance may get another number
                self._tell(f"forwarding to port {port.number} of {task['task_id']} on {task['hostname']}")
                return tunnel

    async def serve(self, listener: socket.socket, tunnel: Tunnel) -> None:
        """Forward the listener's connections, at first through `tunnel`, until cancelled. Raises like `open_tunnel`."""
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    is_over = asyncio.Event()
                    group.create_task(_run_and_close(tunnel, is_over))
                    accepting = group.create_task(tunnel.accept(listener))
                    watching = group.create_task(self._watch(tunnel.task, is_over))
                    await is_over.wait()

                    accepting.cancel()
                    watching.cancel()
                    tunnel.is_retired = True
                    tunnel = await self.open_tunnel()
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None

    async def _watch(self, task: TaskRow, is_over: asyncio.Event) -> None:
        while not is_over.is_set():
            await asyncio.sleep(LOOK_S)
            with contextlib.suppress(Unavailable):  # a tunnel needs no leader
                if await self._is_replaced(task):
                    is_over.set()

    async def _is_replaced(self, task: TaskRow) -> bool:
        current = await read_task(self._client, task["task_id"], task["framework_id"])
        if current is not None and _is_ready(current):
            return False
        if current is not None and current["state"] != TaskState.RUNNING:
            return True
        return any(map(_is_ready, await self._find_tasks()))


async def _run_and_close(tunnel: Tunnel, is_over: asyncio.Event) -> None:
    try:
        await tunnel.run()
    finally:
        is_over.set()
        await tunnel.close()
