"""Jobs in a simulated cluster: failover, fencing, rights and limits."""

import random
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.master_parts.access.authorizer import Authorizer
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.features.jobs.hosting.hosted import HostedScheduler
from mesos_actor.features.jobs.hosting.log import JobLog, chunks_of
from mesos_actor.features.jobs.hosting.processes import MAX_STARTING, SHARED_PROCESSES, SchedulerProcesses
from mesos_actor.protocol.environment import INDEX
from mesos_actor.protocol.ids import Address, FrameworkId, OperationId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.jobs import MAX_CHUNK_BYTES, PollJobs, ReadJob, WriteJob
from mesos_actor.protocol.messages.scheduler import Subscribe, Teardown
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.raft.backup import decode_backup, encode_backup
from mesos_actor.raft.node_settings import NodeSettings
from mesos_actor.simulation.world.commands import run_of
from mesos_actor.testing import InvariantViolation, Run, SimCluster, cluster
from tests.features.jobs.job_cluster import ask, data_of, instruct, outcome, processes, submission, submit
from tests.repetitions import thorough

SERVICE = {"name": "web", "command": ["sleep", "1000000"], "instances": 2, "cpus": 1, "mem": 64}
CRON = {"schedule": "0 0 1 1 *", "task": [{"name": "t", "command": ["true"]}]}
LARGE = {"padding": bytes(2 * MAX_CHUNK_BYTES - 100)}
OPERATION = OperationId("o")


def batch(instances: int = 1) -> dict[str, Any]:
    return {"name": "b", "task": [{"name": "t", "command": ["sleep", "1"], "instances": instances, "cpus": 1}]}


def instance_task_ids(sim: SimCluster, job: FrameworkId) -> list[str]:
    sim.run(5)
    return [instance["task_id"] for instance in instruct(sim, job)["copies"]]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1, *thorough([2, 3])])
def test_each_instance_runs_once_while_leaders_and_scheduler_processes_fail(seed: int) -> None:
    ran: list[int] = []

    def runs(launch: LaunchContainer) -> Run:
        ran.append(int(launch.command.env[INDEX]) if launch.command.argv[-1] == "1" else -1)
        return run_of(launch)

    sim, rng = cluster(agents=2, masters=3, seed=seed, runs=runs), random.Random(seed)
    submit(sim, "service", SERVICE)
    job = submit(sim, "batch", batch(40))
    for is_last in (False, False, False, True):
        for _ in range(rng.randrange(400)):
            sim.world.step()
        sim.until(lambda: sim.leading() is not None and bool(processes(sim)))
        leader = sim.leading_host()
        assert leader is not None
        if is_last:
            leader.crash()
        elif (fault := rng.randrange(3)) == 0:
            rng.choice(processes(sim)).crash()
        elif fault == 1:
            leader.host.pause(7_000_000)
        else:
            leader.crash()
            leader.start()

    assert outcome(sim, job) == "finished"
    sim.run(3)
    assert sorted(ran) == [-1, -1, *range(40)]
    sim.check()


@pytest.mark.parametrize("numbers", [-1, 2**63 - 1])
def test_a_job_cannot_reserve_numbers_without_bound(numbers: int) -> None:
    sim = cluster(agents=0)

    assert ask(sim, replace(submission(sim, "batch", batch()), numbers=numbers)).reason == "invalid"


def replace_a_hung_process_that_wakes_up(loses_link: bool) -> None:
    sim = cluster(agents=1)
    job = submit(sim, "service", SERVICE)
    before, (old,) = instance_task_ids(sim, job), processes(sim)
    sim.masters[0].schedulers.kills = False
    old.pause(70_000_000)
    if loses_link:  # it then misses the news of its successor, and subscribes again
        sim.world.kernel.network.break_links(old.name, sim.master.name)
    sim.run(65)
    instruct(sim, job, "scale", instances=3)
    sim.run(40)

    assert old.process is not None and old.process.alive() == ["runner"]
    assert instance_task_ids(sim, job)[:-1] == before
    sim.check()


@pytest.mark.parametrize("loses_link", [False, True])
def test_a_replaced_scheduler_is_fenced(loses_link: bool) -> None:
    replace_a_hung_process_that_wakes_up(loses_link)


