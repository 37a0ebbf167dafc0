"""Reservations and volumes through Apache Mesos' scheduler API, operator API and v0 endpoints."""

import json
from typing import Any
from urllib.parse import urlencode

import pytest

from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.simulation.cluster.interfaces.gateway import JSON
from mesos_actor.simulation.cluster.interfaces.mesos_user import task_info
from tests.features.mesos_api.mesos_client import Client

OLD: Json = {"role": "a", "reservation": {"principal": "alice"}}
NEW: Json = {"reservations": [{"type": "DYNAMIC", "role": "a", "principal": "alice"}]}


def disk(size: float, reserved: Json, path: str = "", **more: Any) -> Json:
    volume = {"disk": {"persistence": {"id": "v"}, "volume": {"mode": "RW", "container_path": path}}} if path else {}
    return {"name": "disk", "type": "SCALAR", "scalar": {"value": size}, **reserved, **volume, **more}


def operation(kind: str, name: str = "", **payload: Any) -> Json:
    return {"type": kind, kind.lower(): payload} | ({"id": {"value": name}} if name else {})


def launch(client: Client, name: str, volume: Json) -> Json:
    task = task_info(name, client.offer, "sleep 2")
    return operation("LAUNCH", task_infos=[task | {"resources": [*task["resources"], volume]}])


def outcomes(client: Client) -> list[str]:
    return client.all("UPDATE_OPERATION_STATUS", "state")


def offered_disks(client: Client) -> list[Json]:
    """The reserved disk of the newest offer."""
    return [one for one in client.offer["resources"] if one["name"] == "disk"][1:]


def read(client: Client, kind: str, principal: str = "cluster") -> Any:
    exchange = client.gateway.request("/api/v1", json.dumps({"type": kind}).encode(), JSON, principal)
    client.sim.run(0.2)
    return json.loads(exchange.body)[kind.lower()]


@pytest.mark.parametrize(("reserved", "capabilities"), [(OLD, ()), (NEW, ("RESERVATION_REFINEMENT",))])
def test_the_life_of_a_volume_in_either_format(reserved: Json, capabilities: tuple[str, ...]) -> None:
    client = Client().subscribe(*capabilities, role="a")
    reserve, create = operation("RESERVE", resources=[disk(6, reserved)]), disk(4, reserved, "data")
    too_soon = operation("DESTROY", "early", volumes=[create])
    client.accept(
        reserve, operation("CREATE", volumes=[create]), launch(client, "t", disk(4, reserved, "db")), too_soon
    )
    assert "Persistent volumes in use" in client.all("UPDATE_OPERATION_STATUS", "message")[0]
    (container,) = client.sim.agents[0].survivors.containers.values()
    assert [one.path for one in container.launch.volumes] == ["db"]

    client.wait(3)
    client.call("UPDATE_FRAMEWORK", framework_info=client.info).wait(1)  # one offer with everything
    assert offered_disks(client) == [disk(2, reserved), create]

    grow = operation("GROW_VOLUME", "grow", volume=create, addition=disk(2, reserved))
    shrink = operation("SHRINK_VOLUME", "shrink", volume=disk(6, reserved, "data"), subtract={"value": 1})
    destroy = operation("DESTROY", "destroy", volumes=[disk(5, reserved, "any")])
    client.accept(grow, shrink, destroy, operation("UNRESERVE", "unreserve", resources=[disk(6, reserved)]))
    assert outcomes(client) == ["OPERATION_FINISHED"] * 4
    assert offered_disks(client) == []


def test_an_outcome_is_repeated_and_listed_until_it_is_acknowledged_also_by_the_next_leader() -> None:
    client = Client().subscribe(role="a", failover_timeout=100)
    client.accept(operation("RESERVE", "op", resources=[disk(1, OLD)]))
    (status,) = (one for one in client.seen if one["type"] == "UPDATE_OPERATION_STATUS")
    asked = [{"operation_id": status["operation_id"], "agent_id": status["agent_id"]}]
    client.sim.master.crash()
    client.sim.master.start()
    assert str(status["uuid"]) in client.wait(15).all("UPDATE_OPERATION_STATUS", "uuid")
    assert client.call("RECONCILE_OPERATIONS").all("UPDATE_OPERATION_STATUS", "state", "uuid") == [
        "OPERATION_FINISHED|-"
    ]
    assert [one["info"] for one in read(client, "GET_OPERATIONS")["operations"]] == [
        {"type": "RESERVE", "id": {"value": "op"}}
    ]

    client.call("ACKNOWLEDGE_OPERATION_STATUS", uuid=status["uuid"]["value"], **asked[0])
    assert outcomes(client.wait(30)) == []
    assert read(client, "GET_OPERATIONS") == {}
    assert outcomes(client.call("RECONCILE_OPERATIONS", operations=asked)) == ["OPERATION_UNKNOWN"]


