"""Moves the launcher's child into new namespaces. With a pid namespace, the child becomes three processes.

    waiter    the process that the launcher forked, outside the pid namespace. It lives as long as the container,
              forwards signals to the command, and exits with the command's status or signal. It also copies an
              image's output from pipes, because `>/dev/stderr` would truncate a file.
    init      process 1 in the namespace. It reaps orphans and exits when the command does; the kernel then kills
              all other processes in the namespace. During a kill it waits for them, so they get the grace period.
    command   the process that calls exec.

The command is not process 1, because the kernel drops signals for which process 1 has no handler: a plain `sleep` would
ignore SIGTERM. The waiter does not forward signals from the launcher, which already signals the whole process tree. The
waiter and init keep only CAP_KILL and cannot be traced. If the waiter dies, the kernel kills init and thus the whole
container. If the container has a stop signal, the launcher sends SIGTERM only to the waiter, which translates it.
The loops of both are in wait_loops.py. With `no_init`, process 1 forks no command, and calls exec itself.

Standard library only. Raises SpawnError. Kernel documents: namespaces(7), pid_namespaces(7), user_namespaces(7).
"""

import contextlib
import errno
import fcntl
import os
import select
import signal
import socket
import struct
from collections.abc import Callable, Sequence
from typing import NoReturn

from mesos_actor.isolation.confinement.wait_loops import DESCRIPTOR, FAILED, PASSED_ON, OutputPipe, run_init, run_waiter
from mesos_actor.isolation.launcher.cgroup_members import write_file
from mesos_actor.isolation.spawn_errors import SpawnError, step
from mesos_actor.runtime.system import syscalls as linux_calls
from mesos_actor.runtime.system.portable_calls import pidfd_open

KINDS = {
    "user": linux_calls.CLONE_NEWUSER,
    "mount": linux_calls.CLONE_NEWNS,
    "pid": linux_calls.CLONE_NEWPID,
    "ipc": linux_calls.CLONE_NEWIPC,
    "uts": linux_calls.CLONE_NEWUTS,
    "net": linux_calls.CLONE_NEWNET,
    "cgroup": linux_calls.CLONE_NEWCGROUP,
}
"""The CLONE_NEW flag of each kind of namespace."""
_CAP_KILL = 1 << 5
_SIOCGIFFLAGS = 0x8913
_SIOCSIFFLAGS = 0x8914
_IFF_UP = 0x1
_MAX_DESCRIPTORS = 1 << 30
_CREDENTIALS = struct.Struct("3i")
_HERE = b"the command is here"
_SYS_SETFSUID = 122 if linux_calls.PROCESSOR == "x86_64" else 151  # a launcher of 0.8 has its own syscalls.py loaded


def enter(kinds: Sequence[str], joined: dict[str, str], maps: dict[str, list[list[int]]]) -> None:
    """Join the namespaces of `joined` (kind -> path), then make new ones of `kinds`; the user namespace first, with
    `maps` of "uid" and "gid" as [inside, outside, count]."""
    for kind, path in joined.items():
        with step(f"join the {kind} namespace {path}"):
            descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            linux_calls.setns(descriptor, KINDS[kind])
            os.close(descriptor)
    if "user" in kinds:
        _enter_user_namespace(maps)
    flags = {kind: KINDS[kind] for kind in kinds if kind != "user"}
    if not flags:
        return
    try:
        linux_calls.unshare(sum(flags.values()))
    except OSError as error:
        text = f"cannot make namespaces ({', '.join(flags)}): {error.strerror}"
        if isinstance(error, PermissionError) and os.geteuid() != 0:
            text += "; an agent that is not root needs a user namespace for that"
        raise SpawnError("spawn", text) from None


