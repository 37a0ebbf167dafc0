"""Bugs that the simulation has found, each as the shortest run that shows it."""

from collections.abc import Sequence

import pytest

from mesos_actor import Framework, Offer, Status, command_task
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import BatchSpec, TaskSpec
from mesos_actor.protocol.messages.scheduler import Kill
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import Run, cluster


def test_a_batch_is_offered_what_must_be_run_again() -> None:
    """It had declared three tasks and launched three; that two had failed meanwhile, and were ready again, changed
    no group's name, so nothing was declared anew, and its demand was met."""
    sim = cluster(agents=1, resources="cpus:1;mem:512")
    spec = BatchSpec(name="b", task=(TaskSpec(name="t", command=("true",), cpus=1, mem=32, instances=3, retries=5),))
    for nth in range(2):
        sim.faults.launch("agent-0", nth=nth, fate="fail")
    mine = sim.add_framework(lambda: Batch(spec))

    sim.until(lambda: mine.ended, within_s=60)

    assert mine.framework.state.outcome == "finished"


@pytest.mark.parametrize("exit_status", [0, 3])
def test_an_end_that_was_lost_on_its_way_is_told_when_its_host_is_given_up(exit_status: int) -> None:
    """The host died before it could repeat the update. The framework waited 15 minutes, and then heard UNREACHABLE."""

    class Once(Framework):
        def __init__(self) -> None:
            super().__init__()
            self.heard: list[Status] = []

        def on_offers(self, offers: Sequence[Offer]) -> None:
            if not self.heard and not self.tasks:
                self.accept(offers[0], [command_task("t", "work", offers[0].resources)])

        def on_update(self, status: Status) -> None:
            self.heard.append(status)

    sim = cluster(agents=1, runs=lambda launch: Run(duration_us=2_000_000, exit_status=exit_status))
    once = sim.spawn(Once())
    sim.until(lambda: bool(once.heard), within_s=1)
    sim.faults.isolate("framework-0", at_s=sim.now_s + 0.1, for_s=4)
    sim.faults.crash("agent-0", at_s=sim.now_s + 5)

    sim.until(lambda: not once.tasks, within_s=60)

    assert [status.state for status in once.heard] == ["RUNNING", "FAILED" if exit_status else "FINISHED"]
    assert (once.heard[-1].exit_status or 0) == exit_status


def test_a_batch_does_not_go_on_killing_what_cannot_be_reached() -> None:
    """Each kill of an unreachable task was answered by UNREACHABLE, which was answered by the next kill, for ever."""
    sim = cluster(agents=2, resources="cpus:1;mem:512", runs=lambda launch: Run(duration_us=30_000_000))
    spec = BatchSpec(name="b", task=(TaskSpec(name="t", command=("sleep",), cpus=1, mem=32, instances=2),))
    mine = sim.add_framework(lambda: Batch(spec))
    sim.until(lambda: len(mine.statuses) == 2, within_s=10)
    sim.faults.crash("agent-0", at_s=sim.now_s)
    sim.until(
        lambda: any(known.state is TaskState.UNREACHABLE for known in mine.driver.known.tasks.values()), within_s=600
    )

    sim.faults.break_links("framework-0", "master-0", at_s=sim.now_s)  # on its return it asks about all its tasks
    sim.run(10)

    assert sum(isinstance(event.message, Kill) for event in sim.world.history()) <= 1
    sim.until(lambda: mine.ended, within_s=120)
