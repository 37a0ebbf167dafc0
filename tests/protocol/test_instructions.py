"""Instructions keep the form that programs inside running tasks send, and a malformed one is refused."""

import pytest

from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput


@pytest.mark.parametrize(
    "data",
    [
        b'{"do": "show"}',
        b'{"do": "cancel", "array": "1-3,7"}',
        b'{"do": "cancel", "task": "t.0"}',
        b'{"do": "requeue", "tasks": ["t.0"]}',
        b'{"do": "update", "hold": false}',
        b'{"do": "update", "start_at": 0, "nice": 1, "time_limit": 60, "max_running": 0}',
        b'{"do": "scale", "instances": 0}',
    ],
)
def test_what_the_previous_release_sends_is_read_and_written_alike(data: bytes) -> None:
    assert instructions.encode(instructions.decode(data)) == data


@pytest.mark.parametrize(
    "data",
    [
        b"\xff",
        b"[]",
        b'{"do": "dance"}',
        b'{"do": "scale"}',
        b'{"do": "scale", "instances": "3"}',
        b'{"do": "update", "command": ["x"]}',
        pytest.param(b"[" * 100_000, id="deep"),
    ],
)
def test_a_malformed_instruction_is_refused(data: bytes) -> None:
    with pytest.raises(InvalidInput, match="malformed"):
        instructions.decode(data)
