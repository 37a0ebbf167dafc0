"""The window of a session's input."""

from __future__ import annotations

import asyncio
import io
import math
import random

import pytest

from mesos_actor.features.commands.shell import exec_session
from mesos_actor.protocol.messages.exec_sessions import BATCH_BYTES, CHUNK_BYTES, MAX_WRITES, ExecResult, WriteExec


@pytest.mark.parametrize(("prompt_s", "window_bytes"), [(math.inf, MAX_WRITES * BATCH_BYTES), (0, CHUNK_BYTES)])
def test_only_prompt_answers_widen_the_window(
    prompt_s: float, window_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(exec_session, "PROMPT_S", prompt_s)
    source = io.BytesIO(random.Random(0).randbytes(6 << 20))
    written = bytearray()
    in_flight_bytes = []

    async def read(max_bytes: int) -> bytes:
        data = source.read(max_bytes)
        in_flight_bytes.append(source.tell() - len(written))
        return data

    async def ask(write: WriteExec) -> ExecResult:
        assert write.offset_bytes == len(written)
        written.extend(write.data)
        return ExecResult(write.operation_id, write.session)

    asyncio.run(exec_session.InputSender("s", ask).send(read))

    assert max(in_flight_bytes) == window_bytes
    assert written == source.getvalue()
