"""Who goes next in a simulated cluster: jobs go in, and their starts come out. With planted bugs."""

import random
from collections.abc import Callable
from typing import Any

import pytest

from mesos_actor.actors.master_parts.scheduling.offers.placement import Placer
from mesos_actor.actors.master_parts.scheduling.plans import PlannedStart
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.hosts import ChangeMaintenance, MachineId, MaintenanceWindow
from mesos_actor.protocol.messages.values import Unavailability
from mesos_actor.testing import InvariantViolation, Run, cluster
from tests.actors.master_parts.scheduling.quotas import quota
from tests.features.jobs.job_cluster import ask, data_of, submit
from tests.repetitions import thorough
from tests.simulation.checks.sharing_scene import set_quotas
from tests.simulation.judge.scenes import promises_broken_in


class Queue:
    """A cluster of these hosts. Times count from its start, and are rounded down to tens of seconds."""

    def __init__(self, *hosts: str, **options: Any) -> None:
        self.sim = cluster(agents=0, runs=self._run, **options)
        self.launches: list[tuple[str, int]] = []
        for host in hosts:
            self.sim.add_agent(f"{host};mem:4096;ports:[1000-1099]")
        self.sim.run(2)
        self._began_s = self.sim.now_s

    def _run(self, launch: LaunchContainer) -> Run:
        name, seconds = launch.command.argv
        self.launches.append((name, int(self.sim.now_s - self._began_s) // 10 * 10))
        return Run(duration_us=int(seconds) * 1_000_000)

    def job(self, name: str, run_s: int, limit_s: int = 0, by: str = "ann", **group: Any) -> None:
        keys = {key: group.pop(key) for key in ("role", "priority", "nice") if key in group}
        task = {"name": name, "command": [name, str(run_s)], "mem": 32, "time_limit": limit_s, **group}
        submit(self.sim, "batch", {"name": name, "task": [task], **keys}, by)
        self.sim.run(0.3)

    def service(self, name: str, run_s: int = 9_999, **keys: Any) -> None:
        submit(self.sim, "service", {"name": name, "command": [name, str(run_s)], "mem": 32, **keys})
        self.sim.run(0.3)

    def starts(self, for_s: float) -> dict[str, int]:
        """Run on, and return the first start of each job."""
        self.sim.run(for_s)
        return dict(reversed(self.launches))

    def order(self, for_s: float) -> str:
        self.sim.run(for_s)
        return " ".join(name for name, _ in self.launches)


# -- order


@pytest.mark.slow
def test_a_users_jobs_go_by_priority_nice_value_and_number() -> None:
    queue = Queue("cpus:3")
    queue.job("full", 10, cpus=2, by="bob")
    queue.job("last", 1, cpus=2, nice=5)
    queue.job("array", 2, cpus=2, instances=3)
    queue.job("later", 1, cpus=3)
    queue.job("latest", 1, cpus=2)
    queue.job("urgent", 1, cpus=2, priority=1, nice=9)
    assert queue.order(25) == "full urgent array array array later latest last"


@pytest.mark.parametrize("half_life_ms", [0, 1_000_000])
def test_a_user_who_holds_nothing_goes_before_any_number_of_jobs(half_life_ms: int) -> None:
    queue = Queue("cpus:2", master={"fair_share_half_life_ms": half_life_ms})
    queue.job("long", 99)
    for _ in range(5):
        queue.job("ann", 10)
    queue.job("bob", 10, by="bob")
    assert queue.order(12) == "long ann bob"


@pytest.mark.parametrize("roles", [("*", "*"), ("a", "b"), ("t/a", "t/b"), ("t", "t/b")])
@pytest.mark.parametrize(("half_life_ms", "first"), [(0, "heavy"), (1_000_000, "light")])
def test_past_use_counts(roles: tuple[str, str], half_life_ms: int, first: str) -> None:
    queue = Queue("cpus:1", master={"fair_share_half_life_ms": half_life_ms})
    queue.job("used", 3, role=roles[0])
    queue.job("full", 6, by="eve", role="other")
    queue.sim.run(4)
    queue.job("heavy", 9, role=roles[0])
    queue.job("light", 9, role=roles[1], by="bob")
    assert queue.order(7) == f"used full {first}"


@pytest.mark.slow
def test_a_long_queue_that_is_overdue_takes_turns_with_fair_share() -> None:
    queue = Queue("cpus:1", master={"overdue_after_ms": 30_000})
    queue.job("full", 60)
    for _ in range(4):
        queue.job("ann", 5)
    queue.sim.run(50)
    queue.job("bob", 5, by="bob", instances=3)
    assert queue.order(36) == "full ann bob ann bob ann bob"


# -- planned starts


def only_what_delays_nothing_is_backfilled() -> None:
    queue = Queue("cpus:5")
    queue.job("first", 30, limit_s=40, cpus=2)
    queue.job("wide", 10, limit_s=20, cpus=4)
    queue.job("beside", 99)
    queue.job("long", 5, limit_s=50)
    queue.job("unlimited", 5)
    queue.job("short", 20, limit_s=25)
    assert queue.starts(45) == {"first": 0, "beside": 0, "short": 0, "wide": 30, "long": 40, "unlimited": 40}


@pytest.mark.parametrize("limit_s", [0, 21])
@pytest.mark.parametrize("wide", [{"instances": 4, "gang": True}, {"cpus": 2}, {"exclusive": True}])
def test_a_stream_of_small_jobs_starves_no_wide_one(limit_s: int, wide: dict[str, Any]) -> None:
    queue = Queue("cpus:2", "cpus:2")
    for run_s in (11, 20, 13, 17):
        queue.job("small", run_s, limit_s, instances=9, max_running=1)
    queue.job("wide", 1, limit_s, by="bob", **wide)
    assert queue.starts(30)["wide"] <= 20


def test_all_that_a_gang_frees_counts_for_backfill() -> None:
    queue = Queue(*["cpus:1"] * 5)
    queue.job("first", 30, limit_s=40, instances=4, gang=True)
    queue.job("wide", 10, instances=3, gang=True)
    queue.job("long", 99)
    assert queue.starts(2) == {"first": 0, "long": 0}


@pytest.mark.slow
def test_capacity_that_was_kept_is_not_lost_to_a_newcomer_or_a_new_leader() -> None:
    queue = Queue("cpus:1", "cpus:1", masters=3)
    queue.job("first", 30, limit_s=40)
    queue.job("wide", 10, instances=2, gang=True)
    queue.job("long", 99)
    queue.job("newcomer", 99, by="bob")
    queue.sim.run(3)
    leader = queue.sim.leading_host()
    assert leader is not None
    leader.host.crash()
    assert queue.starts(42) == {"first": 0, "wide": 30, "long": 40, "newcomer": 40}


def test_nothing_is_kept_for_a_job_that_would_wait_for_a_service() -> None:
    queue = Queue("cpus:2")
    queue.service("web")
    queue.job("wide", 1, cpus=2)
    queue.job("small", 99)
    assert queue.order(3) == "web small"


def test_a_failed_instance_returns_to_capacity_that_is_kept() -> None:
    queue = Queue("cpus:3")
    queue.job("first", 99, limit_s=100)
    queue.service("web", 10)
    queue.job("wide", 1, cpus=3, by="bob")
    assert queue.order(18) == "first web web"


@pytest.mark.slow
def test_a_task_that_never_ends_does_not_keep_a_job_from_another_host() -> None:
    queue = Queue("cpus:2", "cpus:2")
    queue.job("notebook", 9_999, constraints=["hostname==agent0"])
    for run_s in (5, 7):
        queue.job("small", run_s, instances=99, max_running=1, constraints=["hostname==agent1"])
    queue.job("wide", 1, cpus=2, by="bob")
    assert "wide" in queue.starts(25)


@pytest.mark.slow
def test_a_start_that_is_far_away_does_not_starve_the_next_wide_job() -> None:
    queue = Queue("cpus:2;gpus:1", "cpus:2;gpus:1", master={"overdue_after_ms": 5_000})
    queue.job("weeks", 9_999, limit_s=10_000, gpus=1, instances=2, cpus=0.1)
    queue.job("far", 1, gpus=1, cpus=2)
    for run_s in (3, 4, 5, 7):
        queue.job("small", run_s, limit_s=8, instances=99, max_running=1, cpus=0.9)
    queue.job("long", 99, cpus=0.1, instances=2)
    queue.job("wide", 1, cpus=1.5, by="bob")
    assert "wide" in queue.starts(30)


@pytest.mark.slow
def test_a_task_without_a_limit_idles_the_cluster_only_for_minutes() -> None:
    queue = Queue("cpus:2")
    queue.job("driver", 9_999)
    queue.job("wide", 1, cpus=2, by="bob")
    queue.job("step", 1)
    assert queue.starts(305) == {"driver": 0, "step": 300}


def test_a_task_without_a_limit_is_awaited_if_its_owners_tasks_run_that_long(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.actors.master_parts.scheduling.plans.MIN_DOUBTFUL_US", 1_000_000)
    queue = Queue("cpus:2")
    queue.job("usual", 20, instances=2, max_running=1)
    queue.sim.run(25)
    queue.job("wide", 10, cpus=2)
    queue.job("long", 99)
    assert queue.starts(28) == {"usual": 0, "wide": 40, "long": 50}


def test_a_distant_end_that_a_plan_does_not_need_makes_no_capacity_spare() -> None:
    queue = Queue("cpus:4")
    queue.job("unlimited", 10, cpus=2)
    queue.job("distant", 999, limit_s=1_000)
    queue.job("wide", 99, cpus=3)
    queue.job("long", 99)
    assert queue.starts(12) == {"unlimited": 0, "distant": 0, "wide": 10}


def test_a_long_grace_period_counts_as_running_time() -> None:
    queue = Queue("cpus:2")
    queue.job("first", 50, limit_s=60)
    queue.job("wide", 1, cpus=2)
    queue.job("slow", 1, limit_s=5, kill_grace="1h")
    queue.job("quick", 1, limit_s=5, kill_grace="30s")
    assert queue.order(3) == "first quick"


@pytest.mark.parametrize("cpus", [1, 2])
def test_a_guarantee_of_gpus_puts_no_other_work_first(cpus: int) -> None:
    queue = Queue("cpus:2;gpus:1")
    set_quotas(queue.sim, quota("a", "gpus:1"))
    for run_s in (5, 7):
        queue.job("small", run_s, limit_s=8, role="a", instances=99, max_running=1)
    queue.job("other", 1, cpus=cpus, role="b", by="bob")
    assert "other" in queue.starts(10)


@pytest.mark.slow
def test_a_wait_for_gpus_leaves_the_cpus_a_planned_start() -> None:
    queue = Queue("cpus:4;gpus:1")
    queue.job("gpu", 999, limit_s=1_000, gpus=1, cpus=0.5)
    queue.job("next-gpu", 1, gpus=1, cpus=0.5, by="eve")
    for run_s in (5, 7, 9):
        queue.job("small", run_s, limit_s=10, instances=99, max_running=1)
    queue.job("wide", 1, limit_s=10, cpus=3, by="bob")
    assert "wide" in queue.starts(12)


@pytest.mark.slow
def test_each_partition_has_its_own_planned_start() -> None:
    queue = Queue("cpus:2", "cpus:2")
    for host, run_s in (("agent0", 999), ("agent1", 20)):
        there = [f"hostname=={host}"]
        queue.job("first", run_s, limit_s=run_s + 1, constraints=there)
        queue.job(f"wide-{host}", 10, cpus=2, constraints=there)
    queue.job("long", 99)
    assert queue.starts(35) == {"first": 0, "wide-agent1": 20, "long": 30}


@pytest.mark.parametrize("limit_s", [0, 21])
def test_capacity_in_a_quota_is_kept_too_and_costs_other_roles_nothing(limit_s: int) -> None:
    queue = Queue("cpus:4")
    set_quotas(queue.sim, quota("lab", limits="cpus:2"))
    queue.job("first", 20, limit_s, role="lab")
    queue.job("wide", 10, cpus=2, role="lab")
    queue.job("long", 99, role="lab")
    queue.job("other", 99, cpus=2, role="ops", by="bob")
    assert queue.starts(35) == {"first": 0, "other": 0, "wide": 20, "long": 30}


@pytest.mark.slow
def test_no_job_runs_into_a_maintenance() -> None:
    queue = Queue("cpus:3")
    state = queue.sim.leader.scheduling.state
    now_ns = state.now_us * 1_000
    window = MaintenanceWindow((MachineId("agent0"),), Unavailability(now_ns + 25 * 10**9, 10 * 10**9))
    data_of(ask(queue.sim, ChangeMaintenance(OperationId("window"), "add", (window,)), "cluster"))
    queue.job("long", 5, limit_s=99)
    queue.job("unlimited", 5)
    queue.job("short", 5, limit_s=10)
    assert queue.starts(40) == {"short": 0, "long": 30, "unlimited": 30}


# -- packing


def test_a_gang_is_packed_only_as_far_as_the_ports_go() -> None:
    queue = Queue("cpus:8", "cpus:8")
    queue.job("gang", 9, gang=True, instances=6, ports=30)
    assert queue.order(1).count("gang") == 6


@pytest.mark.parametrize("seed", range(3))
def test_jobs_are_packed_and_leave_the_gpus_usable(seed: int) -> None:
    queue = Queue("cpus:4;gpus:4", "cpus:4;gpus:4", "cpus:8", "cpus:8", seed=seed)
    queue.job("array", 99, gpus=1, instances=2)
    queue.job("gpu", 99, gpus=1)
    for _ in range(3):
        queue.job("cpu", 99, instances=2)
    queue.job("all-gpus", 99, cpus=4, gpus=4)
    queue.job("all-cpus", 99, cpus=8)
    queue.job("last-gpu", 99, gpus=1)
    assert queue.order(2).endswith("all-gpus all-cpus last-gpu")


@pytest.mark.parametrize("group", [{}, {"gang": True}, {"placement": "spread"}, {"constraints": ["agent:MAX_PER:2"]}])
def test_exclusive_holds_on_every_path(group: dict[str, Any]) -> None:
    queue = Queue("cpus:4", "cpus:4")
    queue.job("other", 10, cpus=3, instances=2)
    queue.job("alone", 10, exclusive=True, instances=2, **group)
    queue.sim.run(12)
    queue.job("small", 10, cpus=0.1)
    assert queue.starts(12) == {"other": 0, "alone": 10, "small": 20}


# -- the invariants


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1, *thorough(range(2, 40))])
def test_all_of_a_random_queue_starts(seed: int) -> None:
    rng = random.Random(seed)
    queue = Queue("cpus:4", "cpus:4", "cpus:4;gpus:2", seed=seed)
    if seed % 2:
        set_quotas(queue.sim, quota("a", limits="cpus:9"), quota("idle", "cpus:1"))

    kinds: list[dict[str, Any]] = [{}, {"gang": True}, {"exclusive": True}, {"gpus": 1}, {"placement": "spread"}]
    count = 0
    for _ in range(20):
        run_s = rng.randint(1, 9)
        group = rng.choice(kinds) | {
            "instances": rng.randint(1, 3),
            "cpus": rng.randint(1, 3),
            "role": rng.choice("ab"),
        }
        queue.job("job", run_s, rng.choice([0, run_s + 1, 3 * run_s]), rng.choice(["ann", "bob"]), **group)
        count += group["instances"]
    queue.sim.until(lambda: len(queue.launches) == count, 300)


def a_long_job_comes_behind_a_wide_one() -> None:
    queue = Queue("cpus:4")
    queue.job("first", 60, limit_s=70, cpus=2)
    queue.job("wide", 10, limit_s=20, cpus=4)
    queue.sim.run(20)
    queue.job("long", 200, limit_s=300)
    assert queue.order(80) == "first wide long"


def test_a_long_job_does_not_pass_a_wide_one() -> None:
    a_long_job_comes_behind_a_wide_one()


def test_backfill() -> None:
    only_what_delays_nothing_is_backfilled()


@pytest.mark.parametrize(
    ("promise", "owner", "name", "bug"),
    [
        ("turns-are-kept", PlannedStart, "is_outlasted_by", lambda *_: False),
        ("work-starts", Placer, "place", lambda *_: []),
    ],
)
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, promise: str, owner: type, name: str, bug: Callable[..., object]
) -> None:
    monkeypatch.setattr(owner, name, bug)
    assert promise in promises_broken_in(a_long_job_comes_behind_a_wide_one)


def test_an_exclusive_task_beside_another_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SchedulingState, "_is_vacant", lambda *_: True)
    monkeypatch.setattr(BatchGroup, "refusal", lambda *_: None)
    queue = Queue("cpus:4")
    queue.job("other", 10)
    queue.job("alone", 10, exclusive=True)

    with pytest.raises(InvariantViolation, match=r"placement-holds: .* exclusive"):
        queue.sim.check()
