"""Which work starts hosts, and when they leave, in a simulated cluster."""

from collections import Counter
from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.framework import Framework
from mesos_actor.features.history.shell.port import Retention
from mesos_actor.features.pools import autoscaler
from mesos_actor.features.pools.spec import read_pool
from mesos_actor.protocol.ids import FrameworkId, Role
from mesos_actor.protocol.messages.clients import Needs
from mesos_actor.protocol.messages.hosts import ApplyPool, RemovePool
from mesos_actor.protocol.messages.quotas import Quota, TimeLimit, UpdateQuotas, UpdateTimeLimit
from mesos_actor.protocol.messages.values import Demand, Offer
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import ask, data_of, instruct, rows, submit
from tests.features.pools.pool_cluster import FILE, apply, batch, has_finished, new_id, problems, wait_text, with_pool


def test_a_batch_goes_from_no_host_to_three_and_back() -> None:
    sim = with_pool()
    job = batch(sim, 5)
    sim.until(lambda: len(sim.cloud.running) == 3, within_s=5)
    assert wait_text(sim, job).startswith("a host is starting")
    assert [invitation.uses for invitation in sim.leader.cluster.keys.invitations.values()] == [1, 1, 1]
    assert not problems(sim)

    sim.until(lambda: has_finished(sim, job))
    sim.run(9)
    assert len(sim.cloud.running) == 3
    sim.run(11)
    assert len(sim.cloud.instances) == 3
    assert sim.cloud.running == {}

    (row,) = rows(sim, "pools/list")
    paid_us = sum((instance.ended_us or 0) - instance.since_us for instance in sim.cloud.instances)
    assert 1 <= row["host_hours"] * 3_600e6 / paid_us < 1.1
    assert not (row["hosts"] or problems(sim) or sim.leader.cluster.keys.invitations)
    sim.check()


@pytest.mark.parametrize(
    ("lasting", "instances", "group", "hosts"),
    [
        (1, 2, {}, 0),
        (1, 3, {}, 1),
        (0, 100, {}, 3),
        (0, 2, {"mem": 600}, 2),
        (0, 2, {"exclusive": True}, 2),
        (0, 2, {"constraints": ["hostname:UNIQUE"]}, 2),
        (0, 1, {"constraints": ["pool==spot", "zone==a"]}, 1),
        (0, 6, {"gang": True}, 3),
        (1, 7, {"gang": True}, 3),
        (0, 7, {"gang": True}, 0),
        (0, 1, {"cpus": 3}, 0),
        (0, 1, {"gpus": 1}, 0),
        (0, 1, {"constraints": ["zone==b"]}, 0),
        (0, 1, {"time_limit": "2h"}, 0),
        (0, 1, {"time_limit": "10m"}, 1),
    ],
)
def test_only_the_hosts_that_work_needs_are_started(lasting: int, instances: int, group: Any, hosts: int) -> None:
    sim = with_pool(lasting, attributes="zone:a", lifetime="1h")
    batch(sim, instances, run_s=100, **group)
    sim.run(25)
    assert len(sim.cloud.instances) == hosts
    assert all(instance.agent and instance.agent.running() for instance in sim.cloud.instances)


def test_quotas_and_time_limits_start_nothing_that_they_would_not_let_run() -> None:
    sim = with_pool()
    data_of(ask(sim, UpdateQuotas(new_id(sim), (Quota(Role("lab"), limits={"cpus": 3_000}),)), "cluster"))
    data_of(ask(sim, UpdateTimeLimit(new_id(sim), TimeLimit("partition", "main", max_ms=200_000)), "cluster"))
    batch(sim, 1, cpus=3)  # it fits no host, and so must not use up the quota
    batch(sim, 4, gang=True)
    batch(sim, 4, job={"role": "other"}, time_limit="1h")
    batch(sim, 40, run_s=100)
    sim.run(25)
    assert len(sim.cloud.instances) == 2


def test_pools_fill_by_priority_and_gpus_are_not_rented_for_their_cpus() -> None:
    sim = with_pool(max=1)
    apply(sim, name="first", priority=1, max=1, resources="cpus:4;mem:1024")
    apply(sim, name="gpu", resources="cpus:2;mem:1024;gpus:1")
    sim.cloud.weather.boot_s = 25
    for instances, gpus, expected in ((1, 0, "first"), (20, 0, "first spot"), (1, 1, "first spot gpu")):
        batch(sim, instances, gpus=gpus)
        sim.run(5)
        assert [instance.pool.name for instance in sim.cloud.instances] == expected.split()


@pytest.mark.slow
def test_a_service_on_every_host_takes_capacity_and_keeps_no_host() -> None:
    sim = with_pool()
    submit(sim, "service", {"name": "logs", "command": ["sleep", "9999"], "cpus": 1, "every_host": True})
    sim.run(10)
    assert not sim.cloud.instances

    job = batch(sim, 2)
    sim.until(lambda: len(sim.cloud.running) == 2, within_s=5)
    sim.until(lambda: has_finished(sim, job) and not sim.cloud.running, within_s=90)
    assert len(sim.cloud.instances) == 2


