"""Restarts, lifetimes, placement and limits of actors, on a simulated cluster."""

from typing import Any

import pytest

from mesos_actor import ActorCrashed, Framework, NotDelivered, OutcomeUnknown, Ref
from mesos_actor.actors.actor import Context
from mesos_actor.actors.master_parts.state.term_tables import Replies
from mesos_actor.features.user_actors import directory, state, supervisor
from mesos_actor.protocol.errors import InvalidInput, NotFound
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.questions import Refused
from mesos_actor.testing import SimCluster, cluster
from tests.features.pools import pool_cluster
from tests.features.user_actors.samples import Ledger


def crash(actor: Ref[Ledger]) -> None:
    with pytest.raises(ActorCrashed):
        actor.ask(Ledger.crash).result()


def live_jobs(sim: SimCluster) -> list[str]:
    return [one.info.name for one in sim.leader.cluster.frameworks.values()]


@pytest.mark.parametrize(
    ("restart", "after_stop", "after_crash"),
    [("permanent", "running", "running"), ("transient", "stopped", "running"), ("temporary", "stopped", "failed")],
)
def test_restart_types(restart: Any, after_stop: str, after_crash: str) -> None:
    sim = cluster()
    actors = sim.actors()
    stopping, crashing = actors.spawn(Ledger, restart=restart), actors.spawn(Ledger, restart=restart)

    stopping.ask(Ledger.quit).result()
    crash(crashing)
    sim.run(2)

    assert [actors.info(one).state for one in (stopping, crashing)] == [after_stop, after_crash]


@pytest.mark.parametrize(
    ("strategy", "restarts"), [("one_for_one", [0, 1, 0]), ("one_for_all", [1, 1, 1]), ("rest_for_one", [0, 1, 1])]
)
def test_strategies(strategy: Any, restarts: list[int]) -> None:
    sim = cluster()
    actors = sim.actors()
    group = actors.spawn_group(Ledger, 3, strategy=strategy)
    assert len({actors.agent_of(member) for member in group}) == 3

    crash(group[1])
    sim.run(3)

    assert [(one.state, one.restarts) for one in actors.actors()] == [("running", count) for count in restarts]


def test_too_many_failures_end_the_group_and_a_new_spawn_gets_the_state() -> None:
    sim = cluster()
    actors = sim.actors()
    options: dict[str, Any] = {"name": "pair", "max_restarts": 2, "period_s": 30}
    group = actors.spawn_group(Ledger, 2, **options)
    group[0].tell(Ledger.append, 1)
    crash(group[0])
    crash(group[1])
    sim.run(31)
    crash(group[0])
    crash(group[1])
    assert group[0].ask(Ledger.read).result() == [1]

    crash(group[0])
    sim.run(3)

    assert [one.state for one in actors.actors()] == ["failed", "failed"]
    assert actors.info(group[0]).restarts == 2
    with pytest.raises(NotDelivered, match=r"3 times in 30 s .*ValueError: as requested"):
        group[0].ask(Ledger.read).result()
    assert actors.spawn_group(Ledger, 2, **options)[0].ask(Ledger.read).result() == [1]


@pytest.mark.slow
def test_only_detached_actors_outlive_their_program() -> None:
    sim = cluster()
    closed, crashed = sim.actors(), sim.actors()
    crashed._failover_timeout_s = 50
    for name, program in (("closed", closed), ("crashed", crashed)):
        program.spawn(Ledger, name=name).ask(Ledger.append, 1).result()
    crashed.spawn(Ledger, name="detached", detached=True).ask(Ledger.append, 2).result()
    later = sim.actors()
    later.spawn(Ledger, name="alive")

    closed.close()
    crashed.host.crash()
    later.worker_of("detached").crash()
    sim.run(70)

    states = {one.name: (one.state, one.state_bytes > 0) for one in later.actors()}
    ended = {"closed": ("stopped", False), "crashed": ("stopped", False)}
    assert states == {**ended, "detached": ("running", True), "alive": ("running", False)}
    assert later.lookup("detached").ask(Ledger.read).result() == [2]


