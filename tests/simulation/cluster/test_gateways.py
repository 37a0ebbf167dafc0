"""HTTP frameworks under faults of masters, gateways, agents and requests. `SIM_SEEDS=500` tries more seeds."""

import random
from unittest.mock import create_autospec

import pytest

from mesos_actor.actors.master_parts import reconciliation
from mesos_actor.actors.master_parts.frameworks import Frameworks
from mesos_actor.features.gateway.mirroring import feed
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredState
from mesos_actor.features.mesos_api.master import event_streams
from mesos_actor.features.mesos_api.scheduler import admission, live_tasks
from mesos_actor.features.mesos_api.scheduler.http_framework import HttpFramework, UpdateQueue
from mesos_actor.features.mesos_api.scheduler.live_tasks import LiveTasks
from mesos_actor.simulation.cluster.interfaces.gateway import JSON
from mesos_actor.simulation.cluster.interfaces.mesos_user import HttpScheduler
from mesos_actor.simulation.world.plan import SeededPlan
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import cluster
from tests.features.mesos_api.mesos_client import Client, add_gateway
from tests.repetitions import seeds
from tests.simulation.chaos import blows, chances, strike
from tests.simulation.cluster.competing_teams import among_teams
from tests.simulation.gateway_checks import settle

LOST_LAUNCH = 25
"""A seed with which a link drops an Accept and stays open."""
SUBSCRIBE = {"type": "SUBSCRIBE", "subscribe": {"framework_info": {"user": "root", "name": "n"}}}


@pytest.mark.slow
@pytest.mark.parametrize("seed", [LOST_LAUNCH, *seeds(daily=0, total=2)])
def test_http_frameworks_finish_despite_faults(seed: int) -> None:
    rng = random.Random(seed)
    sim = cluster(2, seed, SeededPlan(seed, chances(rng)), masters=3 if seed % 3 == 0 else 1)
    gateways = [add_gateway(sim, f"gateway{number}") for number in range(2)]
    clients = [HttpScheduler(sim.world, gateways, name, 16, loss) for name, loss in (("a", 0.0), ("b", 0.05))]

    strike(sim, blows(rng, list(sim.world.hosts), rng.randrange(12)))

    settle(sim, gateways, clients, within_s=900)


def lose_a_launch_and_a_client() -> None:
    sim = cluster(1)
    gateway = add_gateway(sim)
    client = HttpScheduler(sim.world, [gateway], "a", 1, loss=0.0)
    sim.until(lambda: bool(client.active))
    sim.master.crash()
    sim.master.start()
    sim.run(10)
    gateway.disconnect(gateway.call(SUBSCRIBE, "impatient"))
    sim.run(1)
    settle(sim, [gateway], [client], within_s=30)


@pytest.mark.parametrize(
    ("owner", "method", "invariant"),
    [
        (LiveTasks, "add", "http-tasks-end"),
        (Frameworks, "actor_gone", "no-orphaned-subscription"),
        (MirroredState, "drop_offer", "mirror-equals-leader"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch: pytest.MonkeyPatch, owner: type, method: str, invariant: str) -> None:
    lose_a_launch_and_a_client()
    monkeypatch.setattr(owner, method, lambda *_: None)

    with pytest.raises(InvariantViolation, match=invariant):
        lose_a_launch_and_a_client()


def test_kill_suppress_and_teardown_survive_the_leader() -> None:
    client = Client().subscribe(failover_timeout=1_000).launch().call("SUPPRESS")
    for kind in ("KILL", "TEARDOWN"):
        client.send(kind, task_id={"value": "t"})
        client.sim.master.crash()
        client.sim.master.start()
        client.wait(9).wait(9)

    assert client.all("UPDATE", "state") == ["TASK_KILLED"]
    assert client.all("OFFERS") == []
    assert client.sim.leader.cluster.frameworks == {}


@pytest.mark.parametrize(("kind", "event"), [("REVIVE", "OFFERS"), ("KILL", "UPDATE")])
def test_a_call_that_the_link_drops_is_repeated(monkeypatch: pytest.MonkeyPatch, kind: str, event: str) -> None:
    client = Client().subscribe().call("SUPPRESS").launch()
    with monkeypatch.context() as patch:
        patch.setattr(HttpFramework, "tell", lambda *_: None)
        assert not client.call(kind, task_id={"value": "t"}).all(event)

    assert client.wait(31).all(event)


@pytest.mark.slow
@pytest.mark.parametrize("acknowledges", [False, True])
@pytest.mark.parametrize("is_in_doubt", [False, True])
def test_a_lost_end_is_told_when_its_host_is_given_up(
    monkeypatch: pytest.MonkeyPatch, acknowledges: bool, is_in_doubt: bool
) -> None:
    client = Client().having(acknowledges=acknowledges).subscribe().launch("sleep 2")
    with monkeypatch.context() as patch:
        patch.setattr(UpdateQueue, "add", lambda *_: None)
        client.wait(3)
    client.sim.agents[0].crash()
    if is_in_doubt:
        monkeypatch.setattr(live_tasks, "SWEEPS_PER_FULL", 1)

    states = client.wait(120).all("UPDATE", "state")

    assert states.count("TASK_FINISHED") == 1
    assert "TASK_LOST" not in states


def test_a_reconciliation_without_space_is_repeated_as_an_implicit_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reconciliation, "MAX_QUESTIONS", 0)
    client = Client().subscribe().launch()
    assert not client.call("RECONCILE", tasks=[{"task_id": {"value": "t"}}]).all("UPDATE")

    assert client.wait(6).all("UPDATE", "state", "reason") == ["TASK_RUNNING|REASON_RECONCILIATION"]
    assert len(client.wait(20).all("UPDATE")) == 1


@pytest.mark.parametrize("is_streamed", [False, True])
def test_changes_are_batched_unless_they_are_streamed(monkeypatch: pytest.MonkeyPatch, is_streamed: bool) -> None:
    client = Client()
    monkeypatch.setattr(feed, "INTERVAL_US", 4_000_000)
    monkeypatch.setattr(feed, "BURST", 0)
    if is_streamed:
        client.operate("SUBSCRIBE")
    client.subscribe().launch()

    def is_mirrored() -> bool:
        """A request would make the gateway catch up."""
        return any(task.state == "RUNNING" for task in client.gateway.actor.feed.mirror.state.tasks.values())

    assert is_mirrored() == is_streamed
    client.wait(4)
    assert is_mirrored()


def test_the_gateways_own_reconciliation_does_not_repeat_an_update() -> None:
    client = Client().subscribe(failover_timeout=1_000).launch("sleep 5").having(seen=[])
    client.sim.world.cut("gateway", "master")
    client.wait(10).sim.world.heal("gateway", "master")
    for _ in range(20):
        client.wait(1)

    assert client.all("UPDATE", "state") == ["TASK_FINISHED"]


def test_a_gateway_that_was_cut_off_does_not_displace_the_later_subscription() -> None:
    client = Client().subscribe(failover_timeout=1_000)
    old = client.stream
    client.sim.world.cut("gateway", "master")
    client.wait(20).having(gateway=add_gateway(client.sim, "other")).subscribe()
    client.sim.world.heal("gateway", "master")
    client.wait(40)

    assert old.is_open is False
    assert client.stream.is_open is True


def test_calls_are_refused_only_while_the_leader_is_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admission, "MAX_BACKLOG_BYTES", 8 << 10)
    monkeypatch.setattr(admission, "PROBE_ABOVE_BYTES", 2 << 10)
    client = Client().subscribe()
    assert {client.call("REVIVE").seen[0]["status"] for _ in range(20)} == {202}

    flood = [client.send("REVIVE") for _ in range(20)]
    other = client.gateway.call(SUBSCRIBE, "bob")
    client.wait(1)

    assert flood[0].status == 202
    assert flood[-1].status == 503
    assert other.status == 200
    assert client.call("REVIVE").seen[0]["status"] == 202


