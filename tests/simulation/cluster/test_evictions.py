"""The job that a fault submits is no concern of the test that has planned the fault."""

from __future__ import annotations

from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import Run, cluster
from tests.simulation.workloads import One


def test_runs_is_not_asked_about_the_task_that_preempts() -> None:
    asked = []

    def runs(launch: LaunchContainer) -> Run:
        asked.append(launch.framework_id)
        return Run(duration_us=None)

    sim = cluster(agents=1, runs=runs)
    victim = sim.add_framework(One)
    sim.faults.preempt("agent-0", at_s=1, for_s=30)
    sim.run(20)

    assert victim.states("t")[-1] is TaskState.KILLED
    assert len(sim.agents[0].running()) == 1
    assert asked == [victim.framework_id]
