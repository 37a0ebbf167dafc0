"""Slurm's jobs in a simulated cluster, as the leader's query lists them."""

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.slurm.allocation import Allocation
from mesos_actor.features.slurm.listing import LIVE, QUERY, jobs_of
from mesos_actor.features.slurm.planning import batch_of
from mesos_actor.features.slurm.request import LABEL, Request
from mesos_actor.features.slurm.scheduler import SlurmJob, SlurmState
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.quotas import TimeLimit, UpdateTimeLimit
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.testing import Run, faults
from tests.features.jobs.job_cluster import ask, data_of, instruct, outcome, processes, rows
from tests.features.slurm.jobs import planned
from tests.features.slurm.simulated import FOREVER, SECOND, entries, listed, sbatch, slurm_cluster
from tests.repetitions import thorough


def test_each_ending_has_its_state_and_stops_no_other_task() -> None:
    runs = [SECOND, Run(exit_status=3), Run(signal=9), FOREVER, Run(exit_status=75), FOREVER, SECOND]
    sim = slurm_cluster(lambda job: runs[job.array_index])
    job = sbatch(sim, "-a 0-6%2 -t 1")
    assert {"PENDING", "RUNNING"} >= {one.state for one in entries(sim)} and len(entries(sim)) == 7
    sim.run(10)
    assert listed(sim)["1_6"] == "PENDING JobArrayTaskLimit"
    instruct(sim, job, "cancel", array="5,9")

    assert outcome(sim, job).startswith("failed: array.1 FAILED 3:0")
    assert list(listed(sim).values()) == [
        *("COMPLETED 0:0", "FAILED 3:0", "FAILED 0:9", "TIMEOUT 0:0", "FAILED 75:0", "CANCELLED 0:0", "COMPLETED 0:0")
    ]
    sim.check()


def test_waiting_tasks_are_cancelled_and_the_rest_run() -> None:
    ran: list[int] = []
    sim = slurm_cluster(lambda job: ran.append(job.array_index) or SECOND)
    job = sbatch(sim, "-a 1-9%1 --hold")
    assert {"PENDING JobHeldUser"} == set(listed(sim).values())
    instruct(sim, job, "cancel", array="1-3,5-8")
    instruct(sim, job, "update", hold=False)

    assert outcome(sim, job) == "cancelled: 7 of its instances"
    assert ran == [4, 9]


@pytest.mark.parametrize("nodes", [1, 2])
@pytest.mark.parametrize(("limit", "cancelled"), [(1, [2]), (1, [2, 3]), (1, [1, 3]), (2, [3]), (2, [4, 6])], ids=str)
def test_an_array_keeps_its_limit_whichever_tasks_are_cancelled(nodes: int, limit: int, cancelled: list[int]) -> None:
    sim = slurm_cluster(lambda _: Run(duration_us=4_000_000), agents=3)
    job = sbatch(sim, f"-a 1-6%{limit} -N {nodes}")
    instruct(sim, job, "cancel", array=",".join(map(str, cancelled)))
    sim.run(1)
    assert sum(entry.state == "RUNNING" for entry in entries(sim)) == limit

    outcome(sim, job)
    assert Counter(entry.state for entry in entries(sim)) == {
        "CANCELLED": len(cancelled),
        "COMPLETED": 6 - len(cancelled),
    }


def test_a_dependency_that_cannot_be_met_keeps_the_job_and_its_dependents_waiting() -> None:
    sim = slurm_cluster(lambda job: Run(exit_status=int(job.request.name == "bad"), duration_us=1_000_000))
    bad = sbatch(sim, "-J bad")
    never = sbatch(sim, "", ("afterok", bad))
    sbatch(sim, "", ("afterany", never))
    sbatch(sim, "--kill-on-invalid-dep yes", ("afterok", bad))
    sbatch(sim, "", ("afternotok", bad), ("afterany", bad))
    sim.run(10)
    assert list(listed(sim).values()) == [
        *("FAILED 1:0", "PENDING DependencyNeverSatisfied", "PENDING Dependency", "CANCELLED 0:0", "COMPLETED 0:0")
    ]
    ask(sim, Teardown(never, OperationId("t"), "cancelled"))
    sim.run(5)

    assert [listed(sim)[name] for name in "23"] == ["CANCELLED 0:0", "COMPLETED 0:0"]


@pytest.mark.parametrize("line", ["-a 1-2", "-a 1-2 -N 2", "-a 1-2%1 -N 2 --hold"])
@pytest.mark.parametrize("awaited", [FOREVER, Run(exit_status=1)], ids=["runs", "has failed"])
def test_a_waiting_array_ends_with_the_cancellation_of_its_last_task(line: str, awaited: Run) -> None:
    sim = slurm_cluster(lambda _: awaited)
    array = sbatch(sim, line, ("afterok", sbatch(sim, "")))
    sim.run(3)
    for index in "12":
        instruct(sim, array, "cancel", array=index)

    assert outcome(sim, array).startswith("cancelled")


