"""An unwanted attempt is stopped, although its host is cut off and its kill dies with the leader."""

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.scheduler import Kill
from mesos_actor.simulation.judge.record import Process
from mesos_actor.testing import SimCluster, workload
from tests.simulation.judge.scenes import batch, hosts, service

pytestmark = pytest.mark.slow

JOBS: dict[str, workload.RunJob | workload.Sbatch] = {
    "batch": batch(1, "job", 10_000, instances=2),
    "gang": batch(1, "job", 10_000, instances=2, gang=True),
    "array": workload.Sbatch(SECOND_US, "job", 10_000, array=(0, 1)),
    "nodes": workload.Sbatch(SECOND_US, "job", 10_000, nodes=2),
    "service": service(1, "job", instances=2),
}
REQUEST_US = 12 * SECOND_US


def start(kind: str, verb: str) -> tuple[SimCluster, Process]:
    """Run the job on two of three hosts. Return its first task, which gets the request unless that is `replace`."""
    job = JOBS[kind]
    steps: list[workload.AnyStep] = [job]
    if isinstance(job, workload.Sbatch) and verb == "cancel":
        steps.append(workload.OrderSlurmJob(REQUEST_US, "job", "cancel", 0 if job.array else None))
    elif isinstance(job, workload.Sbatch) and verb == "requeue":
        steps.append(workload.OrderSlurmJob(REQUEST_US, "job", "requeue"))
    elif verb == "cancel":
        steps.append(workload.OrderJob(REQUEST_US, "job", instructions.Cancel("t.0")))
    elif verb == "requeue":
        steps.append(workload.OrderJob(REQUEST_US, "job", instructions.Requeue(("t.0",))))

    sim = hosts("cpus:1", "cpus:1", "cpus:1")
    sim.play(steps)
    sim.run(9)
    return sim, min(sim.ledger(), key=lambda process: process.task_id)


def running(sim: SimCluster) -> list[str]:
    return [process.task_id for process in sim.ledger() if process.works_at(sim.now_s)]


@pytest.mark.parametrize("away_s", [12, 100])
@pytest.mark.parametrize("verb", ["cancel", "requeue"])
@pytest.mark.parametrize("kind", ["batch", "gang", "array", "nodes"])
def test_a_request_outlasts_the_leader(kind: str, verb: str, away_s: int) -> None:
    sim, first = start(kind, verb)
    sim.faults.isolate(first.host, at_s=11, for_s=away_s)
    sim.faults.crash("master", at_s=15, restart_after_s=1)
    sim.run(away_s + 30)

    assert first.task_id not in running(sim)


@pytest.mark.parametrize(
    ("kind", "verb"),
    [*((kind, "replace") for kind in JOBS), ("batch", "cancel"), ("array", "cancel"), ("gang", "requeue")],
)
def test_an_attempt_that_was_given_up_is_stopped_although_the_leader_fails_at_its_return(kind: str, verb: str) -> None:
    """No record of the job names the attempt, and the next leader does not know that the host was away."""
    sim, first = start(kind, verb)
    sim.faults.isolate(first.host, at_s=11, for_s=80)
    sim.run(81)
    lost_s: list[float] = []

    def lose_kill(_host: str, _kill: Message) -> None:
        if not lost_s:
            lost_s.append(sim.now_s)
            sim.faults.isolate(first.host, at_s=sim.now_s, for_s=6)
            sim.faults.crash("master", at_s=sim.now_s + 0.1, restart_after_s=1)

    sim.world.listen(Kill, lose_kill)
    sim.run(60)

    assert lost_s
    assert first.task_id not in running(sim)
    assert len(running(sim)) == (1 if verb == "cancel" else 2)
