"""The first process of a job on each of its nodes, like Slurm's slurmstepd. On the first node it runs the script and
ends as that does. Everywhere it passes signals to the steps, starts their keepers, and lets them have their grace
period. A plain job does without it; see plain.py."""

import os
import select
import signal
import sys
import time
from collections.abc import Callable, Mapping
from typing import Any
lazy import resource

from mesos_actor.features.slurm.allocation import PACKED, Allocation
from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.features.slurm.shell.commands import write_commands
from mesos_actor.features.slurm.shell.nodes import limits, script
from mesos_actor.features.slurm.shell.nodes.keepers import Keepers
from mesos_actor.features.slurm.shell.sandbox import FORWARDED, SHELL, STEPS
from mesos_actor.isolation.launcher.output_note import find_private_directory, write_notes
from mesos_actor.isolation.launcher.soft_limits import raise_soft_limits
from mesos_actor.protocol import environment
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.runtime.system.portable_calls import pidfd_open, spawn_in_session
lazy from mesos_actor.isolation.launcher.process_tree import signal_session

ATTEND_WITHIN_S = 60
"""How long a job of `srun` waits for `srun` to begin its step. Then the job fails, since `srun` has died while the job
waited.
"""
POLL_INTERVAL_S = 0.05
"""The interval at which a job that is ending checks whether its processes have ended."""
LAST_OUTPUT_S = 3
"""How long a job that is being ended waits for `srun` to fetch what its keepers hold."""


def enter_job(job: Allocation, passed: Mapping[str, Any]) -> dict[str, str]:
    """Take the job's directory, umask and limits, and return the script's environment. Raises MesosActorError."""
    directory = passed["directory"]
    try:
        os.chdir(directory)
    except OSError as error:
        where = f"couldn't chdir to {directory} on {job.nodes[job.node].name}: {error.strerror}"
        raise MesosActorError(f"{where}; submit from a directory that the hosts share, or give --chdir") from None
    os.umask(passed["umask"])
    raise_soft_limits(passed.get("least_limits", {}))
    limits.set_limits(passed.get("exact_limits", {}))
    return job_environment(job, passed["env"], directory)


def job_environment(job: Allocation, passed_env: Mapping[str, str], directory: str) -> dict[str, str]:
    """Return the variables of a process of the job that starts in `directory`. `passed_env` are the submitter's."""
    task_env = script.without_our_defaults(os.environ)

    # The submitter's TMPDIR may not exist on this host.
    submitted_env = {name: value for name, value in passed_env.items() if name != "TMPDIR" or os.path.isdir(value)}

    # Lightning and JAX connect to the first node's name, so addresses replace names that do not resolve.
    if sum(job.request.layout) > 1 and not all(script.resolves(node.name) for node in job.nodes):
        addresses = task_env.get(environment.GANG_HOSTS, task_env[environment.HOST_IP]).split(",")
        task_env["MASTER_ADDR"] = addresses[0]
        if len(set(addresses)) == len(job.nodes) > 1:
            nodes = [node._replace(name=address) for node, address in zip(job.nodes, addresses, strict=True)]
            job = job._replace(nodes=nodes)

    return script.build_environment(job, task_env, submitted_env, directory, (os.getuid(), os.getgid()))


def refuse_private_outputs(*paths: str) -> None:
    """Raise MesosActorError if one of the job's output files would end with the job, as in a team's /tmp."""
    for path in paths:
        if directory := find_private_directory(os.environ, path):
            raise MesosActorError(
                f"nobody would see {os.path.abspath(path)}, since {directory} is private to this job; "
                "give --output and --error a directory that the hosts share"
            )


def _start_script(job: Allocation) -> int:
    """Start the script in a session of its own, and return its pid. Our standard error becomes the script's."""
    passed = sandbox.unpack(os.environ[PACKED])
    script_path = f"{os.environ[environment.SANDBOX]}/{sandbox.SCRIPT}"
    env = enter_job(job, passed)
    with open(script_path, "rb") as file:
        if script.uses_login_shell(file.readline()):
            env.setdefault("BASH_ENV", _write_bash_env())

    input_path, output_path, error_path = (job.file_name(pattern) for pattern in job.request.files)
    refuse_private_outputs(output_path, error_path)
    appends = job.request.variables.get("SLURM_OPEN_MODE") == "append"
    descriptors = {path: sandbox.open_output(path, appends) for path in (output_path, error_path)}

    write_notes(os.environ, output_path, error_path, descriptors)
    os.dup2(descriptors[error_path], 2)
    redirections = [
        (os.POSIX_SPAWN_DUP2, os.open(input_path, os.O_RDONLY), 0),
        (os.POSIX_SPAWN_DUP2, descriptors[output_path], 1),
    ]

    argv = [script_path, *passed["arguments"]]
    signals_to_reset = (signal.SIGPIPE, signal.SIGXFSZ)  # Python ignores these, and the script would inherit that
    try:
        return spawn_in_session(script_path, argv, env, redirections, signals_to_reset)
    except OSError as error:
        raise MesosActorError(f"execve(): the interpreter in the script's first line: {error.strerror}") from None


