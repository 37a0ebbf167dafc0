"""Waiting batches have no scheduler, and lose neither their place nor an event."""

import cProfile
import random
from typing import Any

import pytest

from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.problems.listing import MAX_EQUAL_JOBS
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.features.jobs.hosting.dormancy import DormantJobs
from mesos_actor.features.jobs.hosting.processes import SchedulerProcesses
from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.jobs import ReadJob
from mesos_actor.protocol.messages.registry import SetJobWait
from mesos_actor.protocol.messages.scheduler import Decline, Teardown
from mesos_actor.raft.rules import registry_state
from mesos_actor.raft.rules.registry_records import NotApplied
from mesos_actor.simulation.world.commands import run_of
from mesos_actor.testing import InvariantViolation, Run, cluster
from tests.features.jobs.job_cluster import ask, instruct, outcome, processes, rows, submission, submit
from tests.repetitions import thorough


def batch(seconds: int = 1, instances: int = 1, cpus: int = 4, **more: Any) -> dict[str, Any]:
    task = {"name": "t", "command": ["sleep", str(seconds)], "instances": instances, "cpus": cpus}
    return {"name": "b", "task": [task], **more}


class Queue:
    """A cluster with one host, which a task of `batch` fills."""

    def __init__(self, **options: Any) -> None:
        self.started: list[FrameworkId] = []
        self.sim = cluster(agents=1, resources="cpus:4;mem:4096;ports:[31000-31009]", runs=self._run, **options)

    def _run(self, launch: LaunchContainer) -> Run:
        self.started.append(launch.framework_id)
        return run_of(launch)

    def submit(self, **keys: Any) -> FrameworkId:
        job = submit(self.sim, "batch", batch(**keys))
        self.sim.run(0.1)
        return job

    def with_scheduler(self) -> list[FrameworkId]:
        self.sim.run(4)
        return list(self.sim.leader.led.extensions.get(SchedulerProcesses).assignments)

    def restart_leader(self) -> None:
        leader = self.sim.leading_host()
        assert leader is not None
        leader.crash()
        leader.start()
        self.sim.until(lambda: self.sim.leading() is not None)


@pytest.mark.slow
def test_every_kind_of_wait_is_a_record_that_a_new_leader_only_reads() -> None:
    queue = Queue()
    sim = queue.sim
    running = queue.submit(seconds=20)
    for_capacity = queue.submit()
    for_job = queue.submit(after=[for_capacity])
    for_time = queue.submit(start_at=sim.world.now_us // 1_000_000 + 40)
    held = queue.submit(hold=True)
    assert queue.with_scheduler() == [running]

    reads: list[Any] = []
    sim.world.listen(ReadJob, lambda _host, message: reads.append(message))
    queue.restart_leader()
    assert queue.with_scheduler() == [read.framework_id for read in reads] == [running]

    listed = rows(sim, "frameworks")
    assert {row["state"] for row in listed} == {"active"}
    assert [row.get("paused") for row in listed] == [None, None, "waits for job 1", "starts later", "held"]
    assert rows(sim, "status")[0]["frameworks"]["disconnected"] == 0
    assert rows(sim, "problems") == []

    assert outcome(sim, for_time) == "finished"
    instruct(sim, held, "update", hold=False)
    assert outcome(sim, held) == "finished"
    assert queue.started == [running, for_capacity, for_job, for_time, held]
    sim.check()


def starts_across_a_failover() -> list[int]:
    """Fail over between two tasks of an array whose next scheduler is slow to start. Returns the jobs' numbers."""
    queue = Queue()
    sim = queue.sim
    jobs = [queue.submit(seconds=5, instances=2), queue.submit(), queue.submit()]
    assert queue.with_scheduler() == jobs[:1]

    sim.master.crash()
    sim.run(1)
    sim.master.start()
    sim.until(lambda: bool(processes(sim)))
    processes(sim)[0].pause(2_500_000)
    assert {outcome(sim, job) for job in jobs} == {"finished"}
    return [jobs.index(job) for job in queue.started]


def test_nobody_overtakes_a_job_whose_scheduler_is_returning() -> None:
    assert starts_across_a_failover() == [0, 0, 1, 2]


def test_planted_bug_a_new_leader_offers_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Offers, "await_demand", lambda *_: None)

    assert starts_across_a_failover() == [0, 1, 0, 2]


