"""A toy language model, so that the example needs no download: `GET /WORD` answers with the likeliest next word."""

import os
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import pairwise

TEXT = "many machines as one computer and many people on many machines"


class Predictor(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        followers = Counter(after for word, after in pairwise(TEXT.split()) if word == self.path[1:])
        self.send_response(200)
        self.end_headers()
        self.wfile.write(max(followers, key=followers.__getitem__, default="?").encode() + b"\n")


if __name__ == "__main__":
    ThreadingHTTPServer(("", int(os.environ["PORT0"])), Predictor).serve_forever()
