"""Lists the ports of a cgroup's sockets by sock_diag(7). The kernel selects them, so descriptors cost no time."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator

_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, _DUMP_REQUEST, _ERROR, _DONE = 4, 20, 0x301, 2, 3
_BYTECODE, _CGROUP_CONDITION = 1, 13
_STATES = {socket.IPPROTO_TCP: 1 << 10, socket.IPPROTO_UDP: (1 << 32) - 1}
"""TCP_LISTEN; and any, because a connected UDP socket holds its port too."""
_REQUEST = struct.Struct("=IHH8x BB2xI48x HH BBHQ")
_HEADER = struct.Struct("=IH10x")
_READ_BYTES = 1 << 16


def served_ports(cgroup_id: int, protocol: int) -> set[int]:
    """Return the ports of the listening TCP sockets, or of all UDP sockets, that were made in the cgroup with this
    inode number, in our network namespace. Raises OSError, also if the kernel lacks the module for `protocol`."""
    return {port for family in (socket.AF_INET, socket.AF_INET6) for port in _ports(cgroup_id, family, protocol)}


def _ports(cgroup_id: int, family: int, protocol: int) -> Iterator[int]:
    head = (_REQUEST.size, _SOCK_DIAG_BY_FAMILY, _DUMP_REQUEST, family, protocol, _STATES[protocol])
    # A program of 12 bytes. A jump to its end selects the socket, and one beyond it does not.
    program = (16, _BYTECODE, _CGROUP_CONDITION, 12, 16, cgroup_id)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_REQUEST.pack(*head, *program))
        while True:
            data, at = kernel.recv(_READ_BYTES), 0
            while at < len(data):
                size, kind = _HEADER.unpack_from(data, at)
                if kind in (_ERROR, _DONE):
                    if error := -struct.unpack_from("=i", data, at + _HEADER.size)[0]:
                        raise OSError(error, os.strerror(error))
                    return
                yield struct.unpack_from("!4xH", data, at + _HEADER.size)[0]
                at += size
