"""Connects one channel of ssh to an exec session."""

import asyncio
import contextlib
import math
import signal
from collections.abc import Callable

import asyncssh

from mesos_actor.features.commands.shell.exec_session import (
    REPEAT_S,
    SILENCE_S,
    Notices,
    Request,
    SessionStreams,
    ask_until_answered,
    run_beside,
    shell_status,
)
from mesos_actor.features.commands.shell.forwarding import CLOSE_S
from mesos_actor.protocol.messages.exec_sessions import (
    ControlExec,
    ExecResult,
    StartExec,
    Window,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.agent_client import agent_of
lazy from mesos_actor.protocol.rows.tasks import TaskRow


class ChannelSession:
    """One channel of ssh, connected to an exec session in the task. `write_error` gets the command's standard error."""

    def __init__(
        self,
        client: Client,
        task: TaskRow,
        reader: asyncssh.SSHReader[bytes],
        writer: asyncssh.SSHWriter[bytes],
        write_error: Callable[[bytes], None],
        notices: Notices | None = None,
    ) -> None:
        self._client = client
        self._container_id = task["container_id"]
        self._agent = agent_of(task)
        self._name = new_id()
        self._reader = reader
        self._writer = writer
        self._write_error = write_error
        self._notices = notices

    async def run(self, command: Command, terminal: Window | None = None) -> int:
        """Return the command's status as a shell would. Raises BrokenPipeError if ssh closes the channel first,
        Unavailable if the agent is silent, and MesosActorError if the agent refuses."""
        start = StartExec(new_id(), self._name, self._container_id, command, terminal, keeps_detached=True)
        try:
            await self._ask(start, SILENCE_S)
            streams = SessionStreams(self._client, self._agent, self._name, self._notices)
            others = (streams.send(self._read_input), self._keep_alive(), self._watch_channel())
            return shell_status(await run_beside(streams.receive(self._write_output), *others))
        except BaseException:
            # Otherwise the command would run, and count against its user, until the session times out.
            request = ControlExec(new_id(), self._name, hang_up=True)
            await self._client.ask(self._agent, request, request.operation_id, CLOSE_S)
            raise

    async def _ask(self, request: Request, limit_s: float = math.inf) -> None:
        result = await ask_until_answered(self._client, self._agent, request, limit_s)
        if self._notices is not None:
            self._notices.show(result)

    async def _write_output(self, result: ExecResult) -> None:
        write = self._write_error if result.is_stderr else self._writer.write
        write(result.data)
        await self._writer.drain()

    async def _read_input(self, max_bytes: int) -> bytes:
        """asyncssh raises a channel's requests at their place in its input."""
        while True:
            try:
                return await self._reader.read(max_bytes)
            except asyncssh.TerminalSizeChanged as size:
                await self._ask(ControlExec(new_id(), self._name, Window(size.height, size.width)))
            except asyncssh.BreakReceived:
                await self._ask(ControlExec(new_id(), self._name, signal=int(signal.SIGINT)))
            except asyncssh.SignalReceived as received:
                with contextlib.suppress(KeyError):  # RFC 4254, 6.9: an unknown signal is ignored
                    number = signal.Signals[f"SIG{received.signal}"]
                    await self._ask(ControlExec(new_id(), self._name, signal=int(number)))

    async def _keep_alive(self) -> None:
        while True:
            await asyncio.sleep(REPEAT_S)
            if self._writer.channel.is_closing():  # `wait_closed` waits for as long as there is unread input
                raise BrokenPipeError
            await self._ask(ControlExec(new_id(), self._name), SILENCE_S)

    async def _watch_channel(self) -> None:
        await self._writer.channel.wait_closed()
        raise BrokenPipeError
