"""Frameworks that declare nothing get their share beside a sweep, and cost little when they want nothing."""

from collections.abc import Sequence
from typing import Any

import pytest

from mesos_actor import Framework, Offer, Resources, command_task
from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.cluster.workload import AnyStep, RunGuest
from mesos_actor.simulation.drawing.guests import draw_guest_run
from mesos_actor.simulation.judge.record import EndedBy
from mesos_actor.simulation.runs.trial import play
from mesos_actor.testing import SimCluster, workload
from tests.simulation.cluster.unruly_schedulers import why
from tests.simulation.judge.scenes import POOL, batch, hosts, runs_of

TASK_S = 10
HOST = "cpus:4;gpus:4"
NEVER_S = 1e9


def sweep(task_s: float = TASK_S, **keys: Any) -> workload.RunJob:
    command = ["sim-task", str(task_s), "0", "varies"]
    return batch(0, "sweep", 0, "bo", **({"command": command, "instances": 5_000, "mem": 250, "gpus": 1} | keys))


def guest(user: str = "ann", **keys: Any) -> RunGuest:
    keys.setdefault("task_s", TASK_S)
    return RunGuest(3 * SECOND_US, user, **keys)


def played(for_s: float, *steps: AnyStep, host_count: int = 2) -> SimCluster:
    sim = hosts(*[HOST] * host_count)
    sim.play(steps)
    sim.run(for_s)
    return sim


def mean_tasks(sim: SimCluster, last_s: float, *, of_guest: bool = True) -> float:
    """How many tasks the first guest, or everybody else, has lately run at a time."""
    first = sim.guests[0]
    tasks = [task for task in (*sim.ledger(), *first.executor_work) if task.task_id]
    chosen = [task for task in tasks if (task.job_id == first.job_id) == of_guest]
    return sum(max(0, min(task.end_s, sim.now_s) - max(task.start_s, sim.now_s - last_s)) for task in chosen) / last_s


def run_until_capacity_gathers(sim: SimCluster) -> None:
    sim.until(lambda: bool(sim.leader.scheduling.state.gatherings.on), 200)
    sim.run(0.01)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("keys", "fair_tasks"),
    [
        ({"resources": "cpus:2;mem:32"}, 2),
        ({"resources": "cpus:0.5;mem:512"}, 2),
        ({"resources": "cpus:0.5;mem:32;gpus:2"}, 2),
        ({"resources": "cpus:4;mem:1024"}, 1),
        ({"resources": "cpus:1;mem:32", "way": "executor"}, 3),
        ({"way": "mesos"}, 2),
        ({"refuse_s": 3_600}, 2),
        ({"avoided_hosts": ("agent0",)}, 2),
        ({"avoided_hosts": ("agent1",)}, 2),
        ({"resources": "cpus:4;mem:32", "answer_s": 2, "refuse_s": 0, "task_s": 200}, 1),
    ],
    ids=str,
)
def test_a_guest_reaches_its_share(keys: dict[str, Any], fair_tasks: int) -> None:
    sim = played(80, sweep(), guest(**keys))

    assert mean_tasks(sim, 20) >= 0.85 * fair_tasks
    assert mean_tasks(sim, 20, of_guest=False) >= 2


@pytest.mark.parametrize(
    ("way", "goal"),
    [
        ("commands", "cpus:4;mem:1GiB;gpus:4 (a guess)"),
        ("offer_filters", "cpus:2;mem:32MiB (the size of its tasks)"),
        ("REQUEST", "cpus:2;mem:32MiB (the size of its tasks)"),
    ],
)
def test_why_tells_what_was_declined_what_gathers_and_what_helps(way: str, goal: str) -> None:
    sim = played(0, sweep(100), guest(way=way))
    run_until_capacity_gathers(sim)

    declined, gathering, advice = why(sim, "ann", "ann")[0]["declined"]
    assert "such as cpus:1" in declined
    assert goal in gathering
    assert ("request_demand" if way == "commands" else "offer_filters") in advice
    assert "gathering" in {row.get("reason") for row in why(sim, "bo", "bo")}


def test_the_first_launch_ends_the_guessing() -> None:
    sim = played(4, sweep(100), guest(task_s=1_000), host_count=3)
    sim.until(lambda: bool(sim.frameworks[0].framework.tasks), 200)
    sim.run(0.01)
    run_until_capacity_gathers(sim)

    assert "cpus:2;mem:32MiB (the size of its tasks)" in why(sim, "ann", "ann")[0]["declined"][1]


