"""Sidecars of batches and services."""

from typing import Any

import pytest

from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.simulation.build import cluster
from tests.simulation.cluster.builtin_jobs import instruct

MAIN = {"name": "main", "shell": "sleep 20", "cpus": 0.5, "ports": 1}
SIDE = {"name": "side", "shell": "sleep 100000", "cpus": 0.5}


@pytest.mark.parametrize(
    ("change", "outcome"),
    [
        ({}, "finished"),
        ({"shell": "exit 3"}, ".1:side has failed: Command exited with status 3"),
        ({"health_check": {"http": "/false", "grace": 0}}, ".1:side has failed: Health check failed"),
    ],
)
def test_a_sidecar_does_not_keep_a_batch_alive_and_its_failure_counts(change: dict[str, Any], outcome: str) -> None:
    sim = cluster(1, resources="cpus:1.5;mem:1000;ports:[1-9]")
    group = {**MAIN, "instances": 2, "retries": 1, "sidecar": [SIDE | change]}
    batch = sim.spawn(Batch(batch_spec({"name": "b", "task": [group]})))

    sim.until(lambda: bool(batch.state.outcome) and sim.is_idle())

    assert outcome in batch.state.outcome


def test_a_changed_sidecar_replaces_the_whole_instance() -> None:
    sim = cluster(1, resources="cpus:2;mem:1000;ports:[1-9]")
    service = sim.spawn(Service(service_spec({**MAIN, "sidecar": [SIDE]})))
    sim.run(1)

    assert instruct(sim, service.framework_id, do="apply", spec={**MAIN, "sidecar": [SIDE | {"env": {"A": "b"}}]}).ok
    sim.run(15)

    assert [run.task.task_id for run in sim.agents[0].actor.workload.runs()] == ["main.0.2", "main.0.2:side"]


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ({"name": "a.1"}, r"sidecar\[0\].name: 'a.1' must be unique"),
        ({"ports": 1}, "ports: applies to the whole group"),
        ({"container": {"network": "bridge"}}, "set it to 'host'"),
        ({"group_volumes": ["v:.."]}, "without '.', '..'"),
        ({"group_volumes": ["v:/etc"]}, "must be a file name in the sandbox"),
        ({"group_volumes": ["v"], "user": "other"}, "needs an image"),
    ],
)
def test_an_error_names_the_field_and_the_fix(change: dict[str, Any], text: str) -> None:
    with pytest.raises(InvalidInput, match=text):
        service_spec({**MAIN, "sidecar": [SIDE | change]})
