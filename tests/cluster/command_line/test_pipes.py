"""`run` behaves like a pipe towards a slow reader."""

from __future__ import annotations

import signal
import subprocess
import sys

import psutil
import pytest

from tests.cluster.real_cluster import Cluster, gate, until

LINES = 3_000_000


def is_paused(task: psutil.Process) -> bool:
    """A shell whose child was stopped between vfork and exec waits for that child, and is not shown as stopped."""
    try:
        return any(process.status() == psutil.STATUS_STOPPED for process in (task, *task.children()))
    except psutil.NoSuchProcess:
        return False


@pytest.mark.parametrize("restarts_agent", [False, True])
def test_the_task_waits_for_its_reader_and_every_byte_arrives(bare: Cluster, restarts_agent: bool) -> None:
    bare.start_master()
    agent = bare.start_agent(env={"MESOS_ACTOR_AGENT_OUTPUT_FILE_BYTES": "256KiB"})
    script = f"echo $$ >{bare.file('pid')}; seq {LINES}; {gate(bare.file('read'))}; echo end"
    command = [sys.executable, "-m", "mesos_actor", "run", "--shell", "--", script]

    with subprocess.Popen(command, env=bare.environment(), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as run:
        assert run.stdout is not None
        first = run.stdout.readline()
        task = psutil.Process(int(bare.file("pid").read_text()))
        until(lambda: is_paused(task), "the task's pause")
        if restarts_agent:
            agent.kill()
            agent.start()

        bare.file("read").touch()
        printed = first + run.stdout.read()

    is_whole = printed == subprocess.check_output(["seq", str(LINES)]) + b"end\n"
    assert (run.returncode, is_whole) == (0, True)


@pytest.mark.parametrize("closes_pipe", [False, True])
def test_a_run_that_is_ended_waits_neither_for_its_reader_nor_for_its_backlog(bare: Cluster, closes_pipe: bool) -> None:
    bare.start_master()
    bare.start_agent()
    script = f"echo $$ >{bare.file('pid')}; truncate -s 1T /dev/stdout; {gate(bare.file('never'))}"  # takes no space
    command = [sys.executable, "-m", "mesos_actor", "run", "--shell", "--", script]

    with subprocess.Popen(command, env=bare.environment(), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as run:
        try:
            assert run.stdout is not None
            run.stdout.read(1)
            task = psutil.Process(int(bare.file("pid").read_text()))
            until(lambda: is_paused(task), "the task's pause")
            if closes_pipe:
                run.stdout.close()
            else:
                run.send_signal(signal.SIGINT)
            until(lambda: run.poll() is not None, "the end of run")
        finally:
            run.kill()

    assert (run.returncode, task.is_running()) == (141 if closes_pipe else 130, False)
