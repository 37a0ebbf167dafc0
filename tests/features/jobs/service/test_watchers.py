"""A client that waits for a change of a service gets its answer when the change happens."""

import pytest

from mesos_actor.protocol.instructions import HOLD_S
from tests.features.jobs.job_cluster import instruct
from tests.features.jobs.service.service_scene import Scene

pytestmark = pytest.mark.slow


def test_the_answer_comes_with_the_change_or_else_after_the_hold() -> None:
    scene = Scene()
    scene.apply("web", update={"healthy_after": "700ms"})
    job = scene.jobs["web"]

    began_s = scene.sim.now_s
    shown = instruct(scene.sim, job, "scale", instances=2)
    questions = 0
    while shown["update"]["healthy"] < 2:
        shown = instruct(scene.sim, job, brief=True, unless=shown["digest"])
        questions += 1
    assert 0.7 < scene.sim.now_s - began_s < 1.2
    assert questions <= 3

    began_s = scene.sim.now_s
    assert instruct(scene.sim, job, brief=True, unless=shown["digest"])["digest"] == shown["digest"]
    assert scene.sim.now_s - began_s >= HOLD_S
