"""Exec and signals in a real Docker Engine. As root, set TEST_DOCKER_IMAGE to an image with a shell: busybox."""

from __future__ import annotations

import os
import signal
from contextlib import closing
from pathlib import Path

import pytest

from mesos_actor.isolation.docker.containerizer import DockerContainerizer
from mesos_actor.isolation.docker.engine import open_engine
from mesos_actor.isolation.exec_sessions.target import Targets
from mesos_actor.protocol.messages.containers import ContainerExited
from mesos_actor.protocol.messages.exec_sessions import SendSignal
from mesos_actor.protocol.messages.values import Command, ContainerSpec
from tests.cluster.real_cluster import until
from tests.isolation import benches
from tests.isolation.exec_sessions.port_bench import ID, RunningTask

IMAGE = os.environ.get("TEST_DOCKER_IMAGE", "")


@pytest.mark.thorough
@pytest.mark.skipif(not IMAGE, reason="needs Docker Engine and TEST_DOCKER_IMAGE")
def test_a_session_has_the_tasks_user_and_leaves_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(benches, "DEADLINE_S", 300.0)
    script = "trap 'exit 7' ALRM; echo ready; while :; do sleep 1; done"
    command = Command((script,), shell=True, user="1000", container=ContainerSpec(IMAGE))
    bench = benches.RealBench(tmp_path, DockerContainerizer)
    with closing(bench.loop), closing(open_engine()) as engine:
        task = RunningTask(bench, command, "ready")
        try:
            assert task.run("sleep 999 >&- 2>&- & id -u; exit 3") == ("1000\n", 3 << 8)
            until(lambda: "sleep 999" not in task.run("ps")[0], "the orphan is killed")
            task.ask(SendSignal(ID, task.launch, task.pid, signal.SIGALRM))
            assert bench.expect(ContainerExited).exit_status == 7
        finally:
            bench.do(bench.port.close)
            engine.remove(Targets(bench.work_dir, has_cgroups=False).engine_name(task.launch))
