"""A host that was stopped in order is called stopped, and nobody is told to remove it."""

import pytest

from tests.actors.master_parts.problems.listing import rows
from tests.simulation.judge.scenes import batch, hosts

pytestmark = pytest.mark.slow


def test_a_stopped_host_is_neither_unhealthy_nor_lost() -> None:
    sim = hosts("cpus:4;mem:1024")
    sim.run(3)
    sim.agents[0].reboot(2_000)
    sim.play([batch(1, "work", 1)])
    sim.run(90)
    assert any("agent0, is stopped" in row["text"] for row in rows(sim, "problems"))

    sim.run(700)
    (problem,) = (row for row in rows(sim, "problems") if row["kind"] == "agent-unreachable")
    assert problem["title"] == "agent0 is stopped"
    assert "gone" not in problem["command"]
