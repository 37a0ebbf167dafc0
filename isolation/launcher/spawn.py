"""Starts one program, by forking the launcher. Short tasks avoid the fork by reuse/.

Only the child asks the name service, or touches a file system that may stop answering.
Standard library only: the launcher imports this.
"""

# ruff: noqa: PTH110, PTH116
import contextlib
import errno
import os
import signal
import socket
import stat
from collections.abc import Callable, Collection
from typing import Any, NoReturn

from mesos_actor.isolation.confinement.entry import enter
from mesos_actor.isolation.host_paths.passwd import find_user
from mesos_actor.isolation.launcher.cgroup_members import write_file
from mesos_actor.isolation.launcher.execute import execute, is_for_the_shell
from mesos_actor.isolation.launcher.lease import LEASE
from mesos_actor.isolation.launcher.limits import amount, get_limit, set_limit
from mesos_actor.isolation.launcher.output_files import redirect
from mesos_actor.isolation.launcher.output_note import add_warning
from mesos_actor.isolation.launcher.program import Program, Shortcut, limit_number
from mesos_actor.isolation.launcher.shortcut import prepare
from mesos_actor.isolation.spawn_errors import SpawnError, error_text, step

RESET_SIGNALS = [
    signal.SIGPIPE,
    signal.SIGXFSZ,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGHUP,
    signal.SIGTERM,
    signal.SIGCHLD,
]
"""Signals that Python or our parent may have set to be ignored, which exec would preserve."""

OUTPUT_FLAGS = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW
"""The flags with which the file of an output stream is opened."""
_MAX_SHEBANG_BYTES = 256
_FULL = (errno.ENOSPC, errno.EDQUOT)
_NOT_A_FILE = (errno.ELOOP, errno.EISDIR, errno.ENXIO)
OOM_SCORE_FILE = "/proc/self/oom_score_adj"
"""The file that adjusts this process's score for the OOM killer."""
DEFAULT_PATH = "/usr/local/bin:/usr/bin:/bin"
"""The search path for programs when the container has no PATH."""

type _Redirect = Callable[[int, int], object]


def resolve(name: str, path: str) -> str:
    """Look up `name` in the container's PATH, like execvp. A name with a slash is returned unchanged.

    Raises SpawnError that says what was found instead.
    """
    if "/" in name:
        return name
    if not name:
        raise SpawnError("spawn", "the command's program name is empty")
    refused = ""
    for directory in path.split(":"):
        candidate = f"{directory or '.'}/{name}"
        try:
            mode = os.stat(candidate).st_mode
        except OSError:
            continue
        if stat.S_ISREG(mode) and os.access(candidate, os.X_OK):
            return candidate
        refused = refused or candidate
    if refused:
        raise SpawnError("spawn", f"cannot execute {refused!r}: not an executable file")
    raise SpawnError("spawn", f"no such program: {name!r} is in no directory of PATH={path}")


def spawn(program: Program, stdin: int = -1, to_relay: int = -1) -> tuple[int, int]:
    """Start `program` in a session of its own. Changes our working directory. Raises SpawnError.

    `stdin` is the descriptor of its standard input, if it has `input`.
    `to_relay` is the socket of its relay, if it has `output_capacity_bytes`.
    Returns its pid, and a descriptor for `read_report`.
    """
    try:
        os.chdir(program.cwd)
    except (OSError, ValueError) as error:
        raise SpawnError("sandbox", f"cannot enter the sandbox {program.cwd!r}: {error_text(error)}") from None
    path = program.env.get("PATH") or DEFAULT_PATH

    # The child reports errors through a close-on-exec pipe.
    pipe: list[int] = []
    try:
        pipe += os.pipe2(os.O_CLOEXEC)
        pid = os.fork()
    except OSError as error:
        for descriptor in pipe:
            os.close(descriptor)
        raise SpawnError("spawn", f"cannot start a process: {error_text(error)}") from None
    reader, writer = pipe
    if pid == 0:
        _become(program, path, stdin, to_relay, writer)
    os.close(writer)
    return pid, reader


def start_like_execvp[Result](begin: Callable[[str, list[str]], Result], file: str, argv: list[str]) -> Result:
    """Call `begin(file, argv)`, and again with /bin/sh if that is a script without a shebang. Raises OSError."""
    try:
        return begin(file, argv)
    except OSError as error:
        if error.errno != errno.ENOEXEC or not is_for_the_shell(file):
            raise
    return begin("/bin/sh", ["/bin/sh", file, *argv[1:]])


