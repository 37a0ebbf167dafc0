"""A session whose task keeps its streams locked."""

from __future__ import annotations

import asyncio
import threading

from mesos_actor.isolation.exec_sessions.streams import Streams
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.exec_sessions import ExecResult, ReadExec


class Locked(Streams):
    """Has output once `unlocked` is set."""

    unlocked: threading.Event

    def _next_output(self) -> tuple[bytes, bool]:
        return b"output" if self.unlocked.wait(1) else b"too late", False

    def _watch_output(self, is_wanted: bool) -> None:
        pass

    def _signal(self, number: int) -> None:
        self.end(number)


def test_a_locked_stream_delays_only_its_tenant() -> None:
    async def play() -> None:
        results: asyncio.Queue[ExecResult] = asyncio.Queue()
        sessions = {name: Locked(name, name, results.put_nowait) for name in ("lab", "ads")}
        for name, session in sessions.items():
            session.unlocked = threading.Event()
            session.on_request(ReadExec(OperationId(name), name, 0))
        for name in ("ads", "lab"):
            sessions[name].unlocked.set()
            result = await results.get()
            assert (result.session, result.data) == (name, b"output")

    asyncio.run(asyncio.wait_for(play(), 10))
