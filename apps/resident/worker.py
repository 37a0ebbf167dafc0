"""The worker: a process that the resident forks to run one command in place of the user's own process, the front."""

import contextlib
import fcntl
import io
import os
import signal
import socket
import sys
import time
from typing import NoReturn

from mesos_actor.apps.resident import peers, programs
from mesos_actor.apps.resident.front import FORWARDED
from mesos_actor.apps.resident.request import GO, READY, CommandRequest, receive_request
from mesos_actor.runtime import progress, standard_streams


def work(link: socket.socket, circumstances: list[object]) -> NoReturn:
    """Serve the front at `link`, and exit. An unexpected error of the command is left to the interpreter, and the
    resident then reports the status."""
    try:
        front_pid = _authenticate(link, circumstances)
        request, descriptors = receive_request(link)
        link = _adopt_descriptors(link, request, descriptors)
        _adopt_settings(request, peers.Process(front_pid))
        link.send(READY)
        link.settimeout(None)
        if link.recv(len(GO)) != GO:
            raise ConnectionError("the front has given up")
    except OSError, ValueError:
        os._exit(1)  # the front runs the command itself

    status = programs.run(request.program) & 0xFF

    # Whoever has started the front may expect its pipes and locks to be free as soon as the front has ended.
    for number in request.inherited:
        with contextlib.suppress(OSError):
            os.close(number)
    with contextlib.suppress(OSError):
        link.send(b"%d" % status)
    os._exit(status)


def _authenticate(link: socket.socket, circumstances: list[object]) -> int:
    with peers.authenticate(link, circumstances) as front:
        return front.pid


def _adopt_descriptors(link: socket.socket, request: CommandRequest, descriptors: list[int]) -> socket.socket:
    """Take the front's directory, and give its descriptors the numbers that they have there, because an argument may
    name one, as `<(…)` does. Returns the connection, which has made way for them."""
    lowest_free = max(request.inherited) + 1
    connection, directory, lifeline, *inherited = (
        _move(descriptor, lowest_free) for descriptor in (link.detach(), *descriptors)
    )
    for descriptor, number in zip(inherited, request.inherited, strict=True):
        os.dup2(descriptor, number)
        os.close(descriptor)
    os.fchdir(directory)
    os.close(directory)

    # Nobody writes to the lifeline, so its only event is the front's end. That kills us even within a system call.
    fcntl.fcntl(lifeline, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)
    return socket.socket(fileno=connection)


def _move(descriptor: int, lowest: int) -> int:
    moved = fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, lowest)
    os.close(descriptor)
    return moved


def _adopt_settings(request: CommandRequest, front: peers.Process) -> None:
    os.setsid()  # away from the terminal and the session at which the resident was started
    os.umask(request.umask)
    os.environb.clear()
    os.environb.update(request.environment)
    time.tzset()
    sys.argv[:] = request.argv
    sys.dont_write_bytecode = not request.may_write_bytecode
    if request.has_default_hooks:
        sys.excepthook = sys.__excepthook__
        sys.unraisablehook = sys.__unraisablehook__

    for number in FORWARDED:
        if number in request.ignored_signals:
            signal.signal(number, signal.SIG_IGN)

    sys.stdin = open(0, encoding=request.encoding, errors=request.encoding_errors, newline="\n", closefd=False)  # noqa: SIM115
    sys.stdout = _open_output(1, request, request.encoding_errors)
    sys.stderr = _open_output(2, request, "backslashreplace")
    standard_streams.adopt_from(front.pid)
    progress.draw_for(front.is_in_foreground)


def _open_output(number: int, request: CommandRequest, errors: str) -> io.TextIOWrapper:
    """Open a standard output stream as CPython's `create_stdio` does."""
    raw = io.FileIO(number, "w", closefd=False)
    if request.is_unbuffered:
        return io.TextIOWrapper(raw, request.encoding, errors, "\n", write_through=True)
    by_lines = number == 2 or raw.isatty()
    return io.TextIOWrapper(io.BufferedWriter(raw), request.encoding, errors, "\n", line_buffering=by_lines)
