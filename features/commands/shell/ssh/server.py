"""The SSH server for one connection to one task. It listens nowhere: its only client is the ssh that has started it."""

import asyncio
import contextlib
import os
import select
import signal
import socket
import threading
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

import asyncssh

from mesos_actor.features.commands.shell.exec_session import REPEAT_S, Notices, run_beside, write_output
from mesos_actor.features.commands.shell.forwarding import CLOSE_S, Tunnel
from mesos_actor.features.commands.shell.ssh.programs import connector_command, sftp_command, shell_command
from mesos_actor.features.commands.shell.ssh.sessions import ChannelSession
from mesos_actor.protocol.errors import MesosActorError, Unavailable
from mesos_actor.protocol.messages.exec_sessions import BATCH_BYTES, Window
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.task_state import TERMINAL
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.agent_client import read_task
from mesos_actor.runtime.loop_signals import loop_signals
lazy from mesos_actor.protocol.rows.tasks import TaskRow

Reader = asyncssh.SSHReader[bytes]
Writer = asyncssh.SSHWriter[bytes]
LOCALHOST = ("localhost", "127.0.0.1", "::1")
"""The destinations of a port forward that mean the task itself."""
SERVER_VERSION = "OpenSSH_compatible mesos-actor"
"""The name that the SSH server announces. Only a server with such a name is told that ssh cannot write its output. `ssh
JOB.mesos yes | head` needs that.
"""
FAILED = 125
"""The status of a command that the cluster could not run to its end, as for `exec`."""


async def serve_standard_streams(client: Client, task: TaskRow, tell: Callable[[str], None]) -> None:
    """Serve until ssh leaves or the task ends. `tell` gets messages for the user. Raises MesosActorError."""
    ours, theirs = socket.socketpair()  # asyncssh needs a socket, and ssh gives its proxy two pipes
    threading.Thread(target=_copy_from_ssh, args=(ours,), daemon=True).start()
    output = threading.Thread(target=_copy_to_ssh, args=(ours,), daemon=True)
    output.start()

    server = TaskServer(client, task, tell)
    try:
        connection = await asyncssh.run_server(
            theirs,
            config=None,
            server_factory=lambda: server,
            server_host_keys=[asyncssh.generate_private_key("ssh-ed25519")],
            server_version=SERVER_VERSION,
            gss_host=None,
            compression_algs=["none"],
            agent_forwarding=False,
            line_editor=False,
            encoding=None,
        )
    except (asyncssh.Error, OSError) as error:
        raise MesosActorError(f"ssh did not complete its handshake: {error}") from None

    # ssh sends SIGHUP to its proxy when it exits, and the sessions must still be ended then.
    with loop_signals((signal.SIGHUP, signal.SIGTERM), lambda _: connection.abort()):
        try:
            await run_beside(connection.wait_closed(), server.follow_task())
        finally:
            await server.close()
    output.join(CLOSE_S)


def _copy_from_ssh(server: socket.socket) -> None:
    with contextlib.suppress(OSError):  # the server has closed the connection
        while select.select([0], [], []) and (data := os.read(0, BATCH_BYTES)):
            server.sendall(data)
        server.shutdown(socket.SHUT_WR)


def _copy_to_ssh(server: socket.socket) -> None:
    with contextlib.suppress(OSError):  # ssh has exited, which the other direction reports
        while data := server.recv(BATCH_BYTES):
            write_output(1, data)


class _Process(asyncssh.SSHServerProcess[bytes]):
    """Hands SFTP to `on_start` like any command. asyncssh would serve it with the files of this machine."""

    def __init__(self, on_start: Callable[[asyncssh.SSHServerProcess[bytes]], None]) -> None:
        super().__init__(on_start, None, 0, allow_scp=False)
        self._on_start = on_start

    def connection_made(self, chan: Any) -> None:
        super().connection_made(chan)
        # asyncssh has no callback for OpenSSH's "end of write", but finds the handler of each request by its name.
        chan._process_eow_at_openssh_dot_com_request = self._on_broken_output  # noqa: SLF001

    def _on_broken_output(self, _packet: object) -> bool:
        self.exit(128 + signal.SIGPIPE)
        return True

    def subsystem_requested(self, subsystem: str) -> bool:
        return subsystem == "sftp"

    def session_started(self) -> None:
        self._on_start(self)


