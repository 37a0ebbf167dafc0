"""Ephemeral hosts in a simulated cluster: what they take, and how they leave."""

from typing import Any

import pytest

from mesos_actor import Resources, create_volume, reserve
from mesos_actor.actors.agent_parts.leaving.departure import Departure
from mesos_actor.actors.master_parts import launches
from mesos_actor.actors.master_parts.sharing.host_facts import MasterFacts
from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.protocol.messages.checkpoints import HOSTS_QUERY
from mesos_actor.protocol.messages.containers import KillContainer
from mesos_actor.protocol.messages.hosts import DrainSelf, HostEnding
from mesos_actor.protocol.messages.operations import ChangeResources
from mesos_actor.protocol.messages.registry import Propose, SetCordon
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.testing import InvariantViolation, Run, SimCluster, cluster
from tests.features.jobs.job_cluster import ask, instruct, rows, submit
from tests.features.pools.pool_cluster import batch, has_finished, new_id, problems, wait_text, with_pool
from tests.simulation.cluster.drain_scene import drain, fail_over, load

RESOURCES = "cpus:4;mem:1024;disk:1024"


def add_ephemeral(sim: SimCluster, ends_in_s: int = 0, **settings: Any) -> SimAgent:
    if ends_in_s:
        settings["ends_us"] = sim.world.schedule.now_us + ends_in_s * 1_000_000
    agent = sim.add_agent(RESOURCES, settings={"ephemeral": True, **settings})
    sim.run(3)
    return agent


def service(sim: SimCluster, **keys: Any) -> Any:
    return submit(sim, "service", {"name": "web", "role": "lab", "command": ["sleep", "9999"], "cpus": 1} | keys)


def states(sim: SimCluster) -> list[str]:
    return [row["state"] for row in rows(sim, "agents")]


def notify(agent: SimAgent, left_s: int) -> None:
    agent.host.post("agent", HostEnding(f"it has {left_s} s", left_s * 1_000))


# -- what they take


@pytest.mark.parametrize("seed", range(2))
def test_lasting_hosts_fill_first_and_ephemeral_ones_are_packed(seed: int) -> None:
    sim = cluster(1, seed, resources="cpus:6;mem:1024")
    for _ in range(3):
        add_ephemeral(sim)

    service(sim, instances=3)
    batch(sim, 2, 100, placement="spread")
    batch(sim, 1, 100)
    sim.run(5)
    assert load(sim) == [6, 0, 0, 0]

    for _ in range(4):
        batch(sim, 1, 100)
    sim.run(5)
    assert sorted(load(sim)) == [0, 0, 4, 6]


def test_instances_that_must_be_apart_reach_ephemeral_hosts() -> None:
    sim = cluster(1)
    add_ephemeral(sim)
    service(sim, instances=2, constraints=["hostname:UNIQUE"])
    batch(sim, 2, 100, constraints=["hostname:UNIQUE"])
    sim.run(5)
    assert load(sim) == [2, 2]


def test_a_volume_waits_for_a_lasting_host() -> None:
    sim = cluster(0)
    add_ephemeral(sim)
    service(sim, volume={"name": "data", "size": 10, "path": "data"})
    sim.run(90)
    assert load(sim) == [0]
    assert "ephemeral" in str(problems(sim))

    sim.add_agent(RESOURCES)
    sim.until(lambda: load(sim) == [0, 1], 20)


def test_an_operator_cannot_create_a_volume_on_an_ephemeral_host() -> None:
    sim = cluster(0)
    reservation = reserve(Resources.of(disk=8), "lab")
    operations = (reservation, create_volume(reservation.resources, "data", "data"))
    request = ChangeResources(new_id(sim), add_ephemeral(sim).agent_id, operations)
    assert "is ephemeral" in str(ask(sim, request, "cluster"))


def submit_three_lengths(sim: SimCluster) -> Any:
    limits: dict[str, Any] = {"long": {"time_limit": "2h"}, "short": {"time_limit": "30m"}, "open": {}}
    groups = [{"name": name, "command": ["sleep", "20"], "cpus": 1} | limit for name, limit in limits.items()]
    return submit(sim, "batch", {"name": "mixed", "role": "lab", "task": groups})


@pytest.mark.parametrize("clock_offset_s", [0, 7_200])
def test_only_the_tasks_that_would_outlast_the_host_wait(clock_offset_s: int) -> None:
    sim = cluster(0)
    agent = add_ephemeral(sim, 3_600 + clock_offset_s)
    agent.host.set_clock(clock_offset_s * 1_000_000)
    fail_over(sim)
    job = submit_three_lengths(sim)
    sim.run(5)
    assert sorted(row["task_id"] for row in rows(sim, "tasks")) == ["open.0", "short.0"]
    assert "end before the job's time limit" in wait_text(sim, job)

    sim.add_agent()
    sim.until(lambda: has_finished(sim, job), 60)