def test_a_principal_at_its_limits_does_not_affect_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admission, "MAX_SUBSCRIPTIONS", 2)
    monkeypatch.setattr(event_streams, "MAX_STREAMS", 3)
    client = Client(cluster(1, master={"max_frameworks_per_principal": 1}))
    names = ("bob", "alice", "alice", "alice")

    frameworks = [client.gateway.call(SUBSCRIBE, name) for name in names]
    streams = [client.gateway.request("/api/v1", b'{"type":"SUBSCRIBE"}', JSON, name) for name in names]
    client.wait(1)

    assert sorted(one.info.principal for one in client.sim.leader.cluster.frameworks.values()) == ["alice", "bob"]
    assert frameworks[-1].status == 503
    assert [stream.is_open for stream in streams] == [True, False, True, True]


def test_at_the_limit_the_principal_with_most_streams_loses_its_oldest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_streams, "MAX_STREAMS", 3)
    client = Client(among_teams(0))
    client.wait(1)
    streams = [
        client.gateway.request("/api/v1", b'{"type":"SUBSCRIBE"}', JSON, one) for one in ("ann", "eve", "eve", "bob")
    ]
    client.wait(1)

    assert [stream.is_open for stream in streams] == [True, False, True, True]


@pytest.mark.parametrize("asked", ["/state", "/frameworks", "GET_STATE", "GET_EXECUTORS", "SUBSCRIBE"])
def test_only_owners_and_operators_see_an_executors_command(asked: str) -> None:
    executor = {"executor_id": {"value": "e"}, "command": {"value": "run --password=private"}}
    client = Client().subscribe().launch(command=None, executor=executor)
    path, body = asked if asked.startswith("/") else "/api/v1", b'{"type":"%b"}' % asked.encode()

    answers = [client.gateway.request(path, body, JSON, name) for name in ("alice", "bob", "cluster")]
    client.wait(1)

    assert [b"private" in one.body + b"".join(one.chunks) for one in answers] == [True, False, True]


def test_the_calls_that_subscriptions_keep_are_limited_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admission, "MAX_SUBSCRIBED_BYTES", 25_000)
    client = Client().subscribe(webui_url="x" * 10_000)

    def update(size: int, **more: object) -> int:
        info = client.info | {"webui_url": "x" * size} | more
        return int(client.call("UPDATE_FRAMEWORK", framework_info=info).seen[0]["status"])

    assert update(9_000) == 200
    assert update(9_000) == 200
    assert update(15_000) == 503
    assert update(1, capabilities=[{}] * 200) == 503
    assert client.disconnect().subscribe(webui_url="x" * 20_000, id=None).seen[0]["status"] == 200


def test_calls_do_not_pile_up_while_the_leader_has_no_space_for_a_frameworks_new_info(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    started = create_autospec(HttpFramework.on_start, side_effect=HttpFramework.on_start)
    monkeypatch.setattr(HttpFramework, "on_start", started)
    client = Client(cluster(1, master={"max_registry_bytes_per_principal": 2_000})).subscribe()
    client.call("UPDATE_FRAMEWORK", framework_info=client.info | {"webui_url": "x" * 3_000})
    actor = started.call_args.args[0]

    client.call("MESSAGE", agent_id={"value": "a"}, executor_id={"value": "e"}, data="AAAA").wait(10)

    assert not actor.leader and not actor.held
