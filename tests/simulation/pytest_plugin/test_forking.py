"""A forked daemon behaves like a new process."""

import os
import signal
from pathlib import Path

import psutil
import pytest

from mesos_actor import Unavailable
from mesos_actor.simulation.pytest_plugin.forking import ForkedProcess
from mesos_actor.testing import LocalCluster

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("fork", [True, False])
def test_a_daemon_has_its_own_surroundings_and_exit_status(tmp_path: Path, fork: bool) -> None:
    with LocalCluster(tmp_path, agents=1, fork=fork) as cluster:
        (agent,) = cluster.agents
        process = psutil.Process(agent.pid)
        assert isinstance(agent.popen, ForkedProcess) == fork
        assert process.environ()["HOME"] == str(cluster.file("home"))
        assert process.cwd() == str(cluster.directory)
        assert os.getsid(agent.pid) == agent.pid

        with pytest.raises(Unavailable, match="--no-such-option"):
            cluster.start_agent("wrong", "--no-such-option")
        agent.crash()

        assert [member.stop() for member in cluster.members.values()] == [0, -signal.SIGKILL, 2]
    assert cluster.all_processes.living() == []


def test_a_changed_variable_of_the_interpreter_has_its_effect(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    (tmp_path / "zmq.py").write_text("raise SystemExit('this library is broken')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))

    with pytest.raises(Unavailable, match="this library is broken"):
        cluster.start_agent("late")

    assert cluster.master.up
