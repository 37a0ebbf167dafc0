"""A real agent with `--http on`: the answers of Apache Mesos 1.11.0, executors' credentials, files, and exec.

`agent_captures.jsonl` holds requests to a real Mesos agent with its answers. Ids are variables, lists and strings are
shortened. Statuses, media types and texts must be equal; of JSON, the fields and their types are compared.
"""

import base64
import contextlib
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from http.client import HTTPConnection, HTTPResponse, IncompleteRead
from pathlib import Path
from string import Template
from typing import Any

import pytest

from mesos_actor.features.mesos_api.agent.executor_api import NOT_IDENTIFIED
from mesos_actor.features.mesos_api.encoding.codec import records
from tests.cluster.real_cluster import LIMIT_S, RESOURCES, Cluster, until

JSON = {"Content-Type": "application/json"}
DIFFERENCES = {
    r"^/(help|__processes__|profiler/start|containerizer/debug) .*: answer": "Internals of libprocess and Mesos",
    r"PRUNE_IMAGES.*: answer": "Images are collected automatically",
    r"git_(sha|tag)": "This program does not know its commit",
    r"_full\.r\d+\.reservation(s\.principal)?$": "Reservations are static, so they have no principal",
}
"""Regular expression for deliberate differences -> reason."""


class Host:
    """A one-host cluster, and a framework of `alice` whose executor `ex1` prints its environment and sleeps."""

    def __init__(self, cluster: Cluster, stack: contextlib.ExitStack) -> None:
        self.cluster, self._stack = cluster, stack
        work_dir = cluster.directory / "work"
        options = ("--port", "0", "--work-dir", str(work_dir), "--resources", f"{RESOURCES};cpus(r9):1;cpus(r10):1")
        cluster.start("one", *options, "--http", "on", "--http-trust", "alice=127.0.0.1")
        cluster.masters, self.agent = (cluster.ready("one")[name] for name in ("address", "agent_http"))
        until(lambda: self.ask("/state", server=cluster.masters).status == 200, "the master's gateway answers")
        subscribe = {"type": "SUBSCRIBE", "subscribe": {"framework_info": {"user": "", "name": "f"}}}
        self.events = self.ask("/api/v1/scheduler", json.dumps(subscribe), server=cluster.masters)
        self.offer = offer = next(one for one in records_of(self.events) if "offers" in one)["offers"]["offers"][0]
        resources = [{"name": name, "type": "SCALAR", "scalar": {"value": n}} for name, n in (("cpus", 1), ("mem", 99))]
        command = {"value": "env; exec sleep 1000"}
        executor = {"executor_id": {"value": "ex1"}, "command": command, "resources": resources, "data": "aGk="}
        executor |= {"name": "n", "source": "s"}
        task = {"name": "e1", "task_id": {"value": "e1"}, "agent_id": offer["agent_id"], "resources": resources}
        task |= {"executor": executor, "data": "aGk=", "labels": {"labels": [{"key": "a", "value": "b"}]}}
        other = {name: task[name] for name in ("name", "agent_id", "resources")} | {"task_id": {"value": "t"}}
        shell = other | {"task_id": {"value": "tty"}, "container": {"type": "MESOS", "tty_info": {}}}
        shell["command"] = {"value": "read line; echo got $line; exec sleep 1000"}
        shell["resources"] = [resources[0] | {"scalar": {"value": 0.1}}, resources[1]]
        launch = {"type": "LAUNCH", "launch": {"task_infos": [task, other | {"command": command}, shell]}}
        accept = {
            "type": "ACCEPT",
            "framework_id": offer["framework_id"],
            "accept": {"offer_ids": [offer["id"]], "operations": [launch]},
        }
        headers = JSON | {"Mesos-Stream-Id": self.events.headers["Mesos-Stream-Id"]}
        self.ask("/api/v1/scheduler", json.dumps(accept), headers, cluster.masters)
        cluster.until_task("t", "RUNNING")
        cluster.until_task("tty", "RUNNING")
        (self.sandbox,) = work_dir.glob("sandboxes/*/ex1.*")
        self.env = dict(re.findall(r"(\w+)=(.*)", until((self.sandbox / "stdout").read_text, "the executor runs")))

    def ask(
        self, path: str, body: Any = None, headers: dict[str, str] = JSON, server: str = "", method: str = ""
    ) -> HTTPResponse:
        connection = HTTPConnection(server or self.agent, timeout=LIMIT_S)
        self._stack.callback(connection.close)
        connection.request(method or ("POST" if body else "GET"), path, body, headers)
        return connection.getresponse()


