"""Reads a TCP connection's byte counters, to distinguish a slow connection from a dead one. On a narrow link, a ping or
its answer can wait behind one long frame.
"""

import os
import socket
import struct
from typing import NamedTuple

_INFO = struct.Struct("=120xQQ8xI")
"""Of struct tcp_info in linux/tcp.h: tcpi_bytes_acked, tcpi_bytes_received and tcpi_notsent_bytes."""


class TcpProgress(NamedTuple):
    """The byte counters of a TCP connection."""

    acknowledged_bytes: int = 0
    received_bytes: int = 0
    unsent_bytes: int = 0

    def has_moved_since(self, before: TcpProgress) -> bool:
        """Whether bytes have arrived, or a backlog of ours is on its way. The kernel of a frozen peer acknowledges too,
        so sent bytes count only while more are waiting."""
        is_sending = self.unsent_bytes > 0 and self.acknowledged_bytes > before.acknowledged_bytes
        return is_sending or self.received_bytes > before.received_bytes


def read_progress(descriptor: int) -> TcpProgress:
    """Return a connection's counters; zeros if it has ended, is no TCP connection, or this is not Linux."""
    try:
        with socket.socket(fileno=os.dup(descriptor)) as connection:
            return TcpProgress(*_INFO.unpack(connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _INFO.size)))
    except OSError, AttributeError, struct.error:
        return TcpProgress()
