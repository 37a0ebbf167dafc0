"""No stored job keeps the cluster down: neither by a label, nor by a fault in the leader's own code."""

import re
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.failures import RESTART_INTENSITY
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.protocol import labels
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.jobs import PARENT_LABEL, WORKERS_LABEL
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.validation import rules
from mesos_actor.testing import SimCluster, cluster
from tests.features.history.old_cluster import type_command
from tests.features.jobs.job_cluster import ask, cancel, outcome, rows, submission, submit

ROOT = Path(__file__).parents[3]
LISTED = (*labels.NUMBERS, *labels.FLAGS, *labels.NAMES, *labels.DOCUMENTS)
WEB = {"name": "web", "command": ["sleep", "9000"], "cpus": 1}
SHORT = {"name": "short", "task": [{"name": "t", "command": ["sleep", "1"], "cpus": 1}]}
URGENT = {"name": "urgent", "priority": 10, "task": [{"name": "t", "command": ["sleep", "1"], "cpus": 4}]}


def problems(sim: SimCluster) -> dict[str, Any]:
    return {problem["kind"]: problem for problem in rows(sim, "problems", "cluster")}


def running(sim: SimCluster) -> set[str]:
    return {task["task_id"] for task in rows(sim, "tasks", "cluster", state="RUNNING")}


def give_services_a_label(monkeypatch: pytest.MonkeyPatch, name: str, value: str) -> None:
    info = Submission.info

    def labelled(job: Submission, own: Any) -> Any:
        return info(replace(job, labels={name: value}) if job.kind == "service" else job, own)

    monkeypatch.setattr(Submission, "info", labelled)


def test_the_table_lists_every_label_that_the_code_names() -> None:
    files = (path for folder in ("protocol", "actors", "features") for path in (ROOT / folder).rglob("*.py"))
    pattern = re.compile(r'^(?:\w*LABEL|EVERY_HOST|HANDLES_DRAINS) = "(\w+[-/][\w/-]+)"', re.MULTILINE)
    assert {name for path in files for name in pattern.findall(path.read_text())} == {*LISTED, *labels.OF_TASKS}


@pytest.mark.parametrize("name", labels.NUMBERS)
@pytest.mark.parametrize("value", ["one", "", "²", "1.5", "9" * 11])
def test_a_label_that_is_no_number_is_refused(name: str, value: str) -> None:
    assert labels.number_in({name: value}, name) is None
    assert name in str(labels.labels_error({name: value}))


