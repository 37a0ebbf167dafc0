"""Opens connections from a team's network namespace, so that a download or a pull reaches only what the team's
containers reach.

A socket stays in the network namespace in which it was created, so only one thread enters the namespace. Names are
resolved on the host, whose resolver may listen on its loopback.
"""

import ipaddress
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from mesos_actor.runtime.system.syscalls import CLONE_NEWNET, setns

Connect = Callable[[tuple[str, int], float | None], socket.socket]
"""A function that opens a connection, given a host and port and a timeout in seconds, as `socket.create_connection`
does. Raises OSError.
"""


class Outlet(NamedTuple):
    """A network namespace on the agent's bridge network, from which a team's downloads and pulls connect."""

    namespace: str
    """The namespace's path."""
    gateway: str
    """The host's address as seen from the namespace. It takes the place of `localhost`."""


@contextmanager
def connecting_from(outlet: Outlet) -> Iterator[Connect]:
    """Yield a function that connects from `outlet`. Only entering the context needs root. Raises OSError."""

    def connect(address: tuple[str, int], timeout_s: float | None) -> socket.socket:
        error = OSError(f"{address[0]} has no IPv4 address")
        for *_, (host, *_) in socket.getaddrinfo(*address, socket.AF_INET, socket.SOCK_STREAM):
            made = inside.submit(socket.socket).result()
            made.settimeout(timeout_s)
            try:
                made.connect((outlet.gateway if ipaddress.ip_address(host).is_loopback else host, address[1]))
            except OSError as failure:
                made.close()
                error = failure
            else:
                return made
        raise error

    with ThreadPoolExecutor(1, "outlet") as inside:
        with Path(outlet.namespace).open("rb") as file:
            inside.submit(setns, file.fileno(), CLONE_NEWNET).result()
        yield connect
