"""Money is safe with a provider that is slow, fails and lists late, and with leaders that die."""

import random
from collections.abc import Callable
from itertools import pairwise

import pytest
from msgspec.structs import replace

from mesos_actor.features.pools.lifecycle import BUSY_LIST_US, CALM_LIST_US, Lifecycle
from mesos_actor.features.pools.names import make_name
from mesos_actor.features.pools.spec import read_pool
from mesos_actor.protocol.messages.hosts import PoolHost, PoolState, ProviderAnswer
from mesos_actor.protocol.messages.registry import PoolRecord
from mesos_actor.simulation.cluster.cloud import Instance, Weather
from mesos_actor.testing import InvariantViolation, SimCluster
from tests.features.jobs.job_cluster import rows
from tests.features.pools.pool_cluster import FILE, batch, has_finished, problems, restart_leader, wait_text, with_pool


def add_instance(sim: SimCluster, cluster_id: str) -> str:
    name = make_name(cluster_id, "spot", 0, 7)
    sim.cloud.running[name] = Instance(name, cluster_id, read_pool(FILE), 0)
    return name


def bad_day(seed: int, masters: int = 1) -> None:
    sim = with_pool(masters=masters, seed=seed, list_delay="20s")
    rng = random.Random(seed)
    foreign = add_instance(sim, "another cluster")
    jobs = [batch(sim, 12, retries=50), batch(sim, 3, gang=True, retries=50)]
    calm = Weather(boot_s=10, can_list=seed % 4 != 3, has_ids=seed % 4 == 2)
    sim.cloud.weather = replace(
        calm, max_call_s=6, max_list_delay_s=20, refused_share=0.15, unanswered_share=0.4, dead_share=0.3
    )
    for _ in range(20):
        sim.run(rng.uniform(0, 15))
        own = sorted(sim.cloud.running.keys() - {foreign})
        if rng.random() < 0.2:
            restart_leader(sim)
        elif own and rng.random() < 0.15:
            sim.cloud.end(rng.choice(own))

    sim.cloud.weather = calm
    sim.until(lambda: len(sim.cloud.running) <= 1 and all(has_finished(sim, job) for job in jobs), within_s=600)
    sim.run(40)
    assert list(sim.cloud.running) == [foreign]
    assert not rows(sim, "pools/list")[0]["hosts"]
    assert not sim.leader.cluster.keys.invitations
    sim.check()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, 3])
def test_all_work_ends_and_no_instance_is_left_after_a_bad_day(seed: int) -> None:
    bad_day(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(4, 12))
def test_bad_days_of_three_masters(seed: int) -> None:
    bad_day(seed, masters=3)


def count_without_stopping_hosts(life: Lifecycle, state: PoolState, _now_us: int) -> int:
    return life.pool.max_hosts - sum(host.phase != "stopping" for host in state.hosts)


def believe_the_first_list(life: Lifecycle, host: PoolHost) -> bool:
    return not life.may_exist(host)


def believe_any_termination(life: Lifecycle, host: PoolHost) -> bool:
    return ("terminate", host.name) in life.answers


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "bug", "violation"),
    [
        ("count_startable", count_without_stopping_hosts, "more than the pool's max"),
        ("has_ended", believe_the_first_list, "is forgotten"),
        ("has_ended", believe_any_termination, "is forgotten"),
        ("is_own", lambda _life, name: name.startswith("spot-"), "of another cluster"),
    ],
)
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, method: str, bug: Callable[..., object], violation: str
) -> None:
    def search() -> None:
        for seed in range(10):
            bad_day(seed)

    monkeypatch.setattr(Lifecycle, method, bug)
    with pytest.raises(InvariantViolation, match=f"pools-are-safe: .*{violation}"):
        search()


@pytest.mark.parametrize("dead_share", [0, 1])
def test_a_leader_that_dies_before_the_answer_forgets_no_instance(dead_share: int) -> None:
    sim = with_pool()
    sim.cloud.weather = Weather(boot_s=10, dead_share=dead_share, can_list=False)
    job = batch(sim, 1)
    sim.until(lambda: bool(sim.cloud.running))
    restart_leader(sim)
    sim.cloud.weather.dead_share = 0
    sim.until(lambda: has_finished(sim, job) and not sim.cloud.running, within_s=120)
    assert len(sim.cloud.instances) == 1 + dead_share


