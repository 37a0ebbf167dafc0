"""An edited template reaches the running instances, unless its `on_change` is a restart."""

from typing import Any

import pytest

from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.testing import InvariantViolation
from tests.features.jobs.job_cluster import instruct
from tests.features.jobs.service.service_scene import VOLUME, Scene

pytestmark = pytest.mark.slow
INIT = {"init": [{"name": "first", "command": ["true"]}]}
FIRST_TASKS = ["proxy.0.1", "proxy.1.1"]


def template(text: str, on_change: str = "nothing") -> dict[str, Any]:
    return {"template": [{"path": "routes", "text": text, "on_change": on_change}]}


def sidecar(text: str, seconds: str) -> dict[str, Any]:
    return {"sidecar": [{"name": "helper", "command": ["sleep", seconds], **template(text)}]}


def files(scene: Scene) -> list[str]:
    return [text for agent in scene.sim.agents for texts in agent.rendered.values() for text in texts]


def updated(old: dict[str, Any], new: dict[str, Any]) -> Scene:
    scene = Scene()
    scene.apply("proxy", instances=2, **old)
    scene.apply("proxy", instances=2, **new)
    return scene


@pytest.mark.parametrize("keys", [{}, {"volume": VOLUME, "min_instances": 2}, {"update": {"parallel": 2}}])
def test_an_edit_and_its_rollback_replace_no_instance(keys: dict[str, Any]) -> None:
    scene = updated(template("old") | keys, template("new") | keys)
    assert files(scene) == ["new", "new"]
    assert scene.show("proxy")["update"]["done"]

    scene.do("proxy", "rollback")
    assert files(scene) == ["old", "old"]
    assert scene.tasks("proxy") == FIRST_TASKS


@pytest.mark.parametrize(("seconds", "text"), [("9999", "new"), ("1", "old")])
def test_a_sidecar_gets_its_file_unless_it_has_finished(seconds: str, text: str) -> None:
    scene = updated(sidecar("old", seconds), sidecar("new", seconds))

    assert files(scene) == [text, text]
    assert scene.tasks("proxy") == FIRST_TASKS
    assert scene.show("proxy")["update"]["done"]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (template("old", "restart"), template("new", "restart")),
        (template("old", "HUP"), template("new", "USR1")),
        (template("old"), template("new") | {"mem": 200}),
        (template("old", "restart") | INIT, template("new", "restart") | INIT),
    ],
)
def test_any_other_change_replaces_the_instances(old: dict[str, Any], new: dict[str, Any]) -> None:
    assert updated(old, new).tasks("proxy") == ["proxy.0.2", "proxy.1.2"]


@pytest.mark.parametrize(
    ("text", "cause"), [("{{ 1 / 0 }}", "by zero"), ("{{ service.typo | length }}", "does not exist")]
)
def test_a_template_that_would_fail_a_launch_is_rolled_back(text: str, cause: str) -> None:
    scene = updated(template("old"), template(text))
    scene.sim.run(30)

    assert files(scene) == ["old", "old"]
    assert scene.tasks("proxy") == FIRST_TASKS
    assert cause in scene.problems()
    assert scene.show("proxy")["update"]["done"]


def test_an_init_step_that_has_seen_the_old_file_does_not_run_again() -> None:
    assert updated(template("old") | INIT, template("new") | INIT).tasks("proxy") == FIRST_TASKS


def test_a_canary_gets_the_file_first() -> None:
    scene = updated(template("old"), template("new") | {"update": {"canary": 1}})
    assert sorted(files(scene)) == ["new", "old"]

    scene.do("proxy", "promote")
    assert files(scene) == ["new", "new"]
    assert scene.tasks("proxy") == FIRST_TASKS


@pytest.mark.parametrize("after_s", [0.002, 0.1, 0.3])
@pytest.mark.parametrize("fault", ["leader", "agents", "rollback"])
def test_an_interrupted_edit_ends_with_the_wanted_files(fault: str, after_s: float) -> None:
    scene = Scene()
    scene.apply("web")
    scene.apply("proxy", instances=2, **template("old"))
    spec = scene.show("proxy")["spec"] | template("{{ service.web | length }}")
    assert instruct(scene.sim, scene.jobs["proxy"], "plan", spec=spec)["replaces"] == []
    instruct(scene.sim, scene.jobs["proxy"], "apply", spec=spec)
    scene.sim.run(after_s)

    if fault == "rollback":
        scene.do("proxy", "rollback")
    elif fault == "leader":
        scene.restart_leader()
    for agent in scene.sim.agents if fault == "agents" else ():
        agent.crash()
        agent.start()
    scene.sim.run(90)
    scene.do("web", "scale", instances=3)

    assert files(scene) == 2 * ["old" if fault == "rollback" else "3"]
    assert scene.tasks("proxy") == FIRST_TASKS


def test_the_invariant_finds_a_rollback_that_forgets_an_unconfirmed_edit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ServiceState, "_begin_edit", lambda state, instance: state.editing.append(instance))
    with pytest.raises(InvariantViolation, match="edits-reach-tasks"):
        updated(template("old"), template("{{ 1 / 0 }}"))
