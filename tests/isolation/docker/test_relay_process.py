"""How long a relay listens to the engine after a container's death."""

import json
import socket
from pathlib import Path

import pytest

from mesos_actor.isolation.docker import relay, relay_process
from mesos_actor.isolation.docker.spec import EngineState

DELAY_S = 15
"""As long as an engine's shutdown may take by default."""


def event(action: str, **attributes: str) -> bytes:
    return json.dumps({"Action": action, "Actor": {"Attributes": attributes}}).encode() + b"\n"


@pytest.mark.parametrize(
    ("stop_signal", "sent", "is_heard"),
    [("", "15", True), ("SIGQUIT", "3", True), ("2", "2", True), ("SIGRTMIN+3", "37", True), ("", "1", False)],
)
def test_a_late_stop_is_awaited_only_after_the_stop_signal(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, stop_signal: str, sent: str, is_heard: bool
) -> None:
    def wait_for_slow_engine(descriptors: list[int], timeout_s: float) -> list[int]:
        return descriptors if timeout_s > DELAY_S else []

    monkeypatch.setattr(relay_process, "_wait_readable", wait_for_slow_engine)
    events = relay_process.Events()
    events.feed(event("kill", signal=sent) + event("die", exitCode="0"))
    number = relay._stop_signal_number(EngineState("c", "running", stop_signal=stop_signal))
    ours, engines = socket.socketpair()
    with ours, engines:
        engines.sendall(event("stop"))
        relay_process._read_last_events(ours.fileno(), events, str(tmp_path / "no-marker"), number)

    assert ("stop" in events.actions) == is_heard
