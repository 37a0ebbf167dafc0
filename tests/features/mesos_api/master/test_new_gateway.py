"""A gateway that has just started does not know the access table yet."""

import pytest

from mesos_actor.actors.master_parts import changes as change_rows
from tests.features.mesos_api.mesos_client import add_gateway
from tests.simulation.checks.sharing_scene import submit
from tests.simulation.cluster.competing_teams import among_teams


def test_no_answer_during_the_first_synchronisation_names_another_team(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(change_rows, "MAX_ROWS", 1)
    sim = among_teams(1)
    submit(sim, 1, 99, "ads", by="ann")
    sim.run(1)
    gateway = add_gateway(sim)
    exchanges = []
    while not gateway.actor.feed.mirror.whole:
        paths = ("/metrics/snapshot", "/metrics", "/state", "/roles", "/frameworks", "/tasks", "/page/view")
        exchanges += [gateway.request(path, b"", {}, "eve", "GET") for path in paths]
        sim.run(0.000_1)
    sim.run(3)

    assert {one.status for one in exchanges} >= {200, 503}
    assert [line for one in exchanges for line in one.body.splitlines() if b"/ads/" in line or b'"ads"' in line] == []
