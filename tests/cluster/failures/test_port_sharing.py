"""A master's port for ZeroMQ and HTTP at once, and what the cluster notices when the process that shares it dies."""

import http.client
import os
import signal
from pathlib import Path

import pytest

from tests.cluster.real_cluster import LIMIT_S, Cluster, gate, is_alive, until


@pytest.fixture
def sharing(bare: Cluster) -> Cluster:
    """A master whose port is shared, and an agent."""
    bare.start_master(env={"MESOS_ACTOR_HTTP": "on"})
    bare.start_agent()
    return bare


def sharing_process(cluster: Cluster) -> int:
    (pid,) = cluster.pids_with("port_sharing.process")
    return pid


def get(cluster: Cluster, path: str) -> tuple[int, str]:
    connection = http.client.HTTPConnection(cluster.masters, timeout=LIMIT_S)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def kill_the_gateway_and_stop_the_master(sharing: Cluster, go: Path) -> None:
    run = sharing.spawn_cli("run", "--cpus", "0.1", "--shell", "--", f"echo before; {gate(go)}; echo after")
    until(lambda: run.out() == "before\n", "the first line of run")
    assert get(sharing, "/state") == (401, "401 Unauthorized.")

    (gateway,) = sharing.pids_with("apps.gateway")
    os.kill(gateway, signal.SIGKILL)
    until(lambda: "gateway_ended" in sharing.logs(), "the master has noticed")
    assert get(sharing, "/health") == (200, "")

    go.touch()
    ended = run.ended()
    assert ended.status == 0, ended
    assert ended.out == "before\nafter\n", ended
    sharing.master.signal(signal.SIGTERM)
    assert sharing.master.ended().status == 0
    assert sharing.pids_with("port_sharing.process") + sharing.pids_with("apps.gateway") == []


def kill_the_sharing_process(sharing: Cluster, go: Path) -> None:
    framework_id = sharing.batch("long", shell=gate(go), group="long")
    sharing.until_task("long.0", "RUNNING")
    registrations, killed = sharing.registrations("h1"), sharing_process(sharing)

    os.kill(killed, signal.SIGKILL)

    until(lambda: sharing.registrations("h1") > registrations, "the agent is back")
    assert sharing.ok("run", "--cpus", "0.1", "--", "echo", "new") == "new\n"
    until(lambda: sharing.framework(framework_id).get("state") == "active", "the framework is back")
    assert sharing.task("long.0")["state"] == "RUNNING"
    go.touch()
    assert sharing.cli("wait", framework_id).status == 0
    assert sharing_process(sharing) != killed
    assert sharing.master.is_alive()
    assert "port_sharing_ended" in sharing.logs()


def test_http_and_tasks_share_a_port_and_outlive_the_processes_that_serve_it(sharing: Cluster, tmp_path: Path) -> None:
    kill_the_sharing_process(sharing, tmp_path / "first")
    kill_the_gateway_and_stop_the_master(sharing, tmp_path / "second")


@pytest.mark.thorough
def test_a_master_that_is_killed_takes_the_process_along_and_gets_its_port_again(sharing: Cluster) -> None:
    assert get(sharing, "/health") == (200, "")
    killed = [sharing_process(sharing), *sharing.pids_with("apps.gateway")]

    sharing.master.kill()
    sharing.start_master(env={"MESOS_ACTOR_HTTP": "on"})

    until(lambda: [row["state"] for row in sharing.rows("agents")] == ["active"], "the agent is back")
    until(lambda: not any(map(is_alive, killed)), "the killed master's processes have ended")
    assert get(sharing, "/health") == (200, "")