@pytest.mark.slow
@pytest.mark.parametrize("sleeps", [False, True])
def test_actors_and_their_results_wait_ten_minutes_for_their_program(sleeps: bool) -> None:
    sim = cluster(agents=1)
    actors = sim.actors()
    ledger = actors.spawn(Ledger)
    ledger.ask(Ledger.read).result()
    answers = [ledger.ask(Ledger.nap, 1, 1)]
    sim.run(0.1)
    sim.faults.isolate(actors.host, for_s=610)
    answers.append(ledger.ask(Ledger.append, 2))
    if sleeps:
        sim.faults.pause(actors.host, at_s=sim.now_s + 1, for_s=609)
    sim.run(610)

    assert [answer.result(20) for answer in answers] == [1, 2]


@pytest.mark.slow
@pytest.mark.parametrize("for_s", [40, 200])
def test_a_program_that_returns_too_late_is_told_and_can_spawn_again(for_s: float) -> None:
    sim = cluster(agents=1)
    actors = sim.actors()
    actors._failover_timeout_s = 10
    ledger = actors.spawn(Ledger)
    ledger.ask(Ledger.read).result()
    sim.faults.isolate(actors.host, for_s=for_s)
    sim.run(for_s)

    with pytest.raises(NotDelivered, match="failover_timeout"):
        ledger.ask(Ledger.read).result()
    assert actors.spawn(Ledger).ask(Ledger.append, 1).result() == 1


def test_an_empty_namespace_leaves_the_cluster_and_returns_on_demand() -> None:
    sim = cluster()
    with sim.actors() as actors:
        actors.spawn(Ledger).ask(Ledger.read).result()
    assert live_jobs(sim) == ["actors-default"]

    sim.run(70)

    assert live_jobs(sim) == []
    assert sim.is_idle()
    assert sim.actors().spawn(Ledger).ask(Ledger.read).result() == []


def test_a_namespace_belongs_to_its_principal_and_role() -> None:
    sim = cluster()
    sim.actors().spawn(Ledger, name="ledger")

    for other in (sim.actors(principal="eve"), sim.actors(namespace="other")):
        with pytest.raises(NotFound):
            other.lookup("ledger")
    with pytest.raises(InvalidInput, match=r"has the role '\*', not 'eng'"):
        sim.actors(role="eng").spawn(Ledger)


def test_an_actor_waits_for_an_agent_that_suits_it_and_says_why() -> None:
    sim = cluster(agents=1)
    actors = sim.actors()
    large, picky = actors.spawn(Ledger, cpus=8), actors.spawn(Ledger, constraints=["rack==r2"])
    answers = [large.ask(Ledger.read), picky.ask(Ledger.read)]

    with pytest.raises(NotDelivered, match=r"pending \(.* no host has 8 cpus: the largest has 4 cpus;"):
        large.options(timeout_s=15).ask(Ledger.append, 1).result()
    assert "no host meets the constraint rack==r2" in actors.info(picky).reason
    assert len(sim.world.logged("actors")) == 2

    sim.add_agent("cpus:9;mem:1024", {"rack": "r2"})
    assert [answer.result() for answer in answers] == [[], []]


@pytest.mark.parametrize("options", [{"cpus": 100}, {"mem": 1e7}, {"gpus": 1}])
def test_an_actor_that_no_host_can_hold_is_told_from_one_that_waits_for_capacity(options: Any) -> None:
    sim = cluster(agents=1)
    actors = sim.actors()
    actors.spawn(Ledger, cpus=4).ask(Ledger.read).result()
    large, patient = actors.spawn(Ledger, **options), actors.spawn(Ledger, cpus=4)
    large.tell(Ledger.append, 1)
    sim.run(12)

    assert ["with its worker, no host has" in str(line) for line in sim.world.logged("actors")] == [True]
    assert "with its worker" not in actors.info(patient).reason


