"""Probes of real sockets, namespaces and commands."""

import contextlib
import itertools
import os
import shutil
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import psutil
import pytest

from mesos_actor.isolation.checks.factory import checks_port
from mesos_actor.isolation.checks.gauges import HttpGauge
from mesos_actor.isolation.checks.port import Outcome, Prober
from mesos_actor.isolation.checks.probers import (
    MAX_READS,
    MAX_RESPONSE_BYTES,
    MAX_RUNNING_PER_TENANT,
    MAX_STATUS_BYTES,
    ListenerProber,
    NetworkProber,
    _read_status,
)
from mesos_actor.isolation.exec_sessions import task_network
from mesos_actor.isolation.exec_sessions.target import Targets
from mesos_actor.isolation.exec_sessions.task_network import TaskNetwork
from mesos_actor.isolation.pipeline.records import ExecContext, ExecContexts
from mesos_actor.protocol.environment import HOST_IP
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.protocol.ids import ContainerId, Principal
from mesos_actor.protocol.messages.containers import Gauge, LaunchContainer, ProbeResult, StartCheck
from mesos_actor.protocol.messages.values import HEALTH, Check, Command, ContainerSpec
from mesos_actor.protocol.resources.bundle import Resources
from tests.cluster.real_cluster import until
from tests.isolation.benches import AGENT, FRAMEWORK, RealBench
from tests.isolation.exec_sessions.port_bench import RunningTask
from tests.patience import PATIENCE_S

LISTENER = """
import socket, sys
from mesos_actor.isolation.confinement.namespaces import loopback_up
loopback_up()
server = socket.create_server(("127.0.0.1", 1))
print("listening", flush=True)
sys.stdin.read()
"""


def probe(check: Check, pid: int = 0) -> Outcome:
    command = Command(("x",), container=ContainerSpec(network="own") if pid else None)
    request = StartCheck(LaunchContainer(ContainerId("c"), FRAMEWORK, command, Resources()), pid, HEALTH, check)
    return outcome_of(NetworkProber(request, Targets(Path("/nonexistent"), False)))


def outcome_of(prober: Prober) -> Outcome:
    with contextlib.closing(prober):
        steps = prober.probe()
        with pytest.raises(StopIteration) as end:
            for _ in range(PATIENCE_S * 200):
                next(steps)
                time.sleep(0.005)
    outcome: Outcome = end.value.value
    return outcome


def test_a_task_that_was_kept_off_the_hosts_network_is_never_probed_there(tmp_path: Path) -> None:
    launch = LaunchContainer(ContainerId("c"), FRAMEWORK, Command(("x",)), Resources())
    ExecContexts(tmp_path).write(launch.container_id, ExecContext(confine={"joined": {"net": "/run/netns/c"}}))
    network = TaskNetwork(launch, os.getpid(), Targets(tmp_path, False))
    with pytest.raises(Unavailable, match="in the task's network"):
        next(network.socket_for("127.0.0.1"))


@contextlib.contextmanager
def serving(response: bytes, tls: ssl.SSLContext | None = None) -> Iterator[int]:
    def answer() -> bytes:
        plain, _ = server.accept()
        with plain if tls is None else tls.wrap_socket(plain, server_side=True) as connection:
            request = connection.recv(1_000)
            connection.sendall(response)
            return request

    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor() as pool:
        server.settimeout(PATIENCE_S)
        request = pool.submit(answer)
        yield server.getsockname()[1]
        assert request.result().startswith(b"GET /up HTTP/1.1\r\nHost: 127.0.0.1:")


@pytest.mark.parametrize(
    ("response", "code"),
    [
        (b"HTTP/1.0 503 Busy\r\n\r\n", 503),
        (b"HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\nHTTP/1.1 204\r\n\r\n", 204),
        (b"HTTP/1.1 100 " + b"x" * MAX_STATUS_BYTES + b"\r\n\r\nHTTP/1.1 204\r\n\r\n", None),
        (b"", None),
        (b"x" * MAX_RESPONSE_BYTES, None),
    ],
    ids=["error", "interim", "late", "empty", "garbage"],
)
def test_an_http_probe_returns_the_final_status(response: bytes, code: int | None) -> None:
    with serving(response) as port:
        assert probe(Check("http", port=port, path="/up"))[0] == code


