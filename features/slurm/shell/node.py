"""The first process of a job on each of its nodes, like Slurm's slurmstepd. On the first node it runs the script and
ends as that does. Everywhere it passes signals to the steps, and lets them have their grace period."""

from __future__ import annotations

import json
import os
import re
import select
import signal
import sys
import time
from collections.abc import Mapping
from typing import Any

from ....isolation.portable_calls import pidfd_open, spawn_in_session
from ....protocol import environment
from ....protocol.errors import MesosActorError
from ..allocation import NODES, PACKED, Allocation
from . import sandbox
from .commands import write_commands
from .sandbox import FORWARDED, SHELL, STEPS

ATTEND_WITHIN_S = 60
"""A job of `srun` fails if that has not begun its step by then: it has died while the job waited."""
POLL_INTERVAL_S = 0.05
_IS_OUR_DEFAULT = re.compile(
    rf".*_NUM_THREADS|(LOCAL_)?(RANK|WORLD_SIZE)|MASTER_(ADDR|PORT)|PORTS?\d*|GLOO_SOCKET_IFNAME|{PACKED}"
).fullmatch
"""Tests for the variables that our tasks get, and Slurm's jobs do not."""
_USER_VARIABLES = ("HOME", "USER", "LOGNAME", "XDG_RUNTIME_DIR")


def enter_job(job: Allocation, passed: Mapping[str, Any]) -> dict[str, str]:
    """Change to the job's directory and umask, and return the script's environment. Raises MesosActorError."""
    task_env = {name: value for name, value in os.environ.items() if not _IS_OUR_DEFAULT(name)}

    # The submitter's TMPDIR may not exist on this host, and the job may run as another user.
    submitted_env = {name: value for name, value in passed["env"].items() if name != "TMPDIR" or os.path.isdir(value)}
    if task_env.get("USER") != job.request.user:
        submitted_env = {name: value for name, value in submitted_env.items() if name not in _USER_VARIABLES}

    directory = passed["directory"]
    try:
        os.chdir(directory)
    except OSError as error:
        where = f"couldn't chdir to {directory} on {job.nodes[job.node].name}: {error.strerror}"
        raise MesosActorError(f"{where}; submit from a directory that the hosts share, or give --chdir") from None
    os.umask(passed["umask"])

    # Lightning and JAX connect to the first node's name, so addresses replace names that do not resolve.
    if sum(job.request.layout) > 1 and not all(_resolves(node.name) for node in job.nodes):
        addresses = task_env.get(environment.GANG_HOSTS, task_env[environment.HOST_IP]).split(",")
        task_env["MASTER_ADDR"] = addresses[0]
        if len(set(addresses)) == len(job.nodes) > 1:
            nodes = [node._replace(name=address) for node, address in zip(job.nodes, addresses, strict=True)]
            job = job._replace(nodes=nodes)

    env = task_env | submitted_env | job.variables()
    env[NODES] = json.dumps(job.nodes)
    env["PWD"] = directory
    env["PATH"] = sandbox.with_commands(env["PATH"])
    return env


def _resolves(name: str) -> bool:
    import socket

    try:
        return bool(socket.getaddrinfo(name, None))
    except (OSError, UnicodeError):
        return False


def _start_script(job: Allocation) -> int:
    """Start the script in a session of its own, and return its pid. Our standard error becomes the script's."""
    passed = sandbox.unpack(os.environ[PACKED])
    script = f"{os.environ[environment.SANDBOX]}/{sandbox.SCRIPT}"
    env = enter_job(job, passed)
    if _uses_login_shell(script):
        env.setdefault("BASH_ENV", _write_bash_env())

    input_path, output_path, error_path = (job.file_name(pattern) for pattern in job.request.files)
    appends = job.request.variables.get("SLURM_OPEN_MODE") == "append"
    descriptors = {path: sandbox.open_output(path, appends) for path in (output_path, error_path)}

    # Our own output is what `mesos-actor logs` shows.
    os.write(1, os.fsencode(f"the output of job {job.job_id} is in {os.path.abspath(output_path)}\n"))
    os.dup2(descriptors[error_path], 2)
    redirections = [
        (os.POSIX_SPAWN_DUP2, os.open(input_path, os.O_RDONLY), 0),
        (os.POSIX_SPAWN_DUP2, descriptors[output_path], 1),
    ]

    argv = [script, *passed["arguments"]]
    signals_to_reset = (signal.SIGPIPE, signal.SIGXFSZ)  # Python ignores these, and the script would inherit that
    try:
        return spawn_in_session(script, argv, env, redirections, signals_to_reset)
    except OSError as error:
        raise MesosActorError(f"execve(): the interpreter in the script's first line: {error.strerror}") from None


def _uses_login_shell(script: str) -> bool:
    with open(script, "rb") as file:
        return re.search(rb"bash\s+(-\w*l|--login)", file.readline(200)) is not None


