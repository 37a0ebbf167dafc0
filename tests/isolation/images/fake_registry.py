"""A small registry on loopback, which can be wrong in many ways.

Like the reference registry, it hides a manifest whose type the client does not accept (distribution/distribution#4385).
A token can expire in the middle of a pull: by the "Token Authentication Specification", it need last only 60 s.
"""

import base64
import contextlib
import math
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

from tests.isolation.images.image_files import archive, blobs_of, member

OCI_MANIFEST = "application/vnd.oci.image.manifest.v1+json"
LAYER = archive(member("file", bytes(range(256)) * 400))


class Registry:
    """Serves `blobs` and `tags` of the repository team/app. Faults: set what `fault` returns for a request."""

    def __init__(self) -> None:
        manifest, self.blobs = blobs_of([LAYER], packed=False, Cmd=["run"])
        self.tags = {"v1": manifest}
        self.token = ""
        self.token_uses = math.inf
        """The requests after which a token expires."""
        self._uses = 0
        self.user: tuple[str, str] | None = None
        self.requests: list[tuple[str, str]] = []
        self.fault: Callable[[Any, str], bool] = lambda handler, path: False
        registry = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def log_message(self, format: str, *args: object) -> None:
                """Silent."""

            def handle(self) -> None:
                """A client may drop a connection that it has kept open."""
                with contextlib.suppress(ConnectionResetError):
                    super().handle()

            def do_GET(self) -> None:
                registry.requests.append((self.path, self.headers.get("Authorization", "")))
                if not registry.fault(self, self.path):
                    registry.answer(self)

            def tell(self, status: int, body: bytes = b"", **headers: str) -> None:
                self.send_response(status)
                for name, value in headers.items():
                    self.send_header(name.replace("_", "-"), value)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True
        self.host = f"127.0.0.1:{self.server.server_address[1]}"
        self.thread = threading.Thread(target=self.server.serve_forever, kwargs={"poll_interval": 0.01})
        self.thread.start()

    def close(self) -> None:
        self.server.shutdown()
        self.thread.join()
        self.server.server_close()

    def answer(self, handler: Any) -> None:
        parts = urlsplit(handler.path)
        if parts.path == "/token":
            self.give_token(handler, parse_qs(parts.query))
            return
        if self._uses >= self.token_uses:
            self.token += "+"
            self._uses = 0
        if self.token and handler.headers.get("Authorization") != f"Bearer {self.token}":
            challenge = f'Bearer realm="http://{self.host}/token",service="reg",scope="repository:team/app:pull"'
            handler.tell(401, b'{"errors":[{"code":"UNAUTHORIZED"}]}', WWW_Authenticate=challenge)
            return
        self._uses += 1
        kind, _, name = parts.path.removeprefix("/v2/team/app/").partition("/")
        body = self.blobs.get(name) if kind == "blobs" else self.tags.get(name, self.blobs.get(name))
        if body is None:
            handler.tell(404, b'{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown"}]}')
            return
        if kind == "manifests" and OCI_MANIFEST not in handler.headers.get("Accept", ""):
            handler.tell(404, b'{"errors":[{"code":"MANIFEST_UNKNOWN","message":"OCI manifest found, not accepted"}]}')
            return
        wanted = handler.headers.get("Range", "").removeprefix("bytes=").removesuffix("-")
        if wanted and kind == "blobs":
            handler.tell(206, body[int(wanted) :], Content_Range=f"bytes {wanted}-{len(body) - 1}/{len(body)}")
        else:
            handler.tell(200, body)

    def give_token(self, handler: Any, query: dict[str, list[str]]) -> None:
        assert query == {"service": ["reg"], "scope": ["repository:team/app:pull"]}
        expected = "" if self.user is None else "Basic " + base64.b64encode(":".join(self.user).encode()).decode()
        if handler.headers.get("Authorization", "") != expected:
            handler.tell(401, b"{}")
        else:
            handler.tell(200, b'{"token": "' + self.token.encode() + b'"}')
