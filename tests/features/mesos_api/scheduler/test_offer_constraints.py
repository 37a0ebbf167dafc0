"""Offer constraints of SUBSCRIBE and UPDATE_FRAMEWORK."""

import pytest

from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.scheduler import http_framework as offer_queue
from mesos_actor.testing import cluster
from tests.features.mesos_api.mesos_client import Client


def on(name: str, predicate: str, **operand: str) -> Json:
    selector = {"pseudoattribute_type" if name.isupper() else "attribute_name": name}
    return {"selector": selector, "predicate": {predicate: operand}}


def subscribed(*groups: list[Json], agents: int = 1, role: str = "*") -> Client:
    constraints = {"role_constraints": {role: {"groups": [{"attribute_constraints": one} for one in groups]}}}
    sim = cluster(agents, attributes={"os": "a" * 200, "level": "2", "region": "eu", "zone": "z"})
    return Client(sim).having(constraints=constraints).subscribe()


MET, UNMET = on("os", "exists"), on("os", "not_exists")


@pytest.mark.parametrize(
    ("groups", "offers"),
    [
        ([[MET, UNMET]], 0),
        ([[UNMET], [MET, on("absent", "text_not_equals", value="x"), on("level", "text_equals", value="x")]], 1),
        ([[on("os", "text_matches", regex="a")], [on("os", "text_matches", regex="(a+)+b")]], 0),
        ([[on("HOSTNAME", "text_matches", regex=".+0"), on("REGION", "text_equals", value="eu")]], 1),
        ([[on("ZONE", "text_not_matches", regex="y|z")], [on("absent", "text_matches", regex=".*")]], 0),
    ],
)
def test_an_agent_must_meet_one_whole_group(groups: list[list[Json]], offers: int) -> None:
    client = subscribed(*groups)
    assert len(client.all("SUBSCRIBED")) == 1
    assert len(client.all("OFFERS")) == offers


def test_an_excluded_agent_is_offered_as_soon_as_the_constraints_are_lifted() -> None:
    client = subscribed([UNMET])
    assert client.call("UPDATE_FRAMEWORK", framework_info=client.info).wait(2).all("OFFERS")
    assert subscribed([UNMET]).having(constraints=subscribed([MET]).constraints).subscribe().wait(2).all("OFFERS")


def test_an_excluded_agent_is_free_for_other_frameworks() -> None:
    client = subscribed([UNMET]).having(constraints={}, info={"user": "root", "name": "other"})
    assert client.subscribe().wait(2).all("OFFERS")


def test_many_evaluations_are_spread_over_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(offer_queue, "MAX_CONSTRAINTS", 1)
    assert len(subscribed([MET], agents=3).all("OFFERS")) == 3


@pytest.mark.parametrize(
    ("group", "role", "text"),
    [
        ([], "*", "an empty one"),
        ([MET], "other", "not contained"),
        ([MET] * 2_001, "*", "At most 2000"),
        ([on("UNKNOWN", "exists")], "*", "Unknown pseudoattribute"),
        ([on("os", "text_matches", regex="(")], "*", "Failed to construct regex"),
        ([on("os", "text_matches", regex=str(number)) for number in range(101)], "*", "At most 100"),
    ],
)
def test_invalid_constraints_are_refused(group: list[Json], role: str, text: str) -> None:
    (message,) = subscribed(group, role=role).all("ERROR", "message")
    assert text in message
