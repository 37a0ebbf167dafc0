"""The master's side of a shared port: owns the listening sockets and supervises the sharing process.

The sockets stay open while that process restarts, so new connections wait in the kernel's accept queue.
"""

import asyncio
import contextlib
import errno
import os
import secrets
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from mesos_actor.features.gateway.shell.driver_marks import save_first_packets
from mesos_actor.features.gateway.shell.port_sharing.accepted import GATEWAY_SOCKET, opened_directory
from mesos_actor.features.gateway.shell.port_sharing.relay import shared_counters
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.own_python import own_python, with_packages
from mesos_actor.runtime.system.portable_calls import memfd_create
from mesos_actor.transport.settings import TransportSettings
from mesos_actor.transport.zmq_sockets import cannot_listen, limit_unsent

TAKEN_S = 1.0
"""How long to retry a port that is in use: a killed master's sharing process needs a moment to release it."""
TRY_AGAIN_S = 0.01
"""The pause between two attempts to bind a port that is in use."""
START_AGAIN_S = 1.0
"""Minimum interval between two starts of the process."""
END_S = 3.0
"""Timeout for the process to exit. On an idle host it needs at most a second."""
GATEWAYS = 8
"""The length of the accept queue of the unix socket for gateways."""

type Decide = Callable[[str, int, str, int], str]
"""The function that decides where a relayed connection goes; see `RelayPort.decide`."""

_CLOSED = {
    "crowded": "few file descriptors are left: the oldest connections that have said nothing yet are closed",
    "gateway": "no HTTP gateway took these connections within ten seconds",
    "relays": "too many connections are relayed through this master, or from one address",
    "master": "this master did not take these connections within ten seconds",
}
"""The log text for each reason that the process reports for closing connections."""