@pytest.mark.slow
@pytest.mark.parametrize("name", LISTED)
def test_no_stored_label_harms_the_leader(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    sim = cluster(agents=1, invariants=False)
    give_services_a_label(monkeypatch, name, "one")
    if name in labels.NUMBERS or name == PARENT_LABEL:
        refusal = ask(sim, submission(sim, "service", WEB))
        assert isinstance(refusal, Refused) and "'one'" in refusal.text
    if name == PARENT_LABEL:  # every release has refused it
        return

    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(rules, "labels_error", lambda *_: None)
        job = submit(sim, "service", WEB)
    sim.masters[0].crash()
    sim.masters[0].start()
    sim.run(30)

    if name in labels.NUMBERS:
        assert problems(sim)["label-ignored"]["framework_id"] == job
        assert running(sim)
    submit(sim, "batch", URGENT)
    sim.run(60)
    assert rows(sim, "status", "cluster")


class Relabelled(BuiltInFramework):
    """Gets its labels only after its admission, which alone checks that a parent exists."""

    def __init__(self, later: dict[str, str]) -> None:
        self.later = later

    def on_registered(self, framework_id: FrameworkId) -> None:
        if self.labels != self.later:
            self.labels = self.later
            self.update_info()


@pytest.mark.slow
@pytest.mark.parametrize(
    "value", ["c-" + "9" * 5_000, "c-" + "9" * 30, "²,\0\n=", ""], ids=lambda value: repr(value[:9])
)
def test_no_label_that_a_framework_sets_later_harms_the_leader(value: str) -> None:
    sim = cluster(agents=1, invariants=False)
    for name in (*labels.NAMES, *labels.DOCUMENTS):
        sim.spawn(Relabelled({name: value, WORKERS_LABEL: ""}))
    sim.run(40)

    changed = {name for job in rows(sim, "frameworks", "cluster") for name in job["labels"]}
    assert changed >= {*labels.NAMES, *labels.DOCUMENTS} - {PARENT_LABEL}
    assert not problems(sim).keys() & {"leader-failing", "job-suspended"}


def failing_cluster() -> tuple[SimCluster, FrameworkId, set[str]]:
    """Return a cluster that survives failed handlers, a service there, and that service's task."""
    sim = cluster(agents=1, master={"history_max_age_ms": 86_400_000}, tolerate_failures=True, invariants=False)
    master = sim.masters[0]
    master.host.restart_intensity = RESTART_INTENSITY
    master.crash()
    master.start()
    job = submit(sim, "service", WEB)
    sim.run(5)
    return sim, job, running(sim)


def plant_in_timer(sim: SimCluster, monkeypatch: pytest.MonkeyPatch, kind: str, fault: Any) -> None:
    """Let `fault` look at the leader's tables before each timer of this kind."""
    composition = type(sim.leader.led.composition)
    on_timer = composition.on_timer

    def planted(self: Any, ctx: Any, name: str) -> None:
        if name == kind and (leader := sim.leading()) is not None and leader.led.composition is self:
            fault(leader.cluster)
        on_timer(self, ctx, name)

    monkeypatch.setattr(composition, "on_timer", planted)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["batch", "ping"])
@pytest.mark.parametrize("needs_definition", [True, False])
def test_a_timer_that_fails_on_a_job(kind: str, needs_definition: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    sim, job, tasks = failing_cluster()

    def fault(tables: ClusterState) -> None:
        for framework in tables.frameworks.values():
            if framework.info.name == "web" and (framework.job or not needs_definition):
                raise ValueError("planted")

    plant_in_timer(sim, monkeypatch, kind, fault)
    sim.run(200)
    found = problems(sim)
    assert found["job-suspended"]["framework_id"] == job
    assert f"the timer '{kind}' (ValueError: planted)" in found["job-suspended"]["text"]
    assert ("leader-failing" in found) is not needs_definition
    assert running(sim) == tasks
    for command in ("wait --for 1ms 0", "why 0"):
        assert "suspended" in type_command(sim, command, "cluster").text
    if needs_definition:
        assert outcome(sim, submit(sim, "batch", SHORT)) == "finished"

    cancel(sim, job)
    sim.run(30)
    assert not problems(sim) and not running(sim)
    assert outcome(sim, submit(sim, "batch", SHORT)) == "finished"


@pytest.mark.slow
def test_a_timer_that_fails_on_no_job_is_tried_again(monkeypatch: pytest.MonkeyPatch) -> None:
    sim, _, tasks = failing_cluster()
    with monkeypatch.context() as planted:
        plant_in_timer(sim, planted, "batch", lambda _: 1 // 0)
        sim.run(60)
        assert list(problems(sim)) == ["leader-failing"]
    sim.run(300)
    assert not problems(sim)
    assert running(sim) == tasks


@pytest.mark.slow
def test_a_job_that_cannot_be_loaded(monkeypatch: pytest.MonkeyPatch) -> None:
    sim, job, tasks = failing_cluster()
    set_info = ClusterState.set_info

    def planted(tables: ClusterState, entry: Any, info: Any) -> None:
        if info.labels.get("mesos-actor/kind") == "service":
            raise ValueError("planted")
        set_info(tables, entry, info)

    monkeypatch.setattr(ClusterState, "set_info", planted)
    sim.masters[0].crash()
    sim.masters[0].start()
    sim.run(60)
    assert "loading the registry" in problems(sim)["job-suspended"]["text"]
    assert running(sim) == tasks

    cancel(sim, job)
    sim.run(30)
    assert not problems(sim) and not running(sim)
