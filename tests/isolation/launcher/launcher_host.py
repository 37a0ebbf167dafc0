"""A real launcher in a test's directory."""

import os
import socket
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgpack

from mesos_actor.isolation.launcher.client import _command
from mesos_actor.isolation.launcher.wire import OUTPUT_NAME, SOCKET_NAME, VERSION, pack
from tests.patience import PATIENCE_S


class Link:
    """A blocking agent's end, for tests."""

    def __init__(self, directory: Path) -> None:
        descriptor = os.open(directory, os.O_RDONLY)
        try:
            self.socket = socket.socket(socket.AF_UNIX)
            self.socket.settimeout(PATIENCE_S)
            self.socket.connect(f"/proc/self/fd/{descriptor}/{SOCKET_NAME}")
        except OSError:
            self.socket.close()
            raise
        finally:
            os.close(descriptor)
        self._unpacker = msgpack.Unpacker(raw=False)

    def say(self, **message: Any) -> None:
        self.socket.sendall(pack(message))

    def hear(self) -> dict[str, Any]:
        """The next message; {} when the launcher has hung up."""
        while True:
            for message in self._unpacker:
                assert isinstance(message, dict)
                return message
            try:
                data = self.socket.recv(65536)
            except ConnectionResetError:
                data = b""
            if not data:
                return {}
            self._unpacker.feed(data)

    def hear_kind(self, kind: str) -> dict[str, Any]:
        while (message := self.hear()) and message["k"] != kind:
            pass
        return message

    def greet(self) -> list[dict[str, Any]]:
        """Say hello; what the launcher holds."""
        assert self.first_word() == "welcome"
        return self.listing()

    def first_word(self) -> str:
        """Say hello; "welcome" or "refused"."""
        self.say(k="hello", version=VERSION)
        return str(self.hear()["k"])

    def listing(self) -> list[dict[str, Any]]:
        held: list[dict[str, Any]] = []
        while True:
            message = self.hear_kind("listed")
            held += message["containers"]
            if not message["more"]:
                return held

    def launch(self, container_id: str, *argv: str, cwd: Path) -> None:
        self.say(k="launch", id=container_id, argv=list(argv), env={"MESOS_CONTAINER_ID": container_id}, cwd=str(cwd))

    def close(self) -> None:
        self.socket.close()


class Host:
    """A directory with a launcher in it, started as our own child so that its end can be waited for."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.launchers: list[subprocess.Popen[bytes]] = []
        self.links: list[Link] = []

    def start(self, idle_s: float = 30) -> subprocess.Popen[bytes]:
        self.directory.mkdir(parents=True, exist_ok=True)
        command = _command(self.directory, idle_s).argv
        tail = command[command.index("-c", 6) - 5 :]  # without the part that detaches it
        return self._run(tail)

    def start_as_subreaper(self, patches: str = "") -> subprocess.Popen[bytes]:
        """Start a launcher that inherits orphans, as an agent's does. It first runs the Python code `patches`."""
        self.directory.mkdir(parents=True, exist_ok=True)
        command = _command(self.directory, 30).argv
        command[6] = command[6].replace("if os.fork(): os._exit(0)", "")  # it stays our child
        command[-3] = command[-3].replace("; main()", f"\n{patches}\nmain()")
        return self._run(command)

    def _run(self, command: list[str]) -> subprocess.Popen[bytes]:
        with (self.directory / OUTPUT_NAME).open("ab") as output:
            launcher = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self.launchers.append(launcher)
        return launcher

    def link(self) -> Link:
        descriptor = os.open(self.directory, os.O_RDONLY)
        try:
            _until(lambda: _answers(descriptor))
        finally:
            os.close(descriptor)
        link = Link(self.directory)
        self.links.append(link)
        return link

    def start_and_greet(self, idle_s: float) -> tuple[subprocess.Popen[bytes], Link]:
        """A launcher with a short `idle_s` may end before it is reached. It is then started again."""
        launcher = self.start(idle_s)

        def is_greeted() -> bool:
            nonlocal launcher
            if launcher.poll() == 0:
                launcher = self.start(idle_s)
            try:
                self.links.append(Link(self.directory))
                self.links[-1].greet()
            except OSError, KeyError:  # no socket, or it hung up
                return False
            return True

        _until(is_greeted)
        return launcher, self.links[-1]

    def close(self) -> None:
        for link in self.links:
            link.close()
        for launcher in self.launchers:
            launcher.kill()
            launcher.wait()


def _answers(descriptor: int) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(f"/proc/self/fd/{descriptor}/{SOCKET_NAME}") == 0


def _until(condition: Callable[[], bool]) -> None:
    import time

    end = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.005)
