"""The program of a worker of actors, which an agent starts as `python -m mesos_actor.actor_worker`."""

from __future__ import annotations

import contextlib
import io
import os
import sys
from collections.abc import Callable
from pathlib import Path

import zmq

from ....protocol import environment
from ....protocol.errors import LocalError
from ....runtime.session import run_executor
from ....transport.lane import SharedLaneListener
from ..api import Actor
from ..frames import MAX_FRAME_BYTES, Assignment, LaneAddress
from ..worker import ActorExecutor, Worker
from .code import load
from .links import WorkerLinks
from .threads import ThreadPlatform


class WorkerPlatform(ThreadPlatform):
    """Listens on `host`, for callers that have learnt its key from the supervisor. Raises OSError."""

    def __init__(self, executor: ActorExecutor, host: str, assignment: Assignment) -> None:
        def post(event: Callable[[Worker], None]) -> None:
            with contextlib.suppress(LocalError):  # the worker is ending, or flooded; callers repeat their frames
                executor.post(event)

        def on_request(peer: bytes, frame: bytes) -> None:
            post(lambda worker: worker.on_request(peer, frame))

        super().__init__(post)
        first, last = assignment.lane_ports or (0, 0)
        public, secret = (key.decode() for key in zmq.curve_keypair())
        self._listener = SharedLaneListener(host, range(first, last + 1), public, MAX_FRAME_BYTES, on_request)
        self._links = WorkerLinks(lambda frame: post(lambda worker: worker.on_reply(frame)), self.log)
        self._sandbox = Path.cwd()
        self.address = LaneAddress(self._listener.endpoint, self._listener.key, secret)
        self.send, self.hang_up, self.reply = self._links.send, self._links.hang_up, self._listener.reply

    def load(self, code: bytes) -> type[Actor]:
        return load(code, self._sandbox)

    def close(self) -> None:
        super().close()
        self._links.close()
        self._listener.close()


def main() -> None:
    """Run as the executor that an agent has started."""
    host = os.environ.get(environment.AGENT_ADDRESS, "").removeprefix("tcp://").rpartition(":")[0]
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # so that `mesos-actor logs` shows what an actor prints
    with contextlib.ExitStack() as opened:

        def make_platform(executor: ActorExecutor, assignment: Assignment) -> WorkerPlatform:
            return opened.enter_context(contextlib.closing(WorkerPlatform(executor, host, assignment)))

        run_executor(ActorExecutor(make_platform))
