"""`volume move` in the simulator. The promise `moves-keep-data` checks the data of every run."""

from functools import partial

import pytest
from msgspec.structs import replace

from mesos_actor import OperationResult, Resources
from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts import volume_moves
from mesos_actor.actors.reservations import plans
from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.instructions import Scale
from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.protocol.messages.clients import MarkAgentGone
from mesos_actor.protocol.messages.hosts import CordonAgent, Drain
from mesos_actor.protocol.messages.operations import ChangeResources, MoveVolume
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.testing import SimCluster, faults, workload
from tests.actors.reservations.scenes import VOLUME, database, request
from tests.protocol.access_rules import rule
from tests.simulation.cluster.team_scene import ID, ask, rows
from tests.simulation.judge.scenes import batch, problems, runs_of, service

HERE = (1, [VOLUME])
EMPTY: tuple[int, list[str]] = (0, [])
PHASES = ("sending", "received", "sent", "arrived")


def move_request(sim: SimCluster, source: int, target: int, operation_id: OperationId = ID) -> MoveVolume:
    return MoveVolume(operation_id, "db", VOLUME, sim.agents[source].agent_id, sim.agents[target].agent_id)


def move(sim: SimCluster, source: int = 0, target: int = 1) -> OperationResult:
    return request(sim, partial(move_request, sim, source, target))


def phases(sim: SimCluster) -> list[str]:
    return [move.phase for agent in sim.agents if agent.up for move in agent.actor.resources.record.moves]


def move_until(sim: SimCluster, phase: str) -> None:
    assert move(sim).ok
    sim.until(lambda: phase in phases(sim))


def layout(sim: SimCluster, after_s: float) -> list[tuple[int, list[str]]]:
    """For each host, after this time: how many containers run, and the ids of its directories."""
    sim.run(after_s)
    assert not sim.breaches()
    return [(len(agent.running()), sorted(volume.volume_id for volume in agent.volumes)) for agent in sim.agents]


def test_all_volumes_of_an_instance_leave_a_draining_host_and_give_its_disk_back() -> None:
    sim = database(volume=[{"name": "data", "size": 100}, {"name": "log", "size": 50}])
    old = sim.agents[0]
    request(sim, lambda name: CordonAgent(name, old.agent_id, "", Drain()))

    assert move(sim).ok

    assert layout(sim, 10) == [EMPTY, (1, [VOLUME, "db.log.0"])]
    assert old.actor.resources.total == old.settings.resources


@pytest.mark.parametrize(("constraint", "instances"), [("rack==a", 1), ("hostname:UNIQUE", 2)])
def test_the_leader_refuses_a_move_against_a_constraint(constraint: str, instances: int) -> None:
    sim = database(constraints=[constraint], instances=instances)

    assert f"because of its constraint {constraint}" in move(sim).text
    assert layout(sim, 5)[0] == HERE


def test_an_instance_that_moves_is_not_its_own_neighbour() -> None:
    assert move(database(constraints=["isolation:UNIQUE"])).ok


def test_the_old_copy_is_deleted_only_after_the_start() -> None:
    sim = database()
    move(sim)
    sim.until(lambda: not sim.agents[0].volumes, 5)

    assert sim.agents[1].running()


@pytest.mark.sampled
@pytest.mark.slow
@pytest.mark.parametrize("down_s", [1, 100])
@pytest.mark.parametrize("victim", ["source", "target", "leader", "all"])
@pytest.mark.parametrize("phase", PHASES)
def test_one_copy_is_in_use_after_any_power_cut_and_the_request_can_be_repeated(
    phase: str, victim: str, down_s: int
) -> None:
    sim = database()
    move_until(sim, phase)
    hosts = {"source": sim.agents[0].host, "target": sim.agents[1].host, "leader": sim.master}
    for name, host in hosts.items():
        if victim in (name, "all"):
            host.crash(machine=True)
    sim.run(down_s)
    for host in hosts.values():
        host.start()

    found = layout(sim, 70)
    assert sorted(found) == [EMPTY, HERE]
    assert move(sim, found.index(HERE)).ok
    assert layout(sim, 10) == [EMPTY, HERE]
    assert not phases(sim)


