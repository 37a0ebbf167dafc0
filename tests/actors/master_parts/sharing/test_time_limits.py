"""The operator's time limits in a simulated cluster, against clients that do not ask first."""

from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.framework import command_task
from mesos_actor.actors.master_parts.scheduling import matching
from mesos_actor.actors.master_parts.state import time_limits
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.ids import FrameworkId, OperationId, Role
from mesos_actor.protocol.messages.clients import Query, QueryResult, TimeRequest
from mesos_actor.protocol.messages.quotas import TimeLimit, UpdateTimeLimit
from mesos_actor.protocol.messages.values import Offer, Status
from mesos_actor.protocol.task_state import Reason, TaskState
from mesos_actor.testing import Run, SimCluster, cluster
from tests.features.commands.command_bench import FAILED, FINISHED, Bench
from tests.features.jobs.job_cluster import answer_to, ask, data_of, instruct, rows, submit


def role(name: str, default_s: int = 0, max_s: int = 0) -> TimeLimit:
    return TimeLimit("role", name, default_s * 1_000, max_s * 1_000)


def partition(name: str, default_s: int = 0, max_s: int = 0) -> TimeLimit:
    return TimeLimit("partition", name, default_s * 1_000, max_s * 1_000)


def request(sim: SimCluster, *limits: TimeLimit) -> None:
    for limit in limits:
        data_of(ask(sim, UpdateTimeLimit(OperationId(f"limit-{sim.world.events}"), limit), "cluster"))


def partitioned(*limits: TimeLimit, masters: int = 1) -> SimCluster:
    """agent0 is in `main`, agent1 in `debug`, and agent2, the only one with a GPU, in `debug` and `gpu`."""
    sim = cluster(1, resources="cpus:1;mem:1024;ports:[1-9]", masters=masters)
    sim.add_agent("cpus:1;mem:1024;ports:[1-9]", {"partition": "debug"})
    sim.add_agent("cpus:1;mem:1024;ports:[1-9];gpus:1", {"partition": "debug,gpu"})
    sim.run(5)
    request(sim, *limits)
    return sim


def batch(*groups: dict[str, Any]) -> dict[str, Any]:
    tasks = [{"name": f"g{at}", "command": ["sleep", "9999"], "cpus": 1} | group for at, group in enumerate(groups)]
    return {"name": "b", "role": "lab/x", "task": tasks}