def test_jobs_that_get_capacity_together_start_in_order_however_slowly_they_wake() -> None:
    queue = Queue()
    jobs = [queue.submit(seconds=5), *(queue.submit(cpus=1) for _ in range(6))]
    assert queue.with_scheduler() == jobs[:1]
    queue.sim.until(lambda: len(queue.sim.leader.offers) == 4)

    processes(queue.sim)[0].pause(8_000_000)

    assert {outcome(queue.sim, job) for job in jobs} == {"finished"}
    assert queue.started == jobs


def test_an_array_is_dormant_between_its_tasks_and_a_gang_gets_all_its_capacity() -> None:
    queue = Queue()
    array = queue.submit(instances=2)
    spec = batch(seconds=20, instances=2, cpus=2)
    spec["task"][0]["gang"] = True
    gangs = [submit(queue.sim, "batch", spec, "bob") for _ in range(2)]

    assert queue.with_scheduler() == gangs[:1]
    assert rows(queue.sim, "frameworks", number="0")[0]["progress"]["done"] == 1
    assert {outcome(queue.sim, job) for job in (array, *gangs)} == {"finished"}


@pytest.mark.slow
def test_a_submission_with_its_queries_and_its_run_costs_the_same_beside_more_jobs() -> None:
    queue = Queue(invariants=False)
    sim = queue.sim
    calls = []
    for held in (2, 100):
        for _ in range(held):
            submit(sim, "batch", batch(hold=True))
        sim.run(10)

        with cProfile.Profile() as profile:
            job = queue.submit()
            rows(sim, "roles")
            rows(sim, "slurm/jobs", ids="1")
            rows(sim, "frameworks", number="1")
            rows(sim, "tasks", framework_id=job)
            sim.run(10)
        calls.append(sum(entry.callcount for entry in profile.getstats() if "/actors/" in str(entry.code)))

    assert calls[1] < calls[0] + 100


def test_a_job_that_keeps_declining_is_not_restarted_for_each_offer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(BatchGroup, "_is_too_long_for", lambda *_: True)  # a reason of which the master knows nothing
    sim = cluster(agents=1, resources="cpus:4;mem:4096")
    sent: list[type] = []
    for kind in (ReadJob, Decline):
        sim.world.listen(kind, lambda _host, message: sent.append(type(message)))

    submit(sim, "batch", batch(instances=2, cpus=2))
    sim.run(20)

    assert sent.count(ReadJob) == 1 < sent.count(Decline)


def test_a_leader_that_is_deposed_while_it_loads_the_queue_has_no_effect(monkeypatch: pytest.MonkeyPatch) -> None:
    queue = Queue(masters=3)
    sim = queue.sim
    jobs = [queue.submit(seconds=6), queue.submit(), queue.submit()]
    assert queue.with_scheduler() == jobs[:1]
    monkeypatch.setattr("mesos_actor.actors.master.LOAD_STEPS", 1)
    monkeypatch.setattr("mesos_actor.actors.master.LOAD_PAUSE_US", 300_000)
    old = sim.leading_host()
    assert old is not None
    old.crash()
    old.start()
    sim.until(lambda: any(master.replica.leadership.ready for master in sim.masters))
    (loading,) = (master for master in sim.masters if master.replica.leadership.ready)

    sim.run(1.3)  # it has come to the running job
    assert loading.replica.leadership.ready and not processes(sim)
    loading.host.pause(7_000_000)  # longer than a busy leader may be silent
    sim.run(9)

    assert not loading.schedulers.running
    assert {outcome(sim, job) for job in jobs} == {"finished"}
    assert queue.started == jobs


def test_the_problems_of_equal_jobs_are_listed_only_a_few_times() -> None:
    queue = Queue()
    equal = [queue.submit(cpus=8) for _ in range(MAX_EQUAL_JOBS + 1)]
    other = queue.submit(cpus=9)
    assert queue.with_scheduler() == []

    assert [problem["framework_id"] for problem in rows(queue.sim, "problems")] == [*equal[:-1], other]


