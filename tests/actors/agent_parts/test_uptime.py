"""A host that cannot work says so, and its work moves. A host that was off comes back with its files."""

import pytest

from mesos_actor.testing import Run, SimCluster, cluster, faults
from tests.features.slurm.simulated import listed, sbatch, slurm_cluster
from tests.simulation.judge.scenes import batch, hosts, problems, runs_of, service

pytestmark = pytest.mark.slow

DAY_S = 86_400
WORK = {
    "batch": batch(1, "job", 10_000),
    "gang": batch(1, "job", 10_000, gang=True, instances=2, cpus=0.5),
    "service": service(1, "job"),
}


def hang_disk(sim: SimCluster, for_s: float, host: str = "agent0") -> None:
    sim.faults.slow_sync(host, nth=sim.world.plan.asked(faults.DieAtSync(host, 0)), by_s=for_s)


@pytest.mark.parametrize("at_s", [0.9, 20])
@pytest.mark.parametrize("work", WORK)
def test_work_leaves_a_hanging_disk_within_five_minutes(work: str, at_s: float) -> None:
    sim = hosts("cpus:1")
    sim.play([WORK[work]])
    sim.run(at_s)
    hang_disk(sim, for_s=400)
    sim.run(110)
    assert "agent-disk-hangs" in problems(sim)

    sim.add_agent("cpus:1;mem:1024;ports:[1000-1099]")
    sim.run(180)
    assert runs_of(sim, "")[-1].host == "agent1"
    assert "has a disk that hangs" in problems(sim)

    sim.run(300)
    assert not problems(sim)


def test_status_names_an_idle_host_whose_disk_hangs() -> None:
    sim = hosts("cpus:1")
    sim.run(20)
    hang_disk(sim, for_s=400)
    sim.run(110)

    assert "agent-disk-hangs" in problems(sim)


@pytest.mark.parametrize("ranks", [1, 2])
@pytest.mark.parametrize(
    ("limit_s", "hang_s", "attempts"), [(100, 170, 2), (100, 230, 2), (200, 120, 2), (100, 10, 1), (400, 70, 1)]
)
def test_a_task_whose_time_a_hang_has_used_up_runs_again(limit_s: int, hang_s: int, attempts: int, ranks: int) -> None:
    sim = hosts(*["cpus:1"] * ranks)
    sim.play([batch(1, "job", 10_000, time_limit=limit_s, instances=ranks, gang=ranks > 1)])
    sim.run(20)
    hang_disk(sim, for_s=hang_s)
    sim.run(500)

    assert len(runs_of(sim, "")) == attempts * ranks


def test_the_hangs_under_a_task_are_added_up() -> None:
    sim = hosts("cpus:1")
    sim.play([batch(1, "job", 10_000, time_limit=400)])
    sim.run(20)
    for _ in range(2):
        hang_disk(sim, for_s=70)
        sim.run(200)

    assert len(runs_of(sim, "")) == 2


def test_a_hang_that_only_delays_the_release_of_a_node_does_not_repeat_a_slurm_job() -> None:
    sim = slurm_cluster(lambda _: Run(duration_us=90_000_000))
    sbatch(sim, "-N 2 -t 2 --no-requeue")
    sim.run(20)
    hang_disk(sim, for_s=100, host="agent1")
    sim.run(200)

    assert listed(sim) == {"1": "COMPLETED 0:0"}


@pytest.mark.parametrize("work", WORK)
def test_a_launch_that_has_waited_for_the_disk_does_not_start_after_its_replacement(work: str) -> None:
    sim = hosts("cpus:1")
    sim.play([WORK[work]])
    sim.run(0.9)
    hang_disk(sim, for_s=300)
    sim.run(10)
    sim.add_agent("cpus:1;mem:1024;ports:[1000-1099]")
    sim.run(340)

    assert {run.host for run in runs_of(sim, "")} == {"agent1"}


@pytest.mark.parametrize("work", WORK)
def test_work_leaves_a_launcher_that_waits_for_a_disk_and_the_host_returns_once(work: str) -> None:
    sim = hosts("cpus:1")
    sim.play([WORK[work]])
    sim.faults.add(faults.Stuck("agent0", 20_000_000, 600_000_000, waits_for_disk=True))
    sim.run(30)
    sim.add_agent("cpus:1;mem:1024;ports:[1000-1099]")
    sim.run(285)
    assert runs_of(sim, "")[-1].host == "agent1"

    for _ in range(30):
        sim.run(10)
        assert "Jobs may now run this host's tasks elsewhere" in problems(sim)
        assert "has a launcher that does not answer" in problems(sim)

    sim.run(15)
    assert not problems(sim)
    assert not sim.agents[0].running()


def pulling_host() -> SimCluster:
    """The task's pull on agent0 ends after 90 s. The other host has the image."""
    sim = hosts("cpus:1")
    sim.play([batch(0, "job", 5, container={"image": "sim-pull:90"})])
    sim.run(10)
    sim.add_agent("cpus:1;mem:1024").survivors.images.stored.add("sim-pull:90")
    return sim


