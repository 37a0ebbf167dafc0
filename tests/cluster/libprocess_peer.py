"""A blocking libprocess peer. As a program, a native executor that runs one task until it is shut down."""

import contextlib
import os
import socket
import sys
from http.client import HTTPConnection
from typing import IO, Any

from mesos_actor.features.mesos_api.encoding.codec import read_protobuf, write_protobuf

EXIT_STATUS = 7


class Peer:
    """Talks to the process with the pid `to`."""

    def __init__(self, to: str, timeout_s: float | None) -> None:
        self._to, _, address = to.partition("@")
        self._timeout_s = timeout_s
        self.connection = HTTPConnection(address, timeout=timeout_s, source_address=("127.0.0.1", 0))
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.settimeout(timeout_s)
        self._incoming: IO[bytes] | None = None

    def rename(self, name: str) -> None:
        """Continue as another process, to which the other side opens a new connection."""
        self._pid = f"{name}@127.0.0.1:{self._listener.getsockname()[1]}"
        if self._incoming is not None:
            self._incoming.close()
        self._incoming = None

    def close(self) -> None:
        self.rename("")
        self._listener.close()
        self.connection.close()

    def post(self, kind: str, body: dict[str, Any] | None) -> int:
        name = "mesos.scheduler.Call" if kind == "Call" else f"mesos.internal.{kind}Message"
        data = b"" if body is None else write_protobuf(name, body)
        self.connection.request("POST", f"/{self._to}/{name}", data, {"Host": "", "Libprocess-From": self._pid})
        with self.connection.getresponse() as response:
            response.read()
            return response.status

    def receive(self) -> tuple[str, dict[str, Any]]:
        if self._incoming is None:
            with self._listener.accept()[0] as accepted:
                accepted.settimeout(self._timeout_s)
                self._incoming = accepted.makefile("rb")
        name, body = self._incoming.readline().split()[1].decode().rpartition("/")[2], b""
        while self._incoming.readline().strip():
            pass
        while chunk := self._incoming.read(int(self._incoming.readline(), 16) + 2)[:-2]:
            body += chunk
        return name.split(".")[2].removesuffix("Message"), read_protobuf(name, body) if body else {}

    def expect(self, kind: str) -> dict[str, Any]:
        return next(body for name, body in iter(self.receive, None) if name == kind)


def main() -> int:
    ids = {f"{name}_id": {"value": os.environ[f"MESOS_{name.upper()}_ID"]} for name in ("framework", "executor")}
    with contextlib.closing(Peer(os.environ["MESOS_SLAVE_PID"], None)) as peer:
        peer.rename("executor(1)")
        peer.post("RegisterExecutor", ids)
        task_id = peer.expect("RunTask")["task"]["task_id"]
        for state, then in (("TASK_RUNNING", "ShutdownExecutor"), ("TASK_KILLED", "StatusUpdateAcknowledgement")):
            update = {"status": {"task_id": task_id, "state": state}, "timestamp": 0.0, "uuid": os.urandom(16)}
            peer.post("StatusUpdate", {"update": {**ids, **update}})
            peer.expect(then)
    return EXIT_STATUS


if __name__ == "__main__":
    sys.exit(main())
