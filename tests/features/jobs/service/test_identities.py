"""An instance with a volume keeps its address, and its peers and clients can rely on that."""

from typing import Any

import pytest

from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.operations import MoveVolume
from tests.features.jobs.job_cluster import ask, rows
from tests.features.jobs.service.service_scene import VOLUME
from tests.features.jobs.service.store_scene import StoreScene

pytestmark = pytest.mark.slow


def listing(name: str) -> dict[str, Any]:
    text = f"{{% for member in service['{name}'] %}}{{{{ member.index }}}}={{{{ member.address }}}} {{% endfor %}}"
    return {"template": [{"path": "peers", "text": text}]}


CLIENTS = {"variable": {"env": {"DB": "{{ service.db.address }}"}}, "ready": listing("db"), "all": listing("all.db")}


@pytest.mark.parametrize(
    ("ports", "numbers"),
    [
        (["client", "peer"], {"client": 102, "peer": 103}),
        (["admin", "peer", "client"], {"admin": 100, "client": 102, "peer": 103}),
        (["api", "peer"], {"api": 102, "peer": 103}),
        (3, {"port0": 102, "port1": 103, "port2": 100}),
    ],
)
def test_an_update_keeps_the_ports(ports: object, numbers: dict[str, int]) -> None:
    scene = StoreScene()

    scene.change(ports=ports, env={"V": "2"})

    assert scene.tasks("db") == ["db.0.2", "db.1.2", "db.2.2"]
    assert [found for _, found in scene.members("db")] == [numbers] * 3


def test_a_rollback_from_other_ports_brings_the_old_ones_back() -> None:
    scene = StoreScene()
    before = scene.members()

    scene.change(ports={"client": 110, "peer": 111}, command=["false"])
    scene.sim.run(30)

    assert scene.stopped() == ["db.0.1"]
    assert scene.members("db") == before


@pytest.mark.parametrize("has_new_leader", [False, True])
def test_no_other_job_gets_the_ports_until_the_service_is_removed(has_new_leader: bool) -> None:
    scene = StoreScene()
    before = scene.members()
    scene.do("db", "scale", instances=0)
    if has_new_leader:
        scene.restart_leader()

    scene.apply("web", instances=4, ports=18)
    scene.do("db", "scale", instances=3)
    assert scene.members("db") == before

    scene.do("db", "remove")
    scene.apply("late", instances=4, ports=2)
    assert len(scene.tasks("late")) == 4


@pytest.mark.parametrize("absence", ["drain", "power cut", "gone"])
def test_a_member_restarts_while_a_peer_is_away_and_no_other_does(absence: str) -> None:
    scene = StoreScene(env={"SEED": "{{ service.0.db.host }}"}, **listing("all.db"))
    before = scene.members()
    scene.apply("filler", cpus=4)
    if absence == "drain":
        scene.drain(0)
    elif absence == "gone":
        scene.lose_host_of("db")
    else:
        scene.host_of(0).crash(machine=True)
    scene.sim.run(60)
    scene.restart_leader()

    host = scene.host_of(1)
    host.crash(machine=True)
    host.start()
    scene.sim.run(60)

    assert scene.tasks("db") == ["db.1.2", "db.2.1"]
    assert scene.members() == before


def test_no_member_starts_with_a_part_of_the_list() -> None:
    scene = StoreScene(instances=5, **listing("all.db"))
    assert scene.members() == []
    assert not any(agent.running() for agent in scene.sim.agents)

    scene.sim.add_agent("cpus:4;mem:2048;disk:1024;ports:[100-119]")
    scene.sim.run(60)

    (peers,) = {text for agent in scene.sim.agents for (text,) in agent.rendered.values()}
    assert [word.partition("=")[0] for word in peers.split()] == list("01234")
    assert len(scene.tasks("db")) == 5


@pytest.mark.parametrize("is_taken", [False, True])
def test_a_move_keeps_the_ports_or_says_beforehand_that_it_cannot(is_taken: bool) -> None:
    scene = StoreScene()
    if is_taken:
        scene.apply("web", ports={"http": 103})
        assert "port 103 is taken or not offered there; choose another host, or add --new-ports" in scene.move(0)
        assert scene.stopped() == []

    assert scene.move(0, keeps_ports=not is_taken) == ""
    scene.sim.run(20)

    assert scene.tasks("db")[0] == "db.0.2"
    assert scene.members("db")[0][1] == {"client": 102, "peer": 100 if is_taken else 103}


def test_a_move_finds_the_ports_of_a_service_whose_name_begins_like_another() -> None:
    scene = StoreScene()
    source = scene.host_of(0)
    target = scene.spare_host()
    scene.apply("web", ports={"http": 100}, constraints=[f"hostname=={target.name}"])
    scene.apply("db.logs", ports=["client"], volume=VOLUME, constraints=[f"hostname=={source.name}"])
    scene.apply("db.logs", ports=["client"], volume=VOLUME)
    request = MoveVolume(OperationId("m"), "shop", "db.logs.data.0", source.agent_id, target.agent_id, keeps_ports=True)

    assert "port 100 is taken or not offered there" in ask(scene.sim, request, "cluster").text


