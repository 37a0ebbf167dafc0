"""The supervisor of one exec session: a process that starts the command, and kills the command's descendants when the
command, the task or the agent ends.

If the session keeps what has detached, only the task's end kills. A cgroup or a pid namespace sees to that by itself.
Without either, the supervisor stays as the **keeper** of those processes, and needs no agent for that. It also stays
while they hold the session's output pipes, and discards what they write, since a closed pipe would kill them.

It inherits the command's standard streams and three descriptors: a file with the plan (JSON, made by target.py), a
pidfd of the task, and a packet socket to the agent. It sends one packet with the start's error (`""`: started) and one
with the wait status or CUT_SHORT, both JSON; each byte that it receives is a signal for the command. Standard library
only.

A session that keeps what has detached, and has no terminal, passes three more: a pipe that the agent closes when it has
done reading, and the read ends of the output pipes.
"""

# Each session pays for these imports, so pathlib is left out.
# ruff: noqa: PTH103, PTH116
import contextlib
import json
import os
import select
import signal
import sys
import time
from typing import Any, NoReturn

from mesos_actor.isolation.confinement import privileges
from mesos_actor.isolation.confinement.terminal import take_control
from mesos_actor.isolation.launcher.cgroup_members import write_file
from mesos_actor.isolation.launcher.execute import execute
from mesos_actor.isolation.launcher.process_tree import (
    children_of,
    descendants_of,
    kill_descendants,
    reap_child,
    signal_if_same,
    signal_session,
    stat_of,
)
from mesos_actor.isolation.launcher.program import UMASK
from mesos_actor.isolation.launcher.spawn import (
    DEFAULT_PATH,
    OOM_SCORE_FILE,
    bind_to_processors,
    drop_oom_protection,
    enter_cgroup,
    resolve,
)
from mesos_actor.isolation.spawn_errors import SpawnError, error_text, step
from mesos_actor.runtime.system.portable_calls import pidfd_open
from mesos_actor.runtime.system.syscalls import (
    CLONE_NEWPID,
    CLONE_NEWUSER,
    PR_SET_DUMPABLE,
    PR_SET_PDEATHSIG,
    prctl,
    setns,
)

PR_SET_CHILD_SUBREAPER = 36
"""The prctl(2) option that makes a process the parent of its orphaned descendants."""
MAX_ERROR_BYTES = 1_000
"""The longest error text that is reported for a failed start."""
REAP_INTERVAL_MS = 1_000
"""The interval at which exited children are reaped."""
DISCARD_BYTES = 1 << 20
"""The most late output that one read discards."""
DISCARD_PAUSE_S = 0.01
"""The pause after such a read. The supervisor is outside the task's limits, so a flood must not keep it busy."""
CUT_SHORT = "the task has ended"
"""The text that replaces the wait status if the session keeps what has detached, and the task's end has ended the
command.
"""
SAME_KILL_MS = 200
"""How long after a killed command the task's end still counts as the cause. The processes of a container are killed one
after another, so the task may outlive the command by a moment.
"""
NOT_EXECUTABLE = 126
"""A shell's exit status for a program that cannot be executed."""
NOT_FOUND = 127
"""A shell's exit status for a program that does not exist."""


def main(plan_file: int, task: int, agent: int, *late_output: int) -> None:
    """Run the session to its end."""
    for descriptor in (task, agent, *late_output):
        os.set_inheritable(descriptor, False)
    with os.fdopen(plan_file) as file:
        plan = json.load(file)
    prctl(PR_SET_CHILD_SUBREAPER, 1)
    prctl(PR_SET_PDEATHSIG, signal.SIGCONT)  # a stopped supervisor would miss the agent's death
    # A signal to all of the agent's processes must not end the supervisor before it has killed the command.
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    errors, report = os.pipe()
    command = os.fork()
    if command == 0:
        for descriptor in (agent, *late_output):
            os.close(descriptor)
        _become_command(plan, task, report)
    for descriptor in (report, 0, 1, 2):
        os.close(descriptor)
    is_left_to_container = False
    try:
        if plan["namespaces"] & CLONE_NEWPID:
            os.waitpid(command, 0)
            command = next(iter(children_of(os.getpid())), 0)
        error = os.read(errors, MAX_ERROR_BYTES).decode(errors="replace")
        os.write(agent, json.dumps(error if error or command else "killed while entering the container").encode())
        status = _wait(command, task, agent) if command else None
        if command and plan.get("keeps_detached"):
            if status is None:
                _hang_up(command)
            _report(agent, CUT_SHORT if is_cut_short(status, task, plan["command_pid"]) else status)
            is_left_to_container = bool(plan["cgroup"] or plan["namespaces"] & CLONE_NEWPID)
            if late_output:
                _discard_late_output(task, *late_output)
            if not is_left_to_container:
                _keep(task)
            return
    finally:
        if not is_left_to_container:
            _kill_descendants()
            if command and plan["namespaces"] & CLONE_NEWPID:
                _kill_orphans(plan["pid"], command)
    _report(agent, status)


