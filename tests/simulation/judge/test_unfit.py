"""A test of a job that can never start fails, and says why."""

from typing import Any

import pytest

from mesos_actor.simulation.cluster.cluster import UnfitJob
from mesos_actor.testing import SimCluster, cluster, workload

WEB = {"name": "web", "instances": 3, "shell": "exec python3 -m http.server $PORT0", "cpus": 0.2, "ports": 1}
WITH_PORTS = "cpus:4;mem:1024;ports:[31000-32000]"


def played(file: dict[str, Any], resources: str = WITH_PORTS) -> SimCluster:
    sim = cluster(agents=1, resources=resources)
    sim.tolerates_unfit_jobs = False
    sim.play([workload.RunJob(0, file)])
    sim.run(70)
    return sim


def test_the_instances_of_a_service_start_once_and_run_on() -> None:
    sim = played(WEB)

    sim.check()
    assert [instance.works_at(sim.now_s) for instance in sim.ledger()] == [True] * 3


@pytest.mark.parametrize(
    ("file", "reason"),
    [
        (WEB | {"mem": "2GiB"}, "it needs mem:2GiB"),
        (WEB | {"constraints": ["zone==a"]}, "attributes"),
        (WEB | {"constraints": ["zone=~a.*"]}, "attributes"),
        (WEB | {"constraints": ["exists(zone)"]}, "idle cluster"),
        (WEB | {"secrets": ["password"]}, "the secret password"),
        (WEB | {"env": {"DB": "{{ service.db.address }}"}}, "idle cluster"),
        (workload.sleepers(5, 1, gang=True), "at once"),
    ],
)
def test_a_job_that_can_never_start_fails_the_check(file: dict[str, Any], reason: str) -> None:
    with pytest.raises(UnfitJob, match=f"can never start: .*{reason}"):
        played(file).check()


def test_removing_the_service_at_the_end_does_not_hide_that_it_never_started() -> None:
    with pytest.raises(UnfitJob, match="it needs a port"):
        played(WEB, "cpus:4;mem:1024").settle()


def test_a_held_job_may_wait() -> None:
    played(workload.sleepers(1, 1) | {"hold": True}).check()
