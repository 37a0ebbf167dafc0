"""The tests' wire leaves no socket to the garbage collector, whose warning would fail a later test."""

import asyncio
import socket
from contextlib import closing

import pytest

from tests.descriptors import same_descriptors
from tests.transport.zmq_world import TURNS_TO_ACCEPT, Wire


@pytest.mark.parametrize("turns", range(3 * TURNS_TO_ACCEPT))
def test_a_wire_can_be_closed_at_any_step_of_a_new_connection(turns: int) -> None:
    with same_descriptors(), closing(asyncio.new_event_loop()) as loop, socket.create_server(("127.0.0.1", 0)) as far:
        wire = Wire(loop, far.getsockname()[1])
        with socket.create_connection(("127.0.0.1", wire.port)):
            for _ in range(turns):
                loop.stop()
                loop.run_forever()
            wire.close()