def is_cut_short(wait_status: int | None, task: int, task_pid: int) -> bool:
    """Whether a command has failed or is unfinished (None), and the process with the pidfd `task` has ended."""
    if wait_status == 0:
        return False

    # A shell passes the signal N that has ended its child on as 128 + N.
    is_killed = wait_status is not None and (os.WIFSIGNALED(wait_status) or os.WEXITSTATUS(wait_status) > 128)
    poll = select.poll()
    poll.register(task, select.POLLIN)
    if poll.poll(SAME_KILL_MS if is_killed else 0):
        return True
    stat = stat_of(task_pid)
    return is_killed and (stat is None or stat.is_exiting)  # freeing a large memory takes seconds


def _report(agent: int, status: int | str | None) -> None:
    with contextlib.suppress(ConnectionError):  # the agent has closed the session
        os.write(agent, json.dumps(signal.SIGKILL if status is None else status).encode())


def _hang_up(command: int) -> None:
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(command, signal.SIGHUP)
        os.killpg(command, signal.SIGCONT)


def _discard_late_output(task: int, agent_reads: int, *pipes: int) -> None:
    """Empty the pipes once the agent has closed `agent_reads`, until they have no writers or the task ends."""
    open_pipes = set(pipes)
    poll = select.poll()
    for descriptor in (task, agent_reads):
        poll.register(descriptor, select.POLLIN)
    for pipe in pipes:
        poll.register(pipe, 0)

    while open_pipes:
        ready = dict(poll.poll(REAP_INTERVAL_MS))
        if task in ready:
            return
        with contextlib.suppress(ChildProcessError):
            while reap_child()[0]:
                pass

        for pipe in open_pipes & ready.keys():
            if ready[pipe] & select.POLLHUP:
                poll.unregister(pipe)
                open_pipes.remove(pipe)
            else:
                with contextlib.suppress(BlockingIOError):  # the task can open the pipe, and read it too
                    os.read(pipe, DISCARD_BYTES)
                time.sleep(DISCARD_PAUSE_S)
        if agent_reads in ready:
            poll.unregister(agent_reads)
            for pipe in open_pipes:
                poll.register(pipe, select.POLLIN)


def _keep(task: int) -> None:
    """Reap the detached processes, until none is left or the task ends."""
    poll = select.poll()
    poll.register(task, select.POLLIN)
    with contextlib.suppress(ChildProcessError):
        while not poll.poll(0 if reap_child()[0] else REAP_INTERVAL_MS):
            pass


def _become_command(plan: dict[str, Any], task: int, report: int) -> NoReturn:
    try:
        _confine(plan, task)
        # Only a child enters the pid namespace, so the task never sees a process with more privileges than its own.
        if plan["namespaces"] & CLONE_NEWPID and os.fork():
            os._exit(0)
        os.setsid()
        if plan["terminal"]:
            take_control()
        for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        os.umask(UMASK)
        if plan["nested_sandbox"]:
            _enter_nested_sandbox(plan["nested_sandbox"])
        else:
            os.chdir(plan["cwd"])
        if directory := plan.get("asked_cwd"):
            with step(f"enter the directory {directory!r}"):
                os.chdir(directory)
        os.umask(plan["umask"])  # only now, so that the agent can read a nested sandbox
        _execute(plan)
    except (SpawnError, OSError, ValueError) as error:
        os.write(report, str(error).encode(errors="replace")[:MAX_ERROR_BYTES])
    finally:
        os._exit(127)


def _execute(plan: dict[str, Any]) -> NoReturn:
    """For `exec` and ssh, a program that cannot be started ends as in a shell. Otherwise raises SpawnError, OSError."""
    program = plan["argv"][0]
    try:
        execute(resolve(program, plan["env"]["PATH"] or DEFAULT_PATH), plan["argv"], plan["env"])
    except (SpawnError, OSError) as error:
        if not plan.get("keeps_detached"):
            raise
        text = str(error) if isinstance(error, SpawnError) else f"cannot execute {program!r}: {error_text(error)}"
        os.write(2, f"mesos-actor: {text:.{MAX_ERROR_BYTES}}\n".encode(errors="replace"))
        is_missing = isinstance(error, FileNotFoundError) or text.startswith("no such program")
        os._exit(NOT_FOUND if is_missing else NOT_EXECUTABLE)


