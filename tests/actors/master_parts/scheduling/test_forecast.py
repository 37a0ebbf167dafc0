"""Everybody is told the place, the reason and the start; and what they are told comes true."""

import json
import random
from typing import Any

import pytest

from mesos_actor.actors.master_parts.scheduling import forecast
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.protocol.messages.hosts import ChangeMaintenance, MachineId, MaintenanceWindow
from mesos_actor.protocol.messages.values import Unavailability
from mesos_actor.testing import SimCluster, cluster
from tests.actors.master_parts.problems import listing
from tests.actors.master_parts.scheduling.quotas import quota
from tests.actors.master_parts.scheduling.waiting import batch, now_us, queue, table
from tests.features.jobs.job_cluster import ask, data_of, instruct, rows, submit
from tests.protocol.access_rules import rule
from tests.simulation.checks.sharing_scene import set_quotas
from tests.simulation.cluster.competing_teams import among_teams

MINUTE_NS = 60 * 10**9


def launch_times_us(sim: SimCluster) -> dict[str, int]:
    tasks = sorted(rows(sim, "tasks", "cluster"), key=lambda task: -task["launched_us"])
    return {task["framework_name"]: task["launched_us"] for task in tasks}


def test_users_take_turns_and_each_job_follows_the_limits_before_it() -> None:
    sim = cluster(1)
    batch(sim, "full", 1800, "eve")
    for name in ("ann1", "ann2", "ann3", "bob1", "bob2"):
        batch(sim, name, 600, name[:3])

    assert table(sim) == [
        *("ann1 resources 30", "bob1 priority ~40", "ann2 priority ~50", "bob2 priority ~60", "ann3 priority ~70")
    ]
    assert [(row["place"], row["length"], row["hosts"]) for row in queue(sim).values()][1] == (2, 5, ["agent0"])


@pytest.mark.slow
@pytest.mark.parametrize(
    "jobs",
    [
        [{"instances": 2, "gang": True}, {}, {}, {}],
        [{"instances": 5, "cpus": 2}, {}, {"cpus": 2}],
        [{"cpus": 1, "exclusive": True}, {"cpus": 3}, {"cpus": 3, "nice": -1}],
        [{"constraints": ["hostname==agent1"]}, {"constraints": ["hostname==agent1"]}, {}],
        [{"role": "small", "cpus": 2}, {"role": "small", "cpus": 2}, {"role": "small", "cpus": 1}],
        [{"instances": 4}, {"by": "bob"}],
    ],
    ids=["gang", "array", "exclusive", "constraints", "quota", "behind another's array"],
)
def test_jobs_start_when_they_were_told(jobs: list[dict[str, Any]]) -> None:
    sim = cluster(2, resources="cpus:4;mem:1024;ports:[1000-1009]")
    set_quotas(sim, quota("small", "", "cpus:2"))
    batch(sim, "short", 8, "eve", constraints=["hostname==agent0"])
    batch(sim, "long", 12, "eve")
    for number, keys in enumerate(jobs):
        batch(sim, f"job{number}", 10, **keys)

    told_us = {name: row["start_us"] for name, row in queue(sim).items()}
    sim.run(40)

    started_us = launch_times_us(sim)
    assert len(told_us) == len(jobs)
    assert told_us == pytest.approx({name: started_us[name] for name in told_us}, abs=1_500_000)


def test_the_planned_starts_are_the_allocators_and_a_shorter_limit_fills_the_gap() -> None:
    sim = cluster(2)
    for host, limit_s in (("agent0", 1800), ("agent1", 600)):
        batch(sim, f"on-{host}", limit_s, cpus=3, constraints=[f"hostname=={host}"])
        batch(sim, f"for-{host}", 600, constraints=[f"hostname=={host}"])
    narrow = batch(sim, "narrow", 3600, cpus=1)

    assert table(sim) == ["for-agent0 resources 30", "for-agent1 resources 10", "narrow priority ~20"]
    state = sim.leader.scheduling.state
    planned = {row["framework_id"]: row["start_us"] for row in queue(sim).values() if row["planned"]}
    assert planned == {client.framework_id: plan.start_us for client, plan in state.plans.items()}

    gap_s = queue(sim)["narrow"]["backfill_limit_ms"] // 1_000
    for limit_s, waits in ((gap_s + 5, True), (gap_s - 10, False)):
        instruct(sim, narrow, "update", time_limit=limit_s)
        sim.run(2)
        assert ("narrow" in queue(sim)) == waits