def test_a_requeued_job_keeps_its_id_and_counts_its_restarts() -> None:
    seen: list[tuple[int, int]] = []
    sim = slurm_cluster(lambda job: seen.append((job.job_id, job.restarts)) or FOREVER)
    job = sbatch(sim, "-N 2")
    sim.run(3)
    instruct(sim, job, "requeue", tasks=["batch.0", "batch.1"])
    sim.run(3)

    (entry,) = entries(sim)
    assert seen == [(1, 0), (1, 1)]
    assert entry.state == "RUNNING"
    assert entry.restarts == 1
    assert len(entry.runs) == 2


@pytest.mark.parametrize(("line", "end"), [("", "COMPLETED 0:0"), ("--no-requeue", "NODE_FAIL 0:0")])
def test_a_job_on_a_lost_host_runs_again_unless_it_says_no(line: str, end: str) -> None:
    sim = slurm_cluster(lambda job: SECOND if job.restarts else FOREVER)
    job = sbatch(sim, line)
    sim.run(3)
    next(agent for agent in sim.agents if agent.running()).crash(machine=True)
    outcome(sim, job)

    assert {"1": end} == listed(sim)


@pytest.mark.parametrize("line", ["", "--no-requeue"])
def test_a_launch_that_has_lost_its_lease_is_no_run(line: str) -> None:
    starts = []

    def script(job: Allocation) -> Run:
        starts.append(job.restarts)
        return SECOND

    sim = slurm_cluster(script)
    sim.run(3)
    for agent in sim.agents:
        sim.faults.slow_sync(agent.name, nth=sim.world.plan.asked(faults.DieAtSync(agent.name, 0)), by_s=28)
    job = sbatch(sim, line)
    sim.run(1)
    for agent in sim.agents:
        sim.faults.isolate(agent.name, at_s=sim.now_s, for_s=40)
    sim.run(120)
    outcome(sim, job)

    assert listed(sim) == {"1": "COMPLETED 0:0"}
    assert starts == [0]


def test_a_job_that_may_not_run_again_ends_at_a_reboot_as_on_a_lost_host() -> None:
    sim = slurm_cluster(lambda _: FOREVER)
    job = sbatch(sim, "--no-requeue")
    sim.run(3)
    next(agent for agent in sim.agents if agent.running()).reboot(5)
    outcome(sim, job)

    assert listed(sim) == {"1": "NODE_FAIL 0:0"}


@pytest.mark.slow
@pytest.mark.parametrize("line", ["--no-requeue", "-N 2", "-N 2 --no-requeue"])
def test_a_job_outlasts_the_absence_of_a_node_that_nothing_replaces(line: str) -> None:
    starts = []

    def script(job: Allocation) -> Run:
        starts.append(job.restarts)
        return Run(duration_us=100_000_000)

    sim = slurm_cluster(script)
    job = sbatch(sim, f"{line} --ntasks-per-node 2")
    sim.run(3)
    busy = next(agent for agent in sim.agents if agent.running())
    sim.faults.isolate(busy.name, at_s=sim.now_s, for_s=180)
    sim.run(200)
    outcome(sim, job)

    assert listed(sim) == {"1": "COMPLETED 0:0"}
    assert starts == [0]


@pytest.mark.parametrize(
    ("script_s", "agents", "away_s", "end"),
    [(5, 3, 120, "COMPLETED 0:0"), (100, 2, 120, "COMPLETED 0:0"), (5, 2, 9_999, "NODE_FAIL 0:0")],
)
def test_a_node_that_is_away_at_the_scripts_end_is_awaited(script_s: int, agents: int, away_s: int, end: str) -> None:
    sim = slurm_cluster(lambda job: FOREVER if job.restarts else Run(duration_us=script_s * 1_000_000), agents=agents)
    job = sbatch(sim, "-N 2 --no-requeue" if end.startswith("NODE_FAIL") else "-N 2")
    sim.run(3)
    _, second = (agent for agent in sim.agents if agent.running())
    sim.faults.isolate(second.name, at_s=sim.now_s, for_s=away_s)
    outcome(sim, job)

    assert listed(sim) == {"1": end}


@pytest.mark.parametrize("real", ["-a 5-6", "-N 2"])
@pytest.mark.parametrize("claimed", ["-a 1", "-a 9,11,12", ""])
def test_a_label_that_describes_another_job_hides_no_other_job(real: str, claimed: str) -> None:
    sim = slurm_cluster(lambda _: FOREVER)
    spec = batch_of(*planned(real)[:2], "*", ())
    ask(
        sim,
        Submission("batch", spec, {LABEL: planned(claimed).request.encode()}, "slurm").message("x", SlurmJob(spec), 1),
    )
    sbatch(sim, "--hold")
    sim.run(3)

    assert listed(sim)["2"] == "PENDING JobHeldUser"


def test_a_job_whose_log_is_too_long_to_send_is_listed_as_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = slurm_cluster(lambda _: FOREVER)
    sbatch(sim, "")
    sim.run(3)
    before = listed(sim)
    monkeypatch.setattr("mesos_actor.features.slurm.query.MAX_LOG_BYTES", 1)

    assert before == {"1": "RUNNING None"}
    assert listed(sim) == {"1": "PENDING StatesUnknown"}


