"""MPI programs on a real cluster, with the Open MPI that is first on the PATH."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cluster_view import command_lines, live_tasks, rows

from mesos_actor import Commands
from mesos_actor.testing import LocalCluster

WAIT_S = 120
TUTORIAL = """
from mpi4py import MPI

comm = MPI.COMM_WORLD
size = comm.Get_size()
rank = comm.Get_rank()

data = (rank+1)**2
data = comm.gather(data, root=0)
if rank == 0:
    for i in range(size):
        assert data[i] == (i+1)**2
else:
    assert data is None
"""
"""The example "Gathering Python objects" of mpi4py's tutorial."""
STUBBORN = """
import os, signal, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
open("rank" + os.environ["OMPI_COMM_WORLD_RANK"], "w").close()
time.sleep(600)
"""


@pytest.fixture(autouse=True)
def nothing_is_left(two_agents: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    assert shutil.which("mpirun"), "install Open MPI: apt-get install openmpi-bin"
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("OMPI_ALLOW_RUN_AS_ROOT", "1")
    monkeypatch.setenv("OMPI_ALLOW_RUN_AS_ROOT_CONFIRM", "1")
    yield
    two_agents.until(lambda: not (live_tasks() or command_lines(str(tmp_path)) or command_lines("mpirun-", "/socket")))


def mpirun(script: str, *options: str) -> subprocess.Popen[str]:
    """Start the script on two nodes, in a process group of its own as a shell would."""
    path = Path("program.py").resolve()
    path.write_text(script)
    settings = {"btl_tcp_if_include": "lo", "mpi_yield_when_idle": "1"}
    if shutil.which("prted"):
        # Open MPI 5 tells nodes apart by their host names, and both agents are on this host.
        daemon = Path("daemon").resolve()
        daemon.write_text("""#!/bin/sh\nexec unshare -ru sh -c 'hostname node$$ && exec prted "$@"' sh "$@"\n""")
        daemon.chmod(0o755)
        settings["prte_launch_agent"] = str(daemon)
    mca = [word for setting in settings.items() for word in ("--mca", *setting)]
    command = ["mesos-actor-mpirun", "--nodes", "2", *options, "--", *mca, sys.executable, str(path)]
    pipe = subprocess.PIPE
    return subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True, process_group=0)


def stubborn_ranks(cluster: LocalCluster) -> subprocess.Popen[str]:
    process = mpirun(STUBBORN, "-n", "2")
    cluster.until(lambda: Path("rank0").exists() and Path("rank1").exists(), WAIT_S)
    return process


def test_the_tutorial_runs_in_accounted_tasks_on_both_agents_with_input_and_output() -> None:
    report = """
import json, os
tasks = comm.gather(os.environ["MESOS_TASK_ID"])
if rank == 0:
    print(json.dumps([data, tasks, input()]))
"""
    process = mpirun(TUTORIAL + report, "-n", "4", "--cpus", "0.5", "--mem-mb", "100")
    output, errors = process.communicate("typed\n", WAIT_S)
    assert process.returncode == 0, errors
    data, task_ids, typed = json.loads(output)
    assert (data, typed) == ([1, 4, 9, 16], "typed")
    tasks = [rows("tasks", task_id=one)[0] for one in task_ids]
    assert sorted(one["hostname"] for one in tasks) == ["agent0", "agent0", "agent1", "agent1"]
    assert {(one["state"], one["resources"]["cpus"], one["resources"]["mem"]) for one in tasks} == {
        ("FINISHED", 1, 200)
    }


def test_a_failed_rank_ends_the_others_and_gives_the_exit_status() -> None:
    process = mpirun(
        "import os, time\nif os.environ['OMPI_COMM_WORLD_RANK'] == '1': exit(7)\ntime.sleep(600)", "-n", "2"
    )
    errors = process.communicate(timeout=WAIT_S)[1]
    assert process.returncode == 7, errors


def test_no_task_starts_until_all_fit(two_agents: LocalCluster) -> None:
    with Commands() as commands:
        other = commands.start("sleep 600", cpus=3)
        other.started.result(WAIT_S)
        process = mpirun("", "-n", "2", "--cpus", "2")
        assert process.stderr is not None
        assert any("waiting for 2 hosts with 2 free cpus each" in line for line in process.stderr)
        assert [row["task_id"] for row in live_tasks()] == [other.id]
    errors = process.communicate(timeout=WAIT_S)[1]
    assert process.returncode == 0, errors


def test_ctrl_c_ends_a_run_that_waits() -> None:
    process = mpirun("", "-n", "2", "--cpus", "100")
    assert process.stderr is not None
    assert any("waiting for 2 hosts" in line for line in process.stderr)
    os.killpg(process.pid, signal.SIGINT)
    assert "Traceback" not in process.communicate(timeout=WAIT_S)[1]
    assert process.returncode == 130


@pytest.mark.parametrize(("send", "number"), [(os.killpg, signal.SIGINT), (os.kill, signal.SIGTERM)])
def test_nothing_runs_once_a_signal_has_ended_the_command(
    two_agents: LocalCluster, tmp_path: Path, send: Callable[[int, int], None], number: int
) -> None:
    process = stubborn_ranks(two_agents)
    send(process.pid, number)
    assert "Traceback" not in process.communicate(timeout=WAIT_S)[1]
    assert process.returncode == 128 + number
    assert not live_tasks() and not command_lines(str(tmp_path))


def test_the_ranks_end_after_kill_9_of_the_command(two_agents: LocalCluster) -> None:
    process = stubborn_ranks(two_agents)
    process.kill()
    process.communicate(timeout=WAIT_S)
    two_agents.until(lambda: not live_tasks(), WAIT_S)


def test_a_killed_task_ends_the_run_and_is_named(two_agents: LocalCluster) -> None:
    process = stubborn_ranks(two_agents)
    task = live_tasks()[0]
    subprocess.run(["mesos-actor", "kill", task["task_id"]], check=True)
    errors = process.communicate(timeout=WAIT_S)[1]
    assert process.returncode != 0
    assert f"task {task['task_id']} on {task['hostname']} is KILLED" in errors


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ("-n 3 --nodes 2 true", "not a positive multiple"),
        ("-n 1 --mpirun true true", "is not of Open MPI"),
        ("-n 1 --cpus -1 true", "cpus"),
        ("-n 1 no-such-program", "no-such-program"),
    ],
)
def test_a_mistake_is_named(arguments: str, text: str) -> None:
    done = subprocess.run(
        ["mesos-actor-mpirun", *arguments.split()], capture_output=True, text=True, timeout=WAIT_S, check=False
    )
    assert done.returncode != 0
    assert text in done.stderr and "Traceback" not in done.stderr
