"""A program that creates TCP sockets in the network namespace that is its standard input. Standard library only.

The arguments are the address family and the number of sockets. Standard output is a Unix socket, which gets either the
descriptors or an error text.
"""

import ctypes
import fcntl
import os
import socket
import sys

NS_GET_USERNS = 0xB701
"""The ioctl that opens the user namespace that owns a namespace; see ioctl_ns(2)."""
PR_SET_DUMPABLE = 4
"""The prctl(2) option that decides whether a process can be traced."""


def main(family: int, count: int) -> None:
    """Send `count` non-blocking sockets to the agent."""
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(PR_SET_DUMPABLE, 0, 0, 0, 0)  # a task that is root in the user namespace could trace this process
    with socket.socket(fileno=1) as agent:
        try:
            if libc.setns(fcntl.ioctl(0, NS_GET_USERNS), 0) or libc.setns(0, 0):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
            made = [socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK).detach() for _ in range(count)]
            socket.send_fds(agent, [b" "], made)
        except OSError as error:
            agent.send(str(error).encode())


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
