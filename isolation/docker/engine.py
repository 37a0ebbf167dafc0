"""The Docker Engine API client, and the only module that imports `docker`. Calls block, but not indefinitely.

An `Engine` is not thread-safe.
"""

import contextlib
import io
import json
import re
import socket
import threading
import time
from collections.abc import Callable, Generator
from typing import IO, Any, NamedTuple
from urllib.parse import urlencode, urlsplit

lazy import docker
lazy import docker.errors
lazy import docker.utils
lazy import requests
lazy import urllib3

from mesos_actor.isolation.docker.relay_process import Events
from mesos_actor.isolation.docker.spec import AGENT_LABEL, EngineState
from mesos_actor.isolation.images.logins import Login
from mesos_actor.protocol.errors import MesosActorError

CALL_TIMEOUT_S = 120
"""Timeout of one call, like kubelet's --runtime-request-timeout. An engine is slow while starting many containers."""
PING_TIMEOUT_S = 30
"""The timeout of a ping of the engine."""
API_VERSION = "1.41"
"""The oldest version of the engine's API with all features that we use (Docker 20.10). A newer one is used if the
engine demands that.
"""
ACTIONS = ("kill", "oom", "die", "stop", "destroy")
"""The engine's events that show how a container has ended."""
MAX_HEADER_BYTES = 16 << 10
"""The largest HTTP header that is accepted at the start of a stream from the engine."""
MAX_LISTED = 100_000
"""The most containers that the engine is asked to list."""
_NO_TLS_OR_SSH = (
    "DOCKER_HOST: TLS and ssh are not supported; name the engine's Unix socket, and unset DOCKER_TLS_VERIFY and "
    "DOCKER_CERT_PATH"
)
_NO_PROGRAM = re.compile(r'exec: "([^"]*)": (?:executable file not found|stat [^:]*: no such file)')


class EngineError(MesosActorError):
    """The error raised when a call to Docker Engine fails. `kind`: `image` (image unavailable), `conflict` (name in
    use), `missing` (no such container), `refused` (permanent error), `away` (engine unreachable: retry).
    """

    def __init__(self, kind: str, text: str) -> None:
        super().__init__(text)
        self.kind = kind


class Exec(NamedTuple):
    """A command that Docker Engine has started in a running container."""

    exec_id: str
    input: socket.socket
    output: io.BufferedReader
    """A terminal's bytes; without a terminal, frames of stdout and stderr (Docker Engine API, ContainerAttach)."""


class EngineImage(NamedTuple):
    """An image in Docker Engine's store."""

    image_id: str
    has_command: bool
    data_paths: tuple[str, ...] = ()
    """The paths that it declares with VOLUME."""


class ignoring(contextlib.AbstractContextManager[None]):
    """A context manager that suppresses Docker Engine's errors (EngineError) of the given kinds."""

    def __init__(self, *kinds: str) -> None:
        self._kinds = kinds

    def __exit__(self, kind: object, error: BaseException | None, traceback: object, /) -> bool:
        return isinstance(error, EngineError) and error.kind in self._kinds


def open_engine(url: str = "") -> Engine:
    """Open the engine at `url`, else at DOCKER_HOST, else at the default socket. Raises EngineError."""
    try:
        return Engine(url)
    except ImportError:
        raise EngineError("refused", "the package 'docker' is missing: pip install 'mesos-actor[docker]'") from None


def _first_cause(error: BaseException) -> str:
    """The system's own words, without the exceptions that the HTTP libraries have wrapped around them."""
    while error.__context__ is not None:
        error = error.__context__
    return str(getattr(error, "strerror", None) or error)


def _version_numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))