def _enter_user_namespace(maps: dict[str, list[list[int]]]) -> None:
    """Create a user namespace, in which this process can map only its own ids."""
    try:
        linux_calls.unshare(linux_calls.CLONE_NEWUSER)
    except OSError as error:
        text = f"cannot make a user namespace: {error.strerror}"
        if error.errno in (1, 28):  # EPERM, ENOSPC
            text += "; see user.max_user_namespaces and kernel.unprivileged_userns_clone of this host's sysctl"
        raise SpawnError("spawn", text) from None
    with step(f"map the ids of the user namespace {maps}"):
        write_file("/proc/self/setgroups", b"deny")
        for name in ("uid", "gid"):
            write_file(f"/proc/self/{name}_map", "".join(f"{a} {b} {c}\n" for a, b, c in maps[name]).encode())


def set_hostname(name: str) -> None:
    """Set the host name of this uts namespace."""
    with step(f"set the hostname {name!r}"):
        socket.sethostname(name)


def loopback_up() -> None:
    """Bring up `lo` of this network namespace; the kernel gives it 127.0.0.1 and ::1."""
    with step("bring up the loopback device"), socket.socket(type=socket.SOCK_DGRAM) as control:
        request = struct.pack("16sH14x", b"lo", 0)
        flags = struct.unpack_from("16sH", fcntl.ioctl(control, _SIOCGIFFLAGS, request))[1]
        fcntl.ioctl(control, _SIOCSIFFLAGS, struct.pack("16sH14x", b"lo", flags | _IFF_UP))


def allow_low_ports() -> None:
    """Let every user bind the ports below 1024 of this network namespace, as Docker does."""
    with step("allow ports below 1024 in the container's network"):
        try:
            write_file("/proc/sys/net/ipv4/ip_unprivileged_port_start", b"0")
        except OSError as error:
            if error.errno != errno.EROFS:  # a container around the agent forbids it; most tasks need no such port
                raise


# -- the pid namespace ---------------------------------------------------------------


class PidNamespace:
    """Forks the processes of a container's new pid namespace, which `enter` has created: first init, and then the
    command. `sandbox` is the task's, as the container sees it, and `user_id` is the command's.
    """

    def __init__(self, stop_signal: int, sandbox: str = "", user_id: int | None = None) -> None:
        self._user_id = user_id
        self._sandbox = sandbox
        self._stop_signal = stop_signal
        self._waiters_end, self._inits_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._waiters_end.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        #: For each stream that is a pipe, the other end of its `redirections`.
        self._to_waiter: dict[int, socket.socket] = {}

    def _make_pipe(self, stream: int) -> OutputPipe:
        reader, writer = os.pipe()
        self._to_waiter[stream], waiters_end = socket.socketpair()
        return OutputPipe(stream, reader, writer, waiters_end.detach())

    def redirect(self, file: int, stream: int) -> None:
        """In the command: send the further output of a stream to `file`, once. Raises OSError."""
        if stream not in self._to_waiter:
            os.dup2(file, stream)
            return

        with self._to_waiter[stream] as waiter:
            waiter.sendmsg([b"f"], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, DESCRIPTOR.pack(file))])
            waiter.recv(1)

    def become_init(self, launcher: int, *, pipes_output: bool) -> None:
        """Return in the new process 1. The caller stays behind as the waiter and never returns."""
        signal.pthread_sigmask(signal.SIG_BLOCK, (*PASSED_ON, signal.SIGCHLD))
        with step("fork into the pid namespace"):
            pipes = [self._make_pipe(stream) for stream in (1, 2) if pipes_output]
            init = os.fork()
        if init:
            self._wait(init, launcher, pipes)

        for pipe in pipes:
            os.fchmod(pipe.writer, 0o666)  # every user of the image may open /dev/stdout
            os.dup2(pipe.writer, pipe.stream)
            os.close(pipe.reader)
            os.close(pipe.writer)
            os.close(pipe.redirections)

        self._waiters_end.close()
        self._follow_waiter()
        signal.pthread_sigmask(signal.SIG_SETMASK, ())

    def _follow_waiter(self) -> None:
        die_with_waiter()
        poll = select.poll()
        poll.register(self._inits_end, 0)
        if poll.poll(0):
            os._exit(FAILED)  # the waiter has already died, so no parent-death signal will arrive

    def become_command(self, confine_init: Callable[[], None]) -> None:
        """Return in a new process that leads a session of its own. The caller stays behind as init, confines itself by
        `confine_init` and never returns."""
        with step("fork in the pid namespace"):
            command = os.fork()
        if command:
            self._reap(command, confine_init)
        self.announce_command()

    def announce_command(self) -> None:
        """Make this process the command: the waiter forwards signals to it, and it leads a session of its own."""
        self._inits_end.send(_HERE)  # carries our pid, as seen from the waiter's namespace
        self._inits_end.close()
        os.setsid()

    def _reap(self, command: int, confine_init: Callable[[], None]) -> NoReturn:
        try:
            signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGTERM,))  # stays pending instead of being dropped
            if self._user_id is not None:  # the sandbox, in which init may leave a warning, is that user's
                linux_calls.syscall(_SYS_SETFSUID, self._user_id)
                self._follow_waiter()  # the change has cancelled that
            os.chdir("/")
            _drop_privileges("mesos-init", [self._inits_end.fileno()])
            confine_init()
            run_init(command, self._inits_end.fileno(), self._sandbox)
        finally:
            os._exit(FAILED)

    def _wait(self, init: int, launcher: int, pipes: Sequence[OutputPipe]) -> NoReturn:
        try:
            self._inits_end.close()
            if pipes:  # root's writes could fill the blocks that a file system reserves for it
                os.seteuid(os.fstat(pipes[0].stream).st_uid)
            else:
                os.chdir("/")
            of_pipes = [descriptor for pipe in pipes for descriptor in pipe]
            _drop_privileges("mesos-waiter", [self._waiters_end.fileno(), *of_pipes])
            run_waiter(init, self._waiters_end.fileno(), self._command(), launcher, self._stop_signal, pipes)
        finally:
            os._exit(FAILED)

    def _command(self) -> int:
        """Wait for the command to start and return its pidfd; -1 if the setup failed or the command has ended."""
        told, ancillary, _, _ = self._waiters_end.recvmsg(64, socket.CMSG_SPACE(_CREDENTIALS.size), socket.MSG_PEEK)
        if told == _HERE:  # otherwise nothing, or a status, which stays for `run_waiter`
            self._waiters_end.recv(64)
            for _, kind, data in ancillary:
                if kind == socket.SCM_CREDENTIALS:
                    with contextlib.suppress(OSError):
                        return pidfd_open(_CREDENTIALS.unpack(data)[0])
        return -1


