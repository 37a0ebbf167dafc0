"""Submitted batches in a simulated cluster: when they have ended, and what can be changed while they run."""

from itertools import product
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.summary import instance_of, task_id_of
from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.task_state import state_of_outcome
from mesos_actor.simulation.world.faults import Crash, Pause, Stall
from mesos_actor.testing import Plan, Run, cluster
from tests.features.jobs.job_cluster import ask, instruct, outcome, submit

RUNS = {
    "true": Run(),
    "false": Run(duration_us=3_000_000, exit_status=1),
    "brief": Run(duration_us=3_000_000),
    "minute": Run(duration_us=60_000_000),
    "stubborn": Run(duration_us=None, ignores_term=True),
}


def group(program: str, name: str = "", **keys: Any) -> dict[str, Any]:
    return {"name": name or program, "command": [program], **keys}


class Bench:
    def __init__(self, masters: int = 1, agents: int = 1) -> None:
        self.launches: list[LaunchContainer] = []
        self.sim = cluster(
            agents=agents, masters=masters, resources="cpus:4;mem:1024;ports:[31000-31009]", runs=self._behave
        )

    def _behave(self, launch: LaunchContainer) -> Run:
        self.launches.append(launch)
        return RUNS[launch.command.argv[0]]

    def submit(self, *groups: dict[str, Any], **keys: Any) -> FrameworkId:
        return submit(self.sim, "batch", {"name": "b", "task": list(groups), **keys})

    def launched_after(self, for_s: float) -> int:
        self.sim.run(for_s)
        return len(self.launches)

    def fail_over(self) -> None:
        leader = self.sim.leading_host()
        assert leader is not None
        leader.host.crash()


@pytest.mark.slow
@pytest.mark.parametrize("how", ["failure", "teardown", "teardown and failover"])
def test_a_follower_waits_for_the_grace_period(how: str) -> None:
    bench = Bench(masters=3)
    first = bench.submit(
        group("stubborn", kill_grace=40), group("false" if how == "failure" else "true", max_failures=0)
    )
    bench.submit(group("true"), after=[f"{first}:ended"])
    assert bench.launched_after(2) == 2
    if how != "failure":
        ask(bench.sim, Teardown(first, OperationId("cancel"), "cancelled"))
    if how == "teardown and failover":
        bench.fail_over()

    assert bench.launched_after(38) == 2
    assert bench.launched_after(7) == 3


@pytest.mark.slow
@pytest.mark.parametrize("program", ["true", "false", "stubborn"])
def test_dependencies_between_batches_mean_what_they_mean_in_one_file(program: str) -> None:
    conditions = ("finished", "failed", "ended")
    after = {one: ("root", one) for one in conditions} | {f"{a}-{b}": (a, b) for a, b in product(conditions, repeat=2)}
    within, between = Bench(), Bench()
    followers = (group("true", name, after=[":".join(pair)], env={"N": name}) for name, pair in after.items())
    whole = within.submit(group(program, "root"), *followers)
    ids = {"root": between.submit(group(program, "root"))}
    for name, (other, condition) in after.items():
        ids[name] = between.submit(group("true", env={"N": name}), after=[f"{ids[other]}:{condition}"])
    if program == "stubborn":
        instruct(within.sim, whole, "cancel", task="root.0")
        instruct(between.sim, ids["root"], "cancel", task="root.0")

    states = {name: state_of_outcome(outcome(between.sim, job)) for name, job in ids.items()}

    expected = {"true": "finished", "false": "failed", "stubborn": "cancelled"}[program]
    assert states["root"] == states["finished"] == state_of_outcome(outcome(within.sim, whole)) == expected
    assert states["failed"] == states["failed-finished"] == ("finished" if program == "false" else "skipped")
    ran = [{one.command.env.get("N") for one in bench.launches} - {None} for bench in (within, between)]
    assert ran[0] == ran[1]


@pytest.mark.slow
def test_a_hold_a_start_time_and_max_running_can_be_changed_and_outlive_the_leader() -> None:
    bench = Bench(masters=3)
    job = bench.submit(group("minute", instances=4), hold=True)
    assert bench.launched_after(5) == 0

    start_s = int(bench.sim.leader.cluster.frameworks[job].registered_us / 1e6 + 25)
    instruct(bench.sim, job, "update", hold=False, start_at=start_s)
    instruct(bench.sim, job, "update", max_running=1)
    bench.fail_over()
    assert bench.launched_after(15) == 0
    assert bench.launched_after(10) == 1

    instruct(bench.sim, job, "update", max_running=3)
    assert bench.launched_after(8) == 3


@pytest.mark.parametrize(("old", "new", "state"), [(30, 90, "finished"), (30, 0, "finished"), (0, 30, "failed")])
def test_a_new_time_limit_reaches_a_running_task_whose_agent_was_down(old: int, new: int, state: str) -> None:
    bench = Bench()
    job, (agent,) = bench.submit(group("minute", time_limit=old)), bench.sim.agents
    assert bench.launched_after(3) == 1
    agent.crash()
    instruct(bench.sim, job, "update", time_limit=new)
    agent.start()

    assert state_of_outcome(outcome(bench.sim, job)) == state
    assert len(bench.launches) == 1


