"""The streams of a session, against the simulator's echoing command."""

import asyncio
import io
import random
from types import SimpleNamespace
from typing import Any

import pytest

from mesos_actor.features.commands.shell import exec_session
from mesos_actor.protocol.flow import Flows
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.exec_sessions import ExecResult, ReadExec, WriteExec
from mesos_actor.simulation.world.agent_ports import FakeExec, FakeSession
from tests.patience import PATIENCE_S


@pytest.mark.parametrize("is_step", [False, True])
@pytest.mark.parametrize("loss", [0, 0.05, 0.3])
def test_streams_arrive_whole_and_the_status_comes_last(
    loss: float, is_step: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(exec_session, "RECONNECT_S", 0)
    rng = random.Random(0)
    source = io.BytesIO(rng.randbytes(2 << 20))
    output = bytearray()
    spawn: Any = None
    port = FakeExec(print)
    port.sessions["s"] = FakeSession(spawn, None)
    waiting: dict[str, asyncio.Future[ExecResult]] = {}
    reads = []

    async def ask(_agent: str, request: ReadExec | WriteExec, *_: object) -> ExecResult | None:
        if rng.random() < loss:
            return None
        if isinstance(request, ReadExec):
            reads.append(request)
        answer = waiting[request.operation_id] = asyncio.Future()
        for result in port.answers(request):
            assert isinstance(result, ExecResult)
            assert result.wait_status is None or output == source.getvalue(), "the status ends the session"
            waiting.pop(result.operation_id).set_result(result)
        await answer
        return None if rng.random() < loss else answer.result()

    async def read(max_bytes: int) -> bytes:
        return source.read(max_bytes)

    async def write(result: ExecResult) -> None:
        output.extend(result.data)

    client: Any = SimpleNamespace(ask=ask, downloads=Flows(), uploads=Flows())
    streams = exec_session.SessionStreams(client, Address("agent"), "s", is_step=is_step)
    both = exec_session.run_beside(streams.receive(write), streams.send(read))

    assert asyncio.run(asyncio.wait_for(both, PATIENCE_S)) == 0
    assert output == source.getvalue()
    assert all(read.number is None and read.may_wait for read in reads) == is_step