def test_advice_on_waiting_follows_the_hosts_that_a_pool_could_start() -> None:
    sim = pool_cluster.with_pool(agents=1, resources="cpus:16;mem:1024", boot_timeout="10m")
    sim.cloud.weather.boot_s = 200
    actors = sim.actors()
    fitting, large = actors.spawn(Ledger, cpus=8), actors.spawn(Ledger, cpus=20)
    sim.run(12)

    assert "no host has capacity for it yet" in actors.info(fitting).reason
    assert "no host has 20 cpus: the largest has 16 cpus" in actors.info(large).reason

    pool_cluster.apply(sim, resources="cpus:32;mem:1024", boot_timeout="10m")
    sim.run(35)
    assert "no host has capacity for it yet" in actors.info(large).reason


@pytest.mark.parametrize("pause_s", [0, 10])
def test_shared_actors_fill_a_host_that_has_memory_for_one_worker(pause_s: int) -> None:
    sim = cluster(agents=0)
    sim.add_agent("cpus:2;mem:440")
    actors = sim.actors()
    spawned = []
    for _ in range(3):
        spawned.append(actors.spawn(Ledger, shared=True, mem=128))
        sim.run(pause_s)
    sim.run(2)

    assert [actors.info(actor).state for actor in spawned] == ["running"] * 3


@pytest.mark.parametrize("shared", [False, True])
def test_members_that_join_a_group_one_by_one_are_spread(shared: bool) -> None:
    sim = cluster(agents=0)
    for cpus in (2, 4, 16):
        sim.add_agent(f"cpus:{cpus};mem:1024")
    sim.run(3)
    actors = sim.actors()
    hosts = []
    for _ in range(6):
        member = actors.spawn(Ledger, group="ring", shared=shared, mem=32)
        member.ask(Ledger.read).result()
        hosts.append(actors.agent_of(member))

    assert sorted(hosts) == ["agent0", "agent0", "agent1", "agent1", "agent2", "agent2"]


def test_an_actor_starts_behind_more_kinds_than_are_declared_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervisor, "MAX_KINDS", 4)
    sim = cluster(agents=1)
    actors = sim.actors()
    for cpus in range(100, 109):
        actors.spawn(Ledger, cpus=cpus)
    small = actors.spawn(Ledger)
    sim.run(30)

    assert actors.info(small).state == "running"


def test_shared_actors_use_one_process_and_crash_alone() -> None:
    sim = cluster(agents=1)
    actors = sim.actors()
    one, other = actors.spawn_group(Ledger, 2, shared=True)
    process = actors.worker_of(other)

    crash(one)

    assert one.ask(Ledger.forward, other, 1).result() == 1
    assert actors.worker_of(one) is actors.worker_of(other) is process
    actors.close()
    sim.settle()


@pytest.mark.slow
def test_a_blocked_actor_can_be_stopped() -> None:
    sim = cluster()
    actors = sim.actors()
    ledger = actors.spawn(Ledger)
    actors.worker_of(ledger).hang()

    actors.stop(ledger)

    assert sim.is_idle()


def test_the_limits_of_state_fail_one_actor_and_not_its_namespace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state, "MAX_STATE_BYTES", 45_000)
    monkeypatch.setattr(directory, "MAX_NAMESPACE_BYTES", 90_000)
    actors = cluster().actors()
    first, second, third = actors.spawn_group(Ledger, 3)
    for ledger in (first, second):
        ledger.ask(Ledger.put, "a", 40_000).result()

    with pytest.raises(ActorCrashed, match="at most 45000 are allowed"):
        first.ask(Ledger.put, "b", 10_000).result()
    with pytest.raises(OutcomeUnknown, match="the namespace holds"):
        third.ask(Ledger.put, "a", 10_000).result()

    first.ask(Ledger.put, "a", 0).result()
    third.ask(Ledger.put, "a", 40_000).result()
    assert [one.restarts for one in actors.actors()] == [1, 0, 1]


