"""The Docker Engine API client, and the only module that imports `docker`. Calls block, but not indefinitely.

The podman service (`podman system service`) supports the same calls. An `Engine` is not thread-safe.
"""

from __future__ import annotations

import contextlib
import io
import socket
import threading
from collections.abc import Callable, Generator
from typing import IO, Any, NamedTuple

from ...protocol.errors import MesosActorError
from ..images.logins import Login
from .spec import AGENT_LABEL, EngineState

CALL_TIMEOUT_S = 120
"""Timeout of one call, like kubelet's --runtime-request-timeout. An engine is slow while starting many containers."""
WAIT_TIMEOUT_S = 3_600
"""Timeout of one wait for an exit, which is then retried, and of inactivity during a pull, which then fails."""
MAX_LISTED = 100_000


class EngineError(MesosActorError):
    """An engine call failed. `kind`: `image` (image unavailable), `conflict` (name in use), `missing` (no such
    container), `refused` (permanent error), `away` (engine unreachable: retry)."""

    def __init__(self, kind: str, text: str) -> None:
        super().__init__(text)
        self.kind = kind


class Exec(NamedTuple):
    """A command that was started in a running container."""

    exec_id: str
    input: socket.socket
    output: io.BufferedReader
    """A terminal's bytes; without a terminal, frames of stdout and stderr (Docker Engine API, ContainerAttach)."""


class ignoring(contextlib.AbstractContextManager[None]):
    """Suppresses an EngineError of one of these kinds."""

    def __init__(self, *kinds: str) -> None:
        self._kinds = kinds

    def __exit__(self, kind: object, error: BaseException | None, traceback: object, /) -> bool:
        return isinstance(error, EngineError) and error.kind in self._kinds


def open_engine(url: str = "") -> Engine:
    """Open the engine at `url`, else at DOCKER_HOST, else at the default socket. Raises EngineError."""
    try:
        return Engine(url)
    except ImportError:
        raise EngineError("away", "the package 'docker' is missing: pip install 'mesos-actor[docker]'") from None