def _confine(plan: dict[str, Any], task: int) -> None:
    if plan.get("oom_score_adj"):
        write_file(OOM_SCORE_FILE, b"%d" % plan["oom_score_adj"])
    else:
        drop_oom_protection()
    if plan["cgroup"]:
        enter_cgroup(plan["cgroup"])
    bind_to_processors(plan.get("processors", ()))

    # As for the task, a team's user namespace comes last, and `user` has the host's ids.
    joined_last = CLONE_NEWUSER if plan.get("has_id_mapping") else 0
    if plan["user"] and (joined_last or not plan["namespaces"] & CLONE_NEWUSER):
        for descriptor in range(3):
            os.fchown(descriptor, *plan["user"][:2])  # lets the user open /dev/stdin and the like
    if plan["namespaces"] and not plan["terminal"]:
        for descriptor in range(3):
            os.fchmod(descriptor, 0o666)  # for the image's other users; unlike a terminal, a pipe has no path
    if plan["namespaces"]:
        _join(task, plan["command_pid"], plan["namespaces"], joined_last)

    fields = plan | {"seccomp": bytes.fromhex(plan.get("seccomp", ""))}
    privileges.reduce(fields, task if joined_last else None)


def _join(task: int, pid: int, namespaces: int, postponed: int) -> None:
    """Join the namespaces of the process with the pidfd `task` and this pid, except those in `postponed`. Raises
    SpawnError or OSError."""
    own = os.stat("/proc/self/ns/user")
    theirs = os.open(f"/proc/{pid}/ns", os.O_PATH | os.O_DIRECTORY)
    root = os.open(f"/proc/{pid}/root", os.O_PATH | os.O_DIRECTORY)
    shares_root = os.path.samestat(os.fstat(root), os.stat("/"))
    try:
        prctl(PR_SET_DUMPABLE, 0)  # a task that is root in the user namespace could otherwise trace this process
        sys.meta_path.clear()  # from here on, an import would load the container's files
        setns(task, namespaces & ~postponed)
        # In a user namespace made since the plan, the task controls the mounts, which set-user-ID programs trust.
        if not namespaces & CLONE_NEWUSER and not os.path.samestat(own, os.stat("user", dir_fd=theirs)):
            raise SpawnError("spawn", "the task's command has moved to another user namespace")
        if shares_root and not os.path.samestat(os.fstat(root), os.stat("/")):
            os.fchdir(root)  # the agent and the task run in a chroot, which setns has left
            os.chroot(".")
    finally:
        os.close(root)
        os.close(theirs)


def _enter_nested_sandbox(path: str) -> None:
    """Runs with the task's user and root, so a link in the sandbox leads nowhere that the task cannot reach."""
    os.makedirs(path, exist_ok=True)
    os.chdir(path)
    for descriptor, name in ((1, "stdout"), (2, "stderr")):
        os.dup2(
            os.open(name, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW | os.O_NONBLOCK, 0o644), descriptor
        )


def _wait(command: int, task: int, agent: int) -> int | None:
    """Return the command's wait status, or None if the task or the agent ends first."""
    poll = select.poll()
    for descriptor in (pidfd_open(command), task, agent):
        poll.register(descriptor, select.POLLIN)
    while True:
        ready = dict(poll.poll(REAP_INTERVAL_MS))
        while (reaped := reap_child())[0]:
            if reaped[0] == command:
                return reaped[1]
        if task in ready:
            return None
        if agent in ready:
            try:
                number = os.read(agent, 1)  # signals that were sent before a hang-up come first
            except ConnectionResetError:
                continue  # the agent has left our packet unread; its signals follow
            if not number:
                return None
            os.killpg(command, number[0])
            if number[0] == signal.SIGKILL:  # `timeout` and a shell's jobs have process groups of their own
                signal_session(command, signal.SIGKILL)


def _kill_descendants() -> None:
    """Kill all descendants. Orphans become children of this subreaper, so no descendant is left once it has no
    children.
    """
    with contextlib.suppress(ChildProcessError):
        while True:
            kill_descendants(os.getpid())
            os.wait()
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass  # one scan for each child would take quadratic time


def _kill_orphans(container: int, session: int) -> None:
    """Kill the session's orphans in a pid namespace. They become children of its init, and only their session id
    distinguishes them from the task's.
    """
    for pid in descendants_of(container):
        if (stat := stat_of(pid)) is not None and stat.session == session:
            signal_if_same(pid, stat, signal.SIGKILL)
