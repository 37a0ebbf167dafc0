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
LOOK_AGAIN_S = 0.05
_IS_OUR_DEFAULT = re.compile(
    rf".*_NUM_THREADS|(LOCAL_)?(RANK|WORLD_SIZE)|MASTER_(ADDR|PORT)|PORTS?\d*|GLOO_SOCKET_IFNAME|{PACKED}"
).fullmatch
_OF_THE_USER = ("HOME", "USER", "LOGNAME", "XDG_RUNTIME_DIR")


def enter_job(job: Allocation, passed: Mapping[str, Any]) -> dict[str, str]:
    """Change to the job's directory and umask, and return the script's environment. Raises MesosActorError."""
    own = {name: value for name, value in os.environ.items() if not _IS_OUR_DEFAULT(name)}
    given = {name: value for name, value in passed["env"].items() if name != "TMPDIR" or os.path.isdir(value)}
    if own.get("USER") != job.request.user:
        given = {name: value for name, value in given.items() if name not in _OF_THE_USER}
    directory = passed["directory"]
    try:
        os.chdir(directory)
    except OSError as error:
        where = f"couldn't chdir to {directory} on {job.nodes[job.node].name}: {error.strerror}"
        raise MesosActorError(f"{where}; submit from a directory that the hosts share, or give --chdir") from None
    os.umask(passed["umask"])
    if sum(job.request.layout) > 1 and not all(_resolves(one.name) for one in job.nodes):
        # Lightning and JAX connect to the first node's name.
        addresses = own.get(environment.GANG_HOSTS, own[environment.HOST_IP]).split(",")
        own["MASTER_ADDR"] = addresses[0]
        if len(set(addresses)) == len(job.nodes) > 1:
            job = job._replace(nodes=[one._replace(name=ip) for one, ip in zip(job.nodes, addresses, strict=True)])
    env = own | given | job.variables() | {NODES: json.dumps(job.nodes), "PWD": directory}
    return env | {"PATH": sandbox.with_commands(env["PATH"])}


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
    with open(script, "rb") as file:
        if re.search(rb"bash\s+(-\w*l|--login)", file.readline(200)):  # /etc/profile replaces PATH
            with open(sandbox.path_of("bash_env"), "w", encoding="utf-8") as bash_env:
                bash_env.write(f'PATH="${environment.SANDBOX}/{sandbox.FOLDER}/bin:$PATH"; unset BASH_ENV\n')
            env.setdefault("BASH_ENV", bash_env.name)
    source, out, err = (job.file_name(pattern) for pattern in job.request.files)
    appends = job.request.variables.get("SLURM_OPEN_MODE") == "append"
    files = {name: sandbox.open_output(name, appends) for name in (out, err)}
    os.write(1, os.fsencode(f"the output of job {job.job_id} is in {os.path.abspath(out)}\n"))
    os.dup2(files[err], 2)
    streams = [(os.POSIX_SPAWN_DUP2, os.open(source, os.O_RDONLY), 0), (os.POSIX_SPAWN_DUP2, files[out], 1)]
    argv = [script, *passed["arguments"]]
    ignored = (signal.SIGPIPE, signal.SIGXFSZ)
    try:
        return spawn_in_session(script, argv, env, streams, ignored)
    except OSError as error:
        raise MesosActorError(f"execve(): the interpreter in the script's first line: {error.strerror}") from None


def _await_srun() -> int:
    """Start a child in place of a script, which ends with the status of the `srun` that has made the job."""
    if pid := os.fork():
        return pid
    os.setsid()
    signal.set_wakeup_fd(-1)
    for number in FORWARDED:
        signal.signal(number, signal.SIG_DFL)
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

    count = 0
    for pid in all_pids() if session else ():
        try:
            if os.getsid(pid) == session and (stat := stat_of(pid)) is not None and stat.alive:
                os.kill(pid, number)
                count += 1
        except OSError:
            continue  # it has ended, or runs as another user
    return count


def _terminate(job: Allocation, shell: int, elapsed_s: float) -> int:
    """Ask all processes to end, and wait for them; the agent kills them after the grace period."""
    cause = " DUE TO TIME LIMIT" * (job.request.limit_s > 0 and -2 < elapsed_s - job.request.limit_s < 2)
    text = f"JOB {job.job_id} ON {job.nodes[job.node].name} CANCELLED AT {time.strftime('%Y-%m-%dT%H:%M:%S')}{cause}"
    try:
        print(f"slurmstepd: error: *** {text} ***", file=sys.stderr, flush=True)
    finally:  # also if the disk is full
        for number in (signal.SIGCONT, signal.SIGTERM):
            _signal_session(shell, number)
            sandbox.signal_steps(number)
        while _signal_session(shell, 0) or sandbox.signal_steps(0):
            time.sleep(LOOK_AGAIN_S)
    return os.waitpid(shell, 0)[1] if shell else 0


def _supervise(job: Allocation, control: int, shell: int) -> int:
    """Carry out the bytes of the FIFO until the job ends here, and return the script's wait status."""
    started_s = time.monotonic()
    while (order := os.read(control, 1)[0]) != signal.SIGTERM:
        if order == signal.SIGCHLD and shell and (ended := os.waitpid(shell, os.WNOHANG))[0]:
            return ended[1]
        if order == signal.SIGWINCH and (warning := job.request.warning):
            order = warning[0] + (SHELL if warning[1] else STEPS)
        elif order in FORWARDED:
            order += SHELL
        if order & STEPS:
            sandbox.signal_steps(order % STEPS)
        if order & STEPS and order & SHELL:
            _signal_session(shell, order % STEPS)
        elif order & SHELL and shell:
            os.kill(shell, order % STEPS)
    return _terminate(job, shell, time.monotonic() - started_s)


def main() -> int:
    """Run the job on this node. Returns the script's exit status, or dies by its signal."""
    job = Allocation.of(os.environ)
    control = sandbox.listen("control", (*FORWARDED, signal.SIGCHLD, signal.SIGWINCH))
    write_commands(sandbox.path_of("bin"))
    shell = 0 if job.node else _await_srun() if job.request.is_attended else _start_script(job)
    status = os.waitstatus_to_exitcode(_supervise(job, control, shell))
    if status < 0:
        import resource

        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # our core would replace the script's
        if status != -signal.SIGKILL:
            signal.signal(-status, signal.SIG_DFL)
        signal.raise_signal(-status)
    return status