@pytest.mark.slow
@pytest.mark.parametrize("host_count", [1, 4])
def test_idle_guests_cost_little_however_many_they_are(host_count: int) -> None:
    idlers = (guest(f"user{number}", idle_s=NEVER_S, refuse_s=30) for number in range(10))
    sim = played(400, sweep(), *idlers, host_count=host_count)

    assert mean_tasks(sim, 395, of_guest=False) >= 0.95 * 4 * host_count


@pytest.mark.slow
def test_a_guest_that_was_idle_gets_its_share_without_a_word() -> None:
    sim = played(600, sweep(), guest(idle_s=100))

    assert mean_tasks(sim, 200) >= 1.7
    sim.check_promises()


@pytest.mark.slow
@pytest.mark.parametrize(("cpus", "way", "fair_tasks"), [(0.9, "commands", 2), (1, "executor", 1), (1, "mesos", 2)])
def test_a_guest_that_keeps_declining_without_a_filter_keeps_its_share(cpus: float, way: str, fair_tasks: int) -> None:
    """The leader pauses its offers nearly all the time, and so also when a task ends."""
    decliner = guest(resources=f"cpus:{cpus};mem:32", way=way, refuse_s=0, task_s=20)
    sim = played(300, sweep(), decliner, host_count=1)

    assert mean_tasks(sim, 200) >= 0.9 * fair_tasks


@pytest.mark.slow
def test_a_guest_finds_the_only_host_with_gpus() -> None:
    sim = hosts(*["cpus:4"] * 7, "cpus:4;gpus:1")
    sim.play([sweep(gpus=0), guest(resources="cpus:3;mem:32;gpus:1")])
    sim.run(80)

    assert mean_tasks(sim, 20) >= 0.9


@pytest.mark.slow
def test_capacity_that_does_not_grow_is_given_back() -> None:
    notebook = batch(0, "notebook", 100_000, "bo")
    sim = played(400, notebook, sweep(), guest(resources="cpus:4;mem:32"), host_count=1)

    assert mean_tasks(sim, 60, of_guest=False) >= 3.9


class OneAtATime(Framework):
    """Runs one small task after another, and declines all offers meanwhile."""

    launches = 0

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            share = offer.resources.take(Resources.of(cpus=0.1, mem=32))
            if share is None or self.tasks:
                self.decline(offer)
            else:
                self.launches += 1
                self.accept(offer, [command_task(f"link-{self.launches}", ["sleep", "5"], share)])


@pytest.mark.slow
def test_a_guest_that_launches_all_it_wants_keeps_no_host_for_long() -> None:
    sim = hosts(HOST)
    sim.spawn(OneAtATime())
    lasting = batch(0, "lasting", 10_000, "bo", cpus=1.5, time_limit="3h")
    sim.play([lasting, batch(1, "sweep", TASK_S, "bo", cpus=0.5, instances=5_000, max_running=2)])

    sim.run(600)

    assert len(runs_of(sim, "t.")) >= 0.85 * 2 * 600 / TASK_S


def test_nothing_is_kept_on_a_host_that_is_not_busy() -> None:
    sim = hosts("cpus:8")
    sim.play(
        [batch(0, "long", 200, "bo"), batch(1, "chain", 5, "bo", instances=6, max_running=1), guest(idle_s=NEVER_S)]
    )
    sim.run(35)

    assert sum(task.has_succeeded for task in sim.ledger()) == 6


def test_nothing_is_kept_for_a_guest_that_has_suppressed_its_offers() -> None:
    sim = played(0, sweep(100), guest(idle_s=NEVER_S))
    run_until_capacity_gathers(sim)

    idler = sim.frameworks[0].framework
    idler.on_timer = lambda _name: idler.suppress()
    sim.until(lambda: bool(sim.leader.cluster.frameworks[idler.framework_id].suppressed))
    sim.run(2)
    assert mean_tasks(sim, 1, of_guest=False) > 7.9


def test_nothing_is_kept_for_a_guest_at_the_limit_of_its_quota() -> None:
    sim = played(60, workload.SetQuota(0, "a", limit_cpus=2), sweep(), guest(role="a"))

    assert mean_tasks(sim, 30) > 0.95
    assert mean_tasks(sim, 30, of_guest=False) > 5.9


@pytest.mark.slow
@pytest.mark.parametrize(
    "quota",
    [
        workload.SetQuota(0, "other", limit_cpus=2),
        workload.SetQuota(0, "other", guarantee_cpus=1),
        workload.SetQuota(0, "a", limit_cpus=6),
        workload.SetQuota(0, "a", each_user_cpus=6),
        workload.SetQuota(0, "a", guarantee_cpus=1),
    ],
    ids=str,
)
def test_a_whole_task_gathers_also_in_a_full_cluster_with_quotas(quota: workload.SetQuota) -> None:
    sim = played(0, quota, sweep(100), guest(role="a", resources="cpus:3;mem:32", way="offer_filters"))
    run_until_capacity_gathers(sim)

    assert "cpus:3;mem:32MiB (the size of its tasks)" in why(sim, "ann", "ann")[0]["declined"][1]


