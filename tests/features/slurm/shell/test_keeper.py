"""A real keeper, whose commands are shell scripts."""

import json
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.features.slurm.link import Kind, Link, Start
from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.features.slurm.shell.nodes.bridge import NAME, PIECE_BYTES
from mesos_actor.protocol.environment import SANDBOX
from tests.patience import PATIENCE_S

PROGRAM = """
import os
from mesos_actor.features.slurm.shell.nodes import keeper
keeper.TICK_S = None  # or an event that it misses would only make it slow
keeper.main(lambda script: os.execvp("sh", ["sh", "-c", script]))
"""


class Keeper:
    """The process, and `srun`'s end of its link."""

    def __init__(self, process: subprocess.Popen[bytes], connection: socket.socket) -> None:
        self._process = process
        self._connection = connection
        self._link = Link()
        self._received: dict[int, bytes] = {}

    def start(self, script: str, window: tuple[int, int] | None = None) -> None:
        self._link.send(Kind.START, json.dumps(Start(script, {}, window)).encode())
        self._connection.sendall(self._link.pop_output(PIECE_BYTES))

    def receive(self, kind: Kind) -> bytes:
        """Wait for a frame of this kind, and return the data of all such so far."""
        while kind not in self._received:
            data = self._connection.recv(PIECE_BYTES)
            assert data, "the keeper has hung up"
            for frame in self._link.feed(data):
                self._received[frame.kind] = self._received.get(frame.kind, b"") + frame.data
        return self._received[kind]

    def close(self) -> int:
        """Return the keeper's own exit status."""
        self._link.close()
        self._connection.sendall(self._link.pop_output(PIECE_BYTES))
        return self._process.wait(PATIENCE_S)


@pytest.fixture
def keeper(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Keeper]:
    monkeypatch.setenv(SANDBOX, str(tmp_path))
    monkeypatch.setenv(NAME, "keeper")
    monkeypatch.chdir(sandbox.path_of(""))
    with socket.socket(socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as connection:
        listener.bind("keeper")
        listener.listen()
        connection.connect("keeper")
        connection.settimeout(PATIENCE_S)
        with subprocess.Popen([sys.executable, "-c", PROGRAM], stdin=listener.fileno()) as process:
            yield Keeper(process, connection)
            process.kill()


@pytest.mark.parametrize(("script", "status"), [("exit 0", 0), ("kill -HUP $$", 128 + signal.SIGHUP)])
def test_the_status_is_that_of_a_shell(keeper: Keeper, script: str, status: int) -> None:
    keeper.start(script)

    assert int(keeper.receive(Kind.EXIT)) == status


def test_a_terminal_has_its_size_and_ends_with_the_command(keeper: Keeper) -> None:
    keeper.start("stty size", window=(24, 100))

    assert keeper.receive(Kind.EXIT) == b"0"
    assert keeper.receive(Kind.OUTPUT) == b"24 100\r\n"


TALKS_WHEN_ABORTED = f"""
trap 'seq 50000; exit' {sandbox.ABORT:d}  # more than a pipe holds
until grep -q sleeping /proc/$PPID/status; do :; done
echo $$
while kill -0 $PPID; do sleep 0.01; done
"""


def test_output_wakes_the_keeper_and_closing_ends_it_with_its_command(keeper: Keeper) -> None:
    keeper.start(TALKS_WHEN_ABORTED)
    pid = int(keeper.receive(Kind.OUTPUT))

    assert keeper.close() == 0
    assert not Path(f"/proc/{pid}").exists()