def change_directory(path: str) -> None:
    """Enter the command's working directory. Raises SpawnError."""
    with step(f"enter the working directory {path!r} on this host"):
        os.chdir(path)


def _check_links(program: Program) -> None:
    """Raise SpawnError for a link that leads nowhere. A program would often take that for an empty data set."""
    for name, target in program.links:
        try:
            os.stat(target)
        except OSError as error:
            raise SpawnError(
                "spawn",
                f"the link {os.fsdecode(name)!r} leads to {os.fsdecode(target)!r}, which the task cannot reach on this "
                f"host ({error.strerror}); to send the target along, make the link relative with `ln -sr`, or else "
                "have git ignore the link",
            ) from None


def _exec_error(error: OSError | ValueError, file: str) -> SpawnError:
    """Say why `file` could not be executed."""
    number = error.errno if isinstance(error, OSError) else None
    if number == errno.ENOEXEC:
        return SpawnError(
            "spawn",
            f"cannot execute {file!r}: it, or the interpreter that it names, is for another processor than this host's "
            f"{os.uname().machine}",
        )
    if number == errno.E2BIG:
        return SpawnError("spawn", f"cannot execute {file!r}: the arguments and the environment are too long")
    if number == errno.ENOENT:
        if os.path.exists(file):
            return SpawnError("spawn", f"cannot execute {file!r}: the interpreter that it names does not exist")
        return SpawnError("spawn", f"no such program: {file!r}")
    return SpawnError("spawn", f"cannot execute {file!r}: {error_text(error)}")


def _raised(program: Program) -> str:
    """Describe the hard limits above ours, for an error message. Raising them needs privileges; nofile has a
    maximum."""
    found = []
    for name, (_, hard) in program.limits.items():
        most = get_limit(limit_number(name))[1]
        if amount(hard) > amount(most):
            found.append(f"{name} to {hard} (ours is {most})")
    return ", ".join(found)


def identity_of(program: Program) -> tuple[int, int, str] | None:
    """The user id, group id and name of the program's user; None for our own. May block for any time, so call it only
    in a child of the launcher. Raises SpawnError."""
    if not program.user or program.user == str(os.geteuid()):
        return None

    identity = _user(program.user)
    if identity[0] == os.geteuid():
        return None
    if os.geteuid() != 0:
        raise SpawnError("spawn", f"user: only an agent run by root can start a command as {program.user!r}")
    return identity


def _user(user: str) -> tuple[int, int, str]:
    """Numeric user and group, and the name, of a user given by name or number. Raises SpawnError."""
    entry = find_user(user)
    if entry is None:
        raise SpawnError("spawn", f"user: there is no user {user!r} on this host")
    return entry.pw_uid, entry.pw_gid, entry.pw_name


def read_report(report: int) -> SpawnError | None:
    """Wait until a forked child has executed its program or has failed, and close `report`. Returns the failure, after
    which the child exits. The wait has no bound: the task's limits apply already, and its user can stop the child."""
    with os.fdopen(report, "rb", buffering=0) as pipe:
        reason, _, text = pipe.read(4096).decode(errors="replace").partition("\0")
    return SpawnError(reason, text) if reason else None


def close_descriptors(*kept: int) -> None:
    """Close all descriptors but the standard streams and `kept`."""
    for descriptor in map(int, os.listdir("/proc/self/fd")):  # noqa: PTH208
        if descriptor > 2 and descriptor not in kept:
            with contextlib.suppress(OSError):  # the listing's own descriptor is closed already
                os.close(descriptor)


def _give_streams_to_user(fields: dict[str, Any], identity: tuple[int, int, str] | None) -> dict[str, Any]:
    """Return `Program.confine` with the user, who changes last, because mounting needs privileges."""
    if identity is not None:
        groups = os.getgrouplist(identity[2], identity[1])
        fields = {"user": [identity[0], identity[1], groups], **fields}
    user = fields.get("user")
    if user is not None and os.geteuid() == 0 and not fields.get("uid_map"):
        for descriptor in (0, 1, 2):
            if stat.S_ISFIFO(os.fstat(descriptor).st_mode) or descriptor:
                os.fchown(descriptor, user[0], user[1])
    return fields