def records_of(response: HTTPResponse) -> Iterator[Any]:
    while length := response.readline():
        yield json.loads(response.read(int(length)))


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[Host]:
    with contextlib.ExitStack() as stack:
        cluster = Cluster(tmp_path_factory.mktemp("http") / "cluster", cluster_keys)
        stack.callback(cluster.close)
        yield Host(cluster, stack)


def missing(theirs: Any, ours: Any, where: str = "") -> Iterator[str]:
    """Yield each field of Mesos' answer that ours lacks, or has with another type."""
    if type(theirs) is not type(ours):
        yield where
    elif isinstance(theirs, dict):
        for name, value in theirs.items():
            yield from missing(value, ours.get(name), f"{where}.{name}")
    elif isinstance(theirs, list) and theirs and ".completed_" not in where:
        yield from missing(theirs[0], next(iter(ours), None), where)


def test_the_answers_are_those_of_mesos(host: Host) -> None:
    operator = {"Authorization": f"Bearer {host.cluster.ok('init', '--http', 'cluster').strip()}"}
    ids = {name: host.env[f"MESOS_{name}_ID"] for name in ("FRAMEWORK", "AGENT", "CONTAINER")}
    lines = Template(Path(__file__).with_name("agent_captures.jsonl").read_text()).substitute(ids, SANDBOX=host.sandbox)
    token = {"Authorization": f"Bearer {host.env['MESOS_EXECUTOR_AUTHENTICATION_TOKEN']}"}
    events: Iterator[Any] = iter(())
    found: list[str] = []
    for one in map(json.loads, lines.splitlines()):
        if "event" in one:
            found += (f"event: {field}" for field in missing(one["event"], next(events)))
            continue
        headers = one["headers"] | (token if one["path"] == "/api/v1/executor" else {})
        headers |= operator if "duration" in one["path"] + one["body"] else {}
        response = host.ask(one["path"], one["body"], headers, method=one["method"])
        if "stream" in one:
            events = records_of(response)
            continue
        text, request = response.read().decode(), f"{one['path']} {one['body']}"
        if (response.status, response.headers["Content-Type"], text) != (
            one["status"],
            one["type"],
            one.get("text", text),
        ):
            found.append(f"{request}: answer {response.status} {text}")
        elif "json" in one:
            found += (f"{request}: {field}" for field in missing(one["json"], json.loads(text)))

    assert [one for one in found if not any(re.search(known, one) for known in DIFFERENCES)] == []
    assert [known for known in DIFFERENCES if not any(re.search(known, one) for one in found)] == []


def test_offers_the_master_and_the_environment_name_the_agents_address(host: Host) -> None:
    (listed,) = json.load(host.ask("/slaves", server=host.cluster.masters))["slaves"]

    assert "{ip}:{port}".format(**host.offer["url"]["address"]) == host.env["MESOS_AGENT_ENDPOINT"] == host.agent
    assert listed["pid"] == host.env["MESOS_SLAVE_PID"] == f"slave(1)@{host.agent}"
    assert host.env["MESOS_DIRECTORY"] == str(host.sandbox)
    assert host.env["MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD"] == "5secs"


def test_another_process_of_the_executors_user_and_a_wrong_token_are_not_the_executor(host: Host) -> None:
    wrong = {"Authorization": f"Bearer {host.env['MESOS_EXECUTOR_AUTHENTICATION_TOKEN'][:-1]}x"}

    for headers in (JSON, JSON | wrong):
        assert host.ask("/api/v1/executor", "{}", headers).read().decode() == NOT_IDENTIFIED


def test_a_download_goes_at_the_clients_pace_and_does_not_end_cleanly_when_the_file_is_gone(host: Host) -> None:
    path = host.sandbox / "large"
    path.write_bytes(b"\xff\0")
    os.truncate(path, 40 << 20)
    assert host.ask(f"/files/read?path={path}&offset=0&length=2").read() == b'{"data":"\xff\\u0000","offset":0}'
    slow, broken, quick = (host.ask(f"/files/download?path={path}") for _ in range(3))

    assert quick.read() == slow.read() == path.read_bytes()
    path.unlink()
    with pytest.raises(IncompleteRead):
        broken.read()


