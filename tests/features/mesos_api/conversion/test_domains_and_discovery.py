"""Fault domains and DiscoveryInfo through Mesos' APIs."""

import json
from typing import Any

import pytest

from mesos_actor.features.mesos_api.conversion.translation import domain_field
from mesos_actor.protocol.resources.bundle import Attributes
from mesos_actor.testing import cluster
from tests.features.mesos_api.mesos_client import Client

EU = {"fault_domain": {"region": {"name": "eu"}, "zone": {"name": "a"}}}


@pytest.mark.parametrize(
    ("master", "capabilities", "offered"),
    [
        ("", (), ["-"]),
        ("region:eu;zone:b", (), [str(EU)]),
        ("region:us;zone:a", (), []),
        ("region:us;zone:a", ("REGION_AWARE",), [str(EU)]),
    ],
)
def test_remote_agents_need_region_aware(master: str, capabilities: tuple[str, ...], offered: list[str]) -> None:
    client = Client(cluster(1, attributes={"region": "eu", "zone": "a"}))
    gateway: Any = client.gateway.host.actor("gateway")
    gateway.facts.domain = domain_field(Attributes.parse(master))
    assert client.subscribe(*capabilities).all("OFFERS", "domain") == offered
    (agent,) = json.loads(client.operate("GET_AGENTS").seen[0]["text"])["get_agents"]["agents"]
    assert agent["agent_info"]["domain"] == EU


def test_discovery_info_is_shown_as_it_was_given() -> None:
    port = {"number": 80, "name": "http", "protocol": "tcp", "labels": {"labels": [{"key": "VIP_0", "value": "/a:1"}]}}
    given = {"visibility": "FRAMEWORK", "name": "web", "version": "2", "ports": {"ports": [port]}}
    client = Client().subscribe().launch(discovery=given).operate("GET_TASKS")
    assert json.loads(client.seen[0]["text"])["get_tasks"]["tasks"][0]["discovery"] == given


@pytest.mark.parametrize("fields", [{"name": "x" * 1_001}, {"ports": {"ports": [{"number": 65_536}]}}])
def test_invalid_discovery_info_fails_its_task(fields: dict[str, Any]) -> None:
    client = Client().subscribe().launch(discovery={"visibility": "CLUSTER"} | fields)
    (update,) = client.all("UPDATE", "state", "message")
    assert update.startswith("TASK_ERROR|Task's 'discovery' ")
