"""Requests about quotas, from the native protocol and from Mesos' API, and what a new leader does with them."""

import json

import pytest

from mesos_actor.protocol.ids import Address, OperationId, Role
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
from mesos_actor.protocol.resources.bundle import Resources
from tests.actors.master_parts.scheduling.quotas import quota
from tests.actors.master_world import World, report, task
from tests.features.gateway.gateway_cluster import Cluster

CLIENT = Address("peer:cli/client")


def update(world: World, *quotas: Quota, force: bool = False, principal: str = "cluster") -> str:
    """Returns the text of the refusal, if any."""
    world.deliver(CLIENT, UpdateQuotas(OperationId(f"q{world.rng.random()}"), quotas, force), principal)
    (answer,) = world.inbox.pop(CLIENT)
    assert isinstance(answer, OperationResult | Refused)
    return answer.text


def test_a_limit_replaces_the_offers_and_is_listed_and_explained() -> None:
    world = World()
    world.agent()
    framework = world.framework(roles=("eng/web",))
    assert update(world, quota("eng", "cpus:0.5", "cpus:1")) == ""
    (offer,) = world.offers()
    assert offer.resources == Resources.parse("cpus:1;mem:4096")
    world.launch(framework, [offer], task())
    assert world.offers() == []
    assert world.ask("quotas") == [
        {"role": "eng", "guarantees": {"cpus": 0.5}, "limits": {"cpus": 1}}
        | {"user_limits": {}, "consumed": {"cpus": 1, "mem": 128}, "offered": {}}
    ]
    assert world.ask("why", framework_id=framework)[1]["text"] == "role 'eng' consumes cpus:1 of its limit of 1"
    assert "already consuming 'cpus:1'" in update(world, quota("eng", limits="cpus:0.5"))
    assert update(world, quota("eng")) == ""
    assert [one.resources.millicpus() for one in world.offers()] == [3_000]
    assert world.ask("quotas") == []


@pytest.mark.parametrize(
    ("quotas", "text"),
    [
        (
            [quota("a", "cpus:3"), quota("b", "cpus:2")],
            "guarantees 'cpus:5' exceed cluster capacity 'cpus:4; mem:4GiB'",
        ),
        ([quota("a", "cpus:3", "cpus:2")], "{ cpus: 3 } is not contained within the 'QuotaConfig.limits' { cpus: 2 }"),
        ([quota("a", "cpus:1"), quota("a/b/c", "cpus:2")], "below 'a' are guaranteed 'cpus:2' together"),
        ([quota("a", limits="cpus:1"), quota("a/b", "cpus:2")], "more than its limits 'cpus:1'"),
        ([quota("a", "cpus:1"), quota("a", "cpus:2")], "given 2 times"),
        ([quota("a", "cpus:1"), quota("/", "cpus:1")], "Invalid 'QuotaConfig.role'"),
        ([Quota(Role("a"), limits={"cpus": -2_000})], "{'cpus': -2}: Negative values not supported"),
    ],
)
def test_an_invalid_request_changes_nothing(quotas: list[Quota], text: str) -> None:
    world = World()
    world.agent()
    assert text in update(world, *quotas)
    assert world.ask("quotas") == []


def test_who_and_what_may_set_quotas() -> None:
    world = World()
    assert update(world, quota("a", limits="cpus:1"), principal="mallory")
    assert update(world, quota("a", "cpus:9"), force=True) == update(world, quota("a", "cpus:8")) == ""


@pytest.mark.parametrize("returns", [True, False])
def test_a_new_leader_offers_nothing_under_a_limit_until_it_knows_what_is_consumed(returns: bool) -> None:
    world = World()
    framework, busy = world.run()
    idle = world.agent("b")
    update(world, quota("*", limits="cpus:2"))
    world.start()
    world.agent("b", agent_id=idle)
    world.inbox.clear()
    world.framework(framework_id=framework)
    world.advance(5_000)
    assert world.offers() == []
    if returns:
        world.agent("a", agent_id=busy, tasks=[report(framework)])
    world.advance(100 if returns else 5_100)
    assert sum(one.resources.millicpus() for one in world.offers()) == (1_000 if returns else 2_000)


def test_mesos_calls() -> None:
    cluster = Cluster(World())
    cluster.world.agent(resources=Resources.parse("cpus:4;cpus(q):1;mem:64"))
    config = {"role": "q", "guarantees": {"cpus": {"value": 1.0}}, "limits": {"cpus": {"value": 2.0}}}
    assert cluster.call("UPDATE_QUOTA", {"quota_configs": [config]}, "mallory").status == 403
    assert cluster.call("UPDATE_QUOTA", {"quota_configs": [config]}).status == 200
    assert cluster.call("GET_QUOTA").json["get_quota"]["status"]["configs"] == [config]
    (role,) = cluster.ask("/roles").json["roles"]
    assert role["quota"] == {"role": "q", "guarantee": {"cpus": 1}, "limit": {"cpus": 2}, "consumed": {"cpus": 1}}
    assert cluster.ask("/weights").json == []

    request = {"role": "r/s", "guarantee": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 5}}]}
    assert cluster.ask("/quota", json.dumps(request).encode(), "POST").status == 409
    assert cluster.call("SET_QUOTA", {"quota_request": request | {"force": True}}).status == 200
    assert cluster.ask("/quota").json["configs"][1]["limits"] == {"cpus": {"value": 5}}
    assert [cluster.ask("/quota/r/s", method="DELETE").status for _ in range(2)] == [200, 400]
    assert [cluster.call("REMOVE_QUOTA", {"role": "q"}).status for _ in range(2)] == [200, 400]
    assert cluster.ask("/quota").json == {}
