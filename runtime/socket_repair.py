"""Undoes a change that importing pysyncobj makes to the standard library."""

import _socket
import socket


def restore_inet_ntop() -> None:
    """Restore `socket.inet_ntop`. pysyncobj replaces it, for the whole program, with a function that works only on
    Windows (findings/pysyncobj-import-breaks-inet-ntop.sh)."""
    socket.inet_ntop = _socket.inet_ntop
