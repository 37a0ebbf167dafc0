"""A role is at its limit, and the work that must yield is spread over several hosts."""

from itertools import permutations
from typing import Any

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.judge.record import EndedBy
from mesos_actor.testing import SimCluster, cluster, workload
from tests.simulation.checks.elastic_scene import Scene
from tests.simulation.judge.scenes import batch, hosts, service

pytestmark = pytest.mark.slow


def set_limit(sim: SimCluster, **limit: Any) -> None:
    sim.play([workload.SetQuota(0, "lab", **limit)])
    sim.run(2)


def spread_sweep(count: int, **keys: Any) -> Scene:
    scene = Scene(*[4] * count)
    scene.job("sweep", 99, by="ann", role="lab", constraints=["hostname:UNIQUE"], **keys)
    assert scene.running(5) == {"sweep": count}
    return scene


@pytest.mark.parametrize("preemptible", [True, False])
@pytest.mark.parametrize("limit", ["limit_cpus", "each_user_cpus"])
@pytest.mark.parametrize("keys", [{"cpus": 4}, {"cpus": 2, "instances": 2, "gang": True}], ids=["task", "gang"])
def test_a_priority_takes_what_it_needs_from_several_hosts(keys: dict[str, Any], limit: str, preemptible: bool) -> None:
    scene = spread_sweep(5, preemptible=preemptible)
    set_limit(scene.sim, **{limit: 5})
    scene.job("urgent", by="ann", role="lab", priority=5, **keys)

    assert scene.running(30) == {"sweep": 1, "urgent": keys.get("instances", 1)}
    assert scene.launches["sweep"] == 5


def test_the_quota_that_early_victims_free_is_kept_until_the_last_has_ended() -> None:
    scene = spread_sweep(2)
    scene.job("slow", by="ann", role="lab", kill_grace=20)
    set_limit(scene.sim, limit_cpus=3)
    scene.job("urgent", by="ann", role="lab", priority=5, cpus=3)

    assert scene.running(30) == {"urgent": 1}
    assert scene.launches["sweep"] == 2


@pytest.mark.parametrize("limit", ["limit_cpus", "each_user_cpus"])
def test_preempted_services_do_not_take_the_freed_quota_back(limit: str) -> None:
    sim = cluster(agents=2)
    set_limit(sim, **{limit: 2})
    common = {"role": "lab", "kill_grace": 5, "constraints": ["hostname==agent0"]}
    quick = common | {"name": "quick", "command": ["sim-task", "1000", "0"]}
    slow = common | {"name": "slow", "command": ["sim-task", "1000", "0", "ignores-term"]}
    urgent = workload.sleepers(1, 60, cpus=2, constraints=["hostname==agent1"]) | {"role": "lab", "priority": 2}
    sim.play(workload.RunJob(0, file, "ann") for file in (quick, slow))
    sim.run(15)

    sim.play([workload.RunJob(0, urgent, "ann")])
    sim.run(40)
    assert [process.host for process in sim.ledger()] == ["agent0", "agent0", "agent1"]

    sim.run(40)
    assert [process.host for process in sim.ledger() if process.works_at(sim.now_s)] == ["agent0", "agent0"]


@pytest.mark.parametrize(
    ("quota", "role"),
    [
        (workload.SetQuota(0, "lab", limit_cpus=3), "lab"),
        (workload.SetQuota(0, "lab", each_user_cpus=3), "lab"),
        (workload.SetQuota(0, "idle", guarantee_cpus=3), "lab"),
        (workload.SetQuota(0, "idle", guarantee_cpus=3), "other"),
    ],
    ids=["limit", "limit for each user", "idle guarantee", "idle guarantee, another role"],
)
def test_a_growing_service_gets_no_quota_that_was_freed_for_a_claim(quota: workload.SetQuota, role: str) -> None:
    """The host has capacity beside the claim, but the quota has none. No planned start binds a running service."""
    sim = hosts("cpus:6")
    slow = batch(2, "slow", 0, role="lab", command=["sim-task", "1000", "0", "ignores-term"], kill_grace=10)
    sim.play([quota, slow, batch(3, "quick", 1_000, role="lab"), service(5, "web", role=role, instances=2)])
    sim.play([batch(20, "urgent", 1_000, role="lab", priority=1, cpus=2)])
    sim.run(100)

    *stopped, web, urgent = sim.ledger()
    assert [process.ended_by for process in stopped] == [EndedBy.PREEMPTION] * 2
    assert web.works_at(sim.now_s)
    assert urgent.amounts["cpus"] == 2_000
    assert urgent.start_s == pytest.approx(max(process.end_s for process in stopped), abs=1)


