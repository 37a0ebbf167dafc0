"""`library.py FOLDER PORT` serves texts slowly, so that a task which reads one lasts long and needs little CPU."""

import contextlib
import math
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

PIECES = 20
PAUSE_S = 1


class Library(BaseHTTPRequestHandler):
    def handle(self) -> None:
        with contextlib.suppress(OSError):  # the reader was killed, or its host has lost its power
            super().handle()

    def do_GET(self) -> None:
        text = Path(sys.argv[1], Path(self.path).name).read_bytes()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()

        piece_bytes = math.ceil(len(text) / PIECES)
        for start in range(0, len(text), piece_bytes):
            time.sleep(PAUSE_S)
            self.wfile.write(text[start : start + piece_bytes])


if __name__ == "__main__":
    ThreadingHTTPServer(("", int(sys.argv[2])), Library).serve_forever()
