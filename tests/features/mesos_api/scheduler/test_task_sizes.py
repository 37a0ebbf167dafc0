"""A framework's `offer_filters`, and REQUEST."""

import pytest

from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.testing import cluster
from tests.features.mesos_api.mesos_client import Client


def filters(choices: list[dict[str, float]], role: str = "*") -> Json:
    quantities = [{"quantities": {name: {"value": value} for name, value in choice.items()}} for choice in choices]
    return {role: {"min_allocatable_resources": {"quantities": quantities}}}


def client() -> Client:
    return Client(cluster(1, resources="cpus:4;mem:1024"))


@pytest.mark.parametrize(
    ("offer_filters", "offers"),
    [
        (filters([{"cpus": 4, "mem": 1024}]), 1),
        (filters([{"cpus": 4, "mem": 1025}]), 0),
        (filters([{"gpus": 1}, {"cpus": 2}]), 1),
        (filters([{"gpus": 1}], role="other"), 1),
        (filters([]), 1),
    ],
)
def test_an_offer_must_hold_one_whole_minimum(offer_filters: Json, offers: int) -> None:
    subscribed = client().subscribe(offer_filters=offer_filters)

    assert len(subscribed.all("SUBSCRIBED")) == 1
    assert len(subscribed.all("OFFERS")) == offers


@pytest.mark.parametrize("choices", [[{"cpus": -1}], [{"cpus": 1}] * 17])
def test_invalid_filters_are_refused(choices: list[dict[str, float]]) -> None:
    (error,) = client().subscribe(offer_filters=filters(choices)).all("ERROR", "message")

    assert "'FrameworkInfo.offer_filters' is not valid" in error


@pytest.mark.parametrize("cpus", [-1, 0, 100, 1e30])
def test_no_request_hides_an_offer(cpus: float) -> None:
    resources = [{"name": "cpus", "type": "SCALAR", "scalar": {"value": cpus}}]

    subscribed = client().subscribe().call("REQUEST", requests=[{"resources": resources}])
    first = subscribed.offer

    assert subscribed.accept().wait(2).offer["id"] != first["id"]
