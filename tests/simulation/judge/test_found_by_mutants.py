"""The kinds of harm that random bugs have shown the judge to miss. A true record passes, and a falsified one fails."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.drawing.job_files import command
from mesos_actor.simulation.judge.record import NEVER, EndedBy, MoveRequest, Process, Record, Trouble, TroubleKind
from mesos_actor.simulation.judge.verdict import judge
from mesos_actor.testing import SimCluster, workload
from tests.simulation.judge.scenes import batch, hosts, running_on, service

pytestmark = pytest.mark.slow

UPDATE_S = 30


def true_record(sim: SimCluster, for_s: float, *steps: workload.AnyStep) -> Record:
    sim.play(steps)
    sim.run(for_s)
    record = sim.read_record()
    assert judge(record) == []
    return record


def verdict(record: Record, *processes: Process) -> str:
    """Return the breaches of the record with these processes in place of its own."""
    ledger = sorted(processes, key=lambda process: process.start_s)
    return "\n".join(map(str, judge(replace(record, processes=ledger))))


def updated(new_command: list[str], **keys: Any) -> Record:
    web = service(0, "web", **keys)
    update = workload.OrderJob(UPDATE_S * SECOND_US, "web", instructions.Apply(web.file | {"command": new_command}))
    return true_record(hosts("cpus:3"), 130, web, update)


@pytest.mark.parametrize(
    "keys",
    [
        {"template": [{"path": "conf", "text": "{{ host.name }}", "on_change": "nothing"}]},
        {"constraints": ["rack=~[a-c]", "hostname:UNLIKE:login.*"]},
    ],
)
def test_a_start_is_owed_whatever_the_templates_and_patterns_of_a_job(keys: dict[str, Any]) -> None:
    record = true_record(hosts("cpus:1"), 70, batch(0, "job", 1_000, **keys))

    assert "work-starts: job has waited" in verdict(record)


@pytest.mark.parametrize("right", [{"priority": 1}, {"role": "lab"}])
def test_a_preemption_is_owed_to_a_priority_and_to_a_guarantee(right: dict[str, Any]) -> None:
    guarantee = workload.SetQuota(5 * SECOND_US, "lab", guarantee_cpus=1)
    quotas = [guarantee] if "role" in right else []
    record = true_record(hosts("cpus:1"), 120, batch(0, "long", 1_000), *quotas, batch(20, "urgent", 1_000, **right))

    assert "urgent has waited" in verdict(record, running_on(record.processes[0]))


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_an_update_goes_on_after_its_first_instance(order: str) -> None:
    record = updated(["sleep", "99999"], instances=2, update={"order": order})
    last = record.processes[-1]
    kept = (running_on(process) if process.index == last.index else process for process in record.processes[:-1])

    assert "stands still after 1 of 2 instances" in verdict(record, *kept)


def test_a_version_that_keeps_failing_is_rolled_back() -> None:
    record = updated(command(0.1, 1))
    again = replace(record.processes[-1], start_s=100, end_s=100.1)

    assert "was not rolled back" in verdict(record, *record.processes, again)


def test_old_failures_excuse_no_long_back_off() -> None:
    record = true_record(hosts("cpus:1"), 200, service(0, "db"))
    (last,) = record.processes
    crashed = replace(last, ended_by=EndedBy.CRASH)
    early = [replace(crashed, start_s=time_s, end_s=time_s + 1) for time_s in range(0, 16, 2)]
    stable = replace(crashed, start_s=16, end_s=100)

    assert "services-stay-up" in verdict(record, *early, stable, replace(last, start_s=165))
    assert verdict(record, *early, replace(last, start_s=80)) == ""


def test_an_instance_with_a_requeue_left_is_owed_its_next_attempt() -> None:
    record = true_record(hosts("cpus:1"), 125, batch(0, "job", 1_000, time_limit=70, requeues=1))

    assert "job has waited" in verdict(record, record.processes[0])


def test_a_time_limit_that_was_shortened_holds_for_a_running_task() -> None:
    shorter = workload.OrderJob(10 * SECOND_US, "job", instructions.Update(time_limit=20))
    record = true_record(hosts("cpus:1"), 100, batch(0, "job", 1_000, time_limit=500), shorter)

    assert "beyond its time limit of 20 s" in verdict(record, running_on(record.processes[0]))


def test_every_cron_job_keeps_its_times_and_its_overlap() -> None:
    file = {"name": "tick", "schedule": "* * * * *", "task": [{"name": "t", "command": ["sleep", "5"], "mem": 32}]}
    record = true_record(hosts("cpus:1"), 150, workload.RunJob(0, file, "ann"))
    first, *later = record.jobs

    assert "has submitted no run" in verdict(replace(record, jobs=later), *record.processes)
    endless = replace(first, ended_s=NEVER)
    assert "while an earlier run was active" in verdict(replace(record, jobs=[endless, *later]), *record.processes)


def test_a_move_that_was_accepted_begins() -> None:
    store = service(0, "db", role="shop", volume={"name": "data", "size": 64})
    record = true_record(hosts("cpus:1;disk:1024", "cpus:1;disk:1024"), 80, store)
    (process,) = record.processes
    (target,) = (host.name for host in record.hosts if host.name != process.host)
    move = MoveRequest(sent_s=20, done_s=20, volume="shop/db.data.0", target=target)

    assert "has not begun" in verdict(replace(record, moves=[move]), process)


def test_a_batch_does_not_wait_for_a_volume_that_does_not_exist() -> None:
    record = true_record(hosts("cpus:1"), 70, batch(0, "backup", 5, role="shop", mounts=["db.data.0:data"]))
    waiting = replace(record.jobs[0], ended_s=NEVER, outcome="")

    assert "mounts db.data.0, which does not exist" in verdict(replace(record, jobs=[waiting]))


@pytest.mark.parametrize(("spoilt_launches", "is_excused"), [(1, False), (5, True)])
def test_a_host_that_has_spoilt_launches_is_excused_only_for_a_while(spoilt_launches: int, is_excused: bool) -> None:
    record = true_record(hosts("cpus:1"), 220, batch(150, "job", 1_000))
    troubles = [Trouble(TroubleKind.LAUNCH, "agent0", time_s, time_s) for time_s in range(spoilt_launches)]

    assert (verdict(replace(record, troubles=troubles)) == "") is is_excused


def grades(record: Record, *processes: Process) -> set[str]:
    breaches = judge(replace(record, processes=list(processes)))
    return {"slow" if breach.is_slow else "wrong" for breach in breaches}


def test_an_instance_that_never_starts_is_wrong_although_another_one_restarts() -> None:
    record = true_record(hosts("cpus:2"), 100, service(0, "web", instances=2))
    first, second = record.processes
    crashed = replace(first, end_s=90, ended_by=EndedBy.CRASH)
    again = replace(first, task_id=f"{first.task_id}0", start_s=91)

    assert grades(record, crashed, again) == {"wrong"}
    assert grades(record, crashed, again, replace(second, start_s=92)) == {"slow"}


def test_a_group_that_never_starts_is_wrong_although_another_one_starts_late() -> None:
    job = batch(0, "job", 1_000)
    job.file["task"].append(job.file["task"][0] | {"name": "u"})
    record = true_record(hosts("cpus:2"), 100, job)
    late = [replace(process, start_s=90) for process in record.processes]

    assert grades(record, late[0]) == {"slow", "wrong"}
    assert grades(record, *late) == {"slow"}
