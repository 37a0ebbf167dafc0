"""Simulated links can have a rate."""

import pytest

from mesos_actor.simulation.drawing.trials import NARROW_BYTES_PER_S, draw_trial
from mesos_actor.simulation.runs.trial import ClusterShape
from mesos_actor.simulation.world.plan import Plan
from tests.features.jobs.job_cluster import rows, submit


@pytest.mark.parametrize(("bytes_per_s", "took_s"), [(0, 0), (125_000, 2), (250_000, 1)])
def test_a_large_message_takes_its_time(bytes_per_s: int, took_s: int) -> None:
    sim = ClusterShape(masters=1, agents=1, link_bytes_per_s=bytes_per_s).build(Plan.of(()), seed=0)
    rows(sim, "status")
    began_us = sim.world.now_us

    submit(sim, "batch", {"name": "b", "task": [{"name": "t", "command": ["true"]}]}, padding={"file": bytes(250_000)})

    assert (sim.world.now_us - began_us) / 1e6 == pytest.approx(took_s, abs=0.1)


@pytest.mark.slow
def test_narrow_links_are_drawn() -> None:
    assert {draw_trial(seed)[0].shape.link_bytes_per_s for seed in range(200)} == {0, *NARROW_BYTES_PER_S}
