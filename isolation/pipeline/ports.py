"""Checks whether a task's TCP ports are free on the host. A program that listens on one would answer the
task's probes.
"""

import errno
import socket
from collections.abc import Iterable


def find_taken_port(ports: Iterable[int]) -> int | None:
    """Return the first TCP port that is in use on an address of this host, or None."""
    for port in ports:
        for family in (socket.AF_INET, socket.AF_INET6):
            try:
                with socket.socket(family) as attempt:
                    attempt.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # closed connections do not count
                    attempt.bind(("", port))
            except OSError as error:
                # Any other error says nothing about the port: the host has no IPv6, or only root may bind it.
                if error.errno == errno.EADDRINUSE:
                    return port
    return None
