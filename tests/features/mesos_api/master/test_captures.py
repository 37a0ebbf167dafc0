"""What a real Apache Mesos 1.11.0 was asked, asked again here: `captures/`, with ids, and what was cut, in words.

Texts, statuses and headers are compared as they are. Of JSON it is which fields there are, and the types of their
values: a cluster is never the same twice. DIFFERENCES has what is answered differently on purpose, with the reasons.
"""

import re
from collections.abc import Iterator
from typing import Any

import pytest

from mesos_actor.protocol.ids import AgentId, ContainerId, ExecutorId, FrameworkId, OperationId, TaskId, UpdateId
from mesos_actor.protocol.messages.scheduler import Subscribe, Subscribed, Update
from mesos_actor.protocol.messages.values import Command, ExecutorInfo, FrameworkInfo, Status
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Source, TaskState
from tests.actors.master_world import World, task
from tests.features.gateway.gateway_cluster import Answer, Cluster
from tests.features.mesos_api.master.captured_answers import captured

AGENT = Resources.parse(
    "cpus:1.3;cpus(r9):0.5;cpus(r10):0.2;mem:22985;mem(r9):64;mem(r10):32;disk:252899;ports:[31000-32000]"
)
SMALL = Resources.parse("cpus:0.1;mem:32")

KEYED = (
    "reserved_resource",
    "reserved_resources_full",
    "flag",
    "guarantee",
    "limit",
    "consumed",
    "limits",
    "guarantees",
)
"""Objects whose names are data: of roles, flags and resources."""

DIFFERENCES = (
    ('UPDATE_QUOTA.*"q2/sub"', "", "Nested roles can have quotas"),
    (
        r'UPDATE_QUOTA(?!.*guarantees)(?!.*-2).*(\{\}|"q2"|"\*")',
        "",
        "A change that raises no guarantee is accepted although the cluster is overcommitted",
    ),
    ("version.jsonp", "^text", "It was built another day"),
    ("", "git_(sha|tag)", "This program does not know its commit"),
    ("", "reservation", "The captured agent had dynamic reservations, and this one has static ones"),
    (
        "",
        "^container_status: .*(executor_pid|network_infos)|^network_info|^ip_address",
        "Masters know no pids, and these agents have no IP address",
    ),
)
"""`(request, what, reason)`: the first two are regular expressions, and a row without `what` is for all of it."""


def objects(value: object, kind: str) -> Iterator[tuple[str, set[str]]]:
    """Each object's kind, by the name of the field that holds it, and its fields with their types."""
    if isinstance(value, list):
        for one in value:
            yield from objects(one, kind)
    elif isinstance(value, dict):
        if kind not in KEYED:
            yield kind, {f"{name} ({type(one).__name__})" for name, one in value.items()}
        for name, one in value.items():
            yield from objects(one, "resource" if kind == "reserved_resource" else singular(name))


def singular(name: str) -> str:
    """Of the name of a field that holds one or many."""
    name = re.sub("^(completed|unreachable|recovered)_", "", name)
    return re.sub("(?<=status)es$|(?<![su])s$", "", name)


class Known:
    """What a real master's objects of each kind have: `always`, and `ever`."""

    def __init__(self, v1: bool) -> None:
        self.always: dict[str, set[str]] = {}
        self.ever: dict[str, set[str]] = {}
        self.seen: set[str] = set()
        """Kinds of which ours were compared."""
        for request in (*captured("idle"), *captured("busy")):
            if "json" in request and (label(request) == "response") is v1:
                self._learn(label(request), request["json"], "cut" in request)
        for line in captured("events") if v1 else ():
            self._learn("event", line["event"])

    def _learn(self, label: str, value: object, cut: bool = False) -> None:
        for kind, fields in objects(value, label):
            if not (cut and kind == label):
                self.always[kind] = self.always.get(kind, fields) & fields
                self.ever[kind] = self.ever.get(kind, set()) | fields

    def differences(self, label: str, value: object) -> set[str]:
        """What of `value` is not like it."""
        found = set()
        for kind, fields in objects(value, label):
            self.seen.add(kind)
            found |= {f"{kind}: no {one}" for one in self.always.get(kind, set()) - fields}
            found |= {f"{kind}: new {one}" for one in fields - self.ever.get(kind, set())}
        return found


def label(request: dict[str, Any]) -> str:
    """What its answer is, for Known."""
    path = request["path"].partition("?")[0].removeprefix("/master").rstrip("/")
    return "response" if path == "/api/v1" else path


def differences(known: Known, request: dict[str, Any], answer: Answer) -> set[str]:
    """What is not as with Mesos."""
    found = set()
    if answer.status != request["status"]:
        found.add(f"status {answer.status}, not {request['status']}")
    for name in answer.headers.keys() | request["answered"].keys():
        ours, theirs = (one.get(name, "") for one in (answer.headers, request["answered"]))
        if re.sub(r"^//[\w.]+:\d+", "//HERE", ours) != re.sub(r"^//[\w.]+:\d+", "//HERE", theirs):
            found.add(f"header {name}: {ours!r}, not {theirs!r}")
    if "text" in request and answer.text != request["text"] and request["method"] != "HEAD":
        found.add(f"text {answer.text!r}, not {request['text']!r}")
    if "json" in request and answer.status == 200:
        found |= known.differences(label(request), answer.json)
    return found


