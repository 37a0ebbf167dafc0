"""The gateway's side of a shared port: receives the HTTP connections that the sharing process has accepted."""

import array
import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncGenerator, Iterator
from pathlib import Path

GATEWAY_SOCKET = "http.sock"
"""Name of the unix socket, in the master's directory, over which the gateway receives connections."""
STALLED_MS = 60_000
"""An HTTP connection is closed if its client is unreachable, or reads nothing, for this long. The port's own timeout
of a few seconds would reset a scheduler in a garbage collection, or a reader behind a pager."""


async def accepted_sockets(directory: Path) -> AsyncGenerator[socket.socket]:
    """Yield each non-ZeroMQ connection to the master that uses `directory`, until that master exits.

    The sockets are non-blocking and unread, and the caller must close them:

        async for connection in accepted_sockets(directory):
            await loop.connect_accepted_socket(protocol_factory, connection)

    Connections wait up to ten seconds for the caller. Raises OSError if no master shares its port there.
    """
    link = _connected(directory)
    while True:
        with link:
            while True:
                try:
                    data, ancillary, _, _ = link.recvmsg(1, socket.CMSG_LEN(4), socket.MSG_CMSG_CLOEXEC)
                except BlockingIOError:
                    await until_readable(link)
                    continue
                except ConnectionResetError:
                    break
                if not data:
                    break
                for _, _, found in ancillary:  # empty if this process is out of file descriptors
                    connection = socket.socket(fileno=array.array("i", found)[0])
                    connection.settimeout(0)
                    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, STALLED_MS)
                    yield connection
        try:
            link = _connected(directory)  # the sharing process has exited; connect to its replacement
        except OSError:
            return


def _connected(directory: Path) -> socket.socket:
    link = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    try:
        with opened_directory(directory) as short:
            link.connect(f"{short}/{GATEWAY_SOCKET}")
    except BaseException:
        link.close()
        raise
    return link


@contextlib.contextmanager
def opened_directory(directory: Path) -> Iterator[str]:
    """Yield a short path to `directory`, because a unix socket's path is limited to 107 bytes."""
    descriptor = os.open(directory, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)


async def until_readable(link: socket.socket) -> None:
    """Wait until the socket has data or a connection, and take neither."""
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    loop.add_reader(link, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(link)
