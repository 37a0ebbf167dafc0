"""A program that connects its standard streams to `HOST PORT`, or to the Unix socket `PATH`.

It runs in the task, so names and routes are the task's. Standard library of Python 3.8 only.
"""

from __future__ import annotations  # noqa: TID251 - Python 3.8

import contextlib
import os
import socket
import sys
import threading

CHUNK_BYTES = 64 << 10
"""The size of one read, in either direction."""


def _connect(address: list[str]) -> socket.socket:
    if len(address) == 1:
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(address[0])
    else:
        connection = socket.create_connection((address[0], int(address[1])))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def _send_input(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):  # the peer has gone, which ends the other direction too
        while data := os.read(0, CHUNK_BYTES):
            connection.sendall(data)
        connection.shutdown(socket.SHUT_WR)


def main(address: list[str]) -> None:
    """Copy both ways, until the peer has no more to send."""
    try:
        connection = _connect(address)
        threading.Thread(target=_send_input, args=(connection,), daemon=True).start()
        while data := connection.recv(CHUNK_BYTES):
            sys.stdout.buffer.write(data)
            sys.stdout.buffer.flush()
    except OSError as error:
        sys.exit(f"{':'.join(address)}: {error.strerror}")


if __name__ == "__main__":
    main(sys.argv[1:])