def test_an_http_probe_ends_when_the_response_trickles() -> None:
    own, task = socket.socketpair()
    with own, task:
        polls = [task.send(b"x") for _ in itertools.islice(_read_status(own, 1), 2 * MAX_READS)]

    assert len(polls) == MAX_READS


@pytest.mark.parametrize(("kind", "code"), [("http", None), ("https", None), ("tcp", 1)])
def test_a_probe_names_a_refused_connection(kind: Any, code: int | None) -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        port = unused.getsockname()[1]
        assert probe(Check(kind, port=port)) == (code, f"port {port}: Connection refused")


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl to make a certificate")
def test_an_https_probe_accepts_any_certificate(tmp_path: Path) -> None:
    line = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=other -keyout key -out certificate"
    subprocess.run(line.split(), cwd=tmp_path, check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "certificate", tmp_path / "key")

    with serving(b"HTTP/1.1 200 OK\r\n\r\n", tls) as port:
        assert probe(Check("https", port=port, path="/up")) == (200, "HTTP status 200")


@pytest.mark.parametrize("uses_helper", [False, True])
def test_a_probe_connects_in_the_tasks_namespace(monkeypatch: pytest.MonkeyPatch, uses_helper: bool) -> None:
    if subprocess.run(["unshare", "-Urn", "true"], check=False).returncode:
        pytest.skip("this host allows no user namespaces")
    if uses_helper:
        monkeypatch.setattr(task_network, "setns", Mock(side_effect=PermissionError))
    argv = ["unshare", "-Urn", sys.executable, "-c", LISTENER]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as task:
        assert task.stdout is not None and task.stdout.readline() == b"listening\n"

        assert probe(Check("tcp", port=1), task.pid) == (0, "port 1: connected")
        assert probe(Check("tcp", port=1)) == (1, "port 1: Connection refused")


@pytest.mark.parametrize(
    ("argv", "timeout_ms", "code", "text"),
    [
        (("sh", "-c", "echo $OWN $ADDED; cat stdout; exit 3"), 0, 3, "exit status 3: a b ready"),
        (("yes",), 50, None, "timed out after 50 ms"),
        (("no-such-program",), 0, None, "no such program"),
    ],
)
def test_a_command_runs_like_its_task(
    real: RealBench, argv: tuple[str, ...], timeout_ms: int, code: int | None, text: str
) -> None:
    task = RunningTask(real, Command(("echo ready; exec sleep 1000",), shell=True, env={"OWN": "a"}), "ready")
    check = Check("command", argv, (("ADDED", "b"),), delay_ms=0, timeout_ms=timeout_ms)
    port = checks_port(real.work_dir, has_cgroups=False)
    port.start(real.inbox)

    real.do(lambda: port.on_message(AGENT, "", Principal("local"), StartCheck(task.launch, task.pid, HEALTH, check)))
    result = real.expect(ProbeResult)
    real.do(port.close)

    assert result.code == code
    assert text in result.text


def test_a_command_that_stops_its_supervisor_leaves_no_process(real: RealBench, tmp_path: Path) -> None:
    task = RunningTask(real, Command(("echo ready; exec sleep 1000",), shell=True), "ready")
    script = f"setsid sleep 1000 & echo $PPID $$ $! >{tmp_path}/pids; while kill -STOP $PPID; do sleep 0.01; done"
    check = Check("command", ("sh", "-c", script), delay_ms=0, timeout_ms=0)
    port = checks_port(real.work_dir, has_cgroups=False)
    port.start(real.inbox)
    real.do(lambda: port.on_message(AGENT, "", Principal("local"), StartCheck(task.launch, task.pid, HEALTH, check)))
    processes = [psutil.Process(int(pid)) for pid in real.wait_for_file(tmp_path / "pids").split()]
    until(lambda: processes[0].status() == psutil.STATUS_STOPPED, "the supervisor is stopped")

    real.do(port.close)

    until(lambda: not any(process.is_running() for process in processes), "all processes have ended")


