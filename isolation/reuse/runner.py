"""The confined process of a reused container, which spawns its commands. It can import nothing once it is confined."""

import array
import contextlib
import ctypes
import os
import signal
import socket
from collections.abc import Callable, Iterator

from mesos_actor.isolation.confinement import entry
from mesos_actor.isolation.confinement.namespaces import close_all_but
from mesos_actor.isolation.launcher import shortcut, spawn
from mesos_actor.isolation.launcher.cgroup_members import UNSHARE_CAPABILITY
from mesos_actor.isolation.launcher.limits import get_limit, set_limit
from mesos_actor.isolation.launcher.output_files import redirect
from mesos_actor.isolation.launcher.program import UMASK, Program, limit_number
from mesos_actor.isolation.launcher.wire import pack
from mesos_actor.isolation.reuse import shared_view
from mesos_actor.isolation.reuse.forking import end_with_parent, refusing
from mesos_actor.isolation.reuse.init import Init
from mesos_actor.isolation.reuse.output_pipes import RunnerPipes
from mesos_actor.isolation.reuse.terms import (
    EXITED,
    MAX_REQUEST_BYTES,
    RUNNER_NAME,
    STARTED,
    has_mount_namespace,
    has_pid_namespace,
    unpack_request,
)
from mesos_actor.isolation.reuse.traces import Traces
from mesos_actor.runtime.system import syscalls as linux_calls
from mesos_actor.runtime.system.memory_use import RUSAGE_BLOCK_BYTES
from mesos_actor.runtime.system.portable_calls import spawn_in_session

_RUSAGE_WORDS = 18
_WITHOUT_REAPING = os.WEXITED | os.WNOWAIT


def serve(first: Program, parked: str, launcher: socket.socket, keeper: socket.socket) -> None:
    """Make the container of `first`, and run the keeper's requests until one leaves a trace."""
    with refusing(launcher):
        pipes = RunnerPipes()
        init = Init(pipes) if has_pid_namespace(first) else None
        _confine(first, parked, init)
        close_all_but(launcher.fileno(), keeper.fileno(), *pipes.descriptors, *([init.descriptor] if init else ()))
        keeper.send(b".")
        _, message_queues = _receive(keeper)
        traces = Traces(first.confine, message_queues)

    pid = 0
    while True:
        is_first = not pid
        with refusing(launcher):
            request, streams = _receive(keeper)
            if pid:
                os.waitpid(pid, 0)
            program = unpack_request(request)
            with _limits_of(program):
                pid = _start_on_processors(program, streams, init, pipes)

        if init is not None:
            _follow_as_init(pid, init, pipes, traces, launcher, keeper)
        elif not _follow(pid, program, pipes, traces, launcher, keeper, is_first=is_first):
            return
        if has_mount_namespace(first):
            with refusing(launcher):  # the next request may be on its way
                keeper.send(b".")


def _follow(
    pid: int,
    program: Program,
    pipes: RunnerPipes,
    traces: Traces,
    launcher: socket.socket,
    keeper: socket.socket,
    *,
    is_first: bool,
) -> bool:
    """Report a command's start and its exit. Returns False instead of the latter if the container must end."""
    parent = os.getppid()
    if pipes.are_in_use:  # the task must outlive the launcher, and cannot write without us
        linux_calls.prctl(linux_calls.PR_SET_PDEATHSIG, 0)
    with contextlib.suppress(ConnectionError):  # the next launcher adopts the task
        socket.send_fds(launcher, [pack([STARTED, pid])], [pipes.escrow.fileno()] if is_first else [])
    _release_sandbox()
    is_outside_cgroup = not program.cgroup or _ask_for_release(keeper)

    result = _await_exit(pid, pipes.await_child if pipes.are_in_use else None)
    if not is_outside_cgroup or traces.exist():
        pipes.leave_to_child(program.cwd)
        return False

    loss = ""
    if pipes.are_in_use:
        loss = pipes.finish()
        end_with_parent(parent)
    launcher.send(pack([EXITED, *result, *([loss] if loss else ())]))
    return True


def _follow_as_init(
    pid: int,
    init: Init,
    pipes: RunnerPipes,
    traces: Traces,
    launcher: socket.socket,
    keeper: socket.socket,
) -> None:
    """Like `_follow`, but ends the container itself."""
    with contextlib.suppress(ConnectionError):  # the next launcher adopts the task
        launcher.send(pack([STARTED, init.waiter_pid]))
    _release_sandbox()

    result = _await_exit(pid, lambda: init.await_child(pid))
    with contextlib.suppress(OSError):  # the launcher has died, or the task has lowered our limits
        if not traces.exist():
            loss = pipes.finish()
            if _ask_for_release(keeper):
                launcher.send(pack([EXITED, *result, *([loss] if loss else ())]))
                return
    init.end(pid)


def _confine(program: Program, parked: str, init: Init | None) -> None:
    parent = os.getppid()
    if init is not None:
        linux_calls.prctl(linux_calls.PR_SET_PDEATHSIG, 0)  # this process becomes the waiter
        parent = 0  # which is outside the runner's pid namespace
    shared_view.enter(program, parked, init)

    end_with_parent(parent)  # a change of user has cancelled it
    linux_calls.prctl(linux_calls.PR_SET_CHILD_SUBREAPER, 1)
    linux_calls.set_name(RUNNER_NAME)


