"""A tiny shop. It talks to PostgreSQL through `psql`, so that it needs no package.

shop.py web PORT GREETING    POST places an order, and GET / counts the orders in each state
shop.py worker               ships the orders, and writes their receipts
"""

import signal
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

CLAIM = """UPDATE orders SET state = 'packing'
WHERE id IN (SELECT id FROM orders WHERE state = 'new' LIMIT 50 FOR UPDATE SKIP LOCKED) RETURNING id"""


def sql(statement: str) -> str:
    """Run a statement on the database that the PG… variables name, and return its rows as text."""
    return subprocess.check_output(["psql", "-XAqt", "--command", statement], text=True).strip()


class Shop(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/ready":
            self.reply("ready")
        elif self.path == "/":
            self.reply(sql("SELECT state, count(*) FROM orders GROUP BY state"))
        else:
            self.send_error(404)

    def do_POST(self) -> None:
        self.reply(f"{sys.argv[3]} for order {sql('INSERT INTO orders DEFAULT VALUES RETURNING id')}")

    def reply(self, text: str) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{text}\n".encode())


def web() -> None:
    with ThreadingHTTPServer(("", int(sys.argv[2])), Shop) as server:
        server.daemon_threads = False  # closing waits for the requests in hand
        signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
        server.serve_forever()


def worker() -> None:
    """Like a Celery worker, it has a child do the work, and after SIGTERM finishes what it has begun."""
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    while not stopping.is_set():
        if orders := sql(CLAIM).split():
            subprocess.run(["sleep", "1"], check=True)
            for order in orders:
                Path("receipts", order).write_text(f"Order {order} has been shipped\n")
            sql(f"UPDATE orders SET state = 'shipped' WHERE id IN ({','.join(orders)})")
        else:
            stopping.wait(1)


if __name__ == "__main__":
    {"web": web, "worker": worker}[sys.argv[1]]()