def limits_by_host(sim: SimCluster, job: FrameworkId) -> dict[int, int]:
    """The number of each host that runs a task of the job -> that task's limit in seconds."""
    sim.run(3)
    runs = ((at, run) for at, agent in enumerate(sim.agents) for run in agent.actor.workload.runs())
    return {at: run.task.max_completion_ms // 1_000 for at, run in runs if run.framework_id == job}


SHORT = (partition("debug", 30, 60), partition("gpu", max_s=600))


@pytest.mark.parametrize(
    ("limits", "group", "expected"),
    [
        ((role("other", 5, 9),), {}, {0: 0, 1: 0, 2: 0}),
        ((role("lab", max_s=90),), {}, {0: 90, 1: 90, 2: 90}),
        ((role("lab", 20), role("lab/x", 40), *SHORT), {}, {0: 40, 1: 40, 2: 40}),
        ((role("lab", max_s=20), role("lab/x", 40)), {}, {0: 20, 1: 20, 2: 20}),
        (SHORT, {}, {0: 0}),
        (SHORT, {"time_limit": 60}, {0: 60, 1: 60, 2: 60}),
        (SHORT, {"time_limit": 61}, {0: 61, 2: 61}),
        (SHORT, {"gpus": 1}, {2: 30}),
        (SHORT, {"gang": True}, {0: 30, 1: 30, 2: 30}),
        ((partition("main", 100), *SHORT), {}, {0: 100, 2: 100}),
        ((partition("main", 100), *SHORT), {"exclusive": True}, {0: 100, 2: 100}),
        ((partition("main", max_s=10),), {"time_limit": 11}, {1: 11, 2: 11}),
    ],
)
def test_tasks_get_their_limits_and_run_only_where_those_are_allowed(
    limits: Sequence[TimeLimit], group: dict[str, Any], expected: dict[int, int]
) -> None:
    sim = partitioned(*limits)

    job = submit(sim, "batch", batch({"instances": 3} | group))

    assert limits_by_host(sim, job) == expected


@pytest.mark.parametrize("long_s", [0, 700])
def test_an_offer_for_short_tasks_is_not_used_for_long_ones(long_s: int) -> None:
    sim = partitioned(*SHORT)

    job = submit(sim, "batch", batch({"instances": 3, "time_limit": long_s}, {"instances": 2, "time_limit": 50}))

    assert limits_by_host(sim, job) == {0: long_s, 1: 50, 2: 50}


@pytest.mark.parametrize(
    ("group", "text"),
    [
        ({"time_limit": "3h"}, "3h is above the maximum of 2h for the role 'lab'"),
        ({"time_limit": "1h", "gpus": 1}, "10m for the partition 'gpu'"),
        ({"time_limit": "2m", "constraints": ["hostname==agent1"]}, "1m for the partition 'debug'"),
        ({"time_limit": "2m", "gang": True, "instances": 3}, "1m for the partition 'debug'"),
    ],
)
def test_a_job_that_is_too_long_is_told_the_maximum_and_waits_for_an_update(group: dict[str, Any], text: str) -> None:
    sim = partitioned(role("lab", max_s=7_200), *SHORT)
    request = batch_spec(batch(group)).task[0].time_request("lab/x")
    assert text in rows(sim, TimeRequest.QUERY, **request.match())[0]["refusal"]

    job = submit(sim, "batch", batch(group))
    assert limits_by_host(sim, job) == {}
    assert text in rows(sim, "why", framework_id=job)[0]["text"]

    instruct(sim, job, "update", time_limit=50)
    assert set(limits_by_host(sim, job).values()) == {50}


@pytest.mark.slow
def test_waiting_jobs_follow_new_limits_and_hosts_also_after_a_failover() -> None:
    sim = partitioned(partition("big", max_s=80), role("lab", max_s=100), masters=3)
    wide = submit(sim, "batch", batch({"cpus": 2}))
    long = submit(sim, "batch", batch({"gpus": 1, "time_limit": 200}))
    sim.run(5)
    next(master for master in sim.masters if master.leads).crash()
    sim.run(10)

    state = sim.leader.cluster.scheduling.state
    wanted = state.frameworks[wide].jobs[Role("lab/x")].pending
    assert wanted is not None and wanted.demands[0].time_limit_ms == 100_000
    assert limits_by_host(sim, long) == {}

    request(sim, role("lab"))
    sim.add_agent("cpus:2;mem:1024", {"partition": "big"})
    assert limits_by_host(sim, long) == {2: 200}
    assert limits_by_host(sim, wide) == {3: 80}


class Evader(BuiltInFramework):
    """Calls itself a service, launches one task, and changes its limit once it runs."""

    def __init__(self, first_ms: int, later_ms: int) -> None:
        self.labels = {"mesos-actor/kind": "service"}
        self.first_ms = first_ms
        self.later_ms = later_ms
        self.updates: list[Status] = []

    def on_offers(self, offers: Sequence[Offer]) -> None:
        self.suppress()
        task = command_task("t", "sleep 9999", offers[0].resources)
        self.accept(offers[0], [replace(task, max_completion_ms=self.first_ms)])

    def on_update(self, status: Status) -> None:
        self.updates.append(status)
        if status.state is TaskState.RUNNING:
            self.set_time_limits({status.task_id: self.later_ms})


@pytest.mark.parametrize("limit", [role("*", max_s=10), partition("main", max_s=10)])
@pytest.mark.parametrize(("first_ms", "later_ms"), [(0, 0), (5_000, 0), (5_000, -1), (5_000, 99_000), (10_001, 0)])
def test_a_framework_cannot_outlast_the_maximum(limit: TimeLimit, first_ms: int, later_ms: int) -> None:
    sim = cluster(1)
    request(sim, limit)

    evader = sim.spawn(Evader(first_ms, later_ms))
    sim.run(12)

    assert evader.updates[-1].reason is (
        Reason.TASK_INVALID if first_ms > 10_000 else Reason.MAX_COMPLETION_TIME_REACHED
    )


def test_a_grace_period_cannot_outlast_the_maximum() -> None:
    sim = cluster(1, runs=lambda _launch: Run(duration_us=None, ignores_term=True))
    request(sim, role("*", max_s=10))
    task = {"name": "t", "command": ["stay"], "time_limit": 2, "kill_grace": "30d"}
    submit(sim, "batch", {"name": "b", "task": [task]})

    sim.run(38)
    assert sim.in_use()
    sim.run(4)
    assert not sim.in_use()


def test_neither_a_service_nor_a_sidecar_ends_by_the_default() -> None:
    sim = partitioned(role("lab", 5, 100))
    service = submit(sim, "service", {"name": "s", "role": "lab", "command": ["sleep", "9999"]})
    sidecar = {"name": "side", "command": ["sleep", "9999"], "cpus": 0.1}
    job = submit(sim, "batch", batch({"cpus": 0.5, "time_limit": 50, "sidecar": [sidecar]}))

    sim.run(20)

    assert list(limits_by_host(sim, service).values()) == [0]
    assert len(sim.leader.cluster.frameworks[job].tasks) == 2


def test_commands_get_the_default_and_fail_at_once_above_the_maximum() -> None:
    bench = Bench(1)
    request(bench.sim, role("*", 5, 10))

    too_long = [bench.submit("true", time_limit=11) for _ in range(2)]
    unlimited = bench.submit("sleep", "7")

    for run in too_long:
        result = bench.result(run, within_s=1)
        assert result.state is FAILED and "maximum of 10s" in result.message
    assert bench.result(unlimited).reason is Reason.MAX_COMPLETION_TIME_REACHED


@pytest.mark.parametrize(
    ("principal", "limit"),
    [("ann", role("lab", 1))]
    + [("cluster", limit) for limit in (role("lab", 9, 5), role("/", 1), role("lab", -1), partition("a,b", 1))],
)
def test_only_an_operator_sets_limits_and_only_valid_ones(principal: str, limit: TimeLimit) -> None:
    sim = cluster(0)

    answer = ask(sim, UpdateTimeLimit(OperationId("o"), limit), principal)

    assert answer.reason == ("invalid" if principal == "cluster" else "unauthorized")
    assert rows(sim, "time-limits") == []


# -- while the leader has yet to compare the hosts ---------------------------------------------------------------------


def costly(name: str) -> list[str]:
    """Constraints that all hosts meet."""
    return [f"rack!={name}{number}" for number in range(3)]


@pytest.fixture
def slow_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(matching, "WORK_PER_CHECK", 1)
    monkeypatch.setattr(matching, "MAX_UNUSED", 3)


@pytest.mark.usefixtures("slow_checks")
@pytest.mark.parametrize(("group", "expected"), [({}, {0: 0}), ({"time_limit": 61}, {0: 61, 2: 61})])
def test_a_postponed_job_gets_the_same_hosts_and_limits(group: dict[str, Any], expected: dict[int, int]) -> None:
    sim = partitioned(*SHORT)

    job = submit(sim, "batch", batch({"instances": 3, "constraints": costly("a")} | group))
    sim.run(12)

    assert limits_by_host(sim, job) == expected


@pytest.mark.usefixtures("slow_checks")
def test_postponed_jobs_do_not_undo_each_others_checks() -> None:
    sim = partitioned(*SHORT)

    jobs = [submit(sim, "batch", batch({"cpus": 0.1, "constraints": costly(name)})) for name in "abcd"]
    sim.run(15)

    assert [limits_by_host(sim, job) for job in jobs] == [{0: 0}] * 4


def test_a_job_with_more_small_demands_than_one_budget_covers_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time_limits, "MAX_COMPARED", 6)
    sim = partitioned(*SHORT)

    job = submit(sim, "batch", batch(*({"mem": 32 + number} for number in range(5))))
    sim.run(10)

    assert limits_by_host(sim, job) == {0: 0}


