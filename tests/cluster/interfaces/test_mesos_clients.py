"""Unmodified clients of Apache Mesos, from PyPI, on a real cluster through its gateway."""

import contextlib
import http.client
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.runtime.local_processes import free_ports
from tests.cluster.real_cluster import LIMIT_S, RESOURCES, Cluster, gate, until

ROOT = Path(__file__).resolve().parents[3]


@pytest.fixture(scope="session")
def clients() -> str:
    """The directory that has them installed."""
    command = [str(ROOT / "scripts/lib/clients"), sys.executable]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@pytest.fixture(scope="module")
def master(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[str]:
    """`host:port` of a one-host cluster that trusts loopback, because some clients cannot send credentials."""
    cluster = Cluster(tmp_path_factory.mktemp("clients") / "cluster", cluster_keys)
    options = ("--port", "0", "--work-dir", str(cluster.directory / "h1"), "--hostname", "h1", "--resources", RESOURCES)
    try:
        process = cluster.start("h1", *options, "--http", "on", "--http-trust", "tester=127.0.0.1")
        until(lambda: cluster.registrations("h1"), "the agent is registered")
        yield process.address()
    finally:
        cluster.close()


@contextlib.contextmanager
def started(clients: str, program: str, *arguments: str, **env: str) -> Iterator[subprocess.Popen[str]]:
    """One of the programs in examples/mesos, running during the block."""
    command = [sys.executable, str(ROOT / "examples" / "mesos" / program), *arguments]
    env = os.environ | {"PYTHONPATH": clients} | env
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def run(clients: str, program: str, *arguments: str) -> Any:
    """What one of the programs in examples/mesos prints."""
    with started(clients, program, *arguments) as process:
        output, _ = process.communicate(timeout=LIMIT_S)
    assert process.returncode == 0
    return json.loads(output)


@pytest.mark.parametrize(("command", "end"), [("true", "TASK_FINISHED"), ("exit 3", "TASK_FAILED")])
def test_a_pymesos_scheduler_launches_and_is_told(clients: str, master: str, command: str, end: str) -> None:
    states = run(clients, "pymesos_scheduler.py", master, "30", command)

    assert states == [["TASK_STARTING", "TASK_RUNNING", end]] * 30


def test_an_avmesos_scheduler_launches_and_is_told(clients: str, master: str) -> None:
    states = run(clients, "avmesos_scheduler.py", master, "true")

    assert states == ["accepted", "TASK_STARTING", "TASK_RUNNING", "TASK_FINISHED"]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, as which that library runs every task")
def test_task_processing_runs_a_command(clients: str, master: str) -> None:
    assert run(clients, "task_processing_run.py", master, "true") == ["finished", True]


def metric(master: str, name: str, **headers: str) -> float:
    with contextlib.closing(http.client.HTTPConnection(master, timeout=LIMIT_S)) as connection:
        connection.request("GET", "/metrics/snapshot", headers=headers)
        return float(json.load(connection.getresponse())[f"master/{name}"])


def test_the_pymesos_operator_driver_reads_and_follows_events(clients: str, master: str) -> None:
    until(lambda: metric(master, "frameworks_active") == 0, "no framework is connected")
    with started(clients, "pymesos_operator.py", master) as operator:
        until(lambda: metric(master, "operator_event_stream_subscribers"), "the driver has subscribed")
        run(clients, "pymesos_scheduler.py", master, "1", "true")
        lines = operator.communicate(timeout=LIMIT_S)[0].splitlines()

    assert lines == ["agent h1", "added pymesos", "TASK_STAGING", "TASK_RUNNING", "TASK_FINISHED", "removed pymesos"]


@pytest.mark.thorough
def test_a_pymesos_scheduler_with_a_secret_outlives_the_leader(clients: str, bare: Cluster, tmp_path: Path) -> None:
    ports = {f"127.0.0.1:{port}": str(port) for port in free_ports(3)}
    bare.masters = ",".join(ports)
    masters = {
        where: bare.start(
            port, "--port", port, "--work-dir", str(tmp_path / port), "--initialize", "--http", "on", wait=False
        )
        for where, port in ports.items()
    }
    bare.start_agent(resources="cpus:0.1;mem:64")
    secret = bare.ok("init", "--http", "ops").strip()
    (leader,) = until(lambda: [one for one in ports if metric(one, "elected", authorization=f"Bearer {secret}")], "led")
    follower = next(one for one in ports if one != leader)

    arguments = (follower, "2", gate(tmp_path / "go"))
    with started(clients, "pymesos_scheduler.py", *arguments, MESOS_PRINCIPAL="ops", MESOS_SECRET=secret) as scheduler:
        until(lambda: bare.rows("tasks", state="RUNNING"), "the first task runs")
        assert [row["principal"] for row in bare.rows("frameworks")] == ["ops"]
        masters[leader].kill()
        (tmp_path / "go").touch()
        states = json.loads(scheduler.communicate(timeout=LIMIT_S)[0])

    assert states == [["TASK_STARTING", "TASK_RUNNING", "TASK_FINISHED"]] * 2


def test_a_pymesos_executor_exchanges_messages_and_survives_its_agent(clients: str, bare: Cluster) -> None:
    bare.start_master(env={"MESOS_ACTOR_HTTP": "on"})
    credentials = {"MESOS_PRINCIPAL": "alice", "MESOS_SECRET": bare.ok("init", "--http", "alice").strip()}
    agent = bare.start_agent("h1", "--http", "on", "--agent-http-port", "0")
    port = bare.ready("h1")["agent_http"].rpartition(":")[2]
    command = [sys.executable, str(ROOT / "examples" / "mesos" / "pymesos_executor.py"), bare.masters]
    scheduler = bare.spawn_program("scheduler", command, {"PYTHONPATH": clients, **credentials})
    until(lambda: "HELLO" in scheduler.out(), "the executor has replied")
    (sandbox,) = bare.directory.glob("h1/agent/sandboxes/*/greeter.*")

    agent.kill()
    bare.start_agent("h1", "--http", "on", "--agent-http-port", port)
    until(lambda: "subscribed again" in (sandbox / "stdout").read_text(), "the executor is back")
    bare.ok("exec", "greeter", "--", "touch", "finish")

    assert scheduler.ended().out.splitlines()[-1] == 'TASK_FINISHED 42 [{"key": "greeted", "value": "yes"}]'
