"""Cordons, drains, maintenance, the event journal and `why` in a simulated cluster."""

import random
from typing import Any

import pytest

from mesos_actor.actors.master_parts.membership.maintenance import Drains
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.service.drain import MovableService
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.hosts import (
    ChangeMaintenance,
    MachineId,
    MaintenanceWindow,
)
from mesos_actor.protocol.messages.registry import AppendEvents, Propose, SetPastUse
from mesos_actor.protocol.messages.values import Unavailability
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.testing import InvariantViolation, Plan, SimCluster
from tests.repetitions import thorough
from tests.simulation.cluster.drain_scene import drain, fail_over, fewest, load, rows, serve, start, uncordon


def submit(sim: SimCluster, kind: type[Batch] = Batch, **fields: Any) -> SimFramework:
    spec = batch_spec({"name": "b", "task": [{"name": "t", "command": ["sleep", "20"], "cpus": 1} | fields]})
    added = sim.add_framework(lambda: kind(spec))
    sim.run(3)
    return added


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1, *thorough([2, 3])])
def test_a_service_keeps_all_instances_through_a_drain_and_crashes(seed: int) -> None:
    sim, rng = start(3, masters=3, seed=seed), random.Random(seed)
    service = serve(sim, 6)
    assert load(sim)[0]
    victims: list[Any] = [sim.leading_host(), service, rng.choice(sim.agents)]

    drain(sim)
    for victim in rng.sample(victims, 3):
        assert fewest(sim, rng.uniform(0, 2)) >= 6
        victim.crash()
        assert fewest(sim, rng.uniform(0, 1)) >= 6
        victim.start()

    assert fewest(sim, 30) == 6
    assert load(sim)[0] == 0
    assert sum(load(sim)) == 6
    assert rows(sim, "agents", hostname="agent0")[0]["mode"] == "drained"
    sim.check()


@pytest.mark.parametrize(
    ("fields", "how", "left"),
    [
        ({}, {}, 8),
        ({"min_instances": 6}, {}, 6),
        ({"min_instances": 6}, {"deadline_ms": 100_000}, 8),
        ({"update": {"order": "stop-first"}}, {}, 7),
        ({}, {"force": True}, 4),
    ],
)
def test_without_free_capacity_a_drain_stops_at_the_minimum(fields: Any, how: Any, left: int) -> None:
    sim = start()
    serve(sim, 8, **fields)

    drain(sim, **how)
    assert fewest(sim, 30) == left

    sim.add_agent()
    assert fewest(sim, 60) == left
    assert load(sim) == [0, 4, 4]
    sim.check()


@pytest.mark.parametrize("nth", range(3))
@pytest.mark.parametrize("link", [("operator", "master"), ("master", "operator")])
def test_a_request_takes_effect_once_if_it_or_its_reply_is_lost(link: tuple[str, str], nth: int) -> None:
    sim = start(plan=Plan({(*link, nth): ()}))
    serve(sim, 2)
    drain(sim)
    sim.run(30)
    assert load(sim) == [0, 2]
    uncordon(sim)
    sim.run(10)
    window = MaintenanceWindow((MachineId("agent1"),), Unavailability(0))
    sim.clients.ask(lambda operation: ChangeMaintenance(operation, "add", (window,)))
    sim.run(10)
    submit(sim, instances=2)

    assert sim.world.network.counts["lost"] == 1
    assert load(sim)[0]
    assert len(rows(sim, "maintenance")) == 1


def test_a_cancelled_drain_leaves_the_instances_in_place() -> None:
    sim = start(1)
    service = serve(sim, 4)
    drain(sim)
    sim.run(10)
    assert rows(sim, "why", framework_id=service.framework_id)[1]["advice"] == "mesos-actor uncordon agent0"

    uncordon(sim)
    sim.run(3)
    service.crash()
    service.start()

    assert fewest(sim, 20) == 4
    assert sim.agents[0].survivors.launches == 4
    assert service.framework.state.moving == {}


@pytest.mark.parametrize(("deadline_ms", "launches"), [(0, 12), (30_000, 8)])
def test_a_drain_uses_no_retry_of_a_batch(deadline_ms: int, launches: int) -> None:
    sim = start()
    batch = submit(sim, Batch, instances=8, retries=0)

    drain(sim, deadline_ms=deadline_ms, mark_gone=True)
    sim.until(lambda: batch.ended, 100)
    sim.run(2)

    assert batch.framework.state.outcome == "finished"
    assert sum(agent.survivors.launches for agent in sim.agents) == launches
    assert rows(sim, "events", kind="agent-gone")[0]["cause"] == "its drain is complete"
    fail_over(sim)
    for event in rows(sim, "events", kind="task-killed"):
        assert rows(sim, "why", task_id=event["task_id"])[0]["events"] == [event]
    sim.check()