def _open_output(program: Program, name: str) -> int:
    """Open the file of an output stream in the sandbox, which is the working directory. Raises SpawnError."""
    try:
        if not program.confine:
            return os.open(name, OUTPUT_FLAGS, 0o644)

        # The file is opened with our rights and given away, so it must not be a link to another file.
        with contextlib.suppress(FileNotFoundError):
            os.unlink(name)  # noqa: PTH108
        return os.open(name, OUTPUT_FLAGS | os.O_EXCL, 0o644)
    except OSError as error:
        place = f"{name} in {program.cwd}"
        if error.errno in _FULL:
            raise SpawnError("full", f"no space for {place}: {error_text(error)}") from None
        if error.errno in _NOT_A_FILE:
            raise SpawnError("sandbox", f"{place} is not a regular file") from None
        raise SpawnError("sandbox", f"cannot create {place}: {error_text(error)}") from None


def _pipe_output(to_relay: int) -> _Redirect:
    """Replace standard output and error by pipes. The relay gets each pipe with its file. Returns the
    function that gives the relay another file for a stream. It begins to copy when the exec closes its socket."""
    with step("connect the task's output to its relay"):
        relay = socket.socket(fileno=to_relay)
        descriptors = []
        for stream in (1, 2):
            reader, writer = os.pipe()
            os.set_blocking(reader, False)
            os.fchmod(writer, 0o666)  # every user of the container may open /dev/stdout
            descriptors += [reader, os.dup(stream)]
            os.dup2(writer, stream)
            os.close(writer)

        socket.send_fds(relay, [b"f"], descriptors)
        for descriptor in descriptors:
            os.close(descriptor)
    return lambda file, stream: socket.send_fds(relay, [bytes([stream])], [file])


def enter_cgroup(path: str, pid: int = 0) -> None:
    """Move this process, or `pid`, into the cgroup, before any of the command's code runs. Raises SpawnError."""
    with step(f"enter the cgroup by {path}"):
        write_file(path, b"%d" % pid)


def drop_oom_protection() -> None:
    """Give up a negative oom_score_adj that this process has inherited from the agent, so that the kernel kills tasks
    first when the host runs out of memory. Raises SpawnError."""
    with step("reset oom_score_adj"), open(OOM_SCORE_FILE, "rb", buffering=0) as score:
        if score.read(1) == b"-":
            write_file(OOM_SCORE_FILE, b"0")


def _begin_entering_cgroup(program: Program) -> Callable[[], object]:
    """Enter the program's cgroup, or return the function that does so after the mounts: locking them takes a second
    process, which a limit of one would refuse. Helpers that stay must start in the cgroup. Raises SpawnError."""
    confine = program.confine
    if not program.cgroup:
        return lambda: None
    if "hidden" not in confine or confine.get("terminal") or "pid" in confine["namespaces"]:
        enter_cgroup(program.cgroup)
        return lambda: None

    what = f"enter the cgroup by {program.cgroup}"
    with step(what):
        members = os.open(program.cgroup, os.O_WRONLY)

    def finish() -> None:
        with step(what):
            os.write(members, b"0")
            os.close(members)

    return finish


def bind_to_processors(processors: Collection[int]) -> None:
    """Set this process's CPU affinity, unless `processors` is empty. Call it after entering a cgroup, because that
    resets the affinity before Linux 6.2. Raises OSError."""
    if not processors:
        return

    try:
        os.sched_setaffinity(0, processors)
    except OSError as error:
        # Another task has pinned all of them since they were chosen. The cgroup's processors are the next best.
        if error.errno != errno.EINVAL:
            raise


def _limit(program: Program) -> None:
    """Set the resource limits of this process. Raises SpawnError."""
    try:
        for name, limit in program.limits.items():
            set_limit(limit_number(name), limit)
    except (OSError, ValueError) as error:
        raised = _raised(program) or str(program.limits)
        raise SpawnError("spawn", f"cannot set the resource limits {raised}: {error_text(error)}") from None


def _execute_shortcut(shortcut: Shortcut | None, lease: int) -> None:
    """Execute the shortcut. Returns only if the task's own command must run, which meets the same error and
    reports it.
    """
    if shortcut is not None:
        with contextlib.suppress(OSError, ValueError), prepare(shortcut, lease) as env:
            os.execve(shortcut.argv[0], shortcut.argv, env)


