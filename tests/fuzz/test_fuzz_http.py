"""Drawn requests to every endpoint of a master's gateway: each is answered, and no actor fails.

The simulator raises when an actor does. `FUZZ_EXAMPLES=300` tries more requests for each endpoint and call.
"""

import os
from typing import Any
from urllib.parse import urlencode

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from mesos_actor.features.gateway.answers import JSON
from mesos_actor.features.mesos_api.encoding.codec import PROTOBUF, WRITERS
from mesos_actor.features.mesos_api.encoding.schema import Enum, message
from mesos_actor.features.mesos_api.gateway import GatewaySettings, MasterGateway
from mesos_actor.protocol.ids import Address
from mesos_actor.simulation.cluster.interfaces.gateway import CLIENT_IP
from mesos_actor.simulation.cluster.interfaces.mesos_user import task_info
from tests.features.mesos_api.encoding.message_strategies import messages
from tests.features.mesos_api.mesos_client import Client
from tests.simulation.gateway_checks import differences

EXAMPLES = int(os.environ.get("FUZZ_EXAMPLES", "3"))
fuzzing = settings(
    deadline=None,
    max_examples=EXAMPLES,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large, HealthCheck.large_base_example],
)
ROUTES = MasterGateway(GatewaySettings(masters=(Address("tcp://m:1/master"),), hostname="m")).routes
NAMES = st.sampled_from(
    ["jsonp", "limit", "offset", "order", "path", "timeout", "level", "slaveId", "resources", "volumes", "frameworkId"]
)
ODD = ["-1", "٣", "[{}]", "[null]", '[{"weight":1e308}]', '[{"hostname":"\\ud800"}]', "{}", "[" * 2_000, "9" * 5_000]
VALUES = st.text(max_size=8) | st.sampled_from(ODD)
FORMS = st.dictionaries(NAMES, VALUES).map(urlencode)
BODIES = st.binary(max_size=20) | (FORMS | VALUES).map(str.encode)
EXTREMES: dict[type, list[Any]] = {str: ["x" * 1_001, "\0", ""], float: [float("nan"), float("inf"), -1e308, 1e308]}
PATHS = {
    "master.Call": "/api/v1",
    "scheduler.Call": "/api/v1/scheduler",
    "mesos.scheduler.Call": "/master/mesos.scheduler.Call",
}


def ask(client: Client, target: str, body: bytes, media_type: str, method: str = "POST") -> None:
    headers = {
        "content-type": media_type,
        "libprocess-from": f"scheduler-1@{CLIENT_IP}:1",
        "mesos-stream-id": client.stream.headers["Mesos-Stream-Id"],
    }
    for _ in range(2):  # the second time without the stream's id, as SUBSCRIBE requires
        exchange = client.gateway.request(target, body, headers, "cluster", method)
        client.sim.run(0.02)
        assert 200 <= exchange.status < 500 or exchange.status == 501
        headers.pop("mesos-stream-id", None)


def check(client: Client) -> None:
    """Whatever was accepted can be shown, and the gateway agrees with the master."""
    client.wait(0.5).operate("GET_STATE")
    for path in ("/state", "/roles", "/metrics"):
        ask(client, path, b"", JSON)
    client.sim.until(lambda: not differences(client.gateway.actor.feed.mirror.state, client.sim.leader), 1)
    client.sim.check()


def spoiled(data: st.DataObject, value: Any, name: str = "") -> Any:
    """`value` with some ids, names and doubles replaced by extreme ones."""
    if isinstance(value, dict):
        return {key: spoiled(data, one, key) for key, one in value.items()}
    if isinstance(value, list):
        return [spoiled(data, one, name) for one in value]
    if isinstance(value, float) or (isinstance(value, str) and name in ("value", "name", "role", "principal", "user")):
        return data.draw(st.sampled_from([value] * 20 + EXTREMES[type(value)]))
    return value


@pytest.mark.slow
@fuzzing
@given(FORMS, BODIES)
@example("jsonp=%3A", b"")
def test_every_endpoint_answers_any_request(query: str, body: bytes) -> None:
    client = Client().subscribe().launch()
    for path in ROUTES:
        for method in ("GET", "POST", "PUT", "DELETE"):
            ask(client, f"{path}?{query}", body, JSON, method)
    check(client)


@pytest.mark.slow
@pytest.mark.parametrize("kind", PATHS)
@fuzzing
@given(data=st.data())
def test_every_call_is_answered(kind: str, data: st.DataObject) -> None:
    client = Client().subscribe().launch()
    fields = message(kind).by_name
    types = fields["type"].target
    assert isinstance(types, Enum)
    for name in sorted(types.numbers, key=lambda name: name == "TEARDOWN"):
        call: dict[str, Any] = {"type": name}
        if "framework_id" in fields and name != "SUBSCRIBE":
            call["framework_id"] = client.info["id"]
        if name.lower() in fields:
            call[name.lower()] = spoiled(data, data.draw(messages(fields[name.lower()].type)))
        media_type = PROTOBUF if kind.startswith("mesos.") else data.draw(st.sampled_from([PROTOBUF, JSON]))
        ask(client, PATHS[kind], WRITERS[media_type](kind, call), media_type)
    check(client)


@pytest.mark.slow
@settings(fuzzing, max_examples=5 * EXAMPLES)
@given(st.data())
def test_every_task_gets_an_update(data: st.DataObject) -> None:
    client = Client().subscribe()
    drawn = data.draw(messages("TaskInfo", 4))
    task = spoiled(data, task_info("t", client.offer, "true") | drawn | {"task_id": {"value": "t"}})
    launch = {"type": "LAUNCH", "launch": {"task_infos": [task | {"agent_id": client.offer["agent_id"]}]}}
    accept = {"offer_ids": [client.offer["id"]], "operations": [launch]}
    call = {"type": "ACCEPT", "framework_id": client.info["id"], "accept": accept}

    ask(client, "/api/v1/scheduler", WRITERS[PROTOBUF]("scheduler.Call", call), PROTOBUF)

    assert client.wait(0.5).all("UPDATE") or client.wait(70).all("UPDATE")
    check(client)