@pytest.mark.parametrize(("phase", "dead", "survivor"), [("sending", 1, 0), ("arrived", 0, 1)])
def test_the_service_does_not_wait_for_a_host_that_it_does_not_need(phase: str, dead: int, survivor: int) -> None:
    sim = database()
    move_until(sim, phase)
    sim.until(lambda: not sim.agents[0].running())
    sim.agents[dead].crash(machine=True)

    assert layout(sim, 30)[survivor] == HERE


@pytest.mark.parametrize(("phase", "dead", "survivor"), [("received", 0, 1), ("sent", 1, 0)])
def test_a_copy_that_may_be_out_of_date_waits_for_its_owner(phase: str, dead: int, survivor: int) -> None:
    sim = database()
    move_until(sim, phase)
    agent_id = sim.agents[dead].agent_id
    sim.agents[dead].crash(machine=True)
    sim.agents[dead].host.gone = True
    assert request(sim, lambda name: MarkAgentGone(name, agent_id)).ok

    assert layout(sim, 15)[survivor] == (0, [VOLUME])
    assert f"volume move {VOLUME}" in problems(sim)
    assert move(sim, survivor, survivor).ok
    assert layout(sim, 10)[survivor] == HERE


@pytest.mark.parametrize(("host", "text"), [("cpus:4;disk:99", "99 MiB of disk"), ("cpus:0.5;disk:999", "free cpus")])
def test_a_target_without_capacity_is_refused(host: str, text: str) -> None:
    sim = database(host)

    assert text in move(sim).text
    assert layout(sim, 5) == [HERE, EMPTY]


