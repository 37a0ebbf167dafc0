"""The history through crashes of masters and agents, and the planted bugs that its invariant must find."""

import json
from collections.abc import Callable
from typing import Any
from unittest.mock import create_autospec

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context, handles
from mesos_actor.actors.composition import on_event
from mesos_actor.features.history import accountant
from mesos_actor.features.history.accountant import Accountant
from mesos_actor.features.history.shell.port import HistoryPort
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.ids import Address, OperationId, Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.protocol.messages.history import DAY_US, QueryHistory
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.world import InvariantViolation

KEEP = {"history_max_age_ms": 30 * DAY_US // 1_000}


class Reader(Actor):
    def __init__(self, master: Address, query: QueryHistory) -> None:
        self.master, self.query = master, query
        self.answer: QueryResult | Refused | None = None

    def on_start(self, ctx: Context) -> None:
        ctx.send(self.master, self.query)

    @handles(QueryResult, Refused)
    def on_answer(self, ctx: Context, sender: Address, message: QueryResult | Refused) -> None:
        self.answer = message


def ask(sim: SimCluster, table: Any, *group_by: str, principal: Any = "cluster") -> Any:
    """Return the rows of the leader's answer, or its refusal."""
    sim.until(lambda: sim.leading() is not None)
    leader = sim.leading_host()
    assert leader is not None
    reader = Reader(leader.address, QueryHistory(OperationId("q"), table, group_by=group_by))
    sim.world.add_host(f"reader{len(sim.world.hosts)}", principal=principal).spawn("reader", lambda: reader).start()
    sim.until(lambda: reader.answer is not None)
    return [json.loads(row) for row in reader.answer.rows] if isinstance(reader.answer, QueryResult) else reader.answer


def submit(sim: SimCluster, instances: int, sleep_s: int, role: str = "*", principal: str = "") -> Any:
    task = {"name": "t", "command": ["sleep", str(sleep_s)], "instances": instances, "cpus": 1, "mem": 64}
    spec = batch_spec({"name": "batch", "role": role, "task": [task]})
    return sim.add_framework(lambda: Batch(spec), principal=principal)


def with_crashes() -> SimCluster:
    """Run 24 tasks of 2 s while leaders and an agent crash."""
    sim = cluster(agents=2, masters=3, master=KEEP)
    mine = submit(sim, 24, 2)
    for _ in range(2):
        sim.until(lambda: any(agent.up and agent.accountant.ended for agent in sim.agents))
        sim.run(0.7)
        leader = sim.leading_host()
        assert leader is not None
        for victim in (leader, sim.agents[0]):
            victim.crash()
            sim.run(0.05)
            victim.start()
    sim.until(lambda: mine.ended, 300)
    sim.settle()
    sim.check()
    return sim


@pytest.mark.slow
def test_tasks_batches_and_usage_survive_crashes_and_the_loss_of_every_disk_in_turn() -> None:
    sim = with_crashes()
    for master in sim.masters:
        master.wipe()
        master.start()
        sim.run(8)

    (usage,), (batch,), tasks = ask(sim, "usage"), ask(sim, "frameworks"), ask(sim, "tasks")
    assert usage["tasks"] == 24
    assert batch["finished"] == 24
    assert batch["kind"] == "batch"
    assert len(tasks) == 24
    assert 48 <= usage["cpu_hours"] * 3_600 == pytest.approx(batch["cpu_hours"] * 3_600, abs=0.05)
    assert 0 < batch["submitted_us"] == tasks[0]["submitted_us"] < tasks[0]["offered_us"] < batch["ended_us"]


def confirmed_before_replication(patch: pytest.MonkeyPatch) -> None:
    confirm = HistoryPort._confirm

    def at_once(self: HistoryPort) -> None:
        self.unreplicated = {author: (0, number) for author, (_, number) in self.unreplicated.items()}
        confirm(self)

    patch.setattr(HistoryPort, "_confirm", at_once)


def counted_again_after_a_restart(patch: pytest.MonkeyPatch) -> None:
    load = Accountant.load

    @on_event("recovered")
    def forgetful(self: Accountant, ctx: Context, records: Any) -> None:
        load(self, ctx, records)
        self._state = replace(self._state, counted=min(self.ended, default=self._newest + 1) - 1)

    patch.setattr(Accountant, "load", forgetful)


def unconfirmed_tasks_are_not_recovered(patch: pytest.MonkeyPatch) -> None:
    load = Accountant.load

    @on_event("recovered")
    def forgetful(self: Accountant, ctx: Context, records: Any) -> None:
        load(self, ctx, {key: one for key, one in records.items() if key == accountant.KEY})

    patch.setattr(Accountant, "load", forgetful)


@pytest.mark.slow
@pytest.mark.parametrize(
    "bug", [confirmed_before_replication, counted_again_after_a_restart, unconfirmed_tasks_are_not_recovered]
)
def test_the_invariant_finds_a_planted_bug(bug: Callable[[pytest.MonkeyPatch], None], monkeypatch: Any) -> None:
    bug(monkeypatch)

    with pytest.raises(InvariantViolation, match="usage-is-counted-once"):
        with_crashes()


def test_a_long_task_is_charged_while_it_runs_and_is_lost_with_its_agent() -> None:
    sim = cluster(agents=1, master=KEEP | {"reregister_window_ms": 5_000})
    submit(sim, 1, 10_000)
    sim.run(130)
    (usage,), (task,) = ask(sim, "usage"), ask(sim, "tasks")
    assert usage["tasks"] == 0
    assert round(usage["cpu_hours"] * 3_600) == 120
    assert task["state"] == "RUNNING"
    assert ask(sim, "frameworks")[0]["cpu_hours"] * 3_600 == pytest.approx(130, abs=2)

    sim.agents[0].crash(machine=True)
    sim.run(30)
    assert ask(sim, "tasks")[0]["state"] == "LOST"

    sim.agents[0].start()
    sim.run(10)
    (usage,) = ask(sim, "usage")
    # the downtime is not charged
    assert usage["tasks"] == 1
    assert round(usage["cpu_hours"] * 3_600) == 120


def test_without_a_majority_queries_are_refused_and_usage_outlasts_dropped_rows(monkeypatch: Any) -> None:
    monkeypatch.setattr(accountant, "MAX_UNCONFIRMED", 4)
    sim = cluster(agents=1, masters=3, master=KEEP, invariants=False)
    mine = submit(sim, 12, 1)
    sim.until(lambda: bool(sim.agents[0].running()))
    ports = [master.host.port("history") for master in sim.masters if master is not sim.leading_host()]
    with monkeypatch.context() as patch:
        for port in ports:
            patch.setattr(port, "_on_pulled", lambda *_: None)
            patch.setattr(port, "_on_pull", lambda *_: None)
        sim.until(lambda: mine.ended)
        sim.run(11)
        assert ask(sim, "usage").reason == "unavailable"
        assert sim.agents[0].accountant.dropped == 8

    sim.settle()
    assert ask(sim, "usage")[0]["tasks"] == 12


def test_a_principal_sees_its_own_rows_and_those_of_its_roles() -> None:
    sim = cluster(agents=1, master=KEEP)
    batches = [
        submit(sim, 1, 1, role, owner) for role, owner in (("*", "ann"), ("a/x", "bob"), ("ab", "bob"), ("*", "bob"))
    ]
    sim.until(lambda: all(one.ended for one in batches))
    rules = (AccessRule("ann", roles=(Role("a"), Role("*"))), AccessRule("ops", rights=("view",)))
    sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, rules, enforced=True))
    sim.run(5)

    for table in ("tasks", "frameworks", "usage"):
        seen = {(row["principal"], row["role"]) for row in ask(sim, table, principal="ann")}
        assert seen == {("ann", "*"), ("bob", "a/x")}
        assert len(ask(sim, table, principal="ops")) == 4
        assert ask(sim, table, principal="eve") == []


