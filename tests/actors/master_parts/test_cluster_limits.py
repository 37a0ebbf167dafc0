"""`max_agents` and `max_frameworks` hold for requests that arrive together, and never refuse a retry."""

from functools import partial

import pytest
from msgspec.structs import replace

from mesos_actor.actors.framework import Framework
from mesos_actor.protocol.ids import OperationId
from mesos_actor.testing import cluster
from tests.actors.master_parts.problems.listing import titles
from tests.features.jobs.job_cluster import Requester, ask, data_of, submission

BATCH = {"name": "b", "task": [{"name": "t", "command": ["sleep", "9000"]}]}


def test_agents_that_register_together_stay_within_the_limit() -> None:
    sim = cluster(agents=0, masters=3, master={"max_agents": 2})
    sim.run(3)
    for _ in range(8):
        sim.add_agent()
    sim.run(10)

    assert len(sim.leader.cluster.agents) == 2
    assert titles(sim) == [("warning", "agent-limit", "The cluster refuses new hosts")]


@pytest.mark.slow
def test_frameworks_and_jobs_that_arrive_together_stay_within_the_limit() -> None:
    sim = cluster(agents=1, masters=3, master={"max_frameworks": 2, "max_batches": 3})
    sim.run(3)
    for number in range(4):
        sim.add_framework(Framework)
        request = submission(sim, "batch", BATCH)
        sim.world.add_host(f"c{number}", principal="ann").spawn("c", partial(Requester, sim, request)).start()
    sim.run(5)

    assert len(sim.leader.cluster.frameworks) == 5
    assert sim.leader.cluster.batch_count == 3
    assert titles(sim) == [
        ("critical", "framework-limit", "The cluster refuses new jobs other than batches"),
        ("warning", "batch-limit", "The cluster refuses new batches"),
    ]


def test_the_retry_of_the_submission_that_took_the_last_place_gets_its_id_from_the_next_leader() -> None:
    sim = cluster(agents=1, master={"max_batches": 1})
    request = submission(sim, "batch", BATCH)
    job = data_of(ask(sim, request))
    sim.master.crash()
    sim.master.start()

    assert data_of(ask(sim, request)) == job
    assert ask(sim, request, "bob").reason == "full"
    assert ask(sim, replace(request, operation_id=OperationId("other"))).reason == "full"