def ask(cluster: Cluster, request: dict[str, Any]) -> Answer:
    path = request["path"].replace("AGENT", next(iter(cluster.gateway.feed.mirror.state.agents), "AGENT"))
    headers = {name.replace("-", "_"): value for name, value in request.get("headers", {}).items()}
    principal = "" if request.get("stranger") else "anonymous"
    return cluster.ask(path, request.get("body", "").encode(), request["method"], principal, **headers)


def plain_framework(world: World, name: str, framework_id: str = "") -> FrameworkId:
    """One that speaks Mesos' API and has no capabilities."""
    info = FrameworkInfo(name, "root", capabilities=(), failover_timeout_ms=60_000)
    world.deliver(f"peer:{name}/framework", Subscribe(info, FrameworkId(framework_id), operation_id=OperationId(name)))
    return [one for one in world.inbox[f"peer:{name}/framework"] if isinstance(one, Subscribed)][-1].framework_id


def idle() -> Cluster:
    """Nothing runs; a framework has come twice, and gone."""
    cluster = Cluster(World())
    framework = plain_framework(cluster.world, "t2g")
    cluster.world.advance(1_000)
    plain_framework(cluster.world, "t2g", framework)
    cluster.ask("/teardown", f"frameworkId={framework}".encode(), "POST")
    return cluster


def run(world: World, framework: FrameworkId, agent_id: AgentId, task_id: str, *states: TaskState, name: str) -> None:
    """Have a custom executor run a task that makes these transitions."""
    executor = ExecutorInfo(ExecutorId("ex1"), Command(("python3 my-executor",), shell=True), SMALL)
    world.launch(framework, world.offers(name), task(task_id, SMALL, executor=executor, labels={"a": "b"}), name=name)
    for number, state in enumerate(states):
        status = Status(
            TaskId(task_id),
            state,
            Source.EXECUTOR,
            agent_id=agent_id,
            executor_id=ExecutorId("ex1"),
            container_id=ContainerId("ex1.c"),
            timestamp_us=world.now_us,
            update_id=UpdateId(f"{task_id}.c:{number}"),
        )
        world.deliver("tcp://a:1/agent", Update(framework, status))
        if state in (TaskState.FINISHED, TaskState.FAILED):
            for one in range(number + 1):
                world.acknowledge(framework, agent_id, task_id, one, name)


def busy() -> Cluster:
    """An agent with reserved resources, and two frameworks: one that runs a task, and one that is gone."""
    cluster = Cluster()
    cluster.begin("/api/v1", b'{"type":"SUBSCRIBE"}', "POST", content_type="application/json")
    world = cluster.world
    agent_id = world.agent(resources=AGENT)
    gone = plain_framework(world, "t11")
    run(world, gone, agent_id, "e1", TaskState.STARTING, TaskState.RUNNING, TaskState.FINISHED, name="t11")
    cluster.ask("/teardown", f"frameworkId={gone}".encode(), "POST")
    framework = plain_framework(world, "t12")
    run(world, framework, agent_id, "t2", TaskState.RUNNING, TaskState.FAILED, name="t12")
    world.advance(1_000)
    run(world, framework, agent_id, "run1", TaskState.RUNNING, name="t12")
    cluster.settle()
    plain_framework(world, "t12", framework)
    cluster.advance(15_000)
    return cluster


def unexplained(request: str, found: set[str], used: set[int]) -> set[str]:
    """Without those that stand in the table, whose rows are added to `used`."""
    left = set()
    for one in found:
        rows = [
            at for at, (asked, what, _) in enumerate(DIFFERENCES) if re.search(asked, request) and re.search(what, one)
        ]
        used.update(rows)
        if not rows:
            left.add(one)
    return left


@pytest.mark.slow
def test_all_is_answered_as_by_a_real_master_but_for_what_the_table_explains() -> None:
    known = {v1: Known(v1) for v1 in (False, True)}
    used: set[int] = set()
    problems = {}
    for name, cluster in (("idle", idle()), ("busy", busy())):
        for request in captured(name):
            asked = f"{request['method']} {request['path']} {request.get('body', '')}"
            found = differences(known[label(request) == "response"], request, ask(cluster, request))
            if left := unexplained(asked, found, used):
                problems[asked] = left
    (listener,) = cluster.gateway.streams.open
    for event in cluster.told(listener)[1:]:
        if left := unexplained("", known[True].differences("event", event), used):
            problems[event["type"]] = left
    assert problems == {}
    for one in known.values():
        never = {f"{kind}: none" for kind in one.always.keys() - one.seen}
        assert unexplained("", never, used) == set()
    assert used == set(range(len(DIFFERENCES)))