def test_a_raised_priority_preempts() -> None:
    bench = Bench()
    bench.submit(group("stubborn", cpus=4))
    assert bench.launched_after(3) == 1
    job = bench.submit(group("true"))
    assert bench.launched_after(10) == 1

    instruct(bench.sim, job, "update", priority=1)

    assert outcome(bench.sim, job) == "finished"


def test_the_warning_comes_before_the_time_limit() -> None:
    bench = Bench()
    job = bench.submit(group("minute", time_limit=50, warn_before=30, warn_signal="USR2"))
    bench.sim.until(lambda: bool(bench.launches))
    start_s = bench.sim.now_s

    assert "SIGUSR2" in outcome(bench.sim, job)
    assert round(bench.sim.now_s - start_s) == 20


def test_requeues_are_counted_and_those_at_the_time_limit_are_bounded() -> None:
    bench = Bench()
    job = bench.submit(group("minute", time_limit=10, requeues=2))
    assert bench.launched_after(3) == 1
    for _repetition in range(2):
        instruct(bench.sim, job, "requeue", tasks=["minute.0"])

    assert "time limit" in outcome(bench.sim, job)
    assert [one.command.env.get("MESOS_ACTOR_RESTART_COUNT") for one in bench.launches] == [None, "1", "2", "3"]


def test_cancelling_a_rank_cancels_its_gang() -> None:
    bench = Bench()
    job = bench.submit(group("minute", instances=3, gang=True))
    assert bench.launched_after(3) == 3

    instruct(bench.sim, job, "cancel", task="minute.1")

    assert outcome(bench.sim, job) == "cancelled: 3 of its instances"
    assert len(bench.launches) == 3


@pytest.mark.slow
@pytest.mark.parametrize(("gang", "priority"), [(False, 0), (True, 0), (True, 1)])
def test_exclusive_tasks_get_whole_hosts_of_any_size_among_small_tasks(gang: bool, priority: int) -> None:
    bench = Bench()
    bench.sim.add_agent("cpus:2;mem:1024;ports:[31000-31009]")
    for _ in range(2):
        bench.submit(group("brief", instances=1_000, max_running=3))
        bench.sim.run(1.3)

    bench.submit(group("stubborn", instances=2, gang=gang, exclusive=True), priority=priority, nice=-1)

    def sizes() -> list[int]:
        return sorted(one.resources.scalar("cpus") for one in bench.launches if one.command.argv == ("stubborn",))

    bench.sim.until(lambda: len(sizes()) == 2, 200)
    assert sizes() == [2_000, 4_000]


@given(st.text("v1.", min_size=1, max_size=6), st.integers(0, 11), st.integers(0, 2))
def test_an_id_names_its_own_instance_whatever_the_group_is_called(name: str, index: int, attempt: int) -> None:
    assert instance_of(task_id_of(f"{name}.{index}", attempt)) == f"{name}.{index}"


@pytest.mark.parametrize("nth", range(2, 8))
@pytest.mark.parametrize("is_cause_missing", [False, True])
def test_a_power_cut_uses_no_retry_whichever_message_of_the_agent_is_lost(
    nth: int, is_cause_missing: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A reconciliation may tell that the task has FAILED before the agent tells why."""
    if is_cause_missing:
        monkeypatch.setattr("mesos_actor.protocol.messages.values.EndCause.of", lambda _status: None)
    bench = Bench()
    job = bench.submit(group("minute"))
    assert bench.launched_after(1) == 1
    bench.sim.faults.drop("agent0", "master0", nth=nth)
    for host in ("agent0", "master0"):
        bench.sim.faults.crash(host, machine=True, restart_after_s=1)

    assert outcome(bench.sim, job) == "finished"
    assert len(bench.launches) == 2


@pytest.mark.parametrize("pause_at_s", [2, 3, 5, 6])
def test_a_batch_goes_on_if_its_next_stage_opens_while_it_has_no_leader(pause_at_s: int) -> None:
    """If it stands still when the stall ends, the news comes in the same turn as the answer to its subscription."""
    away = Crash("master", 2_900_000, 500_000), Stall("master", "framework0", 3_400_000, 2_000_000)
    plan = Plan.of([*away, Pause("framework0", pause_at_s * 1_000_000, 1_000_000)])
    sim = cluster(agents=1, plan=plan, runs=lambda launch: RUNS["brief"])
    stages = [group("brief", "a"), group("brief", "b", after=["a"])]

    batch = sim.add_framework(lambda: Batch(batch_spec({"name": "b", "task": stages})))

    sim.until(lambda: batch.ended, within_s=30)
    assert batch.framework.state.outcome == "finished"
