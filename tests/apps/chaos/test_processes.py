"""Only processes that a run has started are touched."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.apps.chaos.processes import ManagedProcess
from mesos_actor.apps.chaos.run import tasks_left

SLEEP = ["sleep", "60"]


def see_environment(process: subprocess.Popen[bytes]) -> None:
    """Return when the process's environment can be read: the kernel sets it a moment after Popen has returned."""
    while not Path(f"/proc/{process.pid}/environ").read_bytes():
        os.sched_yield()


@pytest.fixture
def part(tmp_path: Path) -> Iterator[ManagedProcess]:
    made = ManagedProcess("framework", "one", tmp_path, SLEEP, os.environ | {"HOME": str(tmp_path)})
    made.start()
    assert made.popen is not None
    see_environment(made.popen)
    yield made
    made.popen.kill()
    made.popen.wait()


def test_a_part_is_killed_and_a_dead_one_is_left_alone(part: ManagedProcess) -> None:
    assert part.is_alive()

    part.kill()

    assert not part.is_alive()
    part.signal(signal.SIGSTOP)
    part.kill()


def test_tasks_that_still_run_are_named(part: ManagedProcess, tmp_path: Path) -> None:
    assert tasks_left([part.pid]) == []

    task = subprocess.Popen(SLEEP, env={"HOME": str(tmp_path), "MESOS_TASK_ID": "map.1"})
    see_environment(task)
    try:
        assert tasks_left([part.pid, task.pid]) == [f"process {task.pid} of task map.1"]
    finally:
        task.kill()
        task.wait()
