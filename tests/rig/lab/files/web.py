"""`web.py PORT` stores an order for each POST, in the database that the PG… variables name, and answers with its id."""

import signal
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

INSERT = ("psql", "-XAqt", "--command", "INSERT INTO orders DEFAULT VALUES RETURNING id")


class Orders(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        order_id = subprocess.check_output(INSERT)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(order_id)


if __name__ == "__main__":
    with ThreadingHTTPServer(("", int(sys.argv[1])), Orders) as server:
        server.daemon_threads = False  # closing waits for the requests in hand
        signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
        server.serve_forever()