@pytest.mark.parametrize("one_way", [False, True])
@pytest.mark.parametrize("at_s", [20, 50, 60])
def test_a_pull_that_ends_on_a_lost_host_starts_nothing(at_s: int, one_way: bool) -> None:
    sim = pulling_host()
    sim.faults.add(faults.Cut("agent0", sim.masters[0].name, at_s * 1_000_000, 100_000_000, one_way=one_way))
    sim.run(200)

    assert [run.host for run in runs_of(sim, "")] == ["agent1"]


def test_a_pull_outlasts_an_absence_of_the_leader() -> None:
    sim = pulling_host()
    sim.faults.crash(sim.masters[0], at_s=20, restart_after_s=45)
    sim.run(100)

    assert [(run.task_id, run.host) for run in runs_of(sim, "")] == [("t.0", "agent0")]


@pytest.mark.parametrize("at_s", [3, 9], ids=["before a ping", "after a ping"])
def test_an_agent_that_has_stood_still_starts_no_task_that_was_replaced(at_s: float) -> None:
    sim = hosts("cpus:1")
    sim.play([batch(at_s, "job", 20)])
    sim.faults.pause("agent0", at_s=2.9, for_s=60)
    sim.run(15)
    sim.add_agent("cpus:1;mem:1024;ports:[1000-1099]")
    sim.run(60)

    assert [run.host for run in runs_of(sim, "")] == ["agent1"]


def test_a_stopped_launcher_neither_keeps_an_end_nor_costs_running_work() -> None:
    sim = hosts("cpus:2")
    sim.play([batch(1, "short", 20), batch(1, "long", 10_000)])
    sim.faults.stop_launcher("agent0", at_s=10)
    sim.run(150)

    assert not problems(sim)
    assert len(sim.agents[0].actor.workload.ended) == 1
    assert len(runs_of(sim, "")) == 2


@pytest.mark.parametrize(("later_s", "runs"), [(0, 2), (15, 2), (100, 3)])
@pytest.mark.parametrize("lasts_s", [100, 10_000])
def test_the_first_host_back_waits_a_moment_for_the_others(lasts_s: float, later_s: float, runs: int) -> None:
    sim = hosts("cpus:2", "cpus:2")
    sim.play([batch(1, "job", lasts_s, instances=2, placement="spread")])
    sim.faults.isolate("agent0", at_s=10, for_s=400)
    sim.faults.isolate("agent1", at_s=10, for_s=400 + later_s)
    sim.run(450)

    assert len(runs_of(sim, "")) == runs


def test_a_disk_that_takes_two_minutes_costs_no_work() -> None:
    sim = hosts("cpus:1")
    sim.play([WORK["batch"]])
    sim.run(20)
    sim.add_agent("cpus:1;mem:1024;ports:[1000-1099]")
    hang_disk(sim, for_s=120)
    sim.run(400)

    assert len(runs_of(sim, "")) == 1
    assert not problems(sim)


@pytest.mark.parametrize("off_s", [5, 60])
@pytest.mark.parametrize("work", WORK)
def test_a_host_rests_after_its_third_crash_and_its_work_does_not_fail(work: str, off_s: float) -> None:
    sim = hosts("cpus:1")
    sim.play([WORK[work]])
    for at_s in (100, 200, 300):
        sim.faults.crash("agent0", at_s=at_s, restart_after_s=off_s, machine=True)
    sim.run(490)
    assert "has crashed 3 times" in problems(sim)
    assert not list(sim.live_tasks())

    sim.run(110)
    assert list(sim.live_tasks())
    assert "agent-crashes" not in problems(sim)


def test_a_host_that_was_off_for_long_returns_and_its_files_stay_for_a_while() -> None:
    seldom = dict.fromkeys(("ping_interval_ms", "allocation_interval_ms", "framework_heartbeat_ms"), 600_000)
    agent = {"gc_interval_ms": 600_000, "gc_delay_ms": 4 * 3_600_000}
    sim = cluster(agents=1, invariants=False, master=seldom | {"registry_max_age_ms": 600_000}, agent=agent)
    sim.play([batch(1, "job", 1)])
    sim.faults.crash("agent0", at_s=5_000, restart_after_s=DAY_S, machine=True)

    sim.run(DAY_S + 4 * 3_600)
    assert not problems(sim)
    assert len(sim.agents[0].actor.workload.ended) == 1

    sim.run(3 * 3_600)
    assert len(sim.agents[0].actor.workload.ended) == 0


def test_a_task_that_ends_before_a_stalled_launcher_can_signal_it_has_finished() -> None:
    sim = hosts("cpus:1")
    sim.play([batch(1, "job", 20)])
    sim.faults.add(faults.Stuck("agent0", 10_000_000, 30_000_000, waits_for_disk=True))
    sim.faults.add(faults.Preempt("agent0", 15_000_000, 1_000_000))

    sim.run(200)

    assert [(run.exit_status, run.has_succeeded) for run in runs_of(sim, "")] == [(0, True)]