@pytest.mark.parametrize(
    ("group", "hosts"),
    [({"gpus": 1}, 2), ({"gpus": 1, "cpus": 2}, 0), ({"gpus": 1, "exclusive": True}, 2), ({"exclusive": True}, 2)],
)
def test_no_host_is_rented_for_capacity_that_a_service_on_every_host_will_take(group: Any, hosts: int) -> None:
    sim = with_pool()
    apply(sim, name="gpu", resources="cpus:2;mem:1024;gpus:2")
    submit(sim, "service", {"name": "logs", "command": ["sleep", "9999"], "cpus": 1, "every_host": True})
    sim.run(3)

    job = batch(sim, 2, **group)
    sim.run(5)
    started = len(sim.cloud.instances)
    sim.run(15)

    assert started == len(sim.leader.cluster.frameworks[job].tasks) == hosts


def test_an_exclusive_job_runs_beside_a_service_on_every_host_and_then_lets_the_host_go() -> None:
    sim = with_pool()
    submit(sim, "service", {"name": "logs", "command": ["sleep", "9999"], "cpus": 1, "every_host": True})
    job = batch(sim, 1, run_s=1)
    sim.until(lambda: has_finished(sim, job))

    job = batch(sim, 1, run_s=1, exclusive=True)
    sim.until(lambda: has_finished(sim, job), within_s=5)
    sim.until(lambda: not sim.cloud.running, within_s=30)


@pytest.mark.parametrize(
    "keys",
    [{"ports": {"http": 80}}, {"constraints": ["hostname:UNIQUE"]}, {"constraints": ["agent:MAX_PER:1"]}],
    ids=str,
)
def test_instances_that_cannot_share_a_host_get_one_each_at_once(keys: dict[str, Any]) -> None:
    sim = with_pool()
    submit(sim, "service", {"name": "web", "command": ["sleep", "9999"], "cpus": 0.1, "instances": 3, **keys})
    sim.run(5)

    assert len(sim.cloud.instances) == 3


@pytest.mark.slow
def test_tasks_between_two_passes_keep_a_host() -> None:
    sim = with_pool()
    for _ in range(8):
        batch(sim, 1, run_s=0, cpus=0.1)
        sim.run(6)
    assert len(sim.cloud.instances) == len(sim.cloud.running) == 1


def test_min_a_lower_max_and_removal_kill_no_task() -> None:
    sim = with_pool(min=3)
    sim.run(30)
    assert Counter(host["state"] for host in rows(sim, "pools/list")[0]["hosts"]) == {"idle": 3}
    elsewhere = replace(read_pool(FILE), provider="other")
    assert "could not end any more" in str(ask(sim, ApplyPool(new_id(sim), elsewhere), "cluster"))

    job = batch(sim, 1, run_s=30)
    sim.run(3)
    apply(sim, min=1, max=1, idle_time="1h")
    sim.run(10)
    assert [host["state"] for host in rows(sim, "pools/list")[0]["hosts"]] == ["running"]

    data_of(ask(sim, RemovePool(new_id(sim), "spot"), "cluster"))
    sim.run(30)
    assert has_finished(sim, job)
    assert len(sim.cloud.instances) == 3
    assert sim.cloud.running == {}
    assert rows(sim, "pools/list") == []


class Choosy(Framework):
    def on_registered(self, framework_id: FrameworkId) -> None:
        self.request_demand([Demand(Role("*"), Resources.of(cpus=1, mem=64), 1)])

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.decline(offer)


@pytest.mark.slow
def test_a_job_that_turns_its_host_down_gets_no_other() -> None:
    sim = with_pool()
    choosy = sim.add_framework(Choosy)
    sim.run(200)
    assert len(sim.cloud.instances) == 1
    assert sim.cloud.running == {}
    assert "unused" in wait_text(sim, choosy.framework_id)

    apply(sim)
    sim.until(lambda: bool(sim.cloud.running), within_s=5)


def test_a_submission_is_compared_with_the_hosts_that_could_start() -> None:
    sim = with_pool()

    def obstacle(cpus: int, together: int) -> str:
        needs = Needs(Role("*"), Resources.of(cpus=cpus), together=together)
        return "".join(row["text"] for row in rows(sim, "fit", **needs.match()))

    assert obstacle(2, 3) == ""
    assert "can hold 3 at once" in obstacle(2, 4)
    assert "the largest has 2 cpus" in obstacle(3, 1)


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_pool_that_may_start_nothing_promises_no_host(is_removed: bool) -> None:
    sim = with_pool(1, resources="cpus:8;mem:1024", min=1)
    sim.until(lambda: bool(sim.cloud.running))  # a removed pool stays until its last host has ended
    if is_removed:
        data_of(ask(sim, RemovePool(new_id(sim), "spot"), "cluster"))
    else:
        apply(sim, resources="cpus:8;mem:1024", max=0)

    needs = Needs(Role("*"), Resources.of(cpus=8))
    assert "the largest has 2 cpus" in str(rows(sim, "fit", **needs.match()))


