"""The step server: runs the steps on several nodes for each `srun` of one node of a job.

The node starts it for the first such step, and it lasts as long as the job. So the client is loaded once, and the
connections to the master, the agents and the bridges serve one step after another. It has the job's key and Unix user,
as `srun` has, and only that user can connect.

    srun                       server
    START, with the step  ──▶
                          ◀──  READY, when the step's nodes run
    READY                 ──▶
    INPUT, SIGNAL         ◀─▶  INPUT_TAKEN, OUTPUT, ERROR_OUTPUT, TASK_EXITS
                          ◀──  EXIT or FAILURE

If `srun` hangs up before that, its tasks are killed.
"""

import asyncio
import contextlib
import json
import os
import signal
import socket
from typing import NoReturn

from mesos_actor.features.slurm.allocation import Allocation
from mesos_actor.features.slurm.link import Frame, FrameDecoder, Kind
from mesos_actor.features.slurm.shell import cluster, sandbox
from mesos_actor.features.slurm.shell.nodes.bridge import NAME, PIECE_BYTES
from mesos_actor.features.slurm.shell.nodes.step import Step
from mesos_actor.features.slurm.shell.steps.attachment import race
from mesos_actor.features.slurm.shell.steps.connections import SessionPool
from mesos_actor.features.slurm.shell.steps.parts import Parts
from mesos_actor.protocol.errors import MesosActorError, Unanswered
from mesos_actor.runtime.client import Client
from mesos_actor.transport import descriptors
from mesos_actor.transport.codec import build_frame_decoder
lazy from mesos_actor.protocol.rows.tasks import TaskRow


class _Server:
    """What the steps share."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._pool = SessionPool(client)
        self._job = Allocation.of(os.environ)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Run the step of one `srun`."""
        frames: asyncio.Queue[Frame] = asyncio.Queue()
        with contextlib.closing(writer):
            try:
                status = await race(self._run_step(frames, writer), _receive(reader, frames))
                writer.write(Frame(Kind.EXIT, b"%d" % status).encode())
            except (MesosActorError, OSError) as error:
                writer.write(Frame(Kind.FAILURE, os.fsencode(str(error))).encode())

    async def _run_step(self, frames: asyncio.Queue[Frame], srun: asyncio.StreamWriter) -> int:
        start = await frames.get()
        step = Step.unpack(json.loads(start.data))
        tasks = await self._find_tasks(step)

        srun.write(Frame(Kind.READY).encode())
        await frames.get()
        return await Parts(step, srun).run(self._client, self._pool, tasks, frames)

    async def _find_tasks(self, step: Step) -> list[TaskRow]:
        group, _ = self._job.request.instance(self._job.array_index)
        instances = [f"{group}.{node}" for node in step.nodes]
        while True:
            with contextlib.suppress(Unanswered):  # a job outlasts any absence of the masters
                return await cluster.running_tasks(self._client, self._job.framework_id, instances)


async def _receive(reader: asyncio.StreamReader, frames: asyncio.Queue[Frame]) -> NoReturn:
    decoder = FrameDecoder()
    while data := await reader.read(PIECE_BYTES):
        for frame in decoder.feed(data):
            frames.put_nowait(frame)
    raise ConnectionResetError("srun has ended")


async def _serve_forever(client: Client) -> None:
    listener = socket.socket(fileno=0)
    server = await asyncio.start_unix_server(
        _Server(client).serve, sock=listener, backlog=socket.SOMAXCONN, cleanup_socket=False
    )
    await server.serve_forever()


def main() -> int:
    """Serve the listening socket that is our standard input, until the job ends."""
    for number in sandbox.FORWARDED:  # the job's signals are for the tasks, whose last words must still get through
        signal.signal(number, lambda *_: None)
    del os.environ[NAME]
    descriptors.raise_limit()
    build_frame_decoder()  # later, an upgrade may have replaced the modules that this loads

    cluster.connection(is_patient=True).call(_serve_forever)
    return 0
