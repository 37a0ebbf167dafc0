"""Slow and failing pulls in a whole cluster: what users see, and which deadlines wait."""

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.testing import workload
from tests.actors.master_parts.problems import listing
from tests.simulation.judge.scenes import batch, hosts, problems, runs_of, service


def test_a_pull_is_shown_and_is_a_problem_only_while_its_registry_is_away() -> None:
    sim = hosts("cpus:2")
    sim.play([batch(0, "train", 100, container={"image": "sim-pull:60-away-60"})])

    sim.run(20)
    assert "of 60.0 MiB" in listing.rows(sim, "tasks")[0]["message"]
    assert not problems(sim)
    sim.run(30)
    assert "the registry cannot be reached" in problems(sim)
    sim.run(90)
    assert [(task["state"], task["message"]) for task in listing.rows(sim, "tasks")] == [("RUNNING", "")]
    assert not problems(sim)


@pytest.mark.parametrize("image", ["sim-pull:90", "sim-pull:30-away-60"])
def test_a_gang_and_its_time_limit_wait_for_a_pull(image: str) -> None:
    sim = hosts("cpus:1", "cpus:1")
    gang = batch(0, "train", 5, container={"image": image}, gang=True, instances=2, start_timeout="20s", time_limit=20)
    sim.play([gang])
    sim.run(110)

    assert [process.has_succeeded for process in sim.ledger()] == [True, True]
    assert len(sim.read_record().image_waits) == 2


@pytest.mark.slow
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
@pytest.mark.parametrize(("image", "arrives"), [("sim-pull:90", True), ("sim-pull:20-away-90", False)])
def test_an_update_waits_only_for_a_pull_that_advances(order: str, image: str, arrives: bool) -> None:
    sim = hosts("cpus:2")
    new = service(0, "web", container={"image": image}, update={"start_within": "20s", "order": order})
    sim.play([service(0, "web"), workload.OrderJob(20 * SECOND_US, "web", instructions.Apply(new.file))])
    sim.run(150)

    assert len(runs_of(sim, "web")) == 1 + arrives
    assert ("was rolled back" in problems(sim)) != arrives