class Engine:
    """A connection to the engine. Every method may raise EngineError."""

    def __init__(self, url: str = "") -> None:
        import docker
        import docker.errors
        import docker.utils
        import requests

        self._errors = docker.errors
        self._failures: tuple[type[Exception], ...] = (
            docker.errors.DockerException,
            requests.RequestException,
            OSError,
        )
        options: Any = {"base_url": url} if url else docker.utils.kwargs_from_env()
        try:
            # The oldest API version with all features we use. Without a version, the constructor queries the engine.
            self._api: Any = docker.APIClient(version="1.41", timeout=CALL_TIMEOUT_S, **options)
            self._api.trust_env = False  # no ~/.netrc, no proxy: it would be read for every call
        except self._failures as error:
            raise EngineError("away", f"{url or 'DOCKER_HOST'!s}: {error}") from None

    def close(self) -> None:
        self._api.close()

    def _call(self, call: Callable[[], Any]) -> Any:
        try:
            return call()
        except self._errors.ImageNotFound as error:
            raise EngineError("image", self._text(error)) from None
        except self._errors.NotFound as error:
            raise EngineError("missing", self._text(error)) from None
        except self._errors.APIError as error:
            status = getattr(error.response, "status_code", 0)
            raise EngineError("conflict" if status == 409 else "refused", self._text(error)) from None
        except self._failures as error:
            raise EngineError("away", f"the engine cannot be reached: {error}") from None

    @staticmethod
    def _text(error: Any) -> str:
        return str(error.explanation or error)[:2_000]

    def ping(self) -> str:
        """Return the engine's version."""
        return str(self._call(self._api.version).get("Version", ""))

    def has_image(self, name: str) -> bool:
        with ignoring("image", "missing"):
            self._call(lambda: self._api.inspect_image(name))
            return True
        return False

    def pull(self, name: str, cancelled: threading.Event, login: Login | None) -> None:
        """Pull an image. Without `login`, those of the agent's user in ~/.docker/config.json apply."""
        auth = login and {"username": login.user, "password": login.password}
        self._told(lambda: self._api.pull(name, stream=True, decode=True, auth_config=auth), cancelled)

    def load(self, file: IO[bytes], cancelled: threading.Event) -> str:
        """Load a `docker save` tarball. Returns the name or id of its first image."""
        lines = self._told(lambda: self._api.load_image(file, quiet=True), cancelled)
        for line in lines:
            for start in ("Loaded image ID: ", "Loaded image: "):
                if line.startswith(start):
                    return line.removeprefix(start).strip().partition(",")[0]
        raise EngineError("image", "the engine does not say what it has loaded")

    def _told(self, begin: Callable[[], Any], cancelled: threading.Event) -> list[str]:
        """Read the engine's progress output and return the last 100 lines."""
        told: list[str] = []

        def read() -> None:
            for line in begin():
                if cancelled.is_set():
                    raise EngineError("image", "cancelled")
                if isinstance(line, dict) and line.get("error"):
                    raise EngineError("image", str(line["error"])[:2_000])
                told.append(str(line.get("stream", "") if isinstance(line, dict) else line))
                del told[:-100]

        try:
            self._call(read)
        except EngineError as error:
            raise EngineError("away" if error.kind == "away" else "image", str(error)) from None
        return told

    def create(self, name: str, parameters: dict[str, Any]) -> str:
        """Create a container and return its engine id."""
        return str(self._call(lambda: self._api.create_container_from_config(parameters, name))["Id"])

    def start(self, engine_id: str) -> None:
        self._call(lambda: self._api.start(engine_id))

    def update(self, engine_id: str, limits: dict[str, Any]) -> None:
        """Change the limits of a running container."""
        # The package's update method does not support all of these limits.
        url = self._api._url("/containers/{0}/update", engine_id)
        self._call(lambda: self._api._result(self._api._post_json(url, data=limits), json=True))

    def inspect(self, engine_id: str) -> EngineState:
        found = self._call(lambda: self._api.inspect_container(engine_id))
        state = found["State"]
        config = found.get("Config") or {}
        return EngineState(
            found["Id"],
            str(state.get("Status", "")),
            int(state.get("Pid") or 0),
            int(state.get("ExitCode") or 0),
            bool(state.get("OOMKilled")),
            str(state.get("Error") or ""),
            str(config.get("StopSignal") or ""),
            dict(config.get("Labels") or {}),
            int((found.get("HostConfig") or {}).get("Memory") or 0),
        )

    def listed(self, key: str) -> list[str]:
        """The engine's ids of all containers that this agent made."""
        wanted = {"label": [f"{AGENT_LABEL}={key}"]}
        found = self._call(lambda: self._api.containers(all=True, limit=MAX_LISTED, filters=wanted))
        return [str(entry["Id"]) for entry in found]

    def follow(self, engine_id: str, stream: str) -> Generator[bytes, None, None]:
        """Stream `stdout` or `stderr` from the beginning until the container exits."""
        chosen = {"stdout": stream == "stdout", "stderr": stream == "stderr"}
        pieces = self._call(lambda: self._api.logs(engine_id, stream=True, follow=True, **chosen))
        try:
            while (piece := self._call(lambda: next(pieces, None))) is not None:
                yield piece
        finally:
            with contextlib.suppress(AttributeError, OSError):  # a finished stream has no socket to close
                pieces.close()

    def wait(self, engine_id: str) -> None:
        """Block until the container exits, or for WAIT_TIMEOUT_S."""
        with ignoring("missing"):
            self._call(lambda: self._api.wait(engine_id, timeout=WAIT_TIMEOUT_S))

    def kill(self, engine_id: str, signal: str) -> None:
        with ignoring("missing", "conflict"):  # the container has already exited
            self._call(lambda: self._api.kill(engine_id, signal))

    def remove(self, engine_id: str) -> None:
        with ignoring("missing", "conflict"):  # already removed, or being removed
            self._call(lambda: self._api.remove_container(engine_id, v=True, force=True))

    def volume_driver(self, name: str) -> str:
        """Return the driver of a named volume; empty if the volume does not exist."""
        with ignoring("missing"):
            found = self._call(lambda: self._api.inspect_volume(name))
            return str(found["Driver"]) if found["Name"] == name else ""
        return ""

    def start_exec(self, engine_id: str, argv: list[str], env: list[str], terminal: bool) -> Exec:
        """Start a command in a container. Its streams have no timeout."""
        made = self._call(lambda: self._api.exec_create(engine_id, argv, stdin=True, tty=terminal, environment=env))
        self._upgraded = self._call(lambda: self._api.exec_start(made["Id"], tty=terminal, socket=True))
        stream: socket.socket = getattr(self._upgraded, "_sock", self._upgraded)
        stream.settimeout(None)
        # Output that arrived together with the headers is in the response's buffer, and no longer in the socket.
        return Exec(made["Id"], stream, self._upgraded._response.raw._fp.fp)

    def inspect_exec(self, exec_id: str) -> tuple[int, int | None]:
        """Return the command's pid on the engine's host (0: not started) and its exit code (None: not ended)."""
        found = self._call(lambda: self._api.exec_inspect(exec_id))
        return found["Pid"], None if found["Running"] else found["ExitCode"]

    def resize_exec(self, exec_id: str, rows: int, columns: int) -> None:
        """Set the size of the command's terminal."""
        self._call(lambda: self._api.exec_resize(exec_id, rows, columns))