def test_exec_by_the_calls_of_the_mesos_command_line(host: Host) -> None:
    container = {"container_id": {"value": "s", "parent": {"value": host.env["MESOS_CONTAINER_ID"]}}}
    command = {"shell": False, "value": "sh", "arguments": ["sh", "-c", "wc -c; exit 3"]}
    launch = {
        "type": "LAUNCH_NESTED_CONTAINER_SESSION",
        "launch_nested_container_session": {**container, "command": command},
    }
    output = host.ask(
        "/api/v1", json.dumps(launch), JSON | {"Accept": "application/recordio", "Message-Accept": "application/json"}
    )
    streamed = {"Content-Type": "application/recordio", "Message-Content-Type": "application/json"}

    for inputs in ([], [bytes(100_000)] * 20 + [b""]):
        payloads = [container, *({"process_io": {"data": {"type": "STDIN", "data": data}}} for data in inputs)]
        calls = ({"type": "ATTACH_CONTAINER_INPUT", "attach_container_input": one} for one in payloads)
        assert host.ask("/api/v1", (records("agent.Call", call, True) for call in calls), streamed).status == 200

    assert [base64.b64decode(one["data"]["data"]) for one in records_of(output)] == [b"2000000\n"]
    waited = host.ask("/api/v1", json.dumps({"type": "WAIT_CONTAINER", "wait_container": container}))
    assert json.load(waited)["wait_container"] == {"exit_status": 768}


def test_the_exec_command_copies_streams_and_status_and_runs_in_the_tasks_cgroup(host: Host) -> None:
    script = "cat; echo $MESOS_TASK_ID stdout* >&2; cat /proc/self/cgroup >&2; exit 7"
    command, data = (
        [sys.executable, "-m", "mesos_actor", "exec", "-i", "t", "--", "sh", "-c", script],
        os.urandom(1 << 20),
    )

    ended = subprocess.run(
        command, input=data, env=host.cluster.environment(), capture_output=True, timeout=LIMIT_S, check=False
    )

    (pid,) = (one["status"]["executor_pid"] for one in json.load(host.ask("/containers")) if one["source"] == "t")
    assert (
        ended.stderr == b"mesos-actor: f (0) is a job of alice\nt stdout\n" + Path(f"/proc/{pid}/cgroup").read_bytes()
    )
    assert ended.returncode == 7
    assert ended.stdout == data


def test_the_exec_command_gives_a_terminal_and_forwards_signals(host: Host) -> None:
    process = host.cluster.spawn_cli("exec", "-t", "t", "--", "sh", "-c", "tty; exec sleep 1000")
    until(lambda: "/dev/pts/" in process.out(), "the command has a terminal")

    process.signal(signal.SIGTERM)

    assert process.ended().status == 128 + signal.SIGTERM


def test_attach_types_into_a_tasks_terminal_and_ends_with_the_signal_that_ends_the_task(host: Host) -> None:
    shown = host.cluster.directory / "attached"
    command = [sys.executable, "-m", "mesos_actor", "attach", "-i", "--timeout", str(LIMIT_S), "tty"]
    with shown.open("w") as output, contextlib.ExitStack() as stack:
        attached = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, env=host.cluster.environment(), bufsize=0)
        )
        stack.callback(attached.kill)
        assert attached.stdin is not None
        attached.stdin.write(b"this\n")
        until(lambda: "got this" in shown.read_text(), "the task answers")

        host.cluster.ok("signal", "--timeout", str(LIMIT_S), "tty", "SIGUSR1")

        assert attached.wait(LIMIT_S) == 128 + signal.SIGUSR1


@pytest.mark.parametrize(
    "module",
    [
        "apps.daemon.master_assembly",
        "apps.daemon.schedulers",
        "apps.cli.page",
        "apps.cli.operators.keys",
        "features.gateway.shell.port_sharing.process",
        "features.gateway.shell.tls",
        "isolation.checks.gauges",
    ],
)
def test_a_process_that_serves_no_http_does_not_import_aiohttp(module: str) -> None:
    program = f"import sys, mesos_actor.{module}; print(*sys.modules)"

    assert "aiohttp" not in subprocess.check_output([sys.executable, "-c", program], text=True).split()


def test_an_agent_without_http_imports_none_of_it() -> None:
    program = "import sys, mesos_actor.apps.daemon.process, mesos_actor.apps.daemon.agent_assembly; print(*sys.modules)"

    modules = subprocess.check_output([sys.executable, "-c", program], text=True)

    assert re.findall(r"aiohttp|protocol\.mesos|actors\.(?:gateway|agent_api)|apps\.gateway", modules) == []
    assert "importlib.metadata" not in modules.split(), "only a containerizer from a plugin needs it"
    assert "psutil" not in modules.split(), "only a measurement of usage needs it"