@pytest.mark.slow
def test_hosts_that_do_not_join_are_terminated_and_tried_ever_more_rarely() -> None:
    sim = with_pool()
    sim.cloud.weather.dead_share = 1
    batch(sim, 6)
    sim.run(150)
    restart_leader(sim)
    sim.run(100)

    probes = sim.cloud.instances[6:]
    assert [round((later.since_us - first.since_us) / 10e6) for first, later in pairwise(probes)] == [5, 7]
    assert not sim.cloud.running
    assert "did not join within 30s" in problems(sim)["pool-launch"]


@pytest.mark.parametrize("dead_share", [0, 1])
@pytest.mark.parametrize("outage_s", [29, 35, 200])
def test_a_host_that_had_no_leader_to_join_gets_time_from_the_next(outage_s: int, dead_share: int) -> None:
    sim = with_pool()
    sim.cloud.weather = Weather(boot_s=10, dead_share=dead_share)
    batch(sim, 1)
    sim.until(lambda: bool(sim.cloud.running))
    (name,) = sim.cloud.running
    sim.master.crash()
    sim.run(outage_s)
    sim.master.start()
    sim.until(lambda: sim.leading() is not None)

    sim.run(8)
    assert name in sim.cloud.running
    sim.run(4)
    assert ("pool-launch" in problems(sim)) == bool(dead_share)
    assert (name in sim.cloud.running) != bool(dead_share)


def test_a_new_leader_waits_ten_seconds_for_a_missing_agent_before_it_starts_a_host() -> None:
    sim = with_pool(1)
    sim.agents[0].host.crash()
    restart_leader(sim)
    sim.until(lambda: sim.leading() is not None)
    batch(sim, 1)

    sim.run(7)
    assert not sim.cloud.instances
    sim.until(lambda: bool(sim.cloud.running), within_s=5)


def test_a_host_that_never_joins_counts_as_paid_for() -> None:
    sim = with_pool()
    sim.cloud.weather.dead_share = 1
    batch(sim, 1)
    sim.run(20)

    assert rows(sim, "pools/list")[0]["host_hours"] * 3_600 == pytest.approx(20, abs=3)


@pytest.mark.parametrize(("error", "pause_us"), [("", CALM_LIST_US), ("Request limit exceeded", BUSY_LIST_US)])
def test_lists_go_one_at_a_time_and_sooner_after_a_failure(error: str, pause_us: int) -> None:
    life = Lifecycle("cluster", PoolRecord("spot", read_pool(FILE)))
    (call,) = life.begin_due_calls(1)
    assert not life.begin_due_calls(2)

    life.end_call(ProviderAnswer(pool="spot", action="list", host="", asked_us=call.asked_us, error=error), 3)
    assert not life.begin_due_calls(2 + pause_us)
    assert [call.action for call in life.begin_due_calls(3 + pause_us)] == ["list"]


def test_an_own_instance_without_a_record_is_terminated() -> None:
    sim = with_pool()
    add_instance(sim, sim.leader.led.facts.cluster_id)
    sim.until(lambda: not sim.cloud.running, within_s=100)


def test_a_gang_keeps_none_of_its_hosts_if_one_is_refused() -> None:
    sim = with_pool()
    sim.cloud.weather.capacity = 2
    batch(sim, 6, gang=True)
    sim.run(8)
    assert len(sim.cloud.instances) == 2
    assert sim.cloud.running == {}


@pytest.mark.parametrize(
    ("weather", "kind", "words"),
    [
        (Weather(capacity=0), "pool-launch", "Insufficient capacity"),
        (Weather(refused_share=1), "pool-list", "Request limit exceeded"),
    ],
)
def test_a_failure_is_a_problem_in_the_providers_words_until_it_is_over(
    weather: Weather, kind: str, words: str
) -> None:
    sim = with_pool()
    sim.cloud.weather = weather
    job = batch(sim, 1)
    sim.run(6)
    assert problems(sim) == {kind: words}
    assert words in wait_text(sim, job)
    assert rows(sim, "pools/list")[0]["host_hours"] == 0

    sim.cloud.weather = Weather(boot_s=1)
    sim.until(lambda: has_finished(sim, job))
    assert not problems(sim)

    sim.cloud.weather.refused_share = 1
    sim.run(20)
    assert "Request limit exceeded" in problems(sim)["pool-terminate"]
