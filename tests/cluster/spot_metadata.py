"""Imitates the part of EC2's instance metadata (IMDSv2) that has spot notices."""

import contextlib
import json
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer


class Metadata(HTTPServer):
    notice = ""

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_port}"

    def give_notice(self, end_s: float) -> None:
        when = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(end_s))
        self.notice = json.dumps({"action": "terminate", "time": when})


class _Handler(BaseHTTPRequestHandler):
    def do_PUT(self) -> None:
        is_valid = self.path == "/latest/api/token" and "X-aws-ec2-metadata-token-ttl-seconds" in self.headers
        self._answer(200 if is_valid else 400, "token")

    def do_GET(self) -> None:
        assert isinstance(self.server, Metadata)
        if self.headers["X-aws-ec2-metadata-token"] != "token":
            self._answer(401, "Unauthorized")
        elif self.path == "/latest/meta-data/spot/instance-action" and self.server.notice:
            self._answer(200, self.server.notice)
        else:
            self._answer(404, "Not Found")

    def _answer(self, status: int, text: str) -> None:
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(text.encode())


@contextlib.contextmanager
def serve_metadata() -> Iterator[Metadata]:
    with Metadata(("127.0.0.1", 0), _Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
