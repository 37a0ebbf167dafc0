"""One instance of a small web service. Listens on PORT0 and answers every GET with a greeting."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

BODY = f"{os.environ['GREETING']} from instance {os.environ['MESOS_ACTOR_INDEX']}\n".encode()


class Hello(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(BODY)))
        self.end_headers()
        self.wfile.write(BODY)


if __name__ == "__main__":
    with ThreadingHTTPServer((os.environ["MESOS_ACTOR_HOST_IP"], int(os.environ["PORT0"])), Hello) as server:
        server.serve_forever()