def test_a_follower_that_cannot_write_is_a_condition_until_it_has_caught_up(monkeypatch: Any) -> None:
    def check_space() -> None:
        raise OSError("no space")

    sim = cluster(agents=1, masters=3, master=KEEP)
    sim.until(lambda: sim.leading() is not None)
    follower = next(master for master in sim.masters if not master.leads)
    with monkeypatch.context() as patch:
        patch.setattr(follower._history, "check_space", check_space)
        mine = submit(sim, 2, 1)
        sim.until(lambda: mine.ended)
        sim.settle()
        assert [one.kind for one in sim.leader.led.operators.conditions.all] == [f"history of {follower.member}"]

    sim.run(3)
    assert sim.leader.led.operators.conditions.all == ()
    assert len(follower.read_history("SELECT * FROM tasks")) == 2


@pytest.mark.slow
def test_idle_masters_pull_rarely_and_still_confirm_news_within_a_tick(monkeypatch: Any) -> None:
    on_pull = create_autospec(HistoryPort._on_pull, side_effect=HistoryPort._on_pull)
    monkeypatch.setattr(HistoryPort, "_on_pull", on_pull)
    sim = cluster(agents=1, masters=3, master=KEEP)
    for idle_s in (10, 13):
        sim.run(idle_s)
        on_pull.reset_mock()
        sim.run(10)
        assert on_pull.call_count == 6
        submit(sim, 1, 1_000)
        sim.until(lambda: not sim.agents[0].accountant.is_settled)
        sim.until(lambda: sim.agents[0].accountant.is_settled, within_s=1.3)