def test_the_journal_and_the_drain_survive_a_failover() -> None:
    sim = start(1)
    submit(sim)
    drain(sim)
    sim.run(12)
    before = rows(sim, "events")
    assert [row["kind"] for row in before[-3:]] == ["agent-draining", "task-killed", "agent-drained"]
    assert "new disk" in before[-3]["cause"] and "its agent is draining" in before[-2]["cause"]

    fail_over(sim)

    new = rows(sim, "events", before[-1]["position"])
    assert [row["kind"] for row in new] == ["leader-elected", "framework-subscribed"]
    assert rows(sim, "events") == before + new
    assert load(sim) == [0]
    uncordon(sim)
    sim.until(lambda: load(sim) == [1])


@pytest.mark.slow
def test_tasks_that_finish_cause_no_registry_write() -> None:
    sim = start(1)
    submit(sim, instances=40, command=["sleep", "5"])
    sim.run(10)
    writes: list[Message] = []
    sim.world.listen(Propose, lambda _host, message: writes.append(message))

    sim.run(30)
    assert sim.agents[0].survivors.launches > 30
    # These follow the time of use, not the number of tasks.
    assert len(writes) <= 3 and all(
        isinstance(write, Propose) and type(write.command) is SetPastUse for write in writes
    )

    drain(sim)
    sim.run(5)
    appends = [one.command for one in writes if isinstance(one, Propose) and isinstance(one.command, AppendEvents)]
    assert [len(one.events) for one in appends if one.topic == "tasks"] == [1] * 4


@pytest.mark.parametrize(
    ("cpus", "advice"),
    [(3, "free cpus:2 more, as a task needs cpus:3;mem:128MiB, or add a host; web ("), (9, "the host lacks cpus:5")],
)
def test_why_names_what_is_missing_and_who_holds_it(cpus: int, advice: str) -> None:
    sim = start(1)
    serve(sim, 3)
    batch = submit(sim, cpus=cpus)

    assert advice in rows(sim, "why", framework_id=batch.framework_id)[1]["advice"]


@pytest.mark.parametrize(
    ("owner", "name", "bug", "text"),
    [
        (AgentEntry, "ready", True, "which is cordoned"),
        (Drains, "_handles_drains", lambda *_: False, "does not allow"),
        (MovableService, "_settle_predecessor", lambda self, old, _now: self._kill_predecessor(old), "without a cause"),
    ],
)
def test_planted_bugs_are_found(monkeypatch: pytest.MonkeyPatch, owner: type, name: str, bug: Any, text: str) -> None:
    sim = start(1)
    serve(sim, 2)
    monkeypatch.setattr(owner, name, bug)
    drain(sim)

    with pytest.raises(InvariantViolation, match=text):
        submit(sim)  # a service would decline the offer of a host that it is leaving
        sim.run(20)
        sim.check()


@pytest.mark.parametrize("kind", ["agent-draining", "task-killed", "agent-gone", "agent-disconnected"])
def test_an_event_survives_a_leader_that_dies_a_moment_later(kind: str) -> None:
    sim = start(2, masters=3)
    sim.run(5)
    submit(sim, instances=2)
    drain(sim, mark_gone=True)
    sim.agents[1].crash()
    journal = sim.leader.led.tables.journal
    sim.until(lambda: bool(journal.find({"kind": kind})))
    sim.run(0.02)

    next(master for master in sim.masters if master.leads).host.crash(machine=True)
    sim.run(10)

    assert rows(sim, "events", kind=kind)[0]["time_us"] == journal.find({"kind": kind})[0].time_us


@pytest.mark.parametrize("absent", ["master", "agent", "framework"])
def test_a_task_that_fails_during_an_absence_has_one_event(absent: str) -> None:
    sim = start(1)
    batch = submit(sim, command=["sleep", "60"], time_limit="5s", retries=0)
    victims: dict[str, Any] = {"master": sim.masters[0], "agent": sim.agents[0], "framework": batch}
    victims[absent].crash()
    sim.run(8)
    if absent == "framework":
        fail_over(sim)  # the agent reports the unacknowledged end to a second leader
    victims[absent].start()
    sim.run(20)

    assert len(rows(sim, "events", task_id="t.0")) == 1


@pytest.mark.thorough
@pytest.mark.slow
def test_a_flood_of_failures_is_written_once_a_second() -> None:
    sim = start(1)
    submit(sim, instances=10_000, max_running=1, command=["false"], max_failures=10_000)
    writes: list[Message] = []
    sim.world.listen(Propose, lambda _host, message: writes.append(message))

    sim.run(2)

    assert len(sim.leader.led.tables.journal.topics["tasks"]) > 100
    assert len(writes) <= 3
