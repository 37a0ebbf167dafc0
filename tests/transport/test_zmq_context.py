"""No process waits for ever for ZeroMQ to close."""

import subprocess
import sys
import threading
from unittest.mock import Mock

import pytest
import zmq

from mesos_actor.transport import zmq_context
from mesos_actor.transport.zmq_context import close_context
from tests.patience import PATIENCE_S


@pytest.mark.parametrize("has_threads", [True, False])
def test_a_forgotten_socket_is_closed_too(monkeypatch: pytest.MonkeyPatch, has_threads: bool) -> None:
    monkeypatch.setattr(zmq_context, "CLOSE_LIMIT_S", PATIENCE_S)
    if not has_threads:
        monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError))
    context = zmq.Context()
    forgotten = context.socket(zmq.DEALER)

    close_context(context)

    assert forgotten.closed and context.closed


def test_a_context_that_hangs_is_left_behind(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr(zmq_context, "CLOSE_LIMIT_S", 0)
    may_end = threading.Event()

    close_context(Mock(destroy=lambda _linger: may_end.wait(PATIENCE_S)))
    may_end.set()

    assert "ZeroMQ has not closed" in caplog.text


ABANDON = """
import gc, zmq
from mesos_actor.transport.zmq_context import new_context

context = new_context()
circle = [context.socket(zmq.DEALER)]
circle.append(circle)
del context, circle
gc.collect()
print("collected")
"""


@pytest.mark.slow
def test_collecting_an_abandoned_context_with_a_socket_does_not_hang() -> None:
    done = subprocess.run([sys.executable, "-c", ABANDON], capture_output=True, text=True, timeout=PATIENCE_S)

    assert done.stdout == "collected\n"
