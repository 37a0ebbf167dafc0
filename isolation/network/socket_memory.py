"""Measures the memory in a network namespace's sockets that the kernel charges to no cgroup.

A TCP connection gets its cgroup only when it is accepted, and netlink messages never get one. The teams' system call
filter refuses the rarer kinds of sockets (confinement/seccomp.py).
"""

from __future__ import annotations

import mmap
import socket
import struct
from collections import Counter
from collections.abc import Generator, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from ...protocol.resources import ranges
from ..cgroups.sockets import TCP_LISTEN, dump, open_diag
from ..confinement.syscalls import CLONE_NEWNET, setns

SOCKET_BYTES = 3 << 10
"""What a connection takes without data."""
RESET_BYTES = 128 << 10
"""The data assumed in a waiting connection that was reset, which the kernel keeps but does not list: the default size
of a receive buffer."""

_THREAD = Path("/proc/thread-self")
_OPEN = 1 << 1 | 1 << 8
"""TCP_ESTABLISHED and TCP_CLOSE_WAIT. In these states, only a connection that waits to be accepted has no inode."""
_MEMINFO = 1
_SOCKET = struct.Struct("=4x 2s2x 16s16s 16x I8xI")
"""Of inet_diag_msg: the port, the own and the peer's address, a listener's waiting connections, and the inode."""
_ATTRIBUTE, _MEMORY = struct.Struct("=HH"), struct.Struct("=I4xI")
_MAPPED = bytes(10) + b"\xff\xff"


def uncounted_bytes(namespace: int, published: ranges.Ranges) -> Generator[int, None, None]:
    """Yield the memory of the namespace with this descriptor in parts, one after each short piece of work.

    Other teams and outside clients can fill the backlog of a `published` port, so only the namespace's own connections
    count there. Needs CAP_SYS_ADMIN. Raises OSError.
    """
    with ExitStack() as stack:
        with _inside(namespace):
            netlink, snmp = (stack.enter_context((_THREAD / "net" / name).open("rb")) for name in ("netlink", "snmp"))
            kernel = stack.enter_context(open_diag())
        column = netlink.readline().split().index(b"Rmem")
        yield from (int(line.split()[column]) for line in netlink)
        yield from _waiting_bytes(kernel, snmp, published)


@contextmanager
def _inside(namespace: int) -> Iterator[None]:
    with (_THREAD / "ns/net").open("rb", buffering=0) as own:
        setns(namespace, CLONE_NEWNET)
        try:
            yield
        finally:
            setns(own.fileno(), CLONE_NEWNET)


def _waiting_bytes(kernel: socket.socket, snmp: Iterable[bytes], published: ranges.Ranges) -> Iterator[int]:
    before = yield from _backlogs(kernel)
    if not before:  # the usual case; listing connections reads the table of the whole host
        return
    private = {port for port in before if not ranges.intersect(published, ((port, port),))}
    listed = Counter[int]()
    for family, reply in _sockets(kernel, _OPEN):
        raw_port, own, peer, _, inode = _SOCKET.unpack_from(reply)
        if not inode and ((port := int.from_bytes(raw_port, "big")) in private or _is_local(family, own, peer)):
            listed[port] += 1
            yield SOCKET_BYTES + _received_bytes(reply)
        else:
            yield 0
    # The others were reset, or accepted meanwhile. Each minimum keeps a busy server from being overestimated.
    unlisted = (before & (yield from _backlogs(kernel))) - listed
    names, values = (line.split() for line in snmp if line.startswith(b"Tcp:"))
    count = min(sum(unlisted[port] for port in private), int(values[names.index(b"EstabResets")]))
    yield count * SOCKET_BYTES + min(count * RESET_BYTES, _tcp_bytes_of_host())


def _backlogs(kernel: socket.socket) -> Generator[int, None, Counter[int]]:
    """The number of waiting connections of each port that has some."""
    waiting = Counter[int]()
    for _, reply in _sockets(kernel, TCP_LISTEN):
        raw_port, _, _, count, _ = _SOCKET.unpack_from(reply)
        waiting[int.from_bytes(raw_port, "big")] += count
        yield 0
    return +waiting


def _sockets(kernel: socket.socket, states: int) -> Iterator[tuple[int, bytes]]:
    for family in (socket.AF_INET, socket.AF_INET6):
        for reply in dump(kernel, family, socket.IPPROTO_TCP, states, extensions=_MEMINFO):
            yield family, reply


def _is_local(family: int, own: bytes, peer: bytes) -> bool:
    if family == socket.AF_INET:
        return own[:4] == peer[:4] or peer[0] == 127
    return own == peer or peer.startswith(_MAPPED + b"\x7f")


def _received_bytes(reply: bytes) -> int:
    """The memory of a socket's unread data, and what is set aside for more."""
    at = _SOCKET.size
    while at < len(reply):
        size, kind = _ATTRIBUTE.unpack_from(reply, at)
        if kind == _MEMINFO:
            return sum(_MEMORY.unpack_from(reply, at + _ATTRIBUTE.size))
        at += (size + 3) & ~3
    return 0


def _tcp_bytes_of_host() -> int:
    line = next(one for one in Path("/proc/net/sockstat").read_text().splitlines() if one.startswith("TCP:"))
    return int(line.partition(" mem ")[2].split()[0]) * mmap.PAGESIZE