def test_a_postponed_job_starts_although_hosts_keep_joining(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time_limits, "MAX_COMPARED", 45)
    sim = partitioned(*SHORT)
    for _ in range(20):
        sim.add_agent("cpus:1;mem:64", {"partition": "small"})
    sim.run(3)

    job = submit(sim, "batch", batch(*({"mem": 512 + number} for number in range(8))))
    for _ in range(12):
        sim.add_agent("cpus:1;mem:64", {"partition": "small"})
        sim.run(0.8)

    assert rows(sim, "tasks", framework_id=job, state="RUNNING")


@pytest.mark.parametrize("constraints", [[], ["hostname:UNIQUE"]])
def test_a_postponed_job_that_fits_everywhere_starts_although_hosts_keep_joining(
    monkeypatch: pytest.MonkeyPatch, constraints: list[str]
) -> None:
    monkeypatch.setattr(time_limits, "MAX_COMPARED", 6)
    sim = partitioned(*SHORT)

    job = submit(sim, "batch", batch(*({"mem": 32 + number, "constraints": constraints} for number in range(8))))
    for _ in range(12):
        sim.add_agent("cpus:1;mem:64", {"partition": "debug"})
        sim.run(0.8)

    assert rows(sim, "tasks", framework_id=job, state="RUNNING")