def _receive(keeper: socket.socket) -> tuple[bytes, list[int]]:
    """Return a message and its descriptors, which close on exec. `socket.recv_fds` would ignore that flag."""
    descriptors = array.array("i")
    space_bytes = socket.CMSG_SPACE(2 * descriptors.itemsize)
    data, ancillary, _, _ = keeper.recvmsg(MAX_REQUEST_BYTES, space_bytes, socket.MSG_CMSG_CLOEXEC)
    if not data:
        raise ConnectionError("the keeper has ended")

    for _, _, numbers in ancillary:
        descriptors.frombytes(numbers)
    return data, list(descriptors)


@contextlib.contextmanager
def _limits_of(program: Program) -> Iterator[None]:
    """Have the program's limits during the block, since posix_spawn cannot set any."""
    with contextlib.ExitStack() as undo:
        for name, limit in program.limits.items():
            undo.callback(set_limit, limit_number(name), get_limit(limit_number(name)))
            set_limit(limit_number(name), limit)
        yield


def _start_on_processors(program: Program, streams: list[int], init: Init | None, pipes: RunnerPipes) -> int:
    """Start the command with its CPU affinity. posix_spawn cannot set an affinity, so the command inherits one that the
    runner has for a moment.
    """
    if not program.processors:
        return _start(program, streams, init, pipes)

    own = os.sched_getaffinity(0)
    spawn.bind_to_processors(program.processors)
    try:
        return _start(program, streams, init, pipes)
    finally:
        spawn.bind_to_processors(own)


def _start(program: Program, streams: list[int], init: Init | None, pipes: RunnerPipes) -> int:
    os.umask(UMASK)  # the previous task may have had another
    for number, stream in zip((1, 2), streams, strict=True):
        os.dup2(stream, number)
        os.close(stream)

    if "cgroup" in program.confine.get("namespaces", ()):
        _enter_cgroup_namespace(program.confine.get("effective", 0))
    if "cwd" in program.confine:
        entry.change_directory_inside(program.confine["cwd"])
    else:
        spawn.change_directory(program.chdir or program.cwd)

    if program.shortcut is not None:
        with shortcut.prepare(program.shortcut, program.lease) as env:
            return spawn_in_session(program.shortcut.argv[0], program.shortcut.argv, env, [])

    file = spawn.resolve(program.argv[0], program.env.get("PATH") or spawn.DEFAULT_PATH)
    redirect(program.output_files, program.env, lease=program.lease)
    spawn.check_lease_for(file, program.lease)
    if program.output_capacity_bytes or program.confine.get("output_pipes"):
        pipes.sandbox = program.env.get("MESOS_SANDBOX", program.cwd)
        pipes.insert()
    if init is not None:
        init.prepare(program)
    os.umask(program.umask)

    # The command can change the flags of an open file, so each gets its own.
    actions = [(os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0)]
    return spawn.start_like_execvp(
        lambda file, argv: spawn_in_session(file, argv, program.env, actions), file, program.argv
    )


def _enter_cgroup_namespace(usual: int) -> None:
    """Make the task's cgroup, into which the keeper has moved us, the top. `usual` has the command's capabilities."""
    permitted = usual | UNSHARE_CAPABILITY
    linux_calls.set_capabilities(permitted, permitted, usual)
    linux_calls.unshare(linux_calls.CLONE_NEWCGROUP)
    linux_calls.set_capabilities(usual, permitted, usual)


def _release_sandbox() -> None:
    os.dup2(0, 1)
    os.dup2(0, 2)
    os.chdir("/")


def _ask_for_release(keeper: socket.socket) -> bool:
    """Have the keeper take us out of the task's cgroup, and take back an image's layer. Returns whether it has."""
    with contextlib.suppress(ConnectionError):
        keeper.send(b".")
        return bool(keeper.recv(1))
    return False


def _await_exit(command: int, await_child: Callable[[], None] | None) -> list[int]:
    """Reap orphans until `command` has exited, which stays unreaped. Returns its exit code and its usage.
    `await_child` does the runner's other work until a child can be waited for."""
    cpu_us = 0
    peak_bytes = 0
    file_io_bytes = 0
    while True:
        if await_child is not None:
            await_child()
        child = os.waitid(os.P_ALL, 0, _WITHOUT_REAPING)
        assert child is not None
        if child.si_code == os.CLD_TRAPPED:  # see process_tree.reap_child
            os.kill(child.si_pid, signal.SIGKILL)
            continue

        # Only the system call itself tells the usage of a child without reaping it.
        usage = (ctypes.c_long * _RUSAGE_WORDS)()
        options = _WITHOUT_REAPING if child.si_pid == command else os.WEXITED
        linux_calls.syscall(linux_calls.SYS_WAITID, os.P_PID, child.si_pid, 0, options, usage)
        user_s, user_us, system_s, system_us, peak_kib = usage[:5]
        cpu_us += (user_s + system_s) * 1_000_000 + user_us + system_us
        peak_bytes = max(peak_bytes, peak_kib << 10)
        read_blocks, written_blocks = usage[11:13]
        file_io_bytes += (read_blocks + written_blocks) * RUSAGE_BLOCK_BYTES

        if child.si_pid == command:
            code = child.si_status if child.si_code == os.CLD_EXITED else -child.si_status
            return [code, cpu_us, peak_bytes, file_io_bytes]