def _write_bash_env() -> str:
    """Write a file that puts our commands back on the PATH, which /etc/profile replaces. Returns its path."""
    path = sandbox.path_of("bash_env")
    with open(path, "w", encoding="utf-8") as file:
        file.write(f'PATH="${environment.SANDBOX}/{sandbox.FOLDER}/bin:$PATH"; unset BASH_ENV\n')
    return path


def _await_srun() -> int:
    """Start a child in place of a script, which ends with the status of the `srun` that has made the job."""
    pid = os.fork()
    if pid:
        return pid

    os.setsid()
    signal.set_wakeup_fd(-1)
    for number in FORWARDED:
        signal.signal(number, signal.SIG_DFL)

    # Opening the FIFO blocks until `srun.enter` opens it too. That writes its pid, and at the end its status.
    signal.alarm(ATTEND_WITHIN_S)
    with open(sandbox.fifo("status"), "rb") as status:
        signal.alarm(0)
        writer, _, code = status.read().partition(b" ")

    try:  # its files close before it ends, and a session that outlasts the job is reported as killed
        select.select([pidfd_open(int(writer))], [], [])
    finally:  # also if it is gone already
        os._exit(int(code or 1))


def _signal_session(session: int, number: int) -> int:
    """Signal the live processes of the script's session, and return how many there are."""
    from ....isolation.launcher.process_tree import all_pids, stat_of

    if not session:  # no script runs on this node
        return 0

    count = 0
    for pid in all_pids():
        try:
            if os.getsid(pid) != session:
                continue
            stat = stat_of(pid)
            if stat is not None and stat.alive:
                os.kill(pid, number)
                count += 1
        except OSError:
            continue  # it has ended, or runs as another user
    return count


def _terminate(job: Allocation, script_pid: int, elapsed_s: float) -> int:
    """Ask all processes to end, and wait for them; the agent kills them after the grace period."""
    text = f"JOB {job.job_id} ON {job.nodes[job.node].name} CANCELLED AT {time.strftime('%Y-%m-%dT%H:%M:%S')}"
    # SIGTERM carries no cause, so the time limit is recognised by when it comes.
    if job.request.limit_s > 0 and abs(elapsed_s - job.request.limit_s) < 2:
        text += " DUE TO TIME LIMIT"

    try:
        print(f"slurmstepd: error: *** {text} ***", file=sys.stderr, flush=True)
    finally:  # also if the disk is full
        for number in (signal.SIGCONT, signal.SIGTERM):
            _signal_session(script_pid, number)
            sandbox.signal_steps(number)
        while _signal_session(script_pid, 0) or sandbox.signal_steps(0):
            time.sleep(POLL_INTERVAL_S)

    if not script_pid:
        return 0
    _, wait_status = os.waitpid(script_pid, 0)
    return wait_status


def _supervise(job: Allocation, control: int, script_pid: int) -> int:
    """Carry out the bytes of the FIFO until the job ends here, and return the script's wait status."""
    started_s = time.monotonic()
    while True:
        order = os.read(control, 1)[0]
        if order == signal.SIGTERM:
            return _terminate(job, script_pid, time.monotonic() - started_s)

        if order == signal.SIGCHLD and script_pid:
            ended_pid, wait_status = os.waitpid(script_pid, os.WNOHANG)
            if ended_pid:
                return wait_status
        elif order == signal.SIGWINCH and job.request.warning:  # the agent warns of the time limit
            number, is_for_shell = job.request.warning
            _deliver(number, script_pid, to_shell=is_for_shell, to_steps=not is_for_shell)
        elif order in FORWARDED:
            _deliver(order, script_pid, to_shell=True, to_steps=False)
        else:  # `scancel` says whom its signal is for
            _deliver(order % STEPS, script_pid, to_shell=bool(order & SHELL), to_steps=bool(order & STEPS))


def _deliver(number: int, script_pid: int, *, to_shell: bool, to_steps: bool) -> None:
    """Send a signal. One for both also reaches the shell's children, as with `scancel --full`."""
    if to_steps:
        sandbox.signal_steps(number)

    if to_shell and to_steps:
        _signal_session(script_pid, number)
    elif to_shell and script_pid:
        os.kill(script_pid, number)


def _die_by_signal(number: int) -> None:
    """End as the script has, so that the agent reports its signal."""
    import resource

    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # our core would replace the script's
    if number != signal.SIGKILL:
        signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)


def main() -> int:
    """Run the job on this node. Returns the script's exit status, or dies by its signal."""
    job = Allocation.of(os.environ)
    control = sandbox.listen("control", (*FORWARDED, signal.SIGCHLD, signal.SIGWINCH))
    write_commands(sandbox.path_of("bin"))

    if job.node > 0:
        script_pid = 0  # the other nodes only run steps
    elif job.request.is_attended:
        script_pid = _await_srun()
    else:
        script_pid = _start_script(job)

    status = os.waitstatus_to_exitcode(_supervise(job, control, script_pid))
    if status < 0:
        _die_by_signal(-status)
    return status