class SharedPort:
    """The listener on a master's public `port`, which ZeroMQ and HTTP share. The master's ZeroMQ socket must bind to
    `inner`.
    """

    def __init__(
        self, listen: str, log: Log, settings: TransportSettings | None = None, serves_http: bool = True
    ) -> None:
        """`listen`: `tcp://host:port`, port 0: any free one. Raises ConfigError when it cannot be used."""
        settings = settings or TransportSettings()
        self._log = log
        self._serves_http = serves_http
        self._public = _listening(listen, settings)
        self.port: int = self._public.getsockname()[1]
        # An abstract socket needs no path or cleanup. ZeroMQ admits only this user to it.
        self._name = f"mesos-actor-{self.port}-{secrets.token_hex(8)}"
        self.inner = f"ipc://@{self._name}"
        self._counters = os.fdopen(memfd_create("received-bytes"), "rb")
        self.received_bytes = shared_counters(self._counters.fileno())
        """What each of the process's descriptors has received, for the transport's `relayed_bytes`."""
        self._pass = ""
        self._decide: Decide | None = None
        self._gateways: socket.socket | None = None
        self._socket_file: Path | None = None
        self._control: socket.socket | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._started_s = 0.0
        self._again: asyncio.TimerHandle | None = None

    def start(self, directory: Path, relay_pass: str = "", decide: Decide | None = None) -> None:
        """Start serving, with the gateway's socket in `directory`. Peers that show `relay_pass` are relayed as `decide`
        says. Needs a running event loop. Raises OSError."""
        self._pass = relay_pass
        self._decide = decide
        self._socket_file = directory / GATEWAY_SOCKET
        self._socket_file.unlink(missing_ok=True)
        self._gateways = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        os.fchmod(self._gateways.fileno(), 0o600)  # any process that connects receives clients' requests
        with opened_directory(directory) as short:
            self._gateways.bind(f"{short}/{GATEWAY_SOCKET}")
        self._gateways.listen(GATEWAYS)
        self._start_process()

    def close(self) -> None:
        """Release the port and wait for the process to flush the master's output."""
        if self._again is not None:
            self._again.cancel()
        self._public.close()
        self._counters.close()
        if self._gateways is not None:
            self._gateways.close()
        if self._socket_file is not None:
            self._socket_file.unlink(missing_ok=True)
        self._close_control()
        if self._process is not None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(END_S)
            self._process.kill()
            self._process.wait()
            self._process = None

    # -- its process ------------------------------------------------------------------------------------------------

    def _start_process(self) -> None:
        assert self._gateways is not None
        self._started_s = time.monotonic()
        self._control, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._control.settimeout(0)
        if self._pass:
            self._control.send(f"pass {self._pass}".encode())
        descriptors = [inherited.fileno() for inherited in (self._public, self._gateways, theirs, self._counters)]
        program = with_packages(f"from {__package__}.process import main; main()")
        command, env = own_python("-c", program, *map(str, descriptors), self._name, env=os.environ)
        command += [] if self._serves_http else ["off"]
        try:
            with theirs:
                # In a group of its own, Ctrl-C does not reach it before it ignores that.
                self._process = subprocess.Popen(
                    command, env=env, stdin=subprocess.DEVNULL, pass_fds=descriptors, process_group=0
                )
        except OSError as error:  # no memory or no process left on this host
            self._close_control()
            self._log.event("error", "port_sharing_failed", {"port": self.port, "text": str(error)})
            self._start_later()
            return
        asyncio.get_running_loop().add_reader(self._control, self._on_control)

    def _close_control(self) -> None:
        if self._control is not None:
            asyncio.get_running_loop().remove_reader(self._control)
            self._control.close()
            self._control = None

    def _start_later(self) -> None:
        delay_s = max(0.0, self._started_s + START_AGAIN_S - time.monotonic())
        self._again = asyncio.get_running_loop().call_later(delay_s, self._start_process)

    def _on_control(self) -> None:
        assert self._control is not None and self._process is not None
        try:
            data = self._control.recv(1 << 12)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if data.startswith(b"? ") and self._decide is not None:
            _, token, command, host, port = data.decode().split()
            with contextlib.suppress(OSError):  # the process is busy or has ended, and the peer asks again
                self._control.send(f"{token} {self._decide(token, int(command), host, int(port))}".encode())
            return
        if data:
            self._log_closed(data.decode())
            return
        self._close_control()
        self._process.kill()  # its socket is closed: it is ending anyway
        status = self._process.wait()
        self._process = None
        text = "connections through the port were cut, and come back by themselves; its process is started again"
        self._log.event("error", "port_sharing_ended", {"port": self.port, "status": status, "text": text})
        self._start_later()

    def _log_closed(self, closed: str) -> None:
        for item in closed.split():
            why, _, count = item.partition("=")
            fields = {"port": self.port, "count": int(count), "text": _CLOSED[why]}
            self._log.event("warning", "port_connections_closed", fields)


def _listening(listen: str, settings: TransportSettings) -> socket.socket:
    """The listening socket, with options that accepted connections inherit. Raises ConfigError."""
    host, _, port = listen.removeprefix("tcp://").rpartition(":")
    host = host.strip("[]")
    until_s = time.monotonic() + TAKEN_S
    while True:
        try:
            family, _, _, _, place = socket.getaddrinfo(host, int(port), type=socket.SOCK_STREAM)[0]
            both = family == socket.AF_INET6 and host == "::"
            found = socket.create_server(place[:2], family=family, backlog=settings.backlog, dualstack_ipv6=both)
            break
        except OSError as error:
            if error.errno != errno.EADDRINUSE or time.monotonic() > until_s:
                raise cannot_listen(listen, error) from error
        time.sleep(TRY_AGAIN_S)
    interval_s = max(1, settings.heartbeat_interval_ms // 1_000)
    found.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in (
        (socket.TCP_NODELAY, 1),
        (socket.TCP_KEEPIDLE, interval_s),
        (socket.TCP_KEEPINTVL, interval_s),
        (socket.TCP_USER_TIMEOUT, settings.heartbeat_timeout_ms),
    ):
        found.setsockopt(socket.IPPROTO_TCP, option, value)
    limit_unsent(found)
    save_first_packets(found)
    return found
