"""A command that a resident process serves has its caller's surroundings, signals and fate."""

import contextlib
import os
import pty
import shlex
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from mesos_actor.apps.resident.start import PROGRAM
from mesos_actor.runtime.local_processes import LocalProcess
from tests.cluster.real_cluster import LIMIT_S, MESOS_ACTOR, Cluster, is_alive, until
from tests.residents import SERVED_ONLY, residents_at

OURS = shlex.join([*SERVED_ONLY, "mesos-actor"])
SLURM = shlex.join([*SERVED_ONLY, "slurm"])


@pytest.fixture
def served(shared_with_resident: Cluster) -> Cluster:
    return shared_with_resident


@pytest.fixture
def held(served: Cluster) -> Iterator[str]:
    """A job for which `wait` waits."""
    job = served.submit("--hold", "--", "true")
    yield job
    served.ok("cancel", job)


def bash(cluster: Cluster, directory: Path, script: str, **variables: str) -> subprocess.CompletedProcess[str]:
    env = cluster.environment() | variables
    return subprocess.run(
        ["bash", "-c", script], cwd=directory, env=env, input="", capture_output=True, text=True, timeout=LIMIT_S
    )


def has_connected(process: psutil.Process) -> bool:
    """Asks the system, since the method of `Process` has another name before psutil 6."""
    return any(connection.pid == process.pid for connection in psutil.net_connections("tcp"))


def start_waiting(cluster: Cluster, job: str, prefix: str = "") -> tuple[LocalProcess, psutil.Process]:
    """Return the front and the worker of a command that has begun to run."""
    front = cluster.spawn_program(f"wait-{job}", ["bash", "-c", f"{prefix} exec {OURS} wait {job}"], None)

    def worker() -> psutil.Process | None:
        for pid in residents_at(cluster.directory):
            with contextlib.suppress(psutil.NoSuchProcess):  # a worker that the front has given up on ends at once
                process = psutil.Process(pid)
                if Path(f"/proc/{pid}/fd/1").resolve() == front.output and has_connected(process):
                    return process
        return None

    found = until(worker, "a worker talks to the master")
    assert found is not None
    return front, found


def test_a_job_inherits_from_the_caller_and_not_from_an_earlier_command(served: Cluster, tmp_path: Path) -> None:
    job = """<(printf '#!/bin/sh\\necho "$PWD $(umask) $WORD ${EARLIER:-unset}"')"""
    script = f"""
        EARLIER=set {SLURM} squeue >/dev/null
        mkdir sub; cd sub; umask 027
        WORD=hello {SLURM} sbatch --quiet --wait -J heir --mem 64 --output out {job} && cat out
        echo typed | {OURS} run --cpus 0.1 -- cat 2>/dev/null
        for zone in UTC0 AAA-9; do
            TZ=$zone SLURM_TIME_FORMAT=%z {SLURM} squeue -h -t all -o %V | tail -n 1
        done
        PYTHONIOENCODING=utf-16-le {SLURM} scontrol show hostnames ab | wc -c
    """

    ended = bash(served, tmp_path, script)

    assert ended.stdout == f"{tmp_path}/sub 0027 hello unset\ntyped\n+0000\n+0900\n6\n", ended


def test_a_changed_key_is_used_at_once(served: Cluster, tmp_path: Path) -> None:
    script = f"""
        cp -a {served.key_dir} keys; {OURS} hosts >/dev/null; echo $?
        echo damaged >keys/cluster.key; {OURS} hosts --timeout 1 >/dev/null; echo $?
    """

    before, after = bash(served, tmp_path, script, MESOS_ACTOR_KEY_DIR=str(tmp_path / "keys")).stdout.split()

    assert before == "0" and after != "0"


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGUSR1, signal.SIGKILL, signal.SIGVTALRM])
@pytest.mark.parametrize("receiver", ["front", "worker"])
def test_a_signal_ends_both_and_the_caller_sees_it(served: Cluster, held: str, receiver: str, number: int) -> None:
    front, worker = start_waiting(served, held)

    os.kill(front.pid if receiver == "front" else worker.pid, number)

    assert front.ended().status == -number
    until(lambda: not is_alive(worker.pid), "the worker has ended")


