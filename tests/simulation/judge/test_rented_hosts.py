"""Pools spend no money in silence: on tasks that no host lasts for, or on hosts that keep dying."""

from itertools import pairwise
from typing import Any

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.jobs.batch.attempts import InstanceRecord, after_end, end_of, failure_text
from mesos_actor.features.jobs.lost_hosts import MAX_CUT_OFFS
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.hosts import HostEnding
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.ownership import DRAIN
from mesos_actor.protocol.task_state import Reason, Source, TaskState
from mesos_actor.testing import SimCluster, workload
from tests.features.jobs.job_cluster import rows
from tests.features.pools.pool_cluster import problems
from tests.simulation.judge.scenes import POOL, batch, hosts, service

pytestmark = pytest.mark.slow
SHORT_LIVED = POOL | {"lifetime": "60s"}


def play(for_s: float, *steps: workload.AnyStep) -> SimCluster:
    sim = hosts()
    sim.play(steps)
    sim.run(for_s)
    return sim


def outcome(sim: SimCluster, name: str) -> str:
    (row,) = (row for row in rows(sim, "frameworks") if row["name"] == name)
    return str(row.get("outcome", ""))


@pytest.mark.parametrize(
    ("keys", "rented"),
    [({}, 1), ({"retries": 1}, 2), ({"requeues": 2}, 3), ({"instances": 2, "gang": True}, 1)],
    ids=str,
)
def test_a_task_that_outlives_a_whole_host_has_reached_a_time_limit(keys: dict[str, Any], rented: int) -> None:
    sim = play(300, workload.ApplyPool(0, SHORT_LIVED), batch(1, "long", 1_000, **keys))

    assert "time limit, which is the `lifetime` of the hosts of the pool cloud" in outcome(sim, "long")
    assert len(sim.cloud.instances) == rented
    sim.check()


def test_a_task_that_had_only_the_last_part_of_a_hosts_life_runs_again_for_free() -> None:
    sim = play(200, workload.ApplyPool(0, SHORT_LIVED | {"min": 1}), batch(45, "late", 40))

    assert outcome(sim, "late") == "finished"
    assert [row["reason"] for row in rows(sim, "tasks")] == ["AGENT_LIFETIME_REACHED", ""]
    sim.check()


def test_hosts_that_end_in_turns_do_not_pass_a_task_to_and_fro_for_ever() -> None:
    (spec,) = batch_spec(batch(0, "long", 1_000).file).task
    cut_off = Status(TaskId("t.0"), TaskState.KILLED, Source.AGENT, Reason.AGENT_LIFETIME_REACHED, killed_by=DRAIN)
    record = InstanceRecord("launched", attempt=0, failures=0)

    for _ in range(MAX_CUT_OFFS):
        assert record.state == "launched"
        assert record.failures == 0
        record = after_end(record, end_of(cut_off, spec), spec)

    assert record.state == "failed"
    assert "give it a time_limit" in failure_text("t[0]", record, "KILLED")


def test_a_service_moves_from_host_to_host_without_a_failure() -> None:
    sim = play(200, workload.ApplyPool(0, SHORT_LIVED), service(1, "web"))

    states = [row["state"] for row in rows(sim, "tasks")]
    assert len(states) >= 3
    assert "FAILED" not in states
    assert "pool-launch" not in problems(sim)
    sim.check()


def test_the_end_of_a_host_outside_pools_is_no_time_limit() -> None:
    later = workload.AddAgent(70 * SECOND_US, lasts_us=1_000 * SECOND_US)
    sim = play(200, workload.AddAgent(0, lasts_us=60 * SECOND_US), batch(1, "long", 100), later)

    assert outcome(sim, "long") == "finished"


def launch_gaps_s(sim: SimCluster) -> list[float]:
    return [(later.since_us - earlier.since_us) / SECOND_US for earlier, later in pairwise(sim.cloud.instances)]


@pytest.mark.parametrize("has_notice", [False, True])
def test_hosts_that_leave_right_after_joining_get_a_back_off_and_a_problem(has_notice: bool) -> None:
    sim = hosts()
    if has_notice:
        sim.when_agent_added.append(
            lambda agent: sim.world.schedule.after(
                2 * SECOND_US, lambda: agent.host.post("agent", HostEnding("it got SIGTERM", 3_000))
            )
        )
    sim.play([workload.SetWeather(0, life_s=6), workload.ApplyPool(0, POOL | {"min": 1})])
    sim.run(500)

    assert launch_gaps_s(sim)[-1] > launch_gaps_s(sim)[0] + 60
    why = "it got SIGTERM" if has_notice else "its agent has stopped answering"
    assert problems(sim)["pool-launch"].endswith(f"left right after it had joined: {why}")
    sim.check()


def test_a_host_that_stays_for_a_minute_ends_the_problem() -> None:
    sim = play(80, workload.SetWeather(0, life_s=5), workload.ApplyPool(0, POOL | {"min": 1}))
    assert "pool-launch" in problems(sim)

    sim.cloud.weather.life_s = None
    sim.run(200)

    assert "pool-launch" not in problems(sim)


def test_a_host_that_its_pool_ends_within_a_minute_has_not_failed() -> None:
    sim = play(60, workload.ApplyPool(0, POOL | {"idle_time": "2s"}), batch(1, "short", 1))

    assert not sim.cloud.running
    assert "pool-launch" not in problems(sim)