@pytest.mark.parametrize(
    ("limits_s", "starts"), [((0, 600, 600), ["-", "-"]), ((600, 0, 600), ["10", "-"]), ((600, 600, 0), ["10", "~20"])]
)
def test_no_time_is_given_behind_a_task_without_a_limit(limits_s: tuple[int, ...], starts: list[str]) -> None:
    sim = cluster(1)
    for number, limit_s in enumerate(limits_s):
        batch(sim, f"job{number}", limit_s)

    assert [line.split()[-1] for line in table(sim)] == starts
    assert all(("without a time limit" in row["text"]) != bool(row["start_us"]) for row in queue(sim).values())


@pytest.mark.parametrize("limit_s", [300, 1200])
@pytest.mark.parametrize(("cpus", "told"), [(1, "cpu resources 10"), (3, "cpu priority ~20")])
def test_jobs_with_and_without_gpus_are_not_planned_on_the_same_cpus(limit_s: int, cpus: int, told: str) -> None:
    sim = cluster(1, resources="cpus:4;mem:1024;gpus:1")
    batch(sim, "full", 600)
    batch(sim, "gpu", 600, cpus=3, gpus=1)
    batch(sim, "cpu", limit_s, cpus=cpus)

    assert table(sim) == ["gpu resources 10", told]


def test_each_obstacle_is_named_and_only_a_lasting_one_asks_for_a_host() -> None:
    sim = cluster(4)
    set_quotas(sim, quota("small", "", "cpus:1"))
    window = Unavailability(now_us(sim) * 1_000 + 10 * MINUTE_NS, 30 * MINUTE_NS)
    request = ChangeMaintenance(OperationId("m"), "add", (MaintenanceWindow((MachineId("agent1"),), window),))
    data_of(ask(sim, request, "cluster"))
    submit(sim, "service", {"name": "s", "command": ["sleep", "9999"], "constraints": ["hostname==agent2"]})
    sim.agents[3].host.crash()
    batch(sim, "running", 1200, cpus=1, role="small", constraints=["hostname==agent0"])
    batch(sim, "huge", 60, cpus=5)
    batch(sim, "limited", 60, cpus=1, role="small", constraints=["hostname==agent2"])
    jobs = [batch(sim, f"on{number}", 900, constraints=[f"hostname==agent{number}"]) for number in range(4)]

    assert table(sim) == [
        *("limited quota 20", "on0 resources 20", "on1 maintenance 40"),
        *("huge unfit -", "on2 occupied -", "on3 unavailable -"),
    ]
    assert round(queue(sim)["on1"]["backfill_limit_ms"] / 60_000) == 10
    assert ["add a" in json.dumps(rows(sim, "why", framework_id=job)) for job in jobs[:3]] == [False, False, True]


@pytest.mark.parametrize("keys", [{"constraints": ["hostname:UNIQUE"]}, {"ports": 1}])
def test_a_task_that_waits_for_a_port_or_a_relation_starts_when_their_holder_ends(keys: dict[str, Any]) -> None:
    sim = cluster(1, resources="cpus:4;mem:1024;ports:[1000-1000]")
    job = batch(sim, "choosy", 600, cpus=1, instances=2, **keys)
    sim.run(6)

    assert table(sim) == ["choosy resources 10"]
    assert "ahead in the queue" not in json.dumps(rows(sim, "why", framework_id=job))