def test_a_full_disk_stops_no_task(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = database()
    full = sim.agents[1].space()._replace(free_bytes=0)
    monkeypatch.setattr(sim.agents[1], "space", lambda: full)
    move(sim)

    assert layout(sim, 5) == [HERE, EMPTY]
    assert len(runs_of(sim, "db")) == 1
    assert "lacks the space" in rows(sim, "cluster", "volumes")[0]["move_note"]


def test_a_move_protects_its_volumes_and_a_late_duplicate_does_not_undo_its_cancellation() -> None:
    sim = database()
    assert ask(sim, "cluster", move_request(sim, 0, 1)).ok
    sim.until(lambda: not sim.agents[0].running())
    for agent in sim.agents:
        plan = plans.destruction(agent.actor.resources.volumes["db", VOLUME])
        assert "being moved" in ask(sim, "cluster", ChangeResources(OperationId("x"), agent.agent_id, tuple(plan))).text

    assert ask(sim, "cluster", move_request(sim, 0, 0, OperationId("cancel"))).ok
    assert layout(sim, 5) == [HERE, EMPTY]
    assert ask(sim, "cluster", move_request(sim, 0, 1)).ok
    assert layout(sim, 5) == [HERE, EMPTY]


def test_a_member_moves_only_her_teams_volumes_and_stops_only_what_she_may_kill() -> None:
    sim = database()
    teams = (rule("@db", members="ann bob", users=":agent", roles="db"), rule("eve", users=":own", roles="ads"))
    request(sim, lambda name: ChangeAccess(name, teams))

    assert "may not use the role" in ask(sim, "eve", move_request(sim, 0, 1)).text
    assert "right 'kill'" in ask(sim, "bob", move_request(sim, 0, 1)).text
    assert ask(sim, "ann", move_request(sim, 0, 1)).ok
    assert layout(sim, 10) == [EMPTY, HERE]


@pytest.mark.slow
def test_a_backup_and_a_service_that_mount_the_volume_follow_it() -> None:
    sim = database()
    mounts = [f"{VOLUME}:data"]
    sim.play([batch(8, "backup", 20, role="db", mounts=mounts), service(8, "web", role="db", mounts=mounts)])
    sim.until(lambda: len(sim.agents[0].running()) == 3)
    move(sim)

    assert layout(sim, 60) == [EMPTY, (2, [VOLUME])]
    assert [(run.host, run.exit_status) for run in runs_of(sim, "t.")][1:] == [(sim.agents[1].name, 0)]


def full_cluster(task_s: int) -> SimCluster:
    """The database has two cpus, and a long queue takes every other cpu."""
    sim = database(cpus=2)
    request(sim, lambda name: UpdateQuotas(name, (Quota(Role("db"), limits={"cpus": 2_000}),)))
    sim.play([batch(6, "queue", task_s, "bob", instances=100)])
    sim.until(lambda: len(sim.agents[1].running()) == 4)
    return sim


def database_hosts(sim: SimCluster) -> list[int]:
    names = [agent.name for agent in sim.agents]
    return [names.index(run.host) for run in runs_of(sim, "db")]


@pytest.mark.slow
@pytest.mark.parametrize("leader_dies_in", [None, *PHASES])
def test_on_a_full_cluster_the_service_stops_only_when_its_new_capacity_is_kept(leader_dies_in: str | None) -> None:
    sim = full_cluster(task_s=60)
    assert move(sim).ok
    sim.run(30)
    (volume,) = rows(sim, "cluster", "volumes")
    assert volume["used_by"]
    assert "waiting for tasks" in volume["move_note"]

    if leader_dies_in:
        sim.until(lambda: leader_dies_in in phases(sim), 40)
        sim.master.crash()
        sim.master.start()

    assert layout(sim, 45) == [(4, []), (3, [VOLUME])]
    assert database_hosts(sim) == [0, 1]


@pytest.mark.slow
def test_the_wait_for_capacity_ends_and_has_stopped_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(volume_moves, "CAPACITY_WAIT_MINUTES", 1)
    sim = full_cluster(task_s=80)
    assert move(sim).ok

    assert layout(sim, 90) == [(3, [VOLUME]), (4, [])]
    assert database_hosts(sim) == [0]
    assert "has no free capacity after" in rows(sim, "cluster", "volumes")[0]["move_note"]


@pytest.mark.slow
def test_a_service_that_ends_during_the_wait_for_capacity_starts_again_where_it_is() -> None:
    sim = database(command=["sleep", "20"])
    sim.play([batch(6, "long", 1_000, cpus=4)])
    sim.until(lambda: bool(sim.agents[1].running()))
    assert move(sim).ok

    assert layout(sim, 25) == [HERE, (1, [])]
    assert database_hosts(sim) == [0, 0]


@pytest.mark.parametrize(
    ("needs", "text"), [("ports:[80-80]", "port 80"), ("ports:[1050-1050]", "port 1050"), ("cpus:2", "free cpus")]
)
def test_a_target_is_refused_if_another_service_has_what_the_definition_needs(needs: str, text: str) -> None:
    sim = database("cpus:5;disk:1000;ports:[1000-1099]")
    sim.play([service(6, "other", cpus=4, ports={"http": 80, "admin": 1_050})])
    sim.until(lambda: bool(sim.agents[1].running()))

    assert text in ask(sim, "cluster", replace(move_request(sim, 0, 1), needs=Resources.parse(needs))).text


@pytest.mark.parametrize("lost_message", range(3, 6))
@pytest.mark.slow
def test_a_volume_stays_until_the_leader_has_heard_that_its_user_has_ended(lost_message: int) -> None:
    sim = database(later=[workload.OrderJob(10 * SECOND_US, "db", Scale(0))])
    sim.run(9.9 - sim.now_s)
    sent = sim.world.plan.asked(faults.Drop("agent0", "master", 0))
    sim.faults.drop("agent0", "master", nth=sent + lost_message)
    sim.until(lambda: not sim.agents[0].running())
    assert move(sim).ok

    sim.until(lambda: "received" in phases(sim))

    assert not sim.leader.cluster.agents[sim.agents[0].agent_id].used
    assert layout(sim, 400) == [EMPTY, (0, [VOLUME])]
