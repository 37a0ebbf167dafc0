"""The faults in which an operator or another team takes something away from a framework."""

from collections.abc import Sequence

import pytest

from mesos_actor import Framework, InverseOffer, Launch, Offer, Resources, command_task, create_volume, reserve
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import Plan, Run, cluster, faults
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


HOST = "cpus:2;mem:1024;disk:1000"


class Settler(Framework):
    """Starts one task with a reservation and a volume, and never leaves."""

    roles = ("store",)
    handles_drains = True

    def __init__(self) -> None:
        self.offers: list[Offer] = []
        self.hosts_to_leave: list[int] = []

    def on_offers(self, offers: Sequence[Offer]) -> None:
        reserved = reserve(Resources.of(cpus=1, mem=64), "store")
        disk = reserve(Resources.of(disk=100), "store")
        volume = create_volume(disk.result, "data", "data")
        launch = Launch((command_task("t", "sleep 1000", reserved.result + volume.result),))
        self.accept(offers, operations=[] if self.offers else [reserved, disk, volume, launch])
        self.offers += offers

    def on_inverse_offers(self, offers: Sequence[InverseOffer]) -> None:
        self.hosts_to_leave.append(len(offers))


@pytest.mark.parametrize("notice_s", [0, 10])
def test_maintenance_asks_kills_nothing_and_ends(notice_s: float) -> None:
    sim = cluster(agents=1, resources=HOST)
    settler = sim.spawn(Settler())
    sim.faults.maintain("agent-0", at_s=2, for_s=20, notice_s=notice_s)

    sim.run(5)
    assert settler.hosts_to_leave == [1]

    sim.calm()
    sim.run(50)
    assert settler.hosts_to_leave[-1] == 0
    assert settler.offers[-1].unavailability is None
    assert sim.agents[0].running()


@pytest.mark.parametrize("destroys_volumes", [False, True])
def test_an_operator_releases_what_was_reserved(destroys_volumes: bool) -> None:
    sim = cluster(agents=1, resources=HOST)
    settler = sim.spawn(Settler())
    sim.faults.unreserve("agent-0", at_s=2, destroys_volumes=destroys_volumes)
    sim.run(30)

    offered = settler.offers[-1].resources
    assert offered.unreserved().millicpus() == 2_000
    assert bool(offered.volumes()) != destroys_volumes


@pytest.mark.slow
@pytest.mark.parametrize("kind", faults.EVICTIONS)
def test_the_search_draws_each_kind_and_a_replay_repeats_it(kind: str) -> None:
    def play(plan: Plan) -> str:
        sim = cluster(agents=1, resources=HOST, plan=plan)
        sim.spawn(Settler())
        sim.run(20)
        return sim.world.digest

    met = set()
    for seed in range(6):
        plan = Plan.of([faults.RandomFaults(seed, (kind,))])
        assert play(plan) == play(Plan.from_json(plan.to_json()))
        met |= {type(fault).__name__.lower() for fault in plan.met}

    assert met == {kind}