def test_the_master_drops_a_launch_that_does_not_suit_an_ephemeral_host(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(BatchGroup, "_is_too_long_for", lambda *_: False)
    monkeypatch.setattr(MasterFacts, "windows", lambda *_: ())
    sim = cluster(0)
    add_ephemeral(sim, 3_600)
    submit_three_lengths(sim)
    sim.run(2)

    monkeypatch.setattr(launches, "_outlasting_error", lambda *_: None)
    with pytest.raises(InvariantViolation, match="outlasts"):
        submit_three_lengths(sim)
        sim.run(30)


# -- how they leave


@pytest.mark.slow
def test_a_notice_moves_the_work_in_time_by_one_write() -> None:
    sim = cluster(0)
    agent = add_ephemeral(sim)
    job = batch(sim, 2, 150)
    service(sim)
    sim.run(5)
    proposals: list[Any] = []
    sim.world.listen(Propose, lambda _host, message: proposals.append(message))

    notify(agent, 120)
    sim.run(85)
    assert load(sim) == [3]
    sim.run(15)
    assert load(sim) == [0]
    assert states(sim) == ["gone"]
    assert sum(isinstance(proposal.command, SetCordon) for proposal in proposals) == 1

    sim.add_agent()
    sim.until(lambda: has_finished(sim, job), 200)


@pytest.mark.parametrize("obstacle", ["no leader", "a longer notice", "a longer drain"])
def test_an_ephemeral_host_leaves_within_a_short_notice_despite_obstacles(obstacle: str) -> None:
    sim = cluster(0)
    agent = add_ephemeral(sim)
    batch(sim, 1, 999)
    sim.run(3)
    if obstacle == "no leader":
        sim.masters[0].crash()
        sim.masters[0].start()
    elif obstacle == "a longer notice":
        notify(agent, 120)
        sim.run(3)
    else:
        drain(sim, deadline_ms=600_000)
        sim.run(3)

    notify(agent, 25)
    sim.run(20)
    assert load(sim) == [0]
    assert states(sim) == ["gone"]


@pytest.mark.parametrize(("is_sigterm", "state"), [(False, "FINISHED"), (True, "KILLED")])
def test_status_0_is_not_believed_after_the_hosts_sigterm(is_sigterm: bool, state: str) -> None:
    sim = cluster(0)
    agent = add_ephemeral(sim)
    job = batch(sim, 1, 2)
    sim.until(lambda: load(sim) == [1])
    agent.host.post("agent", HostEnding("it ends", 25_000, is_sigterm))
    sim.run(4)
    assert [row["state"] for row in rows(sim, "tasks")] == [state]

    sim.add_agent()
    sim.until(lambda: has_finished(sim, job), 20)


def test_an_ephemeral_host_has_left_by_its_end_time() -> None:
    sim = cluster(0)
    add_ephemeral(sim, 100)
    batch(sim, 1, 999)
    sim.run(70)
    assert load(sim) == [1]
    sim.run(20)
    assert load(sim) == [0]
    assert states(sim) == ["gone"]


@pytest.mark.slow
def test_any_task_but_the_hosts_own_services_restarts_the_idle_time() -> None:
    sim = cluster(0)
    add_ephemeral(sim, idle_exit_ms=20_000)
    service(sim, every_host=True)
    for run_s in (30, 0, 0):
        batch(sim, 1, run_s)
        sim.run(run_s + 15)
        assert load(sim) == [1]
        assert states(sim) == ["active"]

    sim.run(20)
    assert load(sim) == [0]
    assert states(sim) == ["gone"]


@pytest.mark.parametrize("failover_after_s", [None, 0, 40])
def test_only_an_ephemeral_host_is_soon_removed_after_it_vanished(failover_after_s: int | None) -> None:
    sim = cluster(1, master={"outage_window_ms": 0})
    ephemeral_id = add_ephemeral(sim).agent_id
    for agent in sim.agents:
        agent.host.crash(machine=True)
    if failover_after_s is not None:
        sim.run(failover_after_s)
        fail_over(sim)

    sim.run(130)
    (remaining,) = (row for row in rows(sim, "agents") if row["state"] != "gone")
    assert remaining["agent_id"] != ephemeral_id


@pytest.mark.parametrize(("settings", "ends_in_s"), [({"orphan_timeout_ms": 60_000}, 0), ({}, 60)])
def test_an_ephemeral_agent_exits_without_a_master(settings: dict[str, int], ends_in_s: int) -> None:
    sim = cluster(0)
    agent = add_ephemeral(sim, ends_in_s, **settings)
    sim.masters[0].crash()
    sim.run(50)
    assert agent.host.up
    sim.until(lambda: not agent.host.up, 50)


def test_a_lasting_agent_cannot_drain_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = cluster(1)

    def ask(_departure: Departure, ctx: Any, _framework: Any) -> None:
        ctx.send(sim.masters[0].address, DrainSelf("it wants to", 0))

    monkeypatch.setattr(Departure, "note_work", ask)
    sim.run(3)
    batch(sim, 1, 999)
    sim.run(10)
    assert load(sim) == [1]
    assert states(sim) == ["active"]


# -- checkpoints


@pytest.mark.slow
@pytest.mark.parametrize("is_held", [False, True])
def test_checkpoints_leave_minutes_before_the_end_while_other_tasks_keep_their_time(is_held: bool) -> None:
    sim = cluster(0)
    add_ephemeral(sim, ends_in_s=900)
    end_s = sim.now_s + 897
    training = batch(sim, 1, run_s=9999, checkpoint="out")
    batch(sim, 1, run_s=9999)
    sim.until(lambda: len(sim.ledger()) == 2)
    lasting = sim.add_agent(RESOURCES)
    if is_held:
        instruct(sim, training, "update", hold=True)

    sim.run(end_s - 190 - sim.now_s)
    assert load(sim) == [2, 0]
    sim.run(60)

    assert load(sim) == [1, 0 if is_held else 1]
    assert lasting.volumes
    sim.until(lambda: load(sim)[0] == 0, within_s=140)
    assert sim.now_s > end_s - 31
    instruct(sim, training, "update", hold=False)
    sim.until(lambda: any(process.inherited for process in sim.ledger()))


@pytest.mark.slow
@pytest.mark.parametrize(("warning", "grace"), [("1s", "10m"), ("1m", "30s"), ("5m", "30s")])
def test_a_task_that_is_slow_to_stop_leaves_half_of_the_notice_for_the_copy(warning: str, grace: str) -> None:
    sim = cluster(0, runs=lambda _launch: Run(duration_us=None, ignores_term=True))
    add_ephemeral(sim, ends_in_s=900)
    end_s = sim.now_s + 897
    batch(sim, 1, checkpoint="out", time_limit=850, warn_before=warning, warn_signal="TERM", kill_grace=grace)
    sim.until(lambda: len(sim.ledger()) == 1)
    sim.add_agent(RESOURCES)

    sim.run(end_s - 110 - sim.now_s)  # the notice lasts from 180 s to 30 s before the end
    assert load(sim) == [1, 0]
    sim.until(lambda: any(process.inherited for process in sim.ledger()), within_s=20)


@pytest.mark.slow
def test_an_early_drain_that_the_leader_hears_of_late_leaves_the_usual_grace() -> None:
    sim = cluster(0, runs=lambda _launch: Run(duration_us=None, ignores_term=True))
    add_ephemeral(sim, ends_in_s=900)
    end_s = sim.now_s + 897
    kills: list[Any] = []
    sim.world.listen(KillContainer, lambda _host, kill: kills.append(kill))
    batch(sim, 1, checkpoint="out")

    sim.run(end_s - 190 - sim.now_s)
    for master in sim.masters:
        master.crash()
    sim.run(150)
    for master in sim.masters:
        master.start()
    sim.until(lambda: bool(kills), within_s=30)

    assert min(kill.grace_ms for kill in kills) == 15_000


@pytest.mark.parametrize(
    ("lasting", "lifetime", "ends_in_s", "is_refused"),
    [(0, "1h", 0, True), (0, "0s", 900, True), (0, "0s", 0, False), (1, "1h", 900, False)],
)
def test_checkpoints_need_a_host_that_outlasts_those_with_an_end_time(
    lasting: int, lifetime: str, ends_in_s: int, is_refused: bool
) -> None:
    sim = with_pool(lasting, lifetime=lifetime)
    add_ephemeral(sim, ends_in_s)

    assert ["one permanent agent" in row["text"] for row in rows(sim, HOSTS_QUERY)] == [True] * is_refused


def test_status_warns_of_checkpoints_that_no_host_could_take() -> None:
    sim = cluster(0)
    batch(sim, 1, run_s=9999, checkpoint="out")
    add_ephemeral(sim, ends_in_s=900)
    sim.until(lambda: len(sim.ledger()) == 1)
    sim.run(2)
    assert "no permanent host" in problems(sim)["checkpoints-at-risk"]

    sim.add_agent(RESOURCES)
    sim.run(2)

    assert "checkpoints-at-risk" not in problems(sim)