def test_only_operators_define_pools_and_read_their_commands() -> None:
    sim = with_pool()
    for request in (ApplyPool(new_id(sim), read_pool(FILE)), RemovePool(new_id(sim), "spot")):
        assert "unauthorized" in str(ask(sim, request, "mallory"))
    assert "file" not in rows(sim, "pools/list", "mallory")[0]
    assert "terminate" in rows(sim, "pools/list", "cluster")[0]["file"]


def test_a_late_repeat_of_a_request_changes_nothing() -> None:
    sim = with_pool()
    requests = (ApplyPool(new_id(sim), read_pool(FILE)), RemovePool(new_id(sim), "spot"))
    for request in requests:
        data_of(ask(sim, request, "cluster"))
    apply(sim, max=1)
    for request in requests:
        data_of(ask(sim, request, "cluster"))
        assert [row["max"] for row in rows(sim, "pools/list")] == [1]


@pytest.mark.slow
def test_status_says_that_a_pool_pays_for_a_host_whose_results_do_not_fit() -> None:
    sim = with_pool()
    store: Any = sim.masters[0].host.port("results")
    store.retention = Retention(store.retention.max_age_us, 1)
    job = batch(sim, 1, command=["echo", "a result"])
    sim.run(60)
    assert "pool-held" in problems(sim)
    assert has_finished(sim, job) and len(sim.cloud.running) == 1

    store.retention = Retention(store.retention.max_age_us, 1 << 20)
    sim.until(lambda: not sim.cloud.running, within_s=100)
    assert "pool-held" not in problems(sim)


def test_an_idle_host_stays_for_a_gang_that_waits_for_the_others() -> None:
    sim = with_pool(max=2)
    batch(sim, 1, run_s=100, cpus=2)
    batch(sim, 1, run_s=10, cpus=2)
    sim.run(16)
    jobs = [batch(sim, 4, gang=True), batch(sim, 6)]
    sim.until(lambda: all(has_finished(sim, job) for job in jobs), within_s=170)
    assert len(sim.cloud.instances) == 2


@pytest.mark.parametrize("is_removed", [False, True])
def test_no_service_keeps_a_surplus_host_beyond_the_deadline(monkeypatch: pytest.MonkeyPatch, is_removed: bool) -> None:
    monkeypatch.setattr(autoscaler, "DRAIN", replace(autoscaler.DRAIN, deadline_ms=20_000))
    sim = with_pool()
    submit(sim, "service", {"name": "web", "command": ["sleep", "9999"], "cpus": 2, "instances": 2, "min_instances": 2})
    sim.run(20)
    if is_removed:
        data_of(ask(sim, RemovePool(new_id(sim), "spot"), "cluster"))
    else:
        apply(sim, max=1)

    sim.run(15)
    assert len(sim.cloud.running) == 2
    sim.run(20)
    assert len(sim.cloud.running) == (0 if is_removed else 1)


@pytest.mark.parametrize("min_hosts", [0, 1])
def test_a_default_limit_beyond_the_lifetime_neither_starts_nor_uses_a_host(min_hosts: int) -> None:
    sim = with_pool(lifetime="1h", min=min_hosts)
    data_of(ask(sim, UpdateTimeLimit(new_id(sim), TimeLimit("partition", "main", max_ms=7_200_000)), "cluster"))
    job = batch(sim, 1)
    sim.run(20)
    assert len(sim.cloud.instances) == min_hosts
    assert rows(sim, "tasks") == []
    assert "time limit" in wait_text(sim, job)

    short = batch(sim, 1, run_s=1, time_limit="10m")
    sim.until(lambda: has_finished(sim, short), within_s=30)


def test_a_forgotten_pool_ends_no_host_until_it_is_defined_again() -> None:
    sim = cluster(0, invariants=False)  # they allow no instance to be forgotten
    sim.cloud.weather.boot_s = 1
    sim.run(5)
    apply(sim, min=2)
    sim.run(10)
    data_of(ask(sim, RemovePool(new_id(sim), "spot", forget=True), "cluster"))
    sim.run(30)
    assert len(sim.cloud.running) == 2
    assert rows(sim, "pools/list") == []

    apply(sim)
    sim.until(lambda: not sim.cloud.running, within_s=30)


@pytest.mark.parametrize("hosts", [1, 2])
def test_hosts_that_stay_for_a_held_jobs_checkpoint_serve_the_job_again_and_then_leave(hosts: int) -> None:
    sim = with_pool(max=hosts)
    job = batch(sim, hosts, run_s=40, cpus=2, gang=hosts > 1, checkpoint="out")
    sim.until(lambda: len(sim.ledger()) == hosts)
    instruct(sim, job, "update", hold=True)
    instruct(sim, job, "requeue", tasks=["t.0"])
    sim.run(120)
    assert any("checkpoint of t." in text for text in problems(sim).values())

    instruct(sim, job, "update", hold=False)

    sim.until(lambda: has_finished(sim, job), within_s=200)
    assert len(sim.ledger()[-1].inherited) == hosts
    sim.until(lambda: not sim.cloud.running, within_s=100)