def _seems_executable(file: str) -> bool:
    """Whether we may execute the file, and the interpreter that it names."""
    if not os.access(file, os.X_OK) or not stat.S_ISREG(os.stat(file).st_mode):
        return False
    if not os.access(file, os.R_OK):  # a binary need not be readable
        return True

    with open(file, "rb") as start:
        line = start.readline(_MAX_SHEBANG_BYTES)
    if not line.startswith(b"#!"):
        return True

    # For the kernel, a carriage return is part of the name.
    interpreter, _, _ = line[2:].replace(b"\t", b" ").strip(b" \n").partition(b" ")
    return os.access(interpreter, os.X_OK)


def check_lease_for(file: str, lease: int) -> None:
    """Raise SpawnError unless `file` may still be executed once its file system has answered."""
    if lease:
        with contextlib.suppress(OSError, ValueError):  # the exec meets the same error, and reports it
            _seems_executable(file)
        LEASE.check(lease)


def _execute_wrapper(program: Program, file: str) -> None:
    """Execute the program's wrapper. Returns if the program must start directly. That includes a program that cannot
    start, since only we can fail the launch.
    """
    if not program.wrapper or not _seems_executable(file):
        return

    script = program.wrapper[-1]
    try:
        os.close(os.open(script, os.O_RDONLY))
        os.execve(program.wrapper[0], [*program.wrapper, file, *program.argv], program.env)
    except OSError as error:
        cause = f"cannot run {script} by {program.wrapper[0]}: {error_text(error)}"
        advice = "install both where the task's user can read them"
        _warn(program, f"this rank is offered no MPI: {cause}; {advice}")


def _warn(program: Program, text: str) -> None:
    try:
        add_warning(program.cwd, text)
    except OSError:  # better among the task's errors than lost
        os.write(2, os.fsencode(f"mesos-actor: {text}\n"))


def _become(program: Program, path: str, stdin: int, to_relay: int, writer: int) -> NoReturn:
    """The forked child: everything up to the exec. This plain path must carry out every field of `program`."""
    try:
        os.setsid()
        signal.set_wakeup_fd(-1)
        close_descriptors(writer, stdin, to_relay)  # a slow child must not hold the lock, or another task's input
        drop_oom_protection()
        identity = identity_of(program)
        finish_entering = _begin_entering_cgroup(program)
        for number in RESET_SIGNALS:
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        own = os.geteuid()
        if program.confine and stdin >= 0:
            os.fchmod(stdin, 0o644)  # every user of the container may open /dev/stdin
        if identity is not None and not program.confine:
            if stdin >= 0:
                os.fchown(stdin, identity[0], identity[1])  # needed to open /dev/stdin
            os.initgroups(identity[2], identity[1])
            os.setresgid(identity[1], identity[1], identity[1])
            os.seteuid(identity[0])  # the task's user must own the streams
        os.dup2(os.open("/dev/null", os.O_RDONLY) if stdin < 0 else stdin, 0)
        os.dup2(_open_output(program, program.out), 1)
        os.dup2(_open_output(program, program.err), 2)
        os.seteuid(own)
        confine = _give_streams_to_user(program.confine, identity) if program.confine else {}
        redirect_relay = _pipe_output(to_relay) if to_relay >= 0 else None
        if redirect_relay and confine:  # a waiter that blocked on the relay's pipe would forward no signals
            confine = confine | {"output_pipes": False}
        _limit(program)  # after opening the streams (nofile may be low), but while root may still raise limits
        if identity is not None and not program.confine:
            os.setresuid(identity[0], identity[0], identity[0])
        sandbox = program.env.get("MESOS_SANDBOX", "")
        redirect_stream = enter(confine, finish_entering, sandbox=sandbox) if confine else os.dup2
        redirect_stream = redirect_relay or redirect_stream
        if program.chdir:
            change_directory(program.chdir)
        _check_links(program)
        file = resolve(program.argv[0], path)
        if program.output_files:
            redirect(program.output_files, program.env, redirect_stream, program.lease)
        os.umask(program.umask)
        bind_to_processors(program.processors)
        _execute_shortcut(program.shortcut, program.lease)
        check_lease_for(file, program.lease)
        _execute_wrapper(program, file)
        try:
            execute(file, program.argv, program.env)
        except (OSError, ValueError) as error:
            raise _exec_error(error, file) from None
    except SpawnError as error:
        told = f"{error.reason}\0{error.text}"
    except Exception as error:  # noqa: BLE001 - whatever it is, the parent must hear of it and this process must end
        told = f"spawn\0cannot start {program.argv[0]!r}: {error_text(error)}"
    os.write(writer, told.encode(errors="replace")[:4096])
    os._exit(127)
