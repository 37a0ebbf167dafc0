"""A zygote (fork server): a process that imports a program once and forks it on request, so that the program's
processes start at once and share memory.

A request is one end of a socket pair, sent over the zygote's control socket. The zygote forks and never reads from it:
settings and keys go to the child alone, and no child finds those of another in its memory. The zygote has no thread and
no ZeroMQ context, and exits when the control socket closes.
"""

import contextlib
import gc
import os
import select
import signal
import socket
from collections.abc import Sequence
lazy import ctypes
lazy import struct

from mesos_actor.runtime.system.portable_calls import pidfd_open

_PR_SET_MM = 35
_PR_SET_MM_MAP = 14


def request_fork(control: socket.socket) -> socket.socket:
    """Ask a zygote for a child, and return the connection to that; it closes if there will be none. Raises OSError."""
    ours, theirs = socket.socketpair()
    with theirs:
        try:
            socket.send_fds(control, [b"f"], [theirs.fileno()])
        except OSError:
            ours.close()
            raise
    return ours


def serve(control: socket.socket) -> socket.socket:
    """Make this process a zygote. Returns only in the children, with their connection.
    Raises OSError if the host allows no further process."""
    gc.freeze()  # a collection would write to every object, and so copy every page
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps them
    while descriptors := socket.recv_fds(control, 1, 1)[1]:
        if not os.fork():
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            control.close()
            os.set_inheritable(descriptors[0], False)
            return socket.socket(fileno=descriptors[0])
        os.close(descriptors[0])
    os._exit(0)


def fork_watched(connection: socket.socket) -> None:
    """Fork, and return in the child. This process kills the child when the requester hangs up, and reports its status
    to the requester.
    """
    if not (pid := os.fork()):
        return
    waiting = select.poll()
    waiting.register(connection, select.POLLRDHUP)
    waiting.register(pidfd_open(pid), select.POLLIN)
    waiting.poll()
    os.kill(pid, signal.SIGKILL)
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    with contextlib.suppress(ConnectionError):
        connection.sendall(b"%d" % status)
    os._exit(0)


def show_as(argv: Sequence[str]) -> None:
    """Make /proc show `argv` and the present `os.environ` for this process, as after an exec. Call it before any thread
    starts. Raises OSError if the kernel lacks PR_SET_MM_MAP (prctl(2)), which needs no privilege."""
    libc = ctypes.CDLL(None, use_errno=True)
    libc.malloc.restype = libc.sbrk.restype = ctypes.c_void_p
    arguments = b"".join(os.fsencode(word) + b"\0" for word in argv)
    text = arguments + b"".join(b"%b=%b\0" % pair for pair in os.environb.items())
    start = libc.malloc(len(text))  # never freed: the kernel reads it until the process has gone
    ctypes.memmove(start, text, len(text))
    with open("/proc/self/stat", "rb") as file:
        stat = dict(enumerate(file.read().rpartition(b")")[2].split(), 3))  # numbered as in proc(5)
    code_and_data = [int(stat[field]) for field in (26, 27, 45, 46, 47)]
    stack = int(stat[28])
    strings = (start, start + len(arguments), start + len(arguments), start + len(text))
    prctl = libc.prctl
    word = ctypes.c_ulong
    layout = struct.pack("=12QIi", *code_and_data, libc.sbrk(word(0)), stack, *strings, 0, 0, -1)  # struct prctl_mm_map
    if prctl(_PR_SET_MM, word(_PR_SET_MM_MAP), layout, word(len(layout)), word(0)):
        raise OSError(ctypes.get_errno(), "this kernel lets no process change its command line")
