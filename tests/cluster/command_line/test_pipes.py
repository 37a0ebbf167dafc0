"""`run` behaves like a pipe towards a slow reader."""

import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from mesos_actor.isolation.launcher.output_relay import stored_bytes
from tests.cluster.real_cluster import Cluster, gate, until

LINES = 3_000_000
DISK_MIB = 20


def waits_for_space(task: psutil.Process) -> bool:
    """Whether the live file is full. Fails if the file has more than its share of the disk."""
    size_bytes = stored_bytes(Path(task.cwd(), "stdout").stat())
    assert size_bytes < 2 << 20
    return size_bytes >= 3 << 19


@pytest.mark.parametrize("restarts_agent", [False, True])
def test_even_an_orphan_waits_for_the_reader_and_every_byte_arrives(bare: Cluster, restarts_agent: bool) -> None:
    bare.start_master()
    agent = bare.start_agent()
    orphan = f"(setsid sh -c 'seq {LINES}; touch {bare.file('written')}' &)"
    script = f"echo $$ >{bare.file('pid')}; {orphan}; {gate(bare.file('written'))}; echo end"
    command = [sys.executable, "-m", "mesos_actor", "run", "--disk", str(DISK_MIB), "--shell", "--", script]

    with subprocess.Popen(command, env=bare.environment(), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as run:
        assert run.stdout is not None
        first = run.stdout.readline()
        task = psutil.Process(int(bare.file("pid").read_text()))
        until(lambda: waits_for_space(task), "a full file")
        if restarts_agent:
            agent.kill()
            agent.start()

        assert not bare.file("written").exists()
        printed = first + run.stdout.read()

    is_whole = printed == subprocess.check_output(["seq", str(LINES)]) + b"end\n"
    assert run.returncode == 0
    assert is_whole is True


@pytest.mark.parametrize("closes_pipe", [False, True])
def test_a_run_that_is_ended_waits_neither_for_its_reader_nor_for_its_backlog(bare: Cluster, closes_pipe: bool) -> None:
    bare.start_master()
    bare.start_agent()
    script = f"echo $$ >{bare.file('pid')}; yes"
    command = [sys.executable, "-m", "mesos_actor", "run", "--disk", str(DISK_MIB), "--shell", "--", script]

    with subprocess.Popen(command, env=bare.environment(), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as run:
        try:
            assert run.stdout is not None
            run.stdout.read(1)
            task = psutil.Process(int(bare.file("pid").read_text()))
            until(lambda: waits_for_space(task), "a full file")
            if closes_pipe:
                run.stdout.close()
            else:
                run.send_signal(signal.SIGINT)
            until(lambda: run.poll() is not None, "the end of run")
        finally:
            run.kill()

    assert run.returncode == (141 if closes_pipe else 130)
    assert task.is_running() is False
