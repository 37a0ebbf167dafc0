"""The choice of the API's version. A real engine has only one range of versions, so a server pretends others.

Like a real engine, that listens on a Unix socket, for which the package `docker` has a transport of its own.
"""

import json
import tempfile
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler
from socketserver import UnixStreamServer

import pytest

from mesos_actor.isolation.docker.engine import Engine, EngineError


@contextmanager
def engine_with(oldest: str, newest: str, paths: list[str]) -> Iterator[Engine]:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            paths.append(self.path)
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(json.dumps({"Version": "N", "MinAPIVersion": oldest, "ApiVersion": newest}).encode())

    with tempfile.TemporaryDirectory() as folder, UnixStreamServer(f"{folder}/engine", Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            with closing(Engine(f"unix://{folder}/engine")) as engine:
                yield engine
        finally:
            server.shutdown()


@pytest.mark.parametrize(("oldest", "used"), [("1.9", "1.41"), ("1.24", "1.41"), ("1.44", "1.44")])
def test_every_request_has_a_version_that_the_engine_takes(oldest: str, used: str) -> None:
    paths: list[str] = []
    with engine_with(oldest, "1.52", paths) as engine:
        engine.open_events("c").close()
        engine.has_image("app")

    assert [path.split("/")[1] for path in paths] == ["version", f"v{used}", f"v{used}"]


def test_an_engine_that_is_too_old_is_refused() -> None:
    with engine_with("1.12", "1.40", []) as engine, pytest.raises(EngineError, match="is too old"):
        engine.ping()
