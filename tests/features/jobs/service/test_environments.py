"""Deployments of one job: to several environments, and while it has no instances."""

import pytest

from mesos_actor.protocol import instructions
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.clients import Instruct
from tests.features.jobs.job_cluster import ask, instruct, submit
from tests.features.jobs.service.service_scene import Scene

pytestmark = pytest.mark.slow
WORKS = ["sleep", "9998"]
FAILS = ["false"]


@pytest.mark.parametrize(("name", "running"), [("api", 0), ("report", 1)])
def test_an_environment_does_not_use_the_service_of_another_for_want_of_its_own(name: str, running: int) -> None:
    scene = Scene()
    scene.apply("db")
    scene.apply("api")
    keys = {"name": name, "role": "staging", "command": WORKS, "env": {"DB": "{{ service.db.host }}"}}
    job = submit(scene.sim, "service", keys)
    scene.sim.run(20)

    assert instruct(scene.sim, job)["ready"] == running


@pytest.mark.parametrize(("name", "finishes"), [("nightly", False), ("report", True)])
def test_the_cron_job_of_an_environment_without_services_does_not_use_those_of_another(
    name: str, finishes: bool
) -> None:
    scene = Scene()
    scene.apply("db")
    keys = {"schedule": "@yearly", "task": [{"name": "t", "command": ["true"], "env": {"DB": "{{ service.db.host }}"}}]}
    submit(scene.sim, "cron", keys | {"name": "nightly", "role": scene.show("db")["spec"]["role"]})
    job = submit(scene.sim, "cron", keys | {"name": name, "role": "staging"})
    scene.sim.run(5)
    instruct(scene.sim, job, "trigger")
    scene.sim.run(20)

    assert (instruct(scene.sim, job)["runs"][0]["outcome"] == "finished") == finishes


@pytest.mark.parametrize(("between", "version"), [(WORKS, 1), (FAILS, 0)])
def test_a_rollback_goes_back_one_deployment_although_that_has_never_run(between: list[str], version: int) -> None:
    scene = Scene()
    scene.apply("consumer")
    scene.do("consumer", "scale", instances=0)
    scene.apply("consumer", command=between)
    scene.apply("consumer", command=FAILS, env={"NEW": "1"})
    scene.do("consumer", "scale", instances=1)
    scene.sim.run(60)

    shown = scene.show("consumer")
    assert shown["version"] == version
    assert shown["ready"] == 1
    assert shown["update"]["done"]


def test_a_cron_job_refuses_the_definition_of_another_role_from_any_client() -> None:
    scene = Scene()
    keys = {"name": "nightly", "schedule": "@yearly", "task": [{"name": "t", "command": WORKS}]}
    job = submit(scene.sim, "cron", keys | {"role": "data/prod"})
    scene.sim.run(5)

    staging = instructions.encode(instructions.Apply(keys | {"role": "data/staging"}))
    assert "runs in the role 'data/prod'" in ask(scene.sim, Instruct(OperationId("apply"), job, staging)).text
    assert instruct(scene.sim, job)["role"] == "data/prod"
