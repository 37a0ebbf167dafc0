"""Connects our terminal to that of the task of `run -it`.

The output arrives twice: quickly through an attachment, and completely through the run, which also reads what came
before and after the attachment. Each byte is shown from whichever has it first.
"""

import asyncio
from collections.abc import Callable

from mesos_actor.apps.cli.exec_client import type_into
from mesos_actor.apps.cli.output import note
from mesos_actor.features.commands.results import CommandLocation
from mesos_actor.features.commands.runs import Chunk
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.runtime.clients.agent_client import read_task
from mesos_actor.runtime.connection import Connection

ATTACH_AGAIN_S = 1.0
"""The pause before a lost attachment to the task's terminal is tried again."""


class TaskTerminal:
    """The connection between our terminal and that of one attempt of a task, whose output goes to `write`. Use it on
    the running asyncio loop.
    """

    def __init__(self, write: Callable[[bytes], None]) -> None:
        self._write = write
        self._shown_bytes = self._read_bytes = self._attached_bytes = 0
        self._has_gap = False
        self._typing: asyncio.Task[None] | None = None

    def attach(self, cluster: Connection, location: CommandLocation) -> None:
        """Pass on keys and window sizes until `detach`, also across a restart of the agent."""
        self._typing = self._typing or asyncio.create_task(self._type(cluster, location))

    def detach(self) -> None:
        """Stop reading keys, and restore our terminal."""
        if self._typing is not None:
            self._typing.cancel()

    def on_chunk(self, chunk: Chunk) -> None:
        """Show what the run has read, unless the attachment was quicker."""
        self._has_gap |= bool(chunk.skipped_bytes or chunk.was_truncated)  # the two no longer count alike
        self._read_bytes += chunk.skipped_bytes + len(chunk.data)
        self._show(chunk.data, self._read_bytes)

    def _on_attached(self, descriptor: int, data: bytes) -> bytes:
        if descriptor == 1 and not self._has_gap:
            self._attached_bytes += len(data)
            self._show(data, self._attached_bytes)
        return b""

    def _show(self, data: bytes, end_bytes: int) -> None:
        if end_bytes > self._shown_bytes:
            self._write(data[self._shown_bytes - end_bytes :])
            self._shown_bytes = end_bytes

    async def _type(self, cluster: Connection, location: CommandLocation) -> None:
        told = ""
        async with cluster.client() as client:
            while True:
                self._attached_bytes = 0
                problem = "the leader does not know the task"
                try:
                    if task := await read_task(client, location.task_id, location.framework_id):
                        return await type_into(client, task, self._on_attached)
                except MesosActorError as error:
                    problem = str(error)
                await asyncio.sleep(ATTACH_AGAIN_S)  # if the task has only ended, the run ends first
                if problem != told:
                    note(f"mesos-actor: connecting the terminal again: {problem}")
                    told = problem