def test_a_new_leader_does_not_wait_long_for_a_scheduler() -> None:
    queue = Queue()
    sim = queue.sim
    running = queue.submit(seconds=100, cpus=1)
    assert queue.with_scheduler() == [running]
    queue.restart_leader()
    sim.until(lambda: bool(processes(sim)))
    processes(sim)[0].pause(50_000_000)

    service = submit(sim, "service", {"name": "web", "command": ["sleep", "100"]})

    sim.until(lambda: service in queue.started, within_s=4)


def test_a_change_of_a_dormant_job_replaces_its_stored_wait() -> None:
    queue = Queue()
    held = queue.submit(hold=True)
    running = queue.submit(seconds=10)
    assert queue.with_scheduler() == [running]

    instruct(queue.sim, held, "update", hold=False)
    queue.restart_leader()

    assert outcome(queue.sim, held) == "finished"


def test_jobs_are_dormant_also_while_the_registry_cannot_store_that(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(registry_state._APPLY, SetJobWait, lambda *_: NotApplied("full", "no space"))
    queue = Queue()
    jobs = [queue.submit(seconds=15), queue.submit(), queue.submit()]
    assert queue.with_scheduler() == jobs[:1]
    stored = queue.sim.masters[0].replica.machine.state.frameworks[jobs[1]].job
    assert stored is not None and stored.wait is None

    queue.restart_leader()

    assert queue.with_scheduler() == jobs[:1]
    assert {outcome(queue.sim, job) for job in jobs} == {"finished"}


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1, *thorough(list(range(2, 30)))])
def test_each_job_runs_once_while_processes_and_links_fail(seed: int) -> None:
    queue = Queue(masters=3, seed=seed)
    sim = queue.sim
    rng = random.Random(seed)
    jobs = [queue.submit(seconds=2) for _ in range(5)]
    jobs += [queue.submit(after=[job]) for job in jobs[2:]]
    reads: list[object] = []
    sim.world.listen(ReadJob, lambda _host, message: reads.append(message))
    for _ in range(6):
        reads.clear()
        deadline_us = sim.world.now_us + 3_000_000
        while not reads and sim.world.now_us < deadline_us:  # the fault is to strike while a job wakes
            sim.world.step()
        for _ in range(rng.randrange(20)):
            sim.world.step()

        leader = sim.leading_host()
        fault = rng.randrange(4)
        if leader is None or not processes(sim):
            continue
        if fault == 0:
            queue.restart_leader()
        elif fault == 1:
            rng.choice(processes(sim)).crash()
        elif fault == 2:
            rng.choice(processes(sim)).pause(2_000_000)
        else:
            sim.world.kernel.network.break_links(rng.choice(processes(sim)).name, leader.name)
        sim.run(1.5)

    assert {outcome(sim, job) for job in jobs} == {"finished"}
    assert sorted(queue.started) == sorted(jobs)
    sim.run(2)
    sim.check()


@pytest.mark.parametrize(("owner", "method"), [(ClusterState, "wake"), (DormantJobs, "_wake_dependents")])
def test_planted_bug_a_job_is_not_woken(monkeypatch: pytest.MonkeyPatch, owner: type, method: str) -> None:
    monkeypatch.setattr(owner, method, lambda *_: None)
    queue = Queue()
    first = queue.submit(seconds=5)
    queue.submit()
    queue.submit(after=[first])

    with pytest.raises(InvariantViolation, match="dormant-jobs-miss-nothing"):
        queue.sim.run(15)


def test_a_full_queue_shuts_out_no_service() -> None:
    limits = {"max_frameworks": 1, "max_frameworks_per_principal": 1, "max_batches": 3, "max_batches_per_principal": 2}
    queue = Queue(master=limits)
    sim = queue.sim
    first = queue.submit(hold=True)
    queue.submit(hold=True)

    assert "(max_batches_per_principal)" in ask(sim, submission(sim, "batch", batch())).text
    submit(sim, "batch", batch(hold=True), "bob")
    assert "(max_batches)" in ask(sim, submission(sim, "batch", batch()), "bob").text
    assert [problem["kind"] for problem in rows(sim, "problems")] == ["batch-limit"]

    service = submit(sim, "service", {"name": "web", "command": ["sleep", "100"]})
    assert queue.with_scheduler() == queue.started == [service]
    ask(sim, Teardown(first, OperationId("cancel")))
    queue.submit()
