"""A trouble excuses only what it can affect, and a lasting one only for five minutes. Each test falsifies a record."""

from functools import cache
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.judge.promises import Promise
from mesos_actor.simulation.judge.record import NEVER, Record, Span, Trouble, TroubleKind
from mesos_actor.simulation.judge.verdict import judge
from mesos_actor.testing import cluster, workload
from tests.simulation.judge.scenes import batch, hosts, service


def broken(record: Record, **changes: Any) -> set[Promise]:
    return {breach.promise for breach in judge(replace(record, **changes))}


@cache
def one_host_is_used() -> Record:
    """Two jobs fit only on agent0. One still runs, and the other has reached its time limit."""
    sim = hosts("cpus:2", "cpus:0.5")
    sim.play([batch(1, "long", 1_000), batch(2, "limited", 1_000, time_limit=10)])
    sim.run(20)
    return replace(sim.read_record(), end_s=500)


@pytest.mark.parametrize(
    ("troubles", "from_s"),
    [
        ([Trouble(TroubleKind.AWAY, "agent1", 0)], 300),
        ([Trouble(TroubleKind.AWAY, "agent1", 0, is_heard=True)], 300),
        ([Trouble(TroubleKind.AWAY, "agent1", at_s, at_s + 5) for at_s in range(0, 500, 20)], 300),
        ([Trouble(TroubleKind.REST, "agent1", 0)], 10),
        ([Trouble(TroubleKind.PULL, "agent1", 0)], 10),
        ([Trouble(TroubleKind.PROVIDER, "", 0)], 10),
    ],
)
def test_a_start_is_owed_beside_a_trouble_that_never_ends(troubles: list[Trouble], from_s: float) -> None:
    record = one_host_is_used()

    (breach,) = judge(replace(record, processes=record.processes[1:], troubles=troubles))

    assert breach.promise is Promise.WORK_STARTS
    assert from_s + 45 <= breach.time_s <= from_s + 50


def test_no_start_is_owed_on_the_absent_host() -> None:
    assert not broken(one_host_is_used(), troubles=[Trouble(TroubleKind.AWAY, "agent0", 20)])


@pytest.mark.parametrize(("host", "is_excused"), [("agent0", True), ("agent1", False)])
def test_only_its_own_hosts_trouble_excuses_a_task_that_outlives_its_job(host: str, is_excused: bool) -> None:
    record = one_host_is_used()
    processes = [replace(process, end_s=NEVER) for process in record.processes]

    promises = broken(record, processes=processes, end_s=200, troubles=[Trouble(TroubleKind.AWAY, host, 10)])

    assert (Promise.ALL_COMES_BACK not in promises) == is_excused


@pytest.mark.slow
@pytest.mark.parametrize(("lost", "is_excused"), [(1, False), (2, True)])
def test_the_want_of_a_leader_is_a_lasting_excuse_only_without_a_majority(
    lost: int, is_excused: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    sim = cluster(agents=1, masters=3)
    sim.run(5)
    for master in sim.masters[:lost]:
        sim.faults.isolate(master.name, at_s=6)
    sim.run(310)

    with monkeypatch.context() as patch:
        patch.setattr(sim, "leading_host", lambda: None)
        troubles = sim.read_record().troubles

    assert any(trouble.kind is TroubleKind.LEADER and trouble.end_s == NEVER for trouble in troubles) == is_excused


VOLUME = {"name": "data", "size": 64}
NEEDS = {
    "image": batch(10, "job", 1_000, role="a", container={"image": "debian"}),
    "secret": batch(10, "job", 1_000, role="a", secrets=["token"]),
    "mounted volume": batch(10, "job", 1_000, role="a", mounts=["db.data.0:data"]),
    "shared volume": service(10, "job", role="a", mounts=["db.data.0:data"]),
    "own volume": service(10, "job", role="a", volume=VOLUME),
}


@pytest.mark.parametrize("need", NEEDS)
def test_a_start_is_owed_to_a_task_with_further_needs(need: str) -> None:
    sim = hosts("cpus:2;disk:1024")
    sim.play([workload.SetSecret(0, "a", "token"), service(0, "db", role="a", volume=VOLUME), NEEDS[need]])
    sim.run(70)
    record = sim.read_record()

    assert not broken(record)
    assert broken(record, processes=record.processes[:1]) == {Promise.WORK_STARTS}


@pytest.mark.parametrize("readiness", [(), (Span(41.5),), (Span(31, 35),)], ids=["never", "just now", "no longer"])
@pytest.mark.parametrize(
    "step",
    [
        workload.OrderJob(30 * SECOND_US, "web", instructions.Restart()),
        workload.DrainAgent(30 * SECOND_US, 0, 60 * SECOND_US),
    ],
    ids=["update", "drain"],
)
def test_a_ready_instance_stops_only_for_a_ready_replacement(
    step: workload.AnyStep, readiness: tuple[Span, ...]
) -> None:
    sim = hosts("cpus:1")
    web = service(0, "web", readiness_check={"command": ["true"], "delay": "10s"})
    sim.play([web, workload.AddAgent(5 * SECOND_US), step])
    sim.run(50)
    record = sim.read_record()
    old, new = record.processes

    assert not broken(record)
    assert broken(record, processes=[old, replace(new, readiness=readiness)]) == {Promise.KILLS_HAVE_CAUSES}
