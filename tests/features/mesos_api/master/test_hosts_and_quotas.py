"""Drains, maintenance and inverse offers through Mesos' APIs."""

import json
from typing import Any

import pytest

from mesos_actor.protocol.messages.agents import KillTask
from mesos_actor.simulation.cluster.interfaces.gateway import JSON
from tests.features.gateway.gateway_cluster import Cluster
from tests.features.mesos_api.mesos_client import Client

MACHINE = {"hostname": "Agent0", "ip": "10.0.1.0"}
WHEN = {"start": {"nanoseconds": 1_900_000_000_123_456_789}, "duration": {"nanoseconds": 5}}


def schedule(*machines: Any, when: Any = WHEN) -> Any:
    return {"windows": [{"machine_ids": list(machines), "unavailability": when}]}


def get(client: Client, kind: str) -> Any:
    return json.loads(client.operate(kind).seen[0]["text"])[kind.lower()]


def post(client: Client, path: str, body: Any) -> tuple[int, str]:
    exchange = client.gateway.request(path, json.dumps(body).encode(), JSON, "cluster")
    client.having(seen=[]).wait(2)
    return exchange.status, exchange.body.decode()


def test_deactivate_drain_and_reactivate() -> None:
    client = Client().subscribe().launch()
    agent_id = client.offer["agent_id"]
    kills: list[Any] = []
    client.sim.world.listen(KillTask, lambda _host, message: kills.append(message))

    client.operate("DEACTIVATE_AGENT", agent_id=agent_id).wait(5)
    assert [one["type"] for one in client.seen] == ["RESPONSE", "RESCIND"]

    client.operate("DRAIN_AGENT", agent_id=agent_id, max_grace_period={"seconds": 2}).wait(2)
    assert client.all("UPDATE", "state", "source", "reason") == ["TASK_KILLED|SOURCE_EXECUTOR|REASON_AGENT_DRAINING"]
    assert [kill.grace_ms for kill in kills] == [-1, 2_000]
    (agent,) = get(client.operate("DEACTIVATE_AGENT", agent_id=agent_id), "GET_AGENTS")["agents"]
    assert agent["active"] is False
    assert agent["deactivated"] is True
    assert agent["drain_info"]["state"] == "DRAINED"
    assert agent["drain_info"]["config"] == {"max_grace_period": {"nanoseconds": 2 * 10**9}, "mark_gone": False}

    assert client.operate("REACTIVATE_AGENT", agent_id=agent_id).all("OFFERS", "hostname") == ["agent0"]
    assert client.operate("REACTIVATE_AGENT", agent_id=agent_id).seen[0]["text"] == "Agent is not deactivated"


def test_a_schedule_makes_inverse_offers() -> None:
    client = Client().subscribe().launch().operate("UPDATE_MAINTENANCE_SCHEDULE", schedule=schedule(MACHINE)).wait(5)
    ((inverse,),) = (one["inverse_offers"] for one in client.seen if one["type"] == "INVERSE_OFFERS")
    assert inverse["unavailability"] == client.offer["unavailability"] == WHEN
    assert get(client, "GET_MAINTENANCE_SCHEDULE") == {"schedule": schedule(MACHINE)}

    assert not client.call("DECLINE_INVERSE_OFFERS", inverse_offer_ids=[inverse["id"]]).wait(3).all("INVERSE_OFFERS")
    (machine,) = get(client, "GET_MAINTENANCE_STATUS")["status"]["draining_machines"]
    assert machine["id"] == MACHINE
    assert machine["statuses"][0]["status"] == "DECLINE"
    assert len(client.wait(5).all("INVERSE_OFFERS")) == 1

    assert client.operate("UPDATE_MAINTENANCE_SCHEDULE", schedule={}).all("RESCIND_INVERSE_OFFER")
    assert "unavailability" not in client.offer


def test_a_machine_stays_down_over_a_failover_until_it_is_up() -> None:
    client = Client().subscribe(failover_timeout=100).launch()
    (agent,), (master,) = client.sim.agents, client.sim.masters
    assert post(client, "/maintenance/schedule", schedule(MACHINE)) == (200, "")
    assert post(client, "/machine/down", [MACHINE]) == (200, "")
    assert client.wait(3).all("UPDATE", "state") == ["TASK_KILLED"]
    assert agent.up is False

    master.crash()
    master.start()
    agent.start()
    assert get(client.wait(20), "GET_MAINTENANCE_STATUS") == {"status": {"down_machines": [MACHINE]}}
    assert not agent.up
    assert "is deactivated and cannot be removed" in post(client, "/maintenance/schedule", {})[1]

    assert post(client, "/machine/up", [MACHINE]) == (200, "")
    agent.start()
    assert client.wait(5).all("OFFERS", "unavailability") == ["-"]


@pytest.mark.parametrize(
    ("planned", "text"),
    [
        (schedule({}), "are empty"),
        (schedule({"ip": "x"}), "invalid 'ip'"),
        (schedule({"hostname": "h" * 2_000}), "2000 bytes"),
        (schedule(MACHINE, MACHINE), "more than once"),
        (schedule(MACHINE, when=WHEN | {"duration": {"nanoseconds": -1}}), "'duration' is -1"),
        (schedule(*({"hostname": str(n)} for n in range(1_001))), "1001 machines"),
    ],
)
def test_an_invalid_schedule_is_refused(planned: Any, text: str) -> None:
    answer = Cluster().call("UPDATE_MAINTENANCE_SCHEDULE", {"schedule": planned})
    assert answer.status == 400 and text in answer.text


def test_only_operators_change_hosts() -> None:
    assert Cluster().call("UPDATE_MAINTENANCE_SCHEDULE", {"schedule": {}}, principal="alice").status == 403