def test_an_ignored_signal_stays_ignored(served: Cluster, held: str) -> None:
    front, _ = start_waiting(served, held, "trap '' HUP;")

    front.signal(signal.SIGHUP)
    served.ok("release", held)

    assert front.ended().status == 0


def test_a_command_outlives_its_resident(served: Cluster, held: str) -> None:
    front, worker = start_waiting(served, held)

    os.kill(worker.ppid(), signal.SIGKILL)
    subprocess.run([*MESOS_ACTOR, "release", held], env=served.environment(), check=True)

    assert front.ended().status == 0


def test_a_request_is_not_repeated_when_its_worker_and_resident_die(served: Cluster) -> None:
    words = ["slurm", "sbatch", "--parsable", "--wait", "--hold", "--job-name", "only-once", "--wrap", "true"]
    front = served.spawn_program("only-once", [*SERVED_ONLY, *words], None)
    job = until(front.out, "the job is submitted").strip()

    for pid in sorted(residents_at(served.directory)):
        os.kill(pid, signal.SIGKILL)

    assert front.ended().status == -signal.SIGKILL
    assert len([row for row in served.json("jobs") if row["name"] == "only-once"]) == 1
    served.ok("cancel", job)


def test_at_a_terminal_it_shows_its_progress_and_obeys_ctrl_z_and_ctrl_c(served: Cluster, held: str) -> None:
    keyboard, terminal = pty.openpty()
    os.set_blocking(keyboard, False)
    command = ["setsid", "--ctty", "bash", "--norc", "--noediting", "+H", "-i"]
    env = served.environment() | {"TERM": "xterm"}
    screen = bytearray()

    def shows(text: bytes) -> bool:
        try:
            screen.extend(os.read(keyboard, 1 << 16))
        except BlockingIOError:
            return text in screen
        return text in screen

    def states() -> set[str]:
        return {psutil.Process(pid).status() for pid in residents_at(served.directory)}

    with subprocess.Popen(command, env=env, stdin=terminal, stdout=terminal, stderr=terminal) as shell:
        try:
            os.write(keyboard, f"{OURS} wait {held}\n".encode())
            until(lambda: shows(b"\r\x1b[K00:0"), "the progress line is drawn")
            os.write(keyboard, b"\x1a")
            until(lambda: shows(b"Stopped") and psutil.STATUS_STOPPED in states(), "the worker is stopped")
            os.write(keyboard, b"fg; echo status $?\n")
            until(lambda: psutil.STATUS_STOPPED not in states(), "the worker goes on")
            os.write(keyboard, b"\x03")
            until(lambda: shows(b"status 130"), "the command has ended")
        finally:
            shell.kill()
            os.close(keyboard)
            os.close(terminal)


def test_a_task_has_its_own_resident_which_ends_with_it(served: Cluster, tmp_path: Path) -> None:
    outside = set(residents_at(served.directory))
    script = f"{SLURM} scontrol show hostnames inside; echo $$; until [ -e {tmp_path}/go ]; do sleep 0.05; done"
    run = served.spawn_cli("run", "--cpus", "0.5", "--mem", "256", "--shell", "--", script)
    until(lambda: run.out().count("\n") == 2, "the task's command is served")
    word, shell = run.out().split()
    task = psutil.Process(int(shell)).environ()["MESOS_CONTAINER_ID"]

    processes = psutil.process_iter(["cmdline", "environ"], ad_value=())
    residents = [process for process in processes if PROGRAM in (process.info["cmdline"] or ())]
    inside = {process.pid for process in residents if task in dict(process.info["environ"]).values()}
    (tmp_path / "go").touch()

    assert word == "inside"
    assert run.ended().status == 0
    assert inside and not inside & outside
    assert not any(map(is_alive, inside))


