"""A shared port whose process is a thread of the test, before a master that the test plays."""

import contextlib
import os
import secrets
import socket
import threading
from collections.abc import Iterator
from typing import NamedTuple

from mesos_actor.features.gateway.shell.port_sharing.process import SharingProcess
from mesos_actor.features.gateway.shell.port_sharing.relay import shared_counters
from tests.patience import PATIENCE_S

MANY = 1 << 20


class Sharing(NamedTuple):
    """`port`: where everybody connects. `master`: where ZeroMQ's connections arrive, a unix socket with the
    abstract name `name`. `gateways`: where a gateway connects. `control`: what the master holds; closing it is its
    end."""

    port: int
    name: str
    master: socket.socket
    gateways: str
    control: socket.socket
    thread: threading.Thread
    received_bytes: memoryview

    def connect(self, first: bytes = b"") -> socket.socket:
        """A client that has sent `first`."""
        client = socket.create_connection(("127.0.0.1", self.port), PATIENCE_S)
        client.sendall(first)
        return client

    def accept(self) -> socket.socket:
        """The next connection that reaches the master."""
        connection, _ = self.master.accept()
        connection.settimeout(PATIENCE_S)
        return connection

    def look(self) -> None:
        """Return when all that came before has been looked at; times are counted anew."""
        with self.connect(b"\xff"), self.accept():
            pass

    def gateway(self) -> socket.socket:
        """A gateway that has connected."""
        gateway = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        gateway.settimeout(PATIENCE_S)
        gateway.connect(self.gateways)
        return gateway


@contextlib.contextmanager
def sharing(limit: int = MANY) -> Iterator[Sharing]:
    """A shared port during the block; `limit`: how many descriptors its process may have."""
    name = f"mesos-actor-test-{os.getpid()}-{secrets.token_hex(4)}"
    public = socket.create_server(("127.0.0.1", 0))
    port = public.getsockname()[1]
    master = socket.socket(socket.AF_UNIX)
    gateways = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    control, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    for one, path in ((master, f"\0{name}"), (gateways, f"\0{name}-gateways")):
        one.bind(path)
        one.listen(64)
    master.settimeout(PATIENCE_S)
    control.settimeout(PATIENCE_S)
    process = SharingProcess(public, gateways, theirs, f"\0{name}", limit, received_bytes := shared_counters())
    thread = threading.Thread(target=process.run)
    thread.start()
    with master, theirs:
        try:
            yield Sharing(port, name, master, f"\0{name}-gateways", control, thread, received_bytes)
        finally:
            control.close()
            thread.join(PATIENCE_S)  # it learns of the end through `theirs`, which must still be open
        assert not thread.is_alive()