def _write_bash_env() -> str:
    path = sandbox.path_of("bash_env")
    with open(path, "wb") as file:
        file.write(script.BASH_ENV)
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

    # Opening the FIFO blocks until `srun.enter` opens it too. That writes a pid to wait for, and at the end its status.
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
    if not session:  # no script runs on this node
        return 0
    return signal_session(session, number)


def _wait(keepers: Keepers, others: list[int], limit_s: float | None) -> bool:
    """Wait, perhaps start a keeper, and return whether one of `others` can be read."""
    ready, _, _ = select.select([keepers.listener.fileno(), *others], [], [], limit_s)
    if keepers.listener.fileno() in ready:
        keepers.serve_request()
    return any(descriptor in ready for descriptor in others)


def _terminate(job: Allocation, keepers: Keepers, script_pid: int, elapsed_s: float) -> int:
    """Ask all processes to end, and wait for them; the agent kills them after the grace period."""
    text = f"{script.begin_cancelled_line(job)} {time.strftime('%Y-%m-%dT%H:%M:%S')}"
    if job.request.limit_s > 0 and abs(elapsed_s - job.request.limit_s) < script.LIMIT_TOLERANCE_S:
        text += script.DUE_TO_LIMIT

    try:
        os.close(sandbox.open_output(sandbox.path_of(sandbox.STOP_MARK), appends=True))
        if script_pid:  # the other nodes are also stopped when the job completes
            print(f"{text} ***", file=sys.stderr, flush=True)
    finally:  # also if the disk is full
        for number in (signal.SIGCONT, signal.SIGTERM):
            _signal_session(script_pid, number)
            sandbox.signal_steps(number)
        while _signal_session(script_pid, 0) or sandbox.signal_steps(0):
            _wait(keepers, [], POLL_INTERVAL_S)  # the script's trap may start a step

    deadline_s = time.monotonic() + LAST_OUTPUT_S
    while keepers.reap() and time.monotonic() < deadline_s:
        time.sleep(POLL_INTERVAL_S)

    if not script_pid:
        return signal.SIGTERM  # giving up a node is no success, whoever has sent the signal
    _, wait_status = os.waitpid(script_pid, 0)
    return wait_status


def _supervise(job: Allocation, keepers: Keepers, control: int, script_pid: int) -> int:
    """Carry out the bytes of the FIFO until the job ends here, and return the script's wait status."""
    started_s = time.monotonic()
    while True:
        if not _wait(keepers, [control], None):
            continue

        keepers.reap()
        request = os.read(control, 1)[0]
        if request == signal.SIGTERM:
            return _terminate(job, keepers, script_pid, time.monotonic() - started_s)

        if request == signal.SIGCHLD and script_pid:
            ended_pid, wait_status = os.waitpid(script_pid, os.WNOHANG)
            if ended_pid:
                return wait_status
        elif request == signal.SIGWINCH and job.request.warning:  # the agent warns of the time limit
            number, is_for_shell = job.request.warning
            _deliver(number, script_pid, to_shell=is_for_shell, to_steps=not is_for_shell)
        elif request in FORWARDED:
            _deliver(request, script_pid, to_shell=True, to_steps=False)
        else:  # `scancel` says whom its signal is for
            _deliver(request % STEPS, script_pid, to_shell=bool(request & SHELL), to_steps=bool(request & STEPS))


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
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # our core would replace the script's
    if number != signal.SIGKILL:
        signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)


def main(run_program: Callable[[str], object]) -> int:
    """Run the job on this node. Returns the script's exit status, or dies by its signal. `run_program` runs
    an internal program in a fork, and exits."""
    job = Allocation.of(os.environ)
    keepers = Keepers(run_program)
    control = sandbox.listen("control", (*FORWARDED, signal.SIGCHLD, signal.SIGWINCH))
    write_commands(sandbox.path_of("bin"))

    if job.node > 0:
        script_pid = 0  # the other nodes only run steps
    elif job.request.is_attended:
        script_pid = _await_srun()
    else:
        script_pid = _start_script(job)

    status = os.waitstatus_to_exitcode(_supervise(job, keepers, control, script_pid))
    if status < 0:
        _die_by_signal(-status)
    return status