class Engine:
    """A connection to Docker Engine's API. Every method may raise EngineError.

    The API's version is agreed at the first call. The engine may be upgraded at any time, so do not keep an Engine.
    """

    def __init__(self, url: str = "") -> None:
        self._errors = docker.errors
        self._failures: tuple[type[Exception], ...] = (
            docker.errors.DockerException,
            requests.RequestException,
            urllib3.exceptions.HTTPError,
            OSError,
        )
        try:
            options: Any = {"base_url": url} if url else docker.utils.kwargs_from_env()
            address = docker.utils.parse_host(options.get("base_url"), tls=bool(options.get("tls")))
            self._address = urlsplit(str(address))
            if self._address.scheme not in ("http+unix", "http"):  # a relay takes over plain sockets
                raise EngineError("refused", _NO_TLS_OR_SSH)

            # Without a version, the constructor queries the engine.
            self._api: Any = docker.APIClient(version=API_VERSION, timeout=CALL_TIMEOUT_S, **options)
            self._api.trust_env = False  # no ~/.netrc, no proxy: it would be read for every call
        except docker.errors.TLSParameterError:
            raise EngineError("refused", _NO_TLS_OR_SSH) from None
        except self._failures as error:
            raise EngineError("refused", f"{url or 'DOCKER_HOST'!s}: {error}") from None
        self._has_version = False

    def close(self) -> None:
        self._api.close()

    def _call(self, call: Callable[[], Any]) -> Any:
        if not self._has_version:
            self.ping()
        return self._convert_errors(call)

    def _convert_errors(self, call: Callable[[], Any]) -> Any:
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
            raise EngineError("away", f"the engine cannot be reached: {_first_cause(error)}") from None

    @staticmethod
    def _text(error: Any) -> str:
        return str(error.explanation or error)[:2_000]

    def ping(self) -> str:
        """Agree on the API's version, and return the engine's own version."""
        # The package leaves the socket of a failed connection to the garbage collector, so they would pile up.
        self._convert_errors(self._connect).close()

        url = self._api._url("/version", versioned_api=False)
        found = self._convert_errors(lambda: self._api._result(self._api.get(url, timeout=PING_TIMEOUT_S), json=True))
        if _version_numbers(found["ApiVersion"]) < _version_numbers(API_VERSION):
            raise EngineError("refused", f"Docker Engine {found['Version']} is too old; install 20.10 or newer")

        self._api._version = max(API_VERSION, found.get("MinAPIVersion") or API_VERSION, key=_version_numbers)
        self._has_version = True
        return str(found["Version"])

    def has_live_restore(self) -> bool:
        """Whether the engine leaves its containers running when it shuts down."""
        return bool(self._call(self._api.info).get("LiveRestoreEnabled"))

    def inspect_image(self, name: str) -> EngineImage:
        found = self._call(lambda: self._api.inspect_image(name))
        config = found.get("Config") or {}
        has_command = bool(config.get("Cmd") or config.get("Entrypoint"))
        return EngineImage(found["Id"], has_command, tuple(config.get("Volumes") or ()))

    def read_files(self, engine_id: str, read: Callable[[IO[bytes]], bytes]) -> bytes:
        """Return what `read` makes of a tar stream of the container's files."""

        def export() -> bytes:
            with self._api._get(self._api._url("/containers/{0}/export", engine_id), stream=True) as response:
                self._api._raise_for_status(response)
                return read(response.raw)

        return bytes(self._call(export))

    def commit_with(self, engine_id: str, archive: bytes, name: str) -> None:
        """Unpack a tar archive in the container, and save the container as the image `name`."""
        repository, _, tag = name.rpartition(":")
        self._call(lambda: self._api.put_archive(engine_id, "/", archive))
        self._call(lambda: self._api.commit(engine_id, repository, tag))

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
        try:
            self._call(lambda: self._api.start(engine_id))
        except EngineError as error:
            if missing := _NO_PROGRAM.search(str(error)):
                raise EngineError("refused", f"no such program: {missing[1]!r}") from None
            raise

    def update(self, engine_id: str, limits: dict[str, Any]) -> None:
        """Change the limits of a running container."""
        # The package's update method does not support all of these limits.
        url = self._call(lambda: self._api._url("/containers/{0}/update", engine_id))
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

    def read_log(self, engine_id: str, stream: str, since_s: float, until_s: float) -> Generator[bytes]:
        """Yield the entries that the engine's log has of `stdout` or `stderr` between two Unix times."""
        chosen = {"stdout": stream == "stdout", "stderr": stream == "stderr", "since": since_s, "until": until_s}
        pieces = self._call(lambda: self._api.logs(engine_id, stream=True, follow=False, **chosen))
        try:
            while (piece := self._call(lambda: next(pieces, None))) is not None:
                yield piece
        finally:
            pieces._response.close()  # the stream's own `close` leaves the descriptor of an unfinished response open

    def attach(self, engine_id: str) -> socket.socket:
        """Return a socket with the frames of all output from now on."""
        return self._open_stream("POST", f"/containers/{engine_id}/attach?stream=1&stdout=1&stderr=1")

    def open_events(self, engine_id: str, until_s: float | None = None) -> socket.socket:
        """Return a socket with the container's ACTIONS as lines of JSON, beginning with those of the recent past."""
        query = {"since": "1", "filters": json.dumps({"container": [engine_id], "event": ACTIONS})}
        if until_s is not None:
            query["until"] = f"{until_s:.9f}"
        return self._open_stream("GET", f"/events?{urlencode(query)}")

    def recent_actions(self, engine_id: str) -> set[str]:
        """Return those of the container's ACTIONS that the engine still remembers."""
        events = Events()
        with self.open_events(engine_id, time.time()) as connection, connection.makefile("rb") as stream:
            connection.settimeout(CALL_TIMEOUT_S)
            events.feed(self._call(stream.read))
        return events.actions

    def _open_stream(self, method: str, target: str) -> socket.socket:
        """Send a request, and return its socket at the first byte of the body, for another process to read. The package
        cannot do that, because it reads ahead. With HTTP/1.0 the body is not chunked."""

        def request() -> socket.socket:
            with self._connect() as connection:
                connection.sendall(f"{method} /v{self._api.api_version}{target} HTTP/1.0\r\n\r\n".encode())
                status = _read_status(connection)
                if status != "200":
                    kind = "missing" if status == "404" else "refused"
                    raise EngineError(kind, connection.recv(2_000).decode(errors="replace").strip())
                connection.settimeout(None)
                return connection.dup()

        stream: socket.socket = self._call(request)
        return stream

    def _connect(self) -> socket.socket:
        if self._address.scheme == "http":
            return socket.create_connection((self._address.hostname, self._address.port or 0), CALL_TIMEOUT_S)
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(CALL_TIMEOUT_S)
            connection.connect(self._api._custom_adapter.socket_path)
            return connection.dup()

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

    def start_exec(
        self, engine_id: str, argv: list[str], env: list[str], terminal: bool, cwd: str | None = None
    ) -> Exec:
        """Start a command in a container. Its streams have no timeout."""
        made = self._call(
            lambda: self._api.exec_create(engine_id, argv, stdin=True, tty=terminal, environment=env, workdir=cwd)
        )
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


def _read_status(connection: socket.socket) -> str:
    """Read a response's header and not a byte more, and return the status code. Raises OSError."""
    header = b""
    while not header.endswith(b"\r\n\r\n"):
        byte = connection.recv(1)
        if not byte or len(header) > MAX_HEADER_BYTES:
            raise ConnectionError("its answer is incomplete")
        header += byte
    return header.partition(b" ")[2][:3].decode(errors="replace")