def test_a_job_that_turns_free_capacity_down_is_promised_no_start(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(BatchGroup, "_is_too_long_for", lambda *_: True)  # a reason of which the master knows nothing
    sim = cluster(1)
    job = batch(sim, "choosy", 600, cpus=1)
    sim.run(2)
    for _ in range(3):
        sim.run(4)
        assert table(sim) == ["choosy declined -"]
    assert "ahead in the queue" not in json.dumps(rows(sim, "why", framework_id=job))


def test_a_new_nice_value_reorders_without_a_kill_and_outlasts_the_leader() -> None:
    sim = cluster(1)
    batch(sim, "full", 600)
    jobs = [batch(sim, name, 60, nice=nice) for name, nice in (("a", 5), ("b", 0), ("c", 0))]
    assert list(queue(sim)) == ["b", "c", "a"]

    instruct(sim, jobs[0], "update", nice=0)
    instruct(sim, jobs[2], "update", nice=-1)
    sim.run(2)
    assert list(queue(sim)) == ["c", "a", "b"]

    sim.master.crash()
    sim.master.start()
    sim.run(15)
    assert table(sim) == ["c resources 10", "a priority ~11", "b priority ~12"]
    assert [(task["task_id"], task["state"]) for task in rows(sim, "tasks")] == [("full.0", "RUNNING")]


def test_a_teams_priorities_use_only_that_teams_turns() -> None:
    sim = among_teams(1)
    batch(sim, "full", 600, "wendy", role="web")
    batch(sim, "low", 60, "eve", role="lab")
    for name in ("high1", "high2"):
        batch(sim, name, 60, "mallory", role="lab", priority=1)
    for name in ("other1", "other2"):
        batch(sim, name, 60, "ann", role="ads")

    assert list(queue(sim)) == ["other1", "high1", "other2", "high2", "low"]


def test_nobody_learns_the_names_of_another_team() -> None:
    sim = among_teams(1)
    common = rule("@all", members="ann mallory", roles="*", users=":agent")
    data_of(ask(sim, ChangeAccess(OperationId("common"), (common,)), "cluster"))
    batch(sim, "secret1", 600, "mallory", role="lab")
    hidden = batch(sim, "secret2", 600, "mallory")
    own = batch(sim, "own", 60, "ann", role="ads")
    names = ("secret", "mallory", '"lab"', hidden)

    def answers(reader: str, **match: str) -> str:
        return json.dumps([rows(sim, what, reader, **match) for what in ("queue", "timeline", "shares")])

    assert all(name in answers("cluster") for name in names)
    for text in (answers("ann"), answers("ann", viewer="mallory"), answers("cluster", viewer="ann")):
        assert own in text and not any(name in text for name in names)
    assert rows(sim, "queue", "ann", framework_id=hidden) == []
    (host,) = rows(sim, "timeline", "ann")
    assert sorted(bar["kind"] for bar in host["bars"]) == ["estimated", "planned", "running"]


@pytest.mark.slow
def test_asking_changes_no_start() -> None:
    def starts(*queries: str) -> dict[str, int]:
        sim = cluster(2, seed=1)
        set_quotas(sim, quota("small", "cpus:1", "cpus:3"))
        rng = random.Random(1)
        for number in range(40):
            if number < 12:
                keys = {"cpus": rng.randint(1, 3), "role": rng.choice(["small", "*"]), "instances": rng.randint(1, 3)}
                batch(sim, f"job{number}", rng.randint(2, 5), rng.choice(["ann", "bob"]), **keys)
            sim.run(0.5)
            for what in queries:
                listing.rows(sim, what)
        return launch_times_us(sim)

    assert starts("queue", "timeline", "shares") == starts()


def test_the_work_is_bounded_and_done_once_for_those_who_ask(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forecast, "MAX_WORK", 200)
    sim = cluster(1)
    batch(sim, "array", 600, instances=10_000)
    batch(sim, "behind", 600)
    made = []
    begin = forecast.Forecaster

    def noted(state: SchedulingState, at_us: int) -> forecast.Forecaster:
        made.append(begin(state, at_us))
        return made[-1]

    monkeypatch.setattr(forecast, "Forecaster", noted)
    for what in ("frameworks", "status"):
        rows(sim, what)
    assert made == []

    assert table(sim) == ["array resources 10", "behind priority -"]
    assert made[0].work < 300
    assert "time limit" not in queue(sim)["behind"]["text"]