def test_a_probes_headers_replace_its_own() -> None:
    check = Check("http", port=1, headers=(("host", "example.com"), ("X-Token", "a b")))
    request = NetworkProber(Mock(check=check), Mock())._request

    assert request.lower().count(b"host:") == 1
    assert b"\r\nhost: example.com\r\n" in request and request.endswith(b"\r\nX-Token: a b\r\n\r\n")


@pytest.mark.parametrize(
    ("listed", "bound", "answers"),
    [
        ("127.0.0.2", "127.0.0.1", False),
        ("127.0.0.2", "127.0.0.2", True),
        ("127.0.0.2", "0.0.0.0", True),
        ("localhost", "127.0.0.1", True),
    ],
)
def test_only_readiness_needs_the_listed_address(listed: str, bound: str, answers: bool, tmp_path: Path) -> None:
    launch = LaunchContainer(ContainerId("c"), FRAMEWORK, Command(("x",)), Resources(), default_env={HOST_IP: listed})
    targets = Targets(tmp_path, False)
    with socket.create_server((bound, 0)) as server:
        check = Check("tcp", port=server.getsockname()[1])
        for_clients = StartCheck(launch, 0, "", check, is_for_clients=True)

        assert outcome_of(NetworkProber(StartCheck(launch, 0, HEALTH, check), targets))[0] == 0
        for prober in (NetworkProber(for_clients, targets), ListenerProber(for_clients, targets)):
            code, text = outcome_of(prober)
            assert (code == 0) == answers
            assert ("listens only on loopback" in text) != answers


def test_an_announced_address_of_another_machine_gets_no_socket(tmp_path: Path) -> None:
    launch = LaunchContainer(ContainerId("c"), FRAMEWORK, Command(("x",)), Resources())
    with pytest.raises(StopIteration) as end:
        next(TaskNetwork(launch, 0, Targets(tmp_path, False)).socket_for("198.51.100.77"))
    assert end.value.value is None


@pytest.mark.parametrize(
    ("response", "value_milli"),
    [
        (b"HTTP/1.0 200 OK\r\n\r\n12", 12_000),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n12", 12_000),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n1\r\n1\r\n2\r\n0\r\n\r\n", 12_000),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n12", None),
        (b"HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n12", 12_000),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\n12\r\n\r\n", None),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + b"f" * 20 + b"\r\n12\r\n\r\n", None),
        pytest.param(
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + b"1\r\n0\r\n" * 20_000 + b"0\r\n\r\n",
            None,
            id="too many chunks",
        ),
        (b"HTTP/1.0 503 Busy\r\n\r\n12", None),
        (b"12", None),
        (b"", None),
    ],
)
def test_only_a_whole_and_successful_response_gives_a_number(response: bytes, value_milli: int | None) -> None:
    with serving(response) as port:
        check = Check("http", port=port, path="/up")
        request = StartCheck(LaunchContainer(ContainerId("c"), FRAMEWORK, Command(("x",)), Resources()), 0, "", check)
        found, _ = outcome_of(HttpGauge(request, Targets(Path("/nonexistent"), has_cgroups=False), [], Gauge(check)))
    assert found == value_milli


def test_a_gauge_waits_only_for_those_of_its_own_tenant() -> None:
    launch = LaunchContainer(ContainerId("c"), FRAMEWORK, Command(("x",)), Resources())
    running = ["other", launch.tenant] * MAX_RUNNING_PER_TENANT
    with serving(b"HTTP/1.0 200 OK\r\n\r\n1") as port:
        check = Check("http", port=port, path="/up")
        targets = Targets(Path("/nonexistent"), has_cgroups=False)
        gauge = HttpGauge(StartCheck(launch, 0, "", check), targets, running, Gauge(check))
        assert list(itertools.islice(gauge.probe(), 50)) == [False] * 50

        running.pop()
        assert outcome_of(gauge) == (1_000, "")
    assert running.count(launch.tenant) == MAX_RUNNING_PER_TENANT - 1