def dispatch_as_ann(self: Authorizer, ctx: Context, sender: Address, message: Message) -> None:
    ctx.principal = Principal("ann")
    self.composition.on_message(ctx, sender, message)


def test_planted_bug_no_fencing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FrameworkEntry, "is_run_by", lambda *_: True)
    monkeypatch.setattr(Authorizer, "dispatch_as_owner", dispatch_as_ann)
    with pytest.raises(InvariantViolation, match="one-scheduler-per-job"):
        replace_a_hung_process_that_wakes_up(loses_link=True)


def crash_before_a_launch_is_committed() -> None:
    sim = cluster(agents=1)
    writes: list[object] = []
    sim.world.listen(WriteJob, lambda _host, message: writes.append(message))
    job = submit(sim, "batch", batch())
    sim.until(lambda: bool(writes))
    sim.master.crash()
    sim.master.start()

    assert outcome(sim, job) == "finished"
    sim.run(1)
    sim.check()


def test_a_launch_waits_for_its_record() -> None:
    crash_before_a_launch_is_committed()


def test_planted_bug_launch_before_its_record(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(HostedScheduler, "_send", lambda _self, ctx, send: ctx.effects.append(send))
    with pytest.raises(InvariantViolation, match="jobs-repeat-nothing"):
        crash_before_a_launch_is_committed()


def test_an_instruction_that_is_repeated_after_a_failover_acts_once() -> None:
    sim = cluster(agents=1)
    job = submit(sim, "service", SERVICE | {"failover_timeout": 0})
    instruct(sim, job, "scale", "same", instances=3)
    instruct(sim, job, "scale", instances=1)
    processes(sim)[0].crash()

    assert instruct(sim, job, "scale", "same", instances=3)["instances"] == 1


def test_a_job_belongs_to_its_submitter_and_only_its_scheduler_acts_for_it() -> None:
    sim = cluster(agents=1)
    job = submit(sim, "service", SERVICE)
    again = submission(sim, "service", SERVICE)
    for principal, request in (
        ("bob", ReadJob(OPERATION, job)),
        ("bob", again),
        ("executor:c", submission(sim, "batch", batch())),
        ("ann", WriteJob(OPERATION, job, 2, b"x")),
        ("ann", PollJobs("guess")),
    ):
        assert ask(sim, request, principal).reason == "unauthorized", request

    assert ask(sim, Subscribe(FrameworkInfo("web"), job, force=True)).reason == "failed-over"
    assert ask(sim, again).reason == "exists"
    assert data_of(ask(sim, again)) == job
    assert list(sim.leader.cluster.scheduler_owners.values()) == ["ann"]


def test_a_malformed_job_is_explained_and_hurts_no_other() -> None:
    sim = cluster(agents=1)
    bad = FrameworkId(data_of(ask(sim, replace(submission(sim, "batch", batch()), chunks=(b"\3\xc1",)))))

    assert outcome(sim, submit(sim, "batch", batch(12))) == "finished"
    assert "log is malformed" in sim.leader.cluster.frameworks[bad].scheduler_problem
    ask(sim, Teardown(bad, OPERATION))
    sim.run(100)
    assert not processes(sim)


def test_space_is_limited_per_principal_and_freed_when_a_batch_finishes() -> None:
    registry = NodeSettings(compact_bytes=MAX_CHUNK_BYTES, snapshot_step_bytes=MAX_CHUNK_BYTES // 2)
    sim = cluster(agents=1, master={"max_registry_bytes_per_principal": 2 << 20}, registry=registry)
    job = submit(sim, "batch", batch(), padding=LARGE)
    replica = sim.masters[0].replica
    sim.run(0.5)  # for the steps of the snapshot
    records = replica.machine.state.records()

    assert replica.applied_bytes < MAX_CHUNK_BYTES
    assert decode_backup(encode_backup(records, 1, 1, 1)).records == records
    assert "max_registry_bytes_per_principal" in ask(sim, submission(sim, "batch", batch(), padding=LARGE)).text
    submit(sim, "batch", batch(), "bob", padding=LARGE)
    assert outcome(sim, job) == "finished"
    submit(sim, "batch", batch(), padding=LARGE)


def test_a_large_submission_continues_after_a_failover() -> None:
    sim = cluster(agents=1)
    request = submission(sim, "batch", batch(), padding=LARGE)
    sim.clients.ask(lambda _: None if sim.master.incarnation > 1 else request)
    sim.until(lambda: bool(sim.leader.cluster.frameworks))
    ((job, entry),) = sim.leader.cluster.frameworks.items()
    assert entry.job is not None and not entry.job.is_complete
    sim.master.crash()
    sim.master.start()

    assert data_of(ask(sim, request, "cluster")) == job
    assert outcome(sim, job) == "finished"


def test_a_log_is_compacted_and_still_restores_the_state() -> None:
    sim = cluster(agents=1)
    job = submit(sim, "service", SERVICE)
    for number in range(30):
        instruct(sim, job, "apply", spec=SERVICE | {"labels": {"number": str(number), "padding": "x" * 2_000}})
    processes(sim)[0].crash()

    assert instruct(sim, job)["spec"]["labels"]["number"] == "29"
    assert sim.masters[0].replica.machine.state.accounts.live_bytes < 25_000


def test_replay_skips_an_unfinished_transaction() -> None:
    log = JobLog()
    log.replay([*chunks_of({"a": b"1", "b": b"2"}), *chunks_of(LARGE)[:-1], *chunks_of({"b": None})])

    assert log.state == {"a": b"1"}


def test_a_job_that_fills_most_of_its_space_survives_compactions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.features.jobs.hosting.log.MAX_CHUNKS", 8)
    sim = cluster(agents=1, master={"max_registry_bytes_per_principal": 3 * MAX_CHUNK_BYTES})
    job = submit(sim, "service", SERVICE, padding=LARGE)
    for number in range(8):
        instruct(sim, job, "apply", spec=SERVICE | {"labels": {"number": str(number)}})
    processes(sim)[0].crash()

    assert instruct(sim, job)["spec"]["labels"]["number"] == "7"


def test_a_compaction_remembers_that_a_submitted_key_was_deleted() -> None:
    log, restored, submitted = JobLog(), JobLog(), chunks_of({"a": b"1", "b": b"2"})
    log.replay(submitted)
    log.write({"a": None, "c": bytes(20_000)})
    chunks, compacts = log.write({"c": None})
    restored.replay([*submitted, *chunks])

    assert compacts
    assert restored.state == log.state == {"b": b"2"}


def test_a_step_of_a_chain_is_one_write() -> None:
    sim = cluster(agents=1)
    steps = [{"name": f"t{at}", "command": ["true"], "after": [f"t{at - 1}"] if at else []} for at in range(20)]
    for step in steps[::2]:
        step["mem"] = "64MiB"  # steps of one size would be queued together, in fewer writes
    job = submit(sim, "batch", {"name": "chain", "task": steps})

    assert outcome(sim, job) == "finished"
    stored = sim.masters[0].replica.machine.state.frameworks[job].job
    assert stored is not None and stored.next_index == 1 + len(steps) + 1  # with the submission and the outcome


def test_a_batch_of_100_000_instances_keeps_another_principal_waiting_for_one_task_only() -> None:
    sim = cluster(agents=2)
    large = submit(sim, "batch", batch(100_000), "bob")
    sim.run(2)
    began_us = sim.world.now_us

    assert outcome(sim, submit(sim, "batch", batch(), "ann")) == "finished"
    assert sim.world.now_us - began_us < 4_000_000
    assert 0 < len(sim.leader.cluster.frameworks[large].tasks) < 1_000


@pytest.mark.slow
def test_a_new_leader_starts_a_few_scheduler_processes_at_a_time() -> None:
    sim = cluster(agents=1, masters=3)
    for number in range(8):
        submit(sim, "service", SERVICE | {"name": f"web{number}", "instances": 0}, f"user{number}")
        submit(sim, "cron", CRON | {"name": f"cron{number}"}, f"user{number}")
    old = sim.leading_host()
    assert old is not None
    old.crash()
    sim.until(lambda: sim.leading() is not None)
    hosted, starting = sim.leader.led.extensions.get(SchedulerProcesses).processes.values(), set()

    def have_all_started() -> bool:
        starting.add(sum(bool(process.token and not process.address) for process in hosted))
        return all(process.address for process in hosted)

    sim.until(have_all_started, within_s=0.5)
    assert len(hosted) == 2 * SHARED_PROCESSES
    assert max(starting) == MAX_STARTING
