"""`mesos-actor forward`, to an agent that only a master's relay reaches."""

import contextlib
import socket
import sys

import tomli_w

from tests.cluster.real_cluster import Cluster, until
from tests.patience import PATIENCE_S

SERVER = """
import os, socketserver
class Echo(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(os.environ["MESOS_TASK_ID"].encode() + b"\\n")
        self.wfile.write(self.rfile.read())
socketserver.TCPServer.request_queue_size = 100
socketserver.TCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("127.0.0.1", int(os.environ["PORT_ECHO"])), Echo).serve_forever()
"""


def greeting(port: int) -> bytes:
    with contextlib.suppress(ConnectionError), socket.create_connection(("127.0.0.1", port), PATIENCE_S) as connection:
        return connection.recv(100)
    return b""


def test_many_connections_reach_only_the_jobs_port_and_follow_its_instance(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent(env={"MESOS_ACTOR_BIND": "127.0.0.2", "MESOS_ACTOR_ADVERTISE": "127.0.0.3"})
    service = {"name": "echo", "command": [sys.executable, "-c", SERVER], "ports": ["echo"], "shutdown_delay": 0}
    bare.ok("service", "apply", bare.write_file("echo.toml", tomli_w.dumps(service)))
    forward = bare.spawn_cli("forward", "echo")
    port = int(until(forward.out, "the address").removeprefix("http://127.0.0.1:"))
    first = until(lambda: greeting(port), "the server")

    with contextlib.ExitStack() as opened:
        many = [opened.enter_context(socket.create_connection(("127.0.0.1", port), PATIENCE_S)) for _ in range(70)]
        assert {connection.recv(100) for connection in many} == {first}
        assert bare.ok("exec", "echo", "--", "echo", "space") == "space\n"

        data = bytes(range(251)) * 20_000
        many[0].sendall(data)
        many[0].shutdown(socket.SHUT_WR)
        assert opened.enter_context(many[0].makefile("rb")).read() == data

    for foreign in (bare.masters.rpartition(":")[2], "admin", "70000"):
        assert f"has no port {foreign}; choose among echo (" in bare.cli("forward", "echo", foreign).err
    until(lambda: any(row["kind"] == "service-loopback" for row in bare.rows("problems")), "the warning")

    bare.ok("kill", "echo.0")
    until(lambda: greeting(port) not in (b"", first), "the next instance")
    bare.ok("cancel", "echo")
    until(lambda: "is cancelled, so there is nothing to forward to" in forward.err(), "its end")
