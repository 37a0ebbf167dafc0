"""Remembers the DSCP mark of the network segment from which each native Mesos driver has connected, so that the
connection back to the driver has the same mark.

A driver names a port at its own address. For a team's container, that address is its host's, where other teams publish
ports too. Their segments drop the gateway's connection only if it has the mark that the caller's had.
Kernel document: tcp(7), TCP_SAVE_SYN.
"""

import contextlib
import socket
from weakref import WeakKeyDictionary

from mesos_actor.protocol.validation.network import MARKS
lazy from mesos_actor.features.gateway.shell.http_connection import HttpConnection

MAX_DRIVERS = 4_096
"""Limit on the drivers whose marks are remembered. The connection to a driver follows its request at once."""
UNKNOWN = MARKS[0]
"""The mark that reaches no port of a segment."""
_TCP_SAVE_SYN = 27
_TCP_SAVED_SYN = 28
_MAX_HEADERS_BYTES = 512


def save_first_packets(listening: socket.socket) -> None:
    """Let the kernel keep the headers of each accepted connection's first packet."""
    listening.setsockopt(socket.IPPROTO_TCP, _TCP_SAVE_SYN, 1)


def first_mark(connection: socket.socket) -> int:
    """The one of MARKS that the first packet had, or 0. The kernel tells it once, and not after a SYN cookie."""
    with contextlib.suppress(OSError):  # the connection has ended
        if headers := connection.getsockopt(socket.IPPROTO_TCP, _TCP_SAVED_SYN, _MAX_HEADERS_BYTES):
            is_ipv4 = headers[0] >> 4 == 4
            dscp = headers[1] >> 2
            return dscp if is_ipv4 and dscp in MARKS else 0
    return UNKNOWN


class DriverMarks:
    """A bounded table of the DSCP marks of the native drivers that have sent a request most recently."""

    def __init__(self) -> None:
        self._of_connection: WeakKeyDictionary[HttpConnection, int] = WeakKeyDictionary()
        self._of_driver: dict[str, int] = {}

    def note(self, connection: HttpConnection, driver: str) -> None:
        """Record a request of `driver`, which is `NAME@HOST:PORT`, if HOST is the connection's address."""
        if driver.rpartition("@")[2].rpartition(":")[0].strip("[]") != connection.peer[0]:
            return
        if connection not in self._of_connection:
            self._of_connection[connection] = first_mark(connection.socket)
        self._of_driver.pop(driver, None)
        self._of_driver[driver] = self._of_connection[connection]
        if len(self._of_driver) > MAX_DRIVERS:
            del self._of_driver[next(iter(self._of_driver))]

    def of(self, driver: str) -> int:
        """The DSCP for a connection to `driver`."""
        return self._of_driver.get(driver, UNKNOWN)
