"""A supervisor that misses the end of its session."""

import os
import subprocess

import pytest

from mesos_actor.isolation.exec_sessions.session import _await_exit
from mesos_actor.runtime.system.portable_calls import pidfd_open


def test_the_command_that_a_closed_sessions_supervisor_waits_for_is_killed() -> None:
    with subprocess.Popen(["sh", "-c", "sleep 20; exit $?"], stderr=subprocess.DEVNULL) as supervisor:
        exited = pidfd_open(supervisor.pid)
        _await_exit(supervisor.pid, exited)
        os.close(exited)

    assert supervisor.returncode == 128 + 9


def test_a_supervisor_whose_command_cannot_die_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.isolation.exec_sessions.session.EXIT_WAIT_MS", 1)
    with subprocess.Popen(["sleep", "1000"]) as supervisor:
        exited = pidfd_open(supervisor.pid)
        _await_exit(supervisor.pid, exited)
        os.close(exited)

    assert supervisor.returncode == -9