@pytest.mark.slow
@pytest.mark.parametrize("placement", ["pack", "spread"])
@pytest.mark.parametrize(
    ("quota", "user"),
    [
        (workload.SetQuota(0, "a", limit_cpus=6), "ann"),
        (workload.SetQuota(0, "a", each_user_cpus=6), "bo"),
        (workload.SetQuota(0, "other", guarantee_cpus=18), "ann"),
    ],
    ids=["team's limit", "own limit", "idle guarantee"],
)
def test_a_guest_gets_its_share_of_a_quota_that_is_used_up(quota: workload.SetQuota, user: str, placement: str) -> None:
    newcomer = guest(user, role="a", resources="cpus:3;mem:32")
    sim = played(60, quota, sweep(role="a", placement=placement), newcomer, host_count=6)

    assert mean_tasks(sim, 30) >= 0.85
    assert mean_tasks(sim, 30, of_guest=False) >= 2.5


@pytest.mark.slow
def test_an_idle_guest_costs_its_team_little_of_a_small_quota() -> None:
    idler = guest(role="a", idle_s=NEVER_S, refuse_s=30)
    sim = played(600, workload.SetQuota(0, "a", limit_cpus=4), sweep(role="a"), idler, host_count=8)

    assert mean_tasks(sim, 500, of_guest=False) >= 0.95 * 4


@pytest.mark.slow
def test_a_guess_in_a_small_quota_pauses_other_teams_only_briefly() -> None:
    idlers = (guest(user, role=role, idle_s=NEVER_S, refuse_s=30) for user, role in {"ann": "a", "cy": "c"}.items())
    sim = played(0, workload.SetQuota(0, "a", limit_cpus=4), sweep(role="a"), *idlers, host_count=20)
    sim.run(2)
    book = sim.leader.scheduling.state.gatherings
    sim.until(
        lambda: any(idler.paused_until_us > sim.world.now_us + 60 * SECOND_US for idler in book.guests.values()), 200
    )
    paused, other = sorted(book.guests.values(), key=lambda idler: idler.job.role)

    assert "next try" in str(why(sim, "ann", "ann")[0]["declined"])
    assert book.guess_again_us(other) < book.guess_again_us(paused) - 40 * SECOND_US


@pytest.mark.slow
def test_all_guests_of_a_team_together_keep_no_more_than_its_quota() -> None:
    team = (guest(f"user{number}", role="a", way="offer_filters", resources="cpus:4;mem:32") for number in range(3))
    sim = played(0, workload.SetQuota(0, "a", limit_cpus=4), sweep(30), *team, host_count=3)
    run_until_capacity_gathers(sim)
    sim.run(60)

    assert mean_tasks(sim, 60, of_guest=False) >= 7.9


def test_nothing_is_kept_for_a_guest_that_has_crashed() -> None:
    sim = played(0, sweep(200), guest(idle_s=NEVER_S))
    run_until_capacity_gathers(sim)

    sim.frameworks[0].crash()
    sim.run(20)

    assert mean_tasks(sim, 1, of_guest=False) > 7.9


def test_a_guess_preempts_nothing() -> None:
    sim = played(60, sweep(30, preemptible=True), guest(idle_s=NEVER_S))

    assert mean_tasks(sim, 50, of_guest=False) < 7.9
    assert EndedBy.PREEMPTION not in {task.ended_by for task in sim.ledger()}


def test_a_guess_rents_nothing() -> None:
    pool = workload.ApplyPool(0, POOL)
    sim = played(200, pool, sweep(100, max_running=4, gpus=0), guest(idle_s=NEVER_S), host_count=1)

    assert not sim.cloud.instances


@pytest.mark.slow
@pytest.mark.parametrize(
    "quota", [workload.SetQuota(0, "a", limit_cpus=6), workload.SetQuota(0, "a", each_user_cpus=6)], ids=["team", "own"]
)
def test_capacity_that_gathers_in_a_quota_rents_nothing(quota: workload.SetQuota) -> None:
    idler = guest("bo", role="a", idle_s=NEVER_S, refuse_s=30)
    sim = played(250, workload.ApplyPool(0, POOL), quota, sweep(100, role="a", gpus=0, placement="spread"), idler)

    assert not sim.cloud.instances


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_drawn_guests_break_no_promise(seed: int) -> None:
    assert play(draw_guest_run(seed)).error is None
