"""A gang's fate follows its ranks. A sidecar matters only through the rank that it serves."""

import pytest

from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import outcome, submit


def run_gang(hosts, ranks_s, helpers):
    """Return the job's outcome, and how many processes its ranks have had."""
    sim = cluster(hosts, resources=f"cpus:{4 // hosts};mem:1024;ports:[31000-31009]")
    ranks = {"name": "r", "gang": True, "cpus": 1, "each": list(map(str, ranks_s)), "command": ["sim-task", "{}", "0"]}
    job = submit(sim, "batch", {"name": "train", "task": [ranks | helpers]})
    result = outcome(sim, job)
    return result, sum(":" not in process.task_id for process in sim.ledger())


@pytest.mark.parametrize("hosts", [1, 2])
@pytest.mark.parametrize("first_rank_s", [0, 5])
def test_the_sidecar_of_a_finished_rank_does_not_stop_the_other_ranks(hosts, first_rank_s):
    helpers = {"sidecar": [{"name": "watch", "cpus": 0.1, "command": ["sim-task", "9000", "0"]}]}

    assert run_gang(hosts, [first_rank_s, 20], helpers) == ("finished", 2)


@pytest.mark.parametrize("key", ["sidecar", "init"])
def test_a_failing_helper_fails_the_gang(key):
    helpers = {key: [{"name": "helper", "cpus": 0.1, "command": ["sim-task", "1", "3"]}]}

    result, _ = run_gang(2, [20, 20], helpers)

    assert result.startswith("failed")