def die_with_waiter() -> None:
    """In process 1: have the kernel kill this process, and so its namespace, when the waiter dies."""
    linux_calls.prctl(linux_calls.PR_SET_PDEATHSIG, signal.SIGKILL)


def _drop_privileges(name: str, kept: Sequence[int]) -> None:
    """Close all descriptors except `kept`, drop all privileges except CAP_KILL, and prevent tracing by the command."""
    nothing = os.open("/dev/null", os.O_RDWR)
    for descriptor in range(3):
        if descriptor not in kept:
            os.dup2(nothing, descriptor)
    close_all_but(*kept)
    linux_calls.set_name(name)
    linux_calls.prctl(linux_calls.PR_SET_DUMPABLE, 0)
    linux_calls.prctl(linux_calls.PR_SET_NO_NEW_PRIVS, 1)
    try:
        linux_calls.set_capabilities(_CAP_KILL, _CAP_KILL, 0)
    except PermissionError:  # the process had no capabilities
        linux_calls.set_capabilities(0, 0, 0)


def close_all_but(*kept: int) -> None:
    """Close all descriptors except the standard streams and `kept`."""
    first = 3
    for descriptor in sorted(kept):
        if descriptor >= first:
            os.closerange(first, descriptor)
            first = descriptor + 1
    close_from(first)


def close_from(first: int) -> None:
    """Close the descriptor `first` and all higher ones."""
    try:  # conda's Python would try each number
        linux_calls.syscall(linux_calls.SYS_CLOSE_RANGE, first, _MAX_DESCRIPTORS, 0)
    except OSError:  # before Linux 5.9
        os.closerange(first, _MAX_DESCRIPTORS)