def test_a_label_that_is_no_request_hides_no_other_job() -> None:
    sim = slurm_cluster(lambda _: FOREVER)
    request, group, _ = planned("--hold")
    spec = batch_of(request, group, "*", ())
    huge = (request._replace(array=[[0, 1 << 60, 1]]), request._replace(cpus=10**400), request._replace(mem_mib=-1))
    for number, label in enumerate(("[]", '{"name": 1}', *map(Request.encode, huge))):
        job = Submission("batch", spec, {LABEL: label}, "slurm")
        ask(sim, job.message(f"forged-{number}", SlurmJob(spec), 1))
    sbatch(sim, "--hold")

    assert listed(sim) == {"6": "PENDING JobHeldUser"}


def run_among_faults(seed: int) -> None:
    """Invariants: every task is listed from its submission on, under one raw id of its own; no state goes back once
    the script has started (a launch can be lost with the leader); each script runs once."""
    ran, rng = Counter[int](), random.Random(seed)

    def script(job: Allocation) -> Run:
        ran[job.job_id] += 1
        return Run(duration_us=700_000, exit_status=3 * (job.array_index == 2))

    sim, before, count = slurm_cluster(script, masters=3, seed=seed), dict[int, str](), 0
    began = set[int]()
    for line, tasks in (("-a 1-6", 6), ("-N 2", 1), ("-a 1-3%2 -N 2", 3), ("", 1), *[(None, 0)] * 30):
        if line is not None:
            sbatch(sim, line)
        count += tasks
        sim.run(rng.random() / 2)
        sim.until(lambda: sim.leading() is not None)
        if (fault := rng.randrange(8)) == 0 and (leader := sim.leading_host()):
            leader.crash()
            leader.start()
        elif fault == 1 and processes(sim):
            rng.choice(processes(sim)).crash()
        now = {one.raw_id: one.state for one in entries(sim)}
        assert count == len(now), "a task is missing, or shares its id"
        back = [(name, old, now[name]) for name, old in before.items() if name in began and now[name] == "PENDING"]
        assert not back + [(name, old) for name, old in before.items() if old not in LIVE and now[name] != old], "back"
        before, began = now, {name for name in ran if now.get(name, "PENDING") != "PENDING"}
    sim.run(120)

    assert Counter(one.state for one in entries(sim)) == {"COMPLETED": 9, "FAILED": 2}, "a job did not end"
    assert dict.fromkeys(before, 1) == ran
    sim.check()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *thorough(range(1, 20))])
def test_listings_hold_while_leaders_and_schedulers_fail(seed: int) -> None:
    run_among_faults(seed)


@pytest.mark.slow
def test_the_invariants_notice_nodes_that_are_not_released(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SlurmState, "_release_nodes", lambda *_: None)

    with pytest.raises(AssertionError, match="a job did not end"):
        run_among_faults(0)


def test_the_invariants_notice_numbers_that_are_not_reserved(monkeypatch: pytest.MonkeyPatch) -> None:
    message = Submission.message
    monkeypatch.setattr(Submission, "message", lambda *given: replace(message(*given), numbers=1))

    with pytest.raises(AssertionError, match="shares its id"):
        run_among_faults(0)


def test_waiting_jobs_have_slurms_words_for_their_reasons() -> None:
    sim = slurm_cluster(lambda _: FOREVER)
    for minutes in (5, 5, 60, 5, 5):
        sbatch(sim, f"-c 2 -t {minutes}")
        sim.run(1)
    data_of(ask(sim, UpdateTimeLimit(OperationId("limit"), TimeLimit("partition", "main", 0, 600_000)), "cluster"))
    sim.run(3)

    reasons = [job.entries[0].reason for job in jobs_of(rows(sim, QUERY, queue=""))]
    assert reasons == ["None", "None", "PartitionTimeLimit", "Resources", "Priority"]


def test_a_job_belongs_to_its_key_whatever_its_request_claims() -> None:
    sim = slurm_cluster(lambda _: FOREVER)
    for principal in ("bob", "cluster"):
        sbatch(sim, "--hold", principal=principal, user="ann")

    assert [entry.job.user for entry in entries(sim)] == ["bob", "ann"]


@pytest.mark.slow
@pytest.mark.parametrize("line", ["--no-requeue", "-N 2 --no-requeue"])
def test_a_launch_whose_offer_has_expired_at_a_slow_master_is_no_failure_of_a_node(line: str) -> None:
    starts = []

    def script(job: Allocation) -> Run:
        starts.append(job.restarts)
        return SECOND

    sim = slurm_cluster(script, master={"offer_timeout_ms": 1_000})
    sim.run(3)
    sim.faults.slow("master", sync_s=1, handler_s=0.02, at_s=sim.now_s, for_s=30)
    job = sbatch(sim, line)
    sim.run(200)
    outcome(sim, job)

    assert sim.world.logged("offers_not_answered")
    assert listed(sim) == {"1": "COMPLETED 0:0"}
    assert starts == [0]
