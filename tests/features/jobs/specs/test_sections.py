"""Checks in specs: validation, rolling updates that wait for readiness, and failures of unhealthy tasks."""

import json
from typing import Any

import pytest

from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.service.version import Version
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.simulation.build import cluster

WEB = {"name": "web", "shell": "sleep 100000", "cpus": 0.1}
FAILING = {**WEB, "health_check": {"shell": "false", "grace": 0}}


@pytest.mark.parametrize(
    ("table", "text"),
    [
        ({}, "readiness_check: has no probe"),
        ({"http": "/", "tcp": True}, "has http and tcp; give one"),
        ({"http": "/"}, "port: the task has no port 'PORT0'; add it to `ports`"),
        ({"http": "up", "port": 80}, "'up' must start with '/'"),
        ({"shell": "true", "interval": "1ms"}, "interval: '1ms' is not from 100ms"),
        ({"shell": "true", "intervall": 1}, "did you mean 'interval'"),
    ],
)
def test_an_error_names_the_field_and_the_fix(table: dict[str, Any], text: str) -> None:
    with pytest.raises(InvalidInput, match=text):
        service_spec({**WEB, "readiness_check": table})


@pytest.mark.parametrize(("container", "port"), [(None, 31000), ({"network": "bridge", "publish": ["PORT0:80"]}, 80)])
def test_the_default_port_is_the_first_as_the_task_sees_it(container: object, port: int) -> None:
    spec = service_spec({**WEB, "ports": 1, "container": container, "health_check": {"tcp": True}})

    task = Version(0, spec).task(TaskId("t"), 0, Resources.parse("cpus:1;ports:[31000-31000]"), (31000,), launch=1)

    assert task.checks()["health_check"].port == port


@pytest.mark.parametrize("gets_ready", [True, False])
def test_an_update_keeps_the_old_instance_until_the_new_one_is_ready(gets_ready: bool) -> None:
    sim = cluster(1)
    service = sim.spawn(lambda: Service(service_spec(WEB)))
    sim.run(1)
    changed = {**WEB, "readiness_check": {"shell": "false"}, "update": {"start_within": 60}}
    request = json.dumps({"do": "apply", "spec": changed}).encode()
    sim.clients.ask(lambda operation_id: Instruct(operation_id, service.framework_id, request))
    sim.run(10)
    service.crash()
    service.start()
    sim.run(20)
    assert {name.rpartition(".")[0] for name in sim.agents[0].running()} == {"web.0.1", "web.0.2"}

    sim.agents[0].probes = lambda _: gets_ready
    sim.run(60)

    assert {name.rpartition(".")[0] for name in sim.agents[0].running()} == {"web.0.2" if gets_ready else "web.0.1"}
    assert ("web.0.2 was not ready within 60" in service.framework.state.trial.failure) != gets_ready


def test_a_task_that_is_killed_as_unhealthy_has_failed() -> None:
    sim = cluster(1)
    service = sim.spawn(Service(service_spec(FAILING)))
    batch = sim.spawn(Batch(batch_spec({"name": "b", "task": [{**FAILING, "retries": 1}]})))

    sim.until(lambda: service.state.instances[0].failures == 3 and bool(batch.state.outcome))

    assert "Health check failed (3 of 3)" in batch.state.outcome
