"""Takes sales into the stream (POST), and shows the daily totals (GET)."""

import json
import os
from datetime import date
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from stores import redis, sql

MAX_CENTS = 100_000_000


def checked(body: bytes) -> str:
    """Return a sale as the consumer reads it. What the database would refuse must not get into the stream."""
    sale = json.loads(body)
    product, cents = str(sale["product"]), int(sale["cents"])
    if not (product and product.isprintable() and 0 <= cents <= MAX_CENTS):
        raise ValueError(sale)
    return json.dumps([date.fromisoformat(sale["day"]).isoformat(), product, cents])


class Api(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            sale = checked(self.rfile.read(int(self.headers["Content-Length"])))
        except (KeyError, OverflowError, TypeError, ValueError):
            self.send_error(HTTPStatus.BAD_REQUEST, "Send JSON with day, product and cents")
        else:
            self.answer(redis("xadd", "sales", "*", "sale", sale))

    def do_GET(self) -> None:
        totals = sql("SELECT day, product, cents FROM totals ORDER BY day, product")
        self.answer([[day, product, int(cents)] for day, product, cents in totals])

    def answer(self, value: object) -> None:
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(value).encode() + b"\n")


ThreadingHTTPServer(("", int(os.environ["PORT0"])), Api).serve_forever()