def test_exec_has_the_callers_streams_and_signals_and_the_commands_status(served: Cluster, tmp_path: Path) -> None:
    job = served.submit("--name", "entered", "--mem", "64", "--", "sleep", "1000")
    until(lambda: served.cli("exec", job, "--", "true").status == 0, "the task runs")

    ended = bash(served, tmp_path, f"echo given | {OURS} exec -i {job} -- sh -c 'cat; exit 7'")
    assert ended.returncode == 7
    assert ended.stdout == "given\n"

    script = "trap 'exit 8' TERM; echo ready; sleep 1000 >/dev/null 2>&1 & wait"
    front = served.spawn_program("entering", [*SERVED_ONLY, "mesos-actor", "exec", job, "--", "sh", "-c", script], None)
    until(front.out, "the command runs")
    front.signal(signal.SIGTERM)
    assert front.ended().status == 8
    served.ok("cancel", job)


def test_the_shell_gets_its_completions_from_a_worker(served: Cluster, tmp_path: Path) -> None:
    job = served.submit("--name", "completed-job", "--hold", "--", "true")
    asking = {"COMP_WORDS": "mesos-actor logs completed-", "COMP_CWORD": "2", "_MESOS_ACTOR_COMPLETE": "complete_bash"}

    assert bash(served, tmp_path, OURS, **asking).stdout == "completed-job\n"
    served.ok("cancel", job)


def test_srun_has_its_streams_and_its_status(served: Cluster, tmp_path: Path) -> None:
    ended = bash(served, tmp_path, f"echo typed | {SLURM} srun --mem 200 sh -c 'cat; srun echo step; exit 7'")

    assert ended.stdout == "typed\nstep\n", ended
    assert ended.returncode == 7


def test_a_killed_srun_takes_its_task_along(served: Cluster) -> None:
    words = ["slurm", "srun", "--mem", "200", "sh", "-c", "echo ready; exec sleep 7654"]
    front = served.spawn_program("killed-srun", [*SERVED_ONLY, *words], None)
    until(front.out, "the task runs")

    front.signal(signal.SIGKILL)

    until(lambda: not served.pids_with("sleep 7654"), "the task and the worker have ended")


@pytest.mark.parametrize("command", ["srun", "exec"])
def test_a_sigterm_for_all_processes_reaches_a_command_once(served: Cluster, command: str) -> None:
    job = served.submit("--cpus", "0.1", "--", "sleep", "600")
    until(lambda: served.rows("tasks", framework_id=job, state="RUNNING"), "the task runs")
    words = ["slurm", "srun", "--mem", "200"] if command == "srun" else ["mesos-actor", "exec", job, "--"]
    script = "trap 'sleep 0.5; echo saved; exit' TERM; echo ready; while :; do sleep 0.05; done"
    front = served.spawn_program(f"terminated-{command}", [*SERVED_ONLY, *words, "sh", "-c", script], None)
    until(front.out, "the command runs")
    (worker,) = (pid for pid in residents_at(served.directory) if Path(f"/proc/{pid}/fd/1").resolve() == front.output)

    os.kill(worker, signal.SIGTERM)
    front.signal(signal.SIGTERM)

    assert front.ended().out == "ready\nsaved\n"
    served.ok("cancel", job)


def test_a_sigterm_for_all_processes_lets_run_end_its_task(served: Cluster, tmp_path: Path) -> None:
    script = f"trap 'sleep 0.3; touch {tmp_path}/saved; exit' TERM; echo ready; while :; do sleep 0.05; done"
    run = served.spawn_program("terminated", [*SERVED_ONLY, "mesos-actor", "run", "--", "sh", "-c", script], None)
    until(run.out, "the task runs")
    (worker,) = (pid for pid in residents_at(served.directory) if Path(f"/proc/{pid}/fd/1").resolve() == run.output)

    os.kill(worker, signal.SIGTERM)
    run.signal(signal.SIGTERM)

    assert "the tasks were ended" in run.ended().err
    assert (tmp_path / "saved").exists()
