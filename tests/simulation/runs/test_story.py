"""A report shows who holds the capacity, and shrinking keeps the cause."""

import pytest

from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.runs.shrink import Shrinker
from mesos_actor.simulation.runs.story import MAX_ROWS, tell_story
from mesos_actor.simulation.runs.trial import ClusterShape, Trial, TrialRun
from mesos_actor.simulation.world.faults import Crash
from mesos_actor.testing import InvariantViolation, Plan
from tests.simulation.judge.scenes import batch, hosts, service


@pytest.mark.slow
def test_many_short_tasks_do_not_hide_who_has_held_a_host_all_along() -> None:
    sim = hosts("cpus:4")
    sim.play([service(0, "web", instances=3), batch(5, "short", 1, instances=MAX_ROWS + 6)])
    sim.run(60)

    story = tell_story(sim, Breach(Promise.WORK_STARTS, 55, "big has waited"), faults=())

    assert "Who holds the hosts at 55.0 s:\n  agent0: web has cpus:3;mem:96 in 3 of its processes\n\n" in story
    assert story.count("runs since") == 3


@pytest.mark.slow
def test_shrinking_does_not_slip_to_another_cause_of_the_same_check() -> None:
    needed = Crash("agent0", 1_000_000)

    def run(trial: Trial) -> TrialRun:
        cause = "the host of its volume is down" if needed in trial.faults else "the other tasks have rack b"
        found = TrialRun(Trial(shape=ClusterShape(masters=1, agents=0)), Plan())
        found.error = InvariantViolation(f"quiet: service0 has declined {10 + len(trial.faults)} times: {cause}")
        return found

    trial = Trial(faults=(needed, Crash("agent1", 2_000_000)))
    broken = run(trial).broken
    assert broken is not None

    assert Shrinker(trial, broken, run=run).shrink().faults == (needed,)
