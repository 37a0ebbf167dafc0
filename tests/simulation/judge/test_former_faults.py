"""Small scenarios in which the cluster once broke a promise."""

import pytest

from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.simulation.runs.story import tell_story
from mesos_actor.testing import BrokenPromise
from tests.simulation.judge.former_faults import SCENARIOS, instance_loses_its_capacity, preemptions_in_a_circle
from tests.simulation.judge.scenes import batch
from tests.structure.sources import ROOT


@pytest.mark.slow
@pytest.mark.parametrize("name", SCENARIOS)
def test_every_promise_is_kept(name: str) -> None:
    sim = SCENARIOS[name]()
    sim.run(300)

    sim.check()


@pytest.mark.slow
def test_a_preemptible_job_that_waits_keeps_no_equal_job_from_using_its_priority() -> None:
    sim = preemptions_in_a_circle()
    sim.play([batch(30, "firm", 5, role="a", priority=1)])

    sim.run(60)

    assert [job.name for job in sim.read_record().jobs if job.outcome.startswith("finished")][-1:] == ["firm"]
    sim.check()


def test_the_story_in_the_documents_is_a_true_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SchedulerCore, "keep_capacity", lambda *_: None)
    monkeypatch.setattr(SchedulerCore, "keep_further_capacity", lambda *_: None)
    sim = instance_loses_its_capacity()
    sim.run(100)

    story = tell_story(sim, sim.breaches()[0], faults=())

    page = (ROOT / "docs/internals/simulation.md").read_text()
    assert story in page
    with pytest.raises(BrokenPromise):
        sim.check()
