"""Work that names no memory gets its cpus' share of a host."""

from typing import Any

import pytest

from mesos_actor.features.jobs.default_memory import MAX_IN_FLIGHT
from mesos_actor.features.jobs.hosting.condensed import condense_log
from mesos_actor.features.jobs.hosting.submission import SUBMISSION, read_state
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import instruct, submit

HOST = "cpus:4;mem:8000"
SIDECAR = {"name": "s", "command": ["sleep", "100"], "cpus": 1, "mem": 500}


def cron(*groups: dict[str, Any], schedule: str = "@yearly") -> dict[str, Any]:
    tables = [{"name": f"t{number}", "command": ["true"], **group} for number, group in enumerate(groups)]
    return {"name": "c", "schedule": schedule, "task": tables}


def sizes_mib(sim: SimCluster) -> list[int]:
    return [run.amounts["mem"] // 1_000 for run in sim.ledger() if not run.is_helper]


@pytest.mark.parametrize(
    ("group", "mem_mib"),
    [({}, 2_000), ({"mem": 128}, 128), ({"cpus": 0.01}, 128), ({"cpus": 3, "sidecar": [SIDECAR]}, 7_500)],
)
def test_the_memory_of_a_run(group: dict[str, Any], mem_mib: int) -> None:
    sim = cluster(1, resources=HOST)

    instruct(sim, submit(sim, "cron", cron(group)), "trigger")
    sim.run(10)

    assert sizes_mib(sim) == [mem_mib]


def test_each_run_gets_the_share_of_its_own_day() -> None:
    sim = cluster(0)
    job = submit(sim, "cron", cron({}))

    for resources in (HOST, "cpus:4;mem:2000"):
        sim.add_agent(resources)
        sim.run(5)
        instruct(sim, job, "trigger")
        sim.run(30)

    assert sizes_mib(sim) == [2_000, 500]


def test_a_new_leader_counts_the_hosts_that_are_not_back_yet() -> None:
    sim = cluster(1, resources=HOST)
    job = submit(sim, "cron", cron({}))
    sim.run(5)
    (agent,) = sim.agents

    agent.crash()
    sim.master.crash()
    sim.master.start()
    instruct(sim, job, "trigger")
    sim.run(3)
    agent.start()
    sim.run(30)

    assert sizes_mib(sim) == [2_000]


def test_more_sizes_than_are_asked_about_at_once() -> None:
    sim = cluster(1, resources="cpus:1000;mem:200000")
    cpus = range(1, MAX_IN_FLIGHT + 5)

    instruct(sim, submit(sim, "cron", cron(*({"cpus": count} for count in cpus))), "trigger")
    sim.run(20)

    assert sorted(sizes_mib(sim)) == [200 * count for count in cpus]


def test_the_history_keeps_the_defaults_of_a_changed_cron_job() -> None:
    sim = cluster(0)
    job = submit(sim, "cron", cron({}))
    changed = cron({"cpus": 2})
    instruct(sim, job, "apply", spec=changed)
    log = sim.leader.cluster.frameworks[job].job
    assert log is not None

    submission, _ = read_state({SUBMISSION: condense_log(log).submission})

    assert submission.spec["task"] == changed["task"]
