"""Task groups in the simulator: launched whole or not at all, and ended together."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.agent_parts import task_kills
from mesos_actor.actors.agent_parts.task_kills import TaskKills
from mesos_actor.actors.master_parts import launches
from mesos_actor.features.mesos_api.scheduler.task_groups import group_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.values import Command, GroupVolume, PortMapping, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TERMINAL
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.cluster.interfaces.mesos_user import task_info
from mesos_actor.simulation.world.world import InvariantViolation
from tests.features.mesos_api.agent.http_scene import SMALL, Owner, on_executor
from tests.features.mesos_api.mesos_client import Client


def group(*commands: str) -> list[Task]:
    return [Task(TaskId(f"t{n}"), SMALL, Command((one,), shell=True), group="g") for n, one in enumerate(commands)]


def ends(tasks: list[Task], crash_after_events: int = 0, **settings: Any) -> list[str]:
    sim = cluster(1, resources="cpus:100;mem:10000", agent={"http_endpoint": "10.0.1.0:5052", **settings})
    sim.faults.sometimes("launches-one-a-turn", nth=0 if len(tasks) < 10 else 9)
    owner = sim.spawn(Owner(tasks))
    if crash_after_events:
        sim.until(lambda: bool(sim.agents[0].running()))
        for _ in range(crash_after_events):
            sim.world.step()
        sim.agents[0].crash()
        sim.run(1)
        sim.agents[0].start()
    sim.run(20)
    sim.check()
    states = {status.task_id: status.state for status in owner.statuses}
    return [states[task.task_id] for task in tasks]


@pytest.mark.parametrize(
    ("command", "expected"),
    [("true", ["FINISHED", "RUNNING"]), ("false", ["FAILED", "KILLED"]), ("no-such-program", ["FAILED", "KILLED"])],
)
def test_only_a_failure_ends_the_other_tasks(command: str, expected: list[str]) -> None:
    assert ends(group(command, "sleep 999")) == expected


@pytest.mark.parametrize("events", range(1, 24, 2))
def test_the_others_end_whenever_the_agent_crashes(events: int) -> None:
    first, failed, last = ends(group("sleep 999", "false", "sleep 999"), events)

    assert first == "KILLED"
    assert {failed, last} <= TERMINAL


def test_a_task_that_the_agent_drops_ends_its_group() -> None:
    assert ends(group("sleep 999", "sleep 999"), max_tasks=1) == ["KILLED", "DROPPED"]


@pytest.mark.parametrize(
    "change",
    [
        {"resources": Resources.of(cpus=100)},
        {"group": "other"},
        {"group": ""},
        {"kill_grace_ms": -1},
        {"command": None, "executor": on_executor("t", "e").executor},
    ],
)
def test_one_invalid_task_keeps_all_from_starting(change: dict[str, Any]) -> None:
    first, second = group("true", "true")

    assert ends([first, replace(second, **change)]) == ["ERROR", "ERROR"]


def test_too_large_a_group_is_refused() -> None:
    assert set(ends(group(*["true"] * 260))) == {"ERROR"}


def with_sidecar(*commands: str) -> list[Task]:
    *main, last = group(*commands)
    return [*main, replace(last, sidecar=True)]


@pytest.mark.parametrize("crash_after_events", [0, 9, 13])
@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        (("true", "sleep 999"), ["FINISHED", "KILLED"]),
        (("true", "sleep 999", "sleep 999"), ["FINISHED", "RUNNING", "RUNNING"]),
        (("sleep 999", "true"), ["RUNNING", "FINISHED"]),
        (("sleep 999", "false"), ["FAILED", "FAILED"]),
    ],
)
def test_a_sidecar_ends_last_and_its_failure_is_the_groups(
    commands: tuple[str, ...], expected: list[str], crash_after_events: int
) -> None:
    assert ends(with_sidecar(*commands), crash_after_events) == expected


def test_planted_bug_a_sidecar_outlives_its_group(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task_kills, "members_to_kill", lambda *_: [])

    with pytest.raises(InvariantViolation, match="groups-share-their-fate"):
        ends(with_sidecar("true", "sleep 999"))


def test_the_sandbox_with_the_group_volumes_is_in_use_until_the_last_task_ends() -> None:
    sim = cluster(1)
    first, second = group("true", "sleep 999")
    sharing = Command(("sleep", "999"), group_volumes=(GroupVolume("v", "v"),))
    owner = sim.spawn(Owner([first, replace(second, command=sharing)]))
    sim.run(2)
    sim.agents[0].crash()
    sim.agents[0].start()
    sim.run(2)

    assert set(sim.agents[0].actor.workload.sandboxes_in_use()) == {one.container_id for one in owner.statuses}


def test_the_executors_network_and_parent_volumes_are_given_to_the_tasks() -> None:
    ports = {"name": "ports", "type": "RANGES", "ranges": {"range": [{"begin": 31000, "end": 31000}]}}
    network = {"name": "mesos-bridge", "port_mappings": [{"host_port": 31000, "container_port": 80}]}
    ids = {"executor_id": {"value": "e"}, "framework_id": {"value": "f"}}
    executor = {"type": "DEFAULT", **ids, "resources": [ports], "container": {"network_infos": [network]}}
    volume = {"container_path": "here", "source": {"sandbox_path": {"type": "PARENT", "path": "volumes/v"}}}
    offer = Client().subscribe().offer
    infos = [task_info(name, offer, "true") | {"container": {"volumes": [volume]}} for name in "ab"]

    launch = group_of({"executor": executor, "task_group": {"tasks": infos}}, "f", None, "g")

    commands = [task.command for task in launch.tasks if task.command]
    networks = [(one.container.network, one.container.ports) for one in commands if one.container]
    assert networks == [("bridge", (PortMapping(31000, 80),)), ("bridge", ())]
    assert {one.group_volumes for one in commands} == {(GroupVolume("volumes/v", "here"),)}


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ({"type": "CUSTOM"}, "only with the default executor"),
        ({"framework_id": {"value": "other"}}, "invalid FrameworkID"),
        ({"container": {"type": "MESOS", "network_infos": [{"name": "n"}]}}, "network_infos' is not supported"),
        ({"resources": [{"disk": {}}]}, "names a volume"),
    ],
)
def test_an_executor_that_needs_a_container_or_a_process_is_refused(change: dict[str, Any], text: str) -> None:
    executor = {"type": "DEFAULT", "framework_id": {"value": "f"}, **change}

    with pytest.raises(InvalidInput, match=text):
        group_of({"executor": executor, "task_group": {}}, "f", None, "g")


@pytest.mark.parametrize(
    ("owner", "name", "second"), [(TaskKills, "kill_group", "false"), (launches, "group_error", "\0")]
)
def test_planted_bugs(monkeypatch: pytest.MonkeyPatch, owner: object, name: str, second: str) -> None:
    monkeypatch.setattr(owner, name, lambda *_: None)

    with pytest.raises(InvariantViolation, match="groups-share-their-fate"):
        ends(group("sleep 999", second))


def launch_group(*commands: str) -> Client:
    client = Client().subscribe()
    executor = {"type": "DEFAULT", "executor_id": {"value": "e"}, "framework_id": client.info["id"]}
    tasks = [task_info(f"t{n}", client.offer, one) for n, one in enumerate(commands)]
    return client.accept(
        {"type": "LAUNCH_GROUP", "launch_group": {"executor": executor, "task_group": {"tasks": tasks}}}
    )


def shut_down(client: Client, executor_id: str) -> tuple[str, list[str]]:
    client.call("SHUTDOWN", agent_id=client.offer["agent_id"], executor_id={"value": executor_id})
    return client.all("UPDATE", "state")[-1], client.all("FAILURE", "executor_id", "status")


def test_the_default_executor_ends_after_its_last_task_and_shutdown_ends_every_kind_of_executor() -> None:
    client = launch_group("true", "sleep 999")
    assert "TASK_FINISHED" in client.all("UPDATE", "state")
    assert client.all("FAILURE") == []
    assert set(client.all("UPDATE", "executor_id")) == {"{'value': 'e'}"}
    custom = {"executor_id": {"value": "c"}, "command": {"value": "silent"}}

    assert shut_down(client, "e") == ("TASK_KILLED", ["{'value': 'e'}|0"])
    assert shut_down(client.launch(), "t") == ("TASK_KILLED", [])
    assert shut_down(client.launch(command=None, executor=custom), "c") == ("TASK_FAILED", ["{'value': 'c'}|9"])


def test_planted_bug_the_default_executor_ends_with_its_first_task() -> None:
    client = launch_group("sleep 5", "sleep 999")
    client.sim.agents[0].actor.workload.frameworks[client.info["id"]["value"]].group_executors.clear()

    with pytest.raises(InvariantViolation, match="groups-share-their-fate"):
        client.wait(6)
