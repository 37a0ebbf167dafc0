"""An engine in memory: what a DockerContainerizer asks of it, and what its containers do when they are told."""

import contextlib
import json
import socket
import threading
from typing import IO, Any

from mesos_actor.isolation.docker.engine import Engine, EngineError
from mesos_actor.isolation.docker.spec import AGENT_LABEL, EngineState
from mesos_actor.isolation.images.logins import Login

TERM, KILL = 15, 9


class PretendedContainer:
    def __init__(self, engine_id: str, name: str, parameters: dict[str, Any]) -> None:
        self.engine_id = engine_id
        self.name = name
        self.parameters = parameters
        self.status = "created"
        self.exit_code = 0
        self.oom = False
        self.signals: list[str] = []
        self.ended = threading.Event()
        self.output: socket.socket | None = None
        self.events: socket.socket | None = None

    def say(self, stdout: bytes, stderr: bytes) -> None:
        for number, data in ((1, stdout), (2, stderr)):
            _send(self.output, bytes((number, 0, 0, 0)) + len(data).to_bytes(4) + data)

    def end(self, exit_code: int, oom: bool = False) -> None:
        self.status, self.exit_code, self.oom = "exited", exit_code, oom
        self.hang_up(("oom", "die") if oom else ("die",))

    def hang_up(self, actions: tuple[str, ...]) -> None:
        self.ended.set()
        for action in actions:
            event = {"Action": action, "Actor": {"Attributes": {"exitCode": str(self.exit_code)}}}
            _send(self.events, json.dumps(event).encode() + b"\n")
        for connection in filter(None, (self.output, self.events)):
            connection.close()


def _send(connection: socket.socket | None, data: bytes) -> None:
    if connection is not None:
        with contextlib.suppress(OSError):  # either side has hung up
            connection.sendall(data)


class PretendedEngine(Engine):
    """One for all threads. `away`: it cannot be reached. Programs: those of the conformance suite, by their name; each
    is the process `pid`."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self.containers: dict[str, PretendedContainer] = {}
        self.images = {"docker.io/library/app:latest"}
        self.registry = {"docker.io/library/remote:latest"}
        self.password = ""
        self.pulled: list[str] = []
        self.loaded: list[bytes] = []
        self.away = False
        self._lock = threading.Lock()
        self._number = 0

    def close(self) -> None:
        """All threads have the same one."""

    def _reach(self) -> None:
        if self.away:
            raise EngineError("away", "the engine cannot be reached: pretended")

    def _get(self, name: str) -> PretendedContainer:
        self._reach()
        with self._lock:
            for container in self.containers.values():
                if name in (container.engine_id, container.name):
                    return container
        raise EngineError("missing", f"no such container: {name}")

    def ping(self) -> str:
        self._reach()
        return "0"

    def volume_driver(self, name: str) -> str:
        self._reach()
        return "local" if name == "dags" else ""

    def has_image(self, name: str) -> bool:
        self._reach()
        return name in self.images

    def pull(self, name: str, cancelled: threading.Event, login: Login | None) -> None:
        self._reach()
        if self.password and (login is None or login.password != self.password):
            raise EngineError("image", "unauthorized")
        if name not in self.registry:
            raise EngineError("image", f"manifest for {name} not found")
        self.pulled.append(name)
        self.images.add(name)

    def load(self, file: IO[bytes], cancelled: threading.Event) -> str:
        self.loaded.append(file.read())
        return "loaded:1"

    def create(self, name: str, parameters: dict[str, Any]) -> str:
        self._reach()
        with self._lock:
            if any(container.name == name for container in self.containers.values()):
                raise EngineError("conflict", f"the name {name} is taken")
            self._number += 1
            engine_id = f"pretended-{self._number}"
            self.containers[engine_id] = PretendedContainer(engine_id, name, parameters)
        return engine_id

    def start(self, engine_id: str) -> None:
        container = self._get(engine_id)
        argv = container.parameters.get("Cmd", ["true"])
        if argv[0] == "no-such-program":
            raise EngineError("refused", "no such program: 'no-such-program'")
        container.status = "running"
        if argv[0] in ("true", "false"):
            container.end(int(argv[0] == "false"))
        elif argv[0] == "signal-9":
            container.end(128 + KILL)
        elif argv[0] == "oom":
            container.end(128 + KILL, oom=True)
        elif argv[0] == "echo":
            container.say(argv[1].encode(), b"err")
            container.end(0)

    def update(self, engine_id: str, limits: dict[str, Any]) -> None:
        self._get(engine_id).parameters["HostConfig"].update(limits)

    def inspect(self, engine_id: str) -> EngineState:
        found = self._get(engine_id)
        pid = self._pid if found.status == "running" else 0
        limit = found.parameters["HostConfig"].get("Memory", 0)
        labels = found.parameters["Labels"]
        return EngineState(found.engine_id, found.status, pid or 77, found.exit_code, found.oom, "", "", labels, limit)

    def listed(self, key: str) -> list[str]:
        self._reach()
        with self._lock:
            return [c.engine_id for c in self.containers.values() if c.parameters["Labels"][AGENT_LABEL] == key]

    def attach(self, engine_id: str) -> socket.socket:
        container = self._get(engine_id)
        container.output, theirs = socket.socketpair()
        return theirs

    def open_events(self, engine_id: str, until_s: float | None = None) -> socket.socket:
        container = self._get(engine_id)
        container.events, theirs = socket.socketpair()
        return theirs

    def kill(self, engine_id: str, signal: str) -> None:
        container = self._get(engine_id)
        container.signals.append(signal)
        if container.ended.is_set():
            return
        if signal == "SIGKILL":
            container.end(128 + KILL)
        elif container.parameters["Cmd"][0] != "ignores-term":
            container.end(128 + TERM)

    def remove(self, engine_id: str) -> None:
        self._reach()
        with self._lock:
            for key, container in list(self.containers.items()):
                if engine_id in (key, container.name):
                    container.hang_up(("destroy",))
                    del self.containers[key]
