"""Lists the ports of a cgroup's sockets by sock_diag(7). The kernel selects them, so descriptors cost no time."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator

_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, _DUMP_REQUEST, _ERROR, _DONE = 4, 20, 0x301, 2, 3
_BYTECODE, _CGROUP_CONDITION = 1, 13
TCP_LISTEN = 1 << 10
_STATES = {socket.IPPROTO_TCP: TCP_LISTEN, socket.IPPROTO_UDP: (1 << 32) - 1}
"""Any state of UDP, because a connected UDP socket holds its port too."""
_REQUEST = struct.Struct("=IHH8x BBBxI48x")
_PROGRAM = struct.Struct("=HH BBHQ")
_HEADER = struct.Struct("=IH10x")
_READ_BYTES = 1 << 16


def served_ports(cgroup_id: int, protocol: int) -> set[int]:
    """Return the ports of the listening TCP sockets, or of all UDP sockets, that were made in the cgroup with this
    inode number, in our network namespace. Raises OSError, also if the kernel lacks the module for `protocol`."""
    return {port for family in (socket.AF_INET, socket.AF_INET6) for port in _ports(cgroup_id, family, protocol)}


def _ports(cgroup_id: int, family: int, protocol: int) -> Iterator[int]:
    # A program of 12 bytes. A jump to its end selects the socket, and one beyond it does not.
    program = _PROGRAM.pack(16, _BYTECODE, _CGROUP_CONDITION, 12, 16, cgroup_id)
    with open_diag() as kernel:
        for reply in dump(kernel, family, protocol, _STATES[protocol], program):
            yield struct.unpack_from("!4xH", reply)[0]


def open_diag() -> socket.socket:
    """A socket for `dump`, which lists the network namespace that this thread is in now. Raises OSError."""
    return socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG)


def dump(
    kernel: socket.socket, family: int, protocol: int, states: int, program: bytes = b"", extensions: int = 0
) -> Iterator[bytes]:
    """Yield the inet_diag_msg, with its attributes, of each socket in `states` (a bit for each). Raises OSError."""
    head = (_REQUEST.size + len(program), _SOCK_DIAG_BY_FAMILY, _DUMP_REQUEST)
    kernel.send(_REQUEST.pack(*head, family, protocol, extensions, states) + program)
    while True:
        data, at = kernel.recv(_READ_BYTES), 0
        while at < len(data):
            size, kind = _HEADER.unpack_from(data, at)
            if kind in (_ERROR, _DONE):
                if error := -struct.unpack_from("=i", data, at + _HEADER.size)[0]:
                    raise OSError(error, os.strerror(error))
                return
            yield data[at + _HEADER.size : at + size]
            at += size