class TaskServer(asyncssh.SSHServer):
    """An SSH server for one task, which serves the channels that ssh opens."""

    _connection: asyncssh.SSHServerConnection

    def __init__(self, client: Client, task: TaskRow, tell: Callable[[str], None]) -> None:
        self._client = client
        self._task = task
        self._tell = tell
        self._channels: set[asyncio.Task[None]] = set()
        #: By port. A tunnel ends soon after its last connection.
        self._tunnels: dict[int, Tunnel] = {}
        self._tunnel_runs: set[asyncio.Task[None]] = set()
        self._opening = asyncio.Lock()
        self._has_lost_agent = False

    def connection_made(self, conn: asyncssh.SSHServerConnection) -> None:
        self._connection = conn

    def begin_auth(self, username: str) -> bool:
        """Ask for nothing: the agent checks the user's key of the cluster, for each channel."""
        return False

    def session_requested(self) -> asyncssh.SSHServerSession[bytes]:
        return _Process(lambda process: _start(self._run_process(process), self._channels))

    def connection_requested(
        self, dest_host: str, dest_port: int, orig_host: str, orig_port: int
    ) -> Callable[[Reader, Writer], None]:
        if dest_host in LOCALHOST:
            return self._connection_handler(partial(self._forward, dest_port))
        return self._connection_handler(partial(self._run_connector, connector_command(dest_host, str(dest_port))))

    def unix_connection_requested(self, dest_path: str) -> Callable[[Reader, Writer], None]:
        return self._connection_handler(partial(self._run_connector, connector_command(dest_path)))

    def server_requested(self, listen_host: str, listen_port: int) -> bool:
        self._tell("ssh -R is not supported: a task cannot connect to this machine")
        return False

    async def follow_task(self) -> None:
        """Close the connection after the task's end, or `ssh -N` and a ControlMaster would lead nowhere for ever."""
        while True:
            await asyncio.sleep(REPEAT_S)
            if self._channels:  # they end with the task, after their last output
                continue
            if self._has_lost_agent:
                self._disconnect(f"the host of {self._task['task_id']} has stopped answering")
                return
            with contextlib.suppress(Unavailable):  # sessions need no leader
                current = await read_task(self._client, self._task["task_id"], self._task["framework_id"])
                if (current is None or current["state"] in TERMINAL) and not self._channels:
                    self._disconnect(f"{self._task['task_id']} does not run any more")
                    return

    async def close(self) -> None:
        """End all sessions and forwards."""
        if self._channels:  # they have seen the end of the connection, and are telling the agent
            await asyncio.wait(self._channels, timeout=CLOSE_S)
        running = self._channels | self._tunnel_runs
        for task in running:
            task.cancel()
        if running:
            await asyncio.wait(running)

    def _disconnect(self, reason: str) -> None:
        self._tell(reason)
        self._connection.close()

    async def _run_process(self, process: asyncssh.SSHServerProcess[bytes]) -> None:
        env = dict(process.env)
        terminal = None
        if process.term_type is not None:
            env["TERM"] = process.term_type
            terminal = Window(rows=process.term_size[1], columns=process.term_size[0])
        command = sftp_command() if process.subsystem else shell_command(process.command, env)

        channel = process.channel
        write_error = channel.write_stderr
        reader = asyncssh.SSHReader(process, channel)
        writer = asyncssh.SSHWriter(process, channel)
        session = ChannelSession(self._client, self._task, reader, writer, write_error, Notices(write_error))
        # A closed channel has nobody left to tell.
        with contextlib.closing(channel), contextlib.suppress(ConnectionError, asyncssh.DisconnectError):
            try:
                process.exit(await session.run(command, terminal))
            except MesosActorError as error:
                self._has_lost_agent |= isinstance(error, Unavailable)  # to disconnect now would hide the status
                write_error(f"mesos-actor: {error}\r\n".encode())
                process.exit(FAILED)

    def _connection_handler(
        self, carry: Callable[[Reader, Writer], Coroutine[Any, Any, None]]
    ) -> Callable[[Reader, Writer], None]:
        async def serve(reader: Reader, writer: Writer) -> None:
            # Closing the channel is how SSH passes a broken connection on.
            with contextlib.closing(writer), contextlib.suppress(ConnectionError, asyncssh.DisconnectError):
                try:
                    await carry(reader, writer)
                except MesosActorError as error:
                    self._tell(f"cannot forward a connection: {error}")

        return lambda reader, writer: _start(serve(reader, writer), self._channels)

    async def _run_connector(self, command: Command, reader: Reader, writer: Writer) -> None:
        def report(data: bytes) -> None:
            if text := data.decode(errors="replace").strip():
                self._tell(f"cannot forward a connection: {text}")

        await ChannelSession(self._client, self._task, reader, writer, report).run(command)

    async def _forward(self, port: int, reader: Reader, writer: Writer) -> None:
        tunnel = await self._tunnel_to(port)
        ours, theirs = socket.socketpair()
        tunnel.add(theirs)
        ours.settimeout(0)
        with ours:
            sending = asyncio.ensure_future(_send(reader, ours))
            try:
                await _receive(ours, writer)
                await sending
            finally:
                sending.cancel()
                await asyncio.wait([sending])

    async def _tunnel_to(self, port: int) -> Tunnel:
        async with self._opening:
            if port not in self._tunnels:
                tunnel = Tunnel(self._client, self._task, self._tell)
                await tunnel.open(str(port), as_task=True)
                tunnel.is_retired = True
                self._tunnels[port] = tunnel
                _start(self._run_tunnel(port), self._tunnel_runs)
            return self._tunnels[port]

    async def _run_tunnel(self, port: int) -> None:
        try:
            await self._tunnels[port].run()
        finally:
            await self._tunnels.pop(port).close()


def _start(work: Coroutine[Any, Any, None], running: set[asyncio.Task[None]]) -> None:
    task = asyncio.create_task(work)
    running.add(task)
    task.add_done_callback(running.discard)


async def _send(reader: Reader, connection: socket.socket) -> None:
    with contextlib.suppress(OSError, asyncssh.DisconnectError):  # either end has gone, which ends `_receive` too
        while data := await reader.read(BATCH_BYTES):
            await asyncio.get_running_loop().sock_sendall(connection, data)
        connection.shutdown(socket.SHUT_WR)


async def _receive(connection: socket.socket, writer: Writer) -> None:
    while data := await asyncio.get_running_loop().sock_recv(connection, BATCH_BYTES):
        writer.write(data)
        await writer.drain()
    writer.write_eof()
