"""Maintains the link from `srun` to a keeper, the process that runs its command on a node, by reconnecting as often as
needed.

Inside a job, `srun` never concludes that a node is lost. The master does, and then the job is requeued, which ends
`srun` by SIGTERM. If `srun` ended first, the script would fail or go on, and that would be the job's result.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Coroutine
from typing import Any

from mesos_actor.features.jobs.summary import has_ended
from mesos_actor.features.slurm.link import Frame, Kind, Link
from mesos_actor.features.slurm.shell.nodes.step import KILL_WAIT_S
from mesos_actor.features.slurm.shell.steps.connections import (
    BridgeFailed,
    Broken,
    HungUp,
    LocalConnection,
    SessionConnection,
    SessionPool,
)
from mesos_actor.protocol import environment
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.errors import MesosActorError, Unavailable
from mesos_actor.protocol.messages.exec_sessions import CHUNK_BYTES
from mesos_actor.protocol.task_state import TERMINAL, TaskState
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.agent_client import read_task
lazy from mesos_actor.protocol.rows.tasks import TaskRow

Connection = SessionConnection | LocalConnection
LEAST_PAUSE_S = 0.1
"""The first pause of the exponential back-off between attempts to connect."""
MOST_PAUSE_S = 2.0
"""The longest pause between attempts to connect."""
LOOK_UP_S = 3.0
"""The timeout for asking the leader where the keeper's task runs."""
MAX_FAILED_STARTS = 20
"""The most failed attempts to start the bridge. They take half a minute, in which an upgrade may be replacing the
node's programs.
"""


class TaskEnded(MesosActorError):
    """The error for a keeper whose task no longer runs, according to the leader."""


async def race[T](*coroutines: Coroutine[Any, Any, T]) -> T:
    """Return or raise what the first to end does, and cancel the others."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        return next(task for task in tasks if task.done()).result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


class Attachment:
    """A reconnecting link from `srun` to the keeper `name`, the process that runs its command in a task. It gives up
    after `patience_s` without contact; with 0, never. With a `pool`, it takes its sessions from there.
    """

    def __init__(
        self, client: Client, task: TaskRow, name: str, patience_s: float, pool: SessionPool | None = None
    ) -> None:
        self.task = task
        self.name = name
        self.patience_s = patience_s
        #: What the keeper has sent. No more is read until all of it is marked as done.
        self.frames: asyncio.Queue[Frame] = asyncio.Queue()
        self.has_answered = asyncio.Event()
        #: Whether nothing is left on the node for the shepherd to end.
        self.is_released = False

        self._client = client
        self._pool = pool
        self._link = Link()
        self._has_news = asyncio.Event()
        self._is_closing = False
        self._is_terminated = False
        self._pauses_s = Backoff(LEAST_PAUSE_S, MOST_PAUSE_S)
        self._broken_since_s: float | None = None
        self._failed_starts = 0

    def send(self, kind: Kind, data: bytes = b"") -> None:
        """Queue a frame for the keeper."""
        self._link.send(kind, data)
        self._has_news.set()

    def close(self) -> None:
        """Let the keeper end, upon which `maintain` returns."""
        self._is_closing = True
        self._link.close()
        self._has_news.set()

    def note_termination(self) -> None:
        """`srun` itself is to end, so it waits for an absent node no longer than for its tasks."""
        self._is_terminated = True
        self.patience_s = KILL_WAIT_S

    async def maintain(self) -> None:
        """Connect again and again, until the link is closed. Raises TaskEnded and Unavailable if the patience is
        limited, NoKeepers, KeeperGone, and MesosActorError if the agent refuses."""
        while True:
            try:
                await self._use(self._new_connection())
                return
            except Broken as error:
                if self._is_closing and isinstance(error, HungUp):
                    self.is_released = True
                    return
                self._count_failure(error)

            if await self._look_up_end() and self.patience_s:
                self.is_released = True
                raise TaskEnded
            await asyncio.sleep(self._pauses_s.next())

    def _new_connection(self) -> Connection:
        if self.task["container_id"] == os.environ.get(environment.CONTAINER_ID):
            return LocalConnection()
        if self._pool is not None:
            return self._pool.take(self.task)
        return SessionConnection(self._client, self.task)

    async def _use(self, connection: Connection) -> None:
        """Returns if the keeper has ended, and the connection has not."""
        await connection.open(self.name)
        self._link.reconnect()
        await race(self._receive(connection), self._transmit(connection), connection.keep_alive())

        self.is_released = True
        if self._pool is not None and isinstance(connection, SessionConnection):
            await self._pool.give_back(connection)

    async def _receive(self, connection: Connection) -> None:
        while True:
            await self.frames.join()
            frames = self._link.feed(await connection.read())
            if frames and frames[-1].kind == Kind.DETACHED:
                return
            if not self._is_closing:
                for frame in frames:
                    self.frames.put_nowait(frame)

            self._broken_since_s = None
            self._pauses_s.reset()
            self.has_answered.set()
            self._has_news.set()

    async def _transmit(self, connection: Connection) -> None:
        while True:
            self._has_news.clear()
            while data := self._link.pop_output(CHUNK_BYTES):
                await connection.write(data)
            await self._has_news.wait()

    def _count_failure(self, error: Broken) -> None:
        host = self.task["hostname"]
        if isinstance(error, BridgeFailed) and not self.has_answered.is_set():
            self._failed_starts += 1
            if self._failed_starts >= MAX_FAILED_STARTS:
                raise MesosActorError(f"Task launch failed on node {host}: {error}")

        if self._broken_since_s is None:
            self._broken_since_s = time.monotonic()
        if 0 < self.patience_s < time.monotonic() - self._broken_since_s:
            raise Unavailable(f"no contact with {host} for {self.patience_s:g} s; see: sinfo -R")

    async def _look_up_end(self) -> bool:
        """Learn the agent's present address, and return whether the task is known to have ended."""
        with contextlib.suppress(TimeoutError, Unavailable):  # the agent may be back before the masters are
            async with asyncio.timeout(LOOK_UP_S):
                task = await read_task(self._client, self.task["task_id"], self.task["framework_id"])
                if task is not None and task["state"] == TaskState.RUNNING and task["agent_address"]:
                    self.task = task
                    return False
                if task is not None and task["state"] in TERMINAL:
                    return True
                if task is not None and task["state"] == TaskState.UNREACHABLE and self._is_terminated:
                    return True

                # A new leader knows a task only when its agent is back.
                job = await self._client.wait_for(self.task["framework_id"], "over", 0)
                return job is None or has_ended(job)
        return False