def test_preemptible_work_above_a_lowered_limit_runs_until_a_colleague_waits() -> None:
    scene = spread_sweep(20, preemptible=True)
    set_limit(scene.sim, limit_cpus=2)
    assert scene.running(10) == {"sweep": 20}

    scene.job("bob", role="lab")
    assert scene.running(15) == {"sweep": 1, "bob": 1}


@pytest.mark.parametrize("cpus", [4, 5])
def test_nothing_ends_for_a_task_that_exceeds_the_limit_or_every_host(cpus: int) -> None:
    scene = spread_sweep(5, preemptible=True)
    set_limit(scene.sim, limit_cpus=3 if cpus == 4 else 5)
    scene.job("urgent", by="ann", role="lab", priority=5, cpus=cpus)

    assert scene.running(30) == {"sweep": 5}
    assert scene.launches["sweep"] == 5


def beside_an_idle_guarantee() -> SimCluster:
    """Two hosts of two cpus. After 15 s, half of them is guaranteed to `lab`, and the other half to an idle role."""
    sim = hosts("cpus:2", "cpus:2")
    sim.play(workload.SetQuota(15 * SECOND_US, role, guarantee_cpus=2) for role in ("lab", "idle"))
    return sim


def test_elastic_victims_do_not_take_their_roles_guarantee_back() -> None:
    sim = beside_an_idle_guarantee()
    elastic = {"role": "lab", "preemptible": True, "kill_grace": 10}
    on_first = {"constraints": ["hostname==agent0"]}
    slow = batch(2, "slow", 0, command=["sim-task", "1000", "0", "ignores-term"], **elastic, **on_first)
    sim.play([slow, batch(4, "quick", 1_000, placement="pack", **elastic)])
    sim.play([batch(20, "urgent", 1_000, role="lab", priority=1, cpus=2, **on_first)])
    sim.run(100)

    stopped = [process for process in sim.ledger() if process.ended_by is EndedBy.PREEMPTION]
    (urgent,) = (process for process in sim.ledger() if process.amounts["cpus"] == 2_000)
    assert len(stopped) == 2
    assert urgent.start_s == pytest.approx(max(process.end_s for process in stopped), abs=1)


@pytest.mark.parametrize("order", list(permutations(range(3))), ids=str)
def test_a_plan_counts_borrowed_guarantees_alike_in_any_order_of_its_victims(order: tuple[int, ...]) -> None:
    """The tasks on the first host leave too little of the guarantee, so no preemption on the second is of any use."""
    sim = beside_an_idle_guarantee()
    on = [{"role": "lab", "constraints": [f"hostname==agent{number}"]} for number in (0, 1)]
    sim.play([batch(1, "firm", 1_000, priority=1, **on[0]), batch(1, "small", 1_000, cpus=0.1, priority=1, **on[0])])
    victims = [{"cpus": 0.1}, {"cpus": 0.3}, {"cpus": 1, "preemptible": True}]
    sim.play(batch(3 + 2 * at, f"low{kind}", 1_000, **victims[kind], **on[1]) for at, kind in enumerate(order))
    sim.play([batch(20, "urgent", 1_000, priority=1, **on[1])])
    sim.run(100)

    assert [process.works_at(sim.now_s) for process in sim.ledger()] == [True] * 5