def test_every_outcome_can_be_acknowledged() -> None:
    client = Client().subscribe(role="a")
    client.accept(*(operation("RESERVE", f"op{number}", resources=[disk(1, OLD)]) for number in range(10)))
    statuses = [one for one in client.seen if one["type"] == "UPDATE_OPERATION_STATUS"]
    assert outcomes(client) == ["OPERATION_FINISHED"] * 10

    for one in statuses:
        ids = {"operation_id": one["operation_id"], "agent_id": one["agent_id"]}
        client.call("ACKNOWLEDGE_OPERATION_STATUS", uuid=one["uuid"]["value"], **ids)
    assert read(client, "GET_OPERATIONS") == {}


def test_shared_volumes_are_offered_while_in_use_to_frameworks_that_know_them() -> None:
    client, shared = Client().subscribe("SHARED_RESOURCES", role="a"), disk(1, OLD, "data", shared={})
    reserve, create = operation("RESERVE", resources=[disk(1, OLD)]), operation("CREATE", volumes=[shared])
    client.accept(reserve, create, launch(client, "t", shared), launch(client, "u", shared))

    assert client.all("UPDATE", "state").count("TASK_RUNNING") == 2
    assert offered_disks(client) == [shared]
    client.info["capabilities"] = []
    assert offered_disks(client.call("UPDATE_FRAMEWORK", framework_info=client.info).wait(1)) == []


def test_operators_reserve_and_create_and_see_the_result() -> None:
    client = Client().subscribe(role="a")
    agent_id, volume = client.offer["agent_id"], disk(2, NEW, "data")

    def post(path: str, principal: str = "cluster", **form: Any) -> int:
        body = urlencode({"slaveId": agent_id["value"]} | {key: json.dumps(value) for key, value in form.items()})
        exchange = client.gateway.request(path, body.encode(), JSON, principal)
        client.wait(0.2)
        return exchange.status

    assert post("/reserve", "bob", resources=[disk(3, OLD)]) == 403
    assert post("/reserve", resources=[disk(3, {})]) == 400
    assert post("/reserve", resources=[disk(30, OLD)]) == 409
    assert post("/reserve", resources=[disk(3, OLD)]) == post("/create-volumes", volumes=[volume]) == 202
    assert (
        client.operate("GROW_VOLUME", agent_id=agent_id, volume=volume, addition=disk(1, NEW)).seen[0]["status"] == 202
    )
    assert disk(3, OLD | NEW, "data") in read(client, "GET_AGENTS")["agents"][0]["total_resources"]
    assert post("/unreserve", resources=[disk(3, OLD)]) == 409
    assert (
        post("/destroy-volumes", volumes=[disk(3, OLD, "data")]) == post("/unreserve", resources=[disk(3, OLD)]) == 202
    )


def test_another_team_sees_neither_volumes_nor_operations() -> None:
    client = Client().subscribe(role="a")
    client.accept(
        operation("RESERVE", "op", resources=[disk(1, OLD)]), operation("CREATE", volumes=[disk(1, OLD, "data")])
    )
    table = (AccessRule("alice", roles=(Role("a"),)), AccessRule("bob", roles=(Role("b"),)))
    client.sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, table, enforced=True))
    client.wait(2)

    for principal, is_shown in (("alice", True), ("bob", False)):
        assert ("persistence" in str(read(client, "GET_AGENTS", principal))) is is_shown
        assert bool(read(client, "GET_OPERATIONS", principal)) is is_shown


def test_an_error_that_is_repeated_for_each_item_quotes_little_of_the_call() -> None:
    client, long = Client().subscribe(role="a"), {"value": "x" * 9_000}
    executor = {"executor_id": {"value": "e"}, "framework_id": long}
    group = {"executor": executor, "task_group": {"tasks": [task_info("t", client.offer, "true")]}}

    client.accept(operation("RESERVE", "op"), {"type": "LAUNCH_GROUP", "launch_group": group}, offers=[long])

    texts = client.all("UPDATE_OPERATION_STATUS", "message") + client.all("UPDATE", "message")
    assert ["xxx" in text and len(text) <= 500 for text in texts] == [True, True]