def test_a_postponed_job_finds_a_host_that_joined_while_its_limits_were_chosen(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time_limits, "MAX_COMPARED", 3)
    sim = partitioned(*SHORT)
    sim.add_agent("cpus:1;mem:20000", {"partition": "debug"})
    sim.run(3)

    too_long_for_debug = {"mem": 2_000, "time_limit": 61}
    too_large = ({"mem": 30_000 + number} for number in range(7))  # a launch would have the job judged again anyway
    job = submit(sim, "batch", batch(too_long_for_debug, *too_large))
    sim.run(3)
    sim.add_agent("cpus:1;mem:20000")
    sim.run(20)

    assert limits_by_host(sim, job) == {4: 61}


def test_a_job_that_declares_fewer_tasks_is_not_postponed_again(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = partitioned(*SHORT)
    job = submit(sim, "batch", batch({"instances": 4, "command": ["sleep", "20"]}))
    sim.run(3)
    monkeypatch.setattr(time_limits, "MAX_COMPARED", 0)
    sim.run(65)

    assert limits_by_host(sim, job) == {0: 0}
    assert len(rows(sim, "tasks", state="FINISHED")) == 3


@pytest.mark.usefixtures("slow_checks")
def test_a_postponed_command_is_not_cut_short_by_the_default_of_another_partition() -> None:
    bench = Bench(1, resources="cpus:1;mem:1024")
    bench.running("sleep", "20", cpus=1)
    bench.sim.add_agent("cpus:1;mem:1024", {"partition": "debug"})
    bench.sim.run(3)
    request(bench.sim, *SHORT)

    run = bench.submit("sleep", "40", mem=32, constraints=costly("a"))

    assert bench.result(run, within_s=65).state is FINISHED


@pytest.mark.usefixtures("slow_checks")
def test_a_postponed_command_starts_soon_on_a_host_that_it_had_to_decline() -> None:
    bench = Bench(2)
    request(bench.sim, *SHORT)

    run = bench.submit("true", mem=32, constraints=costly("a"))

    assert bench.result(run, within_s=12).state is FINISHED


@pytest.mark.usefixtures("slow_checks")
def test_a_command_above_the_maximum_fails_also_if_the_answer_is_postponed() -> None:
    bench = Bench(3)
    request(bench.sim, role("*", 5, 10))

    result = bench.result(bench.submit("true", time_limit=11, mem=32, constraints=costly("a")), within_s=5)

    assert "maximum of 10s" in result.message


@pytest.mark.usefixtures("slow_checks")
@pytest.mark.parametrize(
    ("what", "text"), [("fit", "2 cpus"), ("memory-share", "mem_mib"), (TimeRequest.QUERY, "9000")]
)
def test_a_query_has_empty_pages_of_bounded_work_until_its_answer(what: str, text: str) -> None:
    sim = partitioned(role("lab", 9))
    request = batch_spec(batch({"cpus": 2, "constraints": costly("a")})).task[0].time_request("lab/x")
    match = request.match() if what == TimeRequest.QUERY else request.needs.match()

    pages: list[tuple[str, ...]] = []
    after = ""
    for number in range(1, 10):  # three constraints on three hosts
        page = answer_to(sim, Query(OperationId("q"), what, match, after), "ann")
        assert isinstance(page, QueryResult)
        assert sim.leader.cluster.scheduling.state.matching.work == number
        assert bool(page.next) != bool(page.rows)
        pages.append(page.rows)
        after = page.next

    assert not any(pages[:-1])
    assert text in pages[-1][0]