def test_the_actors_that_ended_last_are_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(directory, "MAX_REMEMBERED", 2)
    actors = cluster().actors()
    group = actors.spawn_group(Ledger, 3, name="g", shared=True)

    for index in (2, 1, 0):
        actors.stop(group[index])

    assert [one.name for one in actors.actors()] == ["g-0", "g-1"]


def test_actors_share_a_worker_on_reserved_resources() -> None:
    sim = cluster(agents=1, resources="cpus(eng):4;mem(eng):1024")
    actors = sim.actors(role="eng")
    one = actors.spawn(Ledger, shared=True)
    process = actors.worker_of(one)

    assert actors.worker_of(actors.spawn(Ledger, shared=True)) is process


def test_the_audit_log_omits_only_an_owners_lookups() -> None:
    sim = cluster()
    actors = sim.actors(principal="ada")
    actors.stop(actors.spawn(Ledger))
    (job,) = sim.leader.cluster.frameworks

    asked = sim.clients.ask(lambda operation_id: Instruct(operation_id, job, b'{"do":"locate"}'))
    sim.until(lambda: sim.clients.answer(asked) is not None)

    lines = sim.leader.cluster.audit.lines(None, ())
    requests = {(line.principal, line.order.split()[0]) for line in lines if line.order.split()[0] != "SubmitJob"}
    assert requests == {("ada", "Spawn"), ("ada", "Stop"), ("cluster", "Locate")}


def test_masters_that_are_shutting_down_fail_neither_a_request_nor_a_scheduler(monkeypatch: pytest.MonkeyPatch) -> None:
    """Once a master's actor has ended, its process answers for it, and names no operation."""

    def answer_for_it(_: Replies, ctx: Context, to: Address, about: Message, *_rest: object) -> None:
        ctx.send(to, Refused("unknown-actor", "there is no actor 'master'", about=type(about).__name__))

    errors: list[str] = []
    monkeypatch.setattr(Framework, "on_error", lambda _, reason, _text: errors.append(reason))
    sim = cluster(masters=3)
    sim.add_framework(Framework)
    actors = sim.actors()
    one = actors.spawn(Ledger)
    monkeypatch.setattr(Replies, "refuse", answer_for_it)

    for master in sorted(sim.masters, key=lambda master: master.leads)[1:]:  # only a follower remains
        master.crash()
        sim.world.schedule.at(sim.world.now_us + 3_000_000, master.start)
    actors.stop(one)
    sim.run(5)

    assert errors == []


def test_a_time_limit_counts_across_restarts_and_ends_the_actor_for_good() -> None:
    sim = cluster(agents=1)
    actors = sim.actors()
    limited = actors.spawn(Ledger, time_limit="1m", restart="permanent")
    sim.run(40)
    crash(limited)
    sim.run(15)
    assert actors.info(limited).state == "running"

    sim.run(15)

    assert actors.info(limited).state == "failed"
    assert "time limit of 60 s" in actors.info(limited).reason


def test_a_shared_actor_joins_no_worker_of_an_earlier_release(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = cluster(agents=1)
    actors = sim.actors()
    pair = [actors.spawn(Ledger, shared=True) for _ in range(2)]
    for actor in pair:
        actor.ask(Ledger.read).result()

    # The master refuses a task whose executor differs from the running one in anything.
    monkeypatch.setattr(supervisor, "SHUTDOWN_GRACE_MS", 1_234)
    for module in (supervisor, directory):
        monkeypatch.setattr(module, "__version__", "99")
    crash(pair[0])

    assert pair[0].ask(Ledger.read).result() == []


def test_actors_start_while_shared_ones_have_workers_on_many_hosts() -> None:
    sim = cluster(agents=14)
    actors = sim.actors()
    sim.run(3)
    actors.spawn_group(Ledger, 14, name="g", shared=True)
    sim.run(5)

    late = [actors.spawn(Ledger, shared=True), actors.spawn(Ledger)]
    sim.run(5)

    assert [actors.info(actor).state for actor in late] == ["running", "running"]
