"""`run` behaves like a pipe towards a slow reader."""

from __future__ import annotations

import subprocess
import sys

import psutil
import pytest

from tests.cluster.real_cluster import Cluster, gate, until

LINES = 3_000_000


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
        until(lambda: task.status() == psutil.STATUS_STOPPED, "the task's pause")
        if restarts_agent:
            agent.kill()
            agent.start()

        bare.file("read").touch()
        printed = first + run.stdout.read()

    is_whole = printed == subprocess.check_output(["seq", str(LINES)]) + b"end\n"
    assert (run.returncode, is_whole) == (0, True)