def test_a_move_leaves_the_volume_of_a_service_whose_name_begins_alike() -> None:
    scene = StoreScene()
    source = scene.host_of(0)
    target = scene.spare_host()
    scene.apply("db.logs", volume=VOLUME, constraints=[f"hostname=={source.name}"])

    assert scene.move(0) == ""
    scene.sim.run(60)

    assert scene.host_of(0) is target
    assert scene.stopped("db.logs") == []


def test_a_move_takes_a_volume_whose_name_continues_another_services_name() -> None:
    scene = StoreScene()
    source = scene.host_of(0)
    target = scene.spare_host()
    here = [f"hostname=={source.name}"]
    scene.apply("shop.logs", volume=VOLUME, constraints=here)
    scene.apply("shop", volume=VOLUME | {"name": "logs.x"}, constraints=here)
    scene.apply("shop", volume=VOLUME | {"name": "logs.x"})
    request = MoveVolume(OperationId("m"), "shop", "shop.logs.x.0", source.agent_id, target.agent_id)

    assert ask(scene.sim, request, "cluster").text == ""
    scene.sim.run(60)

    homes = {row["volume_id"]: row["agent_id"] for row in rows(scene.sim, "volumes")}
    assert homes["shop.logs.x.0"] == target.agent_id
    assert homes["shop.logs.data.0"] == source.agent_id
    assert scene.stopped("shop.logs") == []


def test_a_move_obeys_the_constraints_of_a_stopped_service_with_a_dot_in_its_name() -> None:
    scene = StoreScene()
    source = scene.host_of(0)
    keys = {"volume": VOLUME, "constraints": [f"hostname=={source.name}"]}
    scene.apply("shop.logs", **keys)
    scene.apply("shop.logs", instances=0, **keys)
    request = MoveVolume(OperationId("m"), "shop", "shop.logs.data.0", source.agent_id, scene.spare_host().agent_id)

    assert f"hostname=={source.name}" in ask(scene.sim, request, "cluster").text


@pytest.mark.parametrize("client", CLIENTS)
def test_a_client_restarts_only_for_a_new_address_which_the_events_name(client: str) -> None:
    scene = StoreScene()
    scene.apply("app", instances=3, cpus=0.1, constraints=[f"hostname=={scene.spare_host().name}"], **CLIENTS[client])
    scene.do("db", "restart")
    scene.drain(0, for_s=100)
    scene.sim.run(30)
    scene.restart_leader()
    scene.sim.run(100)
    assert scene.stopped("app") == []

    old_host, _ = scene.members()[0]
    scene.move(0)
    scene.sim.run(60)

    new_host, _ = scene.members()[0]
    causes = [row["cause"] for row in rows(scene.sim, "events") if row.get("task_id", "").startswith("app")]
    assert len(causes) == len(scene.stopped("app")) == (1 if client == "variable" else 3)
    assert all(f"{old_host}:102" in cause or f"{new_host}:102" in cause for cause in causes)


def test_a_client_runs_on_while_an_instance_without_a_volume_restarts_at_its_fixed_port() -> None:
    scene = StoreScene()
    slow_check = {"tcp": True, "delay": "15s"}
    scene.apply("web", instances=4, ports={"http": 110}, readiness_check=slow_check)
    scene.apply("app", cpus=0.1, env={"WEB": "{{ service.web.address }}"})

    scene.do("web", "restart")
    scene.sim.run(100)

    assert len(scene.stopped("web")) == 4
    assert scene.stopped("app") == []


def test_nothing_that_a_template_sees_of_a_member_changes_at_its_restart() -> None:
    scene = StoreScene(
        template=[{"path": "peers", "text": "{% for member in service['all.db'] %}{{ member }}{% endfor %}"}]
    )

    scene.do("db", "restart")
    scene.sim.run(60)

    assert len(scene.stopped()) == 3


def test_a_port_keeps_its_number_when_its_former_name_returns() -> None:
    scene = StoreScene()

    scene.change(ports=["client", "raft"])
    scene.change(ports=["client", "raft", "peer"])

    assert scene.members("db")[0][1] == {"client": 102, "raft": 103, "peer": 100}


def test_no_other_instance_gets_the_fixed_port_of_a_member_that_keeps_failing() -> None:
    """Such a member gives its capacity up after ten minutes. The fifth instance has no host of its own."""
    scene = StoreScene(instances=5, ports={"peer": 110}, constraints=[], command=["false"])
    scene.sim.run(900)

    started = {process.index for process in scene.sim.ledger() if process.task_id.startswith("db")}
    assert len(started) == 4
    assert "agent:UNIQUE" in scene.problems()
