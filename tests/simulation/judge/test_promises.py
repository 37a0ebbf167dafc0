"""Each promise is kept in a small run, and is seen to break when the record of that run is falsified."""

import re
from collections.abc import Callable
from functools import cache

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.judge.checkpoints import may_await_checkpoint, may_have_lost_checkpoint
from mesos_actor.simulation.judge.facts import Facts
from mesos_actor.simulation.judge.promises import SLOW_CAUSES, Exemption, Promise
from mesos_actor.simulation.judge.record import (
    NEVER,
    BackfillRequest,
    CronJob,
    EndedBy,
    FileLoss,
    GuardedChange,
    Guest,
    MoveRequest,
    Process,
    Record,
    Request,
    Restore,
    Sickness,
    Stop,
    Trouble,
    TroubleKind,
)
from mesos_actor.simulation.judge.verdict import judge
from mesos_actor.testing import workload
from tests.simulation.judge.scenes import POOL, batch, hosts, service
from tests.structure.sources import ROOT

PAGE = ROOT / "docs/reference/promises.md"
END_S = 300


@cache
def good_day() -> Record:
    """Ten cpus, on which all of this work has its place."""
    sim = hosts("cpus:5", "cpus:5")
    web = service(0, "web", instances=2, constraints=["hostname:UNIQUE"])
    steps = batch(1, "steps", 10, instances=2, max_running=1, time_limit=30)
    steps.file["task"].append({"name": "then", "command": ["sleep", "5"], "after": ["t"]})
    api = service(0, "api", cpus=0.5)
    update = instructions.Apply(api.file | {"command": ["sleep", "99999"]})
    sim.play(
        [
            *(web, api, steps, service(0, "db", at_most_one=True), batch(2, "gang", 20, gang=True, instances=2)),
            batch(3, "flaky", 0, command=["exit", "1"], retries=1),
            *(batch(4, "dropped", 1_000), workload.CancelJob(20 * SECOND_US, "dropped")),
            *(workload.OrderJob(50 * SECOND_US, "api", update), workload.AskStatus(250 * SECOND_US)),
        ]
    )
    sim.run(END_S)
    return sim.read_record()


@cache
def full_day() -> Record:
    """One cpu, which a batch loses to a higher priority, and for which two more wait in turn."""
    sim = hosts("cpus:1")
    later = [batch(20, "first", 60, time_limit=70), batch(30, "second", 60, time_limit=70)]
    sim.play([batch(0, "low", 30), batch(10, "urgent", 5, priority=1), *later])
    sim.run(END_S)
    return sim.read_record()


@cache
def sweep_day() -> Record:
    """Nine instances of twelve fail."""
    sim = hosts("cpus:2")
    sim.play([batch(0, "sweep", 3, instances=12, command=["sim-task", "3", "1", "succeeds-from=9"])])
    sim.run(END_S)
    return sim.read_record()


@cache
def rented_day() -> Record:
    sim = hosts()
    sim.play([workload.ApplyPool(0, POOL), batch(1, "guest", 10)])
    sim.run(END_S)
    return sim.read_record()


@cache
def store_day() -> Record:
    """Three members are restarted in turn."""
    sim = hosts("cpus:4;disk:1024")
    store = service(0, "db", role="shop", instances=3, ports=1, volume={"name": "data", "size": 64})
    sim.play([store, workload.OrderJob(100 * SECOND_US, "db", instructions.Restart())])
    sim.run(150)
    return sim.read_record()


@cache
def training_day() -> Record:
    """A task reaches its time limit, and goes on from its checkpoint."""
    sim = hosts("cpus:1")
    sim.play([batch(0, "train", 100, time_limit=20, requeues=1, checkpoint="out")])
    sim.run(60)
    return sim.read_record()


@cache
def pipeline_day() -> Record:
    """Two instances hand their files on to one."""
    sim = hosts("cpus:1")
    steps = batch(0, "steps", 5, instances=2, hand_on="out")
    steps.file["task"].append({"name": "sum", "command": ["sleep", "5"], "after": ["t"], "files_from": ["t"]})
    sim.play([steps])
    sim.run(60)
    return sim.read_record()


def of(record: Record, name: str) -> list[Process]:
    (ids,) = (job.ids for job in record.jobs if job.name == name)
    return [process for process in record.processes if process.job_id in ids]


def sick_between(record: Record, start_s: float, end_s: float) -> Record:
    return replace(record, sicknesses=[Sickness(record.hosts[0].name, start_s, end_s, notice_s=15)])


def refused_every_second(record: Record) -> Record:
    first, *others = record.hosts
    return replace(record, hosts=[replace(first, refusals=tuple(("line", time_s) for time_s in range(30))), *others])


def sweep_stays_on_a_slow_disk() -> Record:
    sim = hosts("cpus:1")
    sim.play([batch(0, "sweep", 10, instances=15)])
    sim.run(END_S)
    record = sim.read_record()
    idle = replace(record.hosts[0], name="idle")
    slow = Trouble(TroubleKind.SLOW, record.hosts[0].name, 10, sync_s=1)
    return replace(record, hosts=[*record.hosts, idle], troubles=[slow])


def with_idle_cron_job() -> Record:
    cron = CronJob(job_id="tick", name="tick", schedule="* * * * *", time_zone="UTC", overlaps={"skip"}, accepted_s=0)
    return replace(good_day(), cron_jobs=[cron])


def with_forgotten_backfill() -> Record:
    record = with_idle_cron_job()
    request = BackfillRequest(sent_s=1, done_s=2, since_s=-600, until_s=0, max_running=1, again=False)
    return replace(record, cron_jobs=[replace(record.cron_jobs[0], backfills=[request])])


def with_hidden_failed_time() -> Record:
    sim = hosts("cpus:2")
    sim.play([workload.KeepSchedule(0, "minutely", seconds=5, overlap="queue", spoil_us=0)])
    sim.run(150)
    record = sim.read_record()
    return replace(record, answers=[replace(answer, problems=()) for answer in record.answers])


def with_outdated_change() -> Record:
    changes = [GuardedChange(sent_s=at_s, done_s=at_s + 1, job_id="web", seen="first") for at_s in (10, 20)]
    return replace(good_day(), guarded_changes=changes)


def edited(record: Record, removed: list[Process], *added: Process) -> Record:
    processes = [*(process for process in record.processes if process not in removed), *added]
    return replace(record, processes=sorted(processes, key=lambda process: process.start_s))


def changed(record: Record, job: str, nth: int, **fields: object) -> Record:
    process = of(record, job)[nth]
    return edited(record, [process], replace(process, **fields))


def repeated(record: Record, job: str, nth: int, **fields: object) -> Record:
    return edited(record, [], replace(of(record, job)[nth], **fields))


def with_ended_pull(**fields: object) -> Record:
    sim = hosts("cpus:2")
    sim.play([batch(0, "pulled", 3, container={"image": "sim-pull:20"})])
    sim.run(40)
    record = sim.read_record()
    return replace(record, image_waits=[replace(wait, **fields) for wait in record.image_waits])


def unended(record: Record, name: str) -> Record:
    return replace(
        record, jobs=[replace(job, ended_s=NEVER, outcome="") if job.name == name else job for job in record.jobs]
    )


def never_started(record: Record, job: str) -> Record:
    return unended(edited(record, of(record, job)), job)


def never_updated() -> Record:
    record = good_day()
    instances = of(record, "api")
    running = replace(instances[0], ordered_s=NEVER, signalled_s=NEVER, end_s=NEVER, ended_by=EndedBy.NOBODY)
    return edited(record, instances, running)


def with_starved_guest() -> Record:
    sim = hosts("cpus:4")
    sim.play([batch(0, "sweep", 7, instances=100)])
    sim.run(120)
    return replace(sim.read_record(), guests=[Guest(user="bo", role="b", amounts={"cpus": 2_000}, start_s=0)])


def swapped() -> Record:
    record = full_day()
    (first,), (second,) = of(record, "first"), of(record, "second")
    return edited(record, [first, second], replace(first, job_id=second.job_id), replace(second, job_id=first.job_id))


def submitted_twice() -> Record:
    record = good_day()
    return replace(record, jobs=[replace(job, ids=[*job.ids, f"{job.name}-again"]) for job in record.jobs])


def doubled_after_an_outage() -> Record:
    """A task is replaced while its host is cut off, and is not killed when the host returns."""
    record = changed(full_day(), "second", 0, start_s=100, end_s=290)
    (attempt,) = of(record, "second")
    record = edited(record, [], replace(attempt, start_s=150))
    return replace(record, troubles=[Trouble(TroubleKind.AWAY, attempt.host, 110, 160)])


def terminated_under_a_task() -> Record:
    (rental,) = rented_day().rentals
    return changed(rented_day(), "guest", 0, end_s=rental.end_s, ended_by=EndedBy.POWER_CUT, exit_status=None)


def terminated_after_a_higher_max() -> Record:
    """A pool that may only grow has no more right to end a host than before."""
    record = terminated_under_a_task()
    (request,) = record.pools
    assert request.pool is not None
    larger = replace(request, sent_s=2, done_s=2, pool=replace(request.pool, max_hosts=5))
    return replace(record, pools=[request, larger])


def killed_long_after_scaling() -> Record:
    record = changed(good_day(), "web", 0, signalled_s=250, end_s=250, ended_by=EndedBy.SCHEDULER)
    (web,) = (job for job in record.jobs if job.name == "web")
    larger = replace(web.versions[0], file=replace(web.file, instances=3))
    scaled = replace(web, versions=[larger, replace(web.versions[0], sent_s=20, done_s=20)])
    return replace(record, jobs=[scaled if job is web else job for job in record.jobs])


def crashed_again_and_again() -> Record:
    attempts = of(good_day(), "flaky")
    third = replace(attempts[-1], start_s=9, end_s=9.1)
    crashes = (replace(attempt, ended_by=EndedBy.CRASH, exit_status=None) for attempt in (*attempts, third))
    return edited(good_day(), attempts, *crashes)


def idle_beside_a_planned_start() -> Record:
    """A job waits for the large host, and a service never starts on the small one."""
    sim = hosts("cpus:4", "cpus:2")
    sim.play([batch(0, "first", 1_000, cpus=4), batch(5, "second", 10, cpus=4), service(10, "web", "bo", cpus=2)])
    sim.run(100)
    return never_started(sim.read_record(), "web")


def waiting_long_after_a_lost_host() -> Record:
    sim = hosts("cpus:1", "cpus:1")
    sim.play([batch(0, "early", 100, instances=2), batch(900, "late", 10)])
    sim.faults.crash("agent-0", at_s=10, machine=True)
    sim.faults.crash("master-0", at_s=10, restart_after_s=1)
    sim.run(1_000)
    return never_started(sim.read_record(), "late")


KILLED = {"signalled_s": 100, "end_s": 100, "ended_by": EndedBy.SCHEDULER}


def cut_off_in_an_orderly_stop() -> Record:
    record = changed(good_day(), "db", 0, end_s=101, ended_by=EndedBy.POWER_CUT)
    return replace(record, hosts=[replace(host, stops=(Stop(100, 101),)) for host in record.hosts])


def moved_without_a_copy() -> Record:
    record = changed(good_day(), "db", 0, end_s=100, ended_by=EndedBy.CRASH, volumes={"*/data": "old"})
    record = repeated(record, "db", 0, start_s=101, end_s=NEVER, volumes={"*/data": "new"})
    return replace(record, moves=[MoveRequest(sent_s=99, volume="*/data")])


LIES: list[tuple[Promise, Callable[[], Record]]] = [
    (Promise.WORK_STARTS, lambda: never_started(good_day(), "gang")),
    (Promise.WORK_STARTS, idle_beside_a_planned_start),
    (Promise.WORK_STARTS, waiting_long_after_a_lost_host),
    (Promise.RESTARTS_ARE_BOUNDED, crashed_again_and_again),
    (Promise.TURNS_ARE_KEPT, swapped),
    (Promise.SHARES_ARE_FAIR, with_starved_guest),
    (Promise.RESULTS_ARE_KEPT, lambda: changed(good_day(), "steps", 0, file_loss=FileLoss(100, "it was too old"))),
    (Promise.RESULTS_ARE_KEPT, lambda: changed(good_day(), "steps", 0, file_loss=FileLoss(100, was_disk_full=True))),
    (Promise.SUCCESS_COUNTS_ONCE, lambda: repeated(good_day(), "steps", 0, start_s=15, end_s=16)),
    (Promise.SUCCESS_COUNTS_ONCE, submitted_twice),
    (Promise.SUCCESS_COUNTS_ONCE, doubled_after_an_outage),
    (Promise.KILLS_HAVE_CAUSES, terminated_under_a_task),
    (Promise.KILLS_HAVE_CAUSES, terminated_after_a_higher_max),
    (Promise.KILLS_HAVE_CAUSES, killed_long_after_scaling),
    (Promise.OUTCOMES_ARE_TRUE, lambda: changed(good_day(), "steps", -1, exit_status=1)),
    (Promise.OUTCOMES_ARE_TRUE, lambda: edited(good_day(), of(good_day(), "flaky")[1:])),
    (Promise.OUTCOMES_ARE_TRUE, lambda: unended(good_day(), "steps")),
    (Promise.KILLS_HAVE_CAUSES, lambda: changed(good_day(), "db", 0, **KILLED)),
    (Promise.KILLS_HAVE_CAUSES, lambda: changed(good_day(), "db", 0, **KILLED | {"ended_by": EndedBy.PREEMPTION})),
    (Promise.PULLS_ARE_AWAITED, lambda: with_ended_pull(is_given_up=True)),
    (Promise.PULLS_ARE_AWAITED, lambda: with_ended_pull(killed_by=EndedBy.SCHEDULER)),
    (Promise.SCHEDULES_ARE_KEPT, with_idle_cron_job),
    (Promise.BACKFILLS_ARE_EXACT, with_forgotten_backfill),
    (Promise.OWED_TIMES_ARE_TOLD, with_hidden_failed_time),
    (Promise.PLANS_ARE_CURRENT, with_outdated_change),
    (Promise.SWEEPS_GO_ON, lambda: edited(sweep_day(), of(sweep_day(), "sweep")[-1:])),
    (Promise.KILLS_HAVE_CAUSES, lambda: changed(sweep_day(), "sweep", -1, signalled_s=17, ended_by=EndedBy.SCHEDULER)),
    (Promise.STOPS_ARE_ORDERLY, cut_off_in_an_orderly_stop),
    (Promise.PREEMPTION_PAYS, lambda: never_started(full_day(), "urgent")),
    (Promise.SERVICES_STAY_UP, lambda: changed(good_day(), "db", 0, end_s=100, ended_by=EndedBy.CRASH)),
    (Promise.MINIMUM_HOLDS, lambda: changed(store_day(), "db", 2, end_s=80, ended_by=EndedBy.CRASH)),
    (Promise.MEMBERS_KEEP_ADDRESSES, lambda: changed(store_day(), "db", -1, ports=(1_099,))),
    (Promise.UPDATES_ARRIVE, never_updated),
    (Promise.AT_MOST_ONE, lambda: repeated(good_day(), "db", 0, start_s=100, end_s=101)),
    (Promise.RESTARTS_ARE_BOUNDED, lambda: repeated(good_day(), "flaky", 1, start_s=9, end_s=9.1)),
    (Promise.RENT_IS_BOUNDED, lambda: replace(rented_day(), rentals=rented_day().rentals * 2)),
    (Promise.RENT_IS_BOUNDED, lambda: replace(rented_day(), rentals=[replace(rented_day().rentals[0], end_s=NEVER)])),
    (Promise.ORDER_HOLDS, lambda: changed(good_day(), "steps", -1, start_s=5)),
    (Promise.LIMITS_HOLD, lambda: changed(good_day(), "steps", 1, start_s=5)),
    (Promise.LIMITS_HOLD, lambda: changed(good_day(), "steps", 1, end_s=100)),
    (Promise.GANGS_HOLD, lambda: edited(good_day(), of(good_day(), "gang")[:1])),
    (Promise.PLACEMENT_HOLDS, lambda: changed(good_day(), "web", 1, host=of(good_day(), "web")[0].host)),
    (Promise.PLACEMENT_HOLDS, lambda: changed(full_day(), "second", 0, start_s=of(full_day(), "first")[0].end_s - 10)),
    (
        Promise.NO_EMPTY_RESTARTS,
        lambda: changed(store_day(), "db", -1, volumes=dict.fromkeys(of(store_day(), "db")[-1].volumes, "new")),
    ),
    (Promise.MOVES_KEEP_DATA, moved_without_a_copy),
    (Promise.CHECKPOINTS_ARE_FOUND, lambda: changed(training_day(), "train", 1, inherited={})),
    (Promise.FILES_ARE_HANDED_ON, lambda: changed(pipeline_day(), "steps", 2, handed={})),
    (Promise.FILES_ARE_HANDED_ON, lambda: changed(pipeline_day(), "steps", 2, handed={"t/0": {}, "t/1": {}})),
    (Promise.SICK_HOSTS_REST, lambda: sick_between(full_day(), 20, 200)),
    (Promise.STATUS_TELLS, lambda: sick_between(good_day(), 100, 300)),
    (Promise.REFUSING_HOSTS_REST, lambda: refused_every_second(training_day())),
    (Promise.SLOW_HOSTS_COME_LAST, sweep_stays_on_a_slow_disk),
    (Promise.RESTORES_REPEAT_NOTHING, lambda: replace(good_day(), restores=[Restore(5, 6, Request(sent_s=NEVER))])),
    (Promise.ALL_COMES_BACK, lambda: changed(good_day(), "dropped", 0, end_s=NEVER)),
    (Promise.STATUS_TELLS, lambda: never_started(good_day(), "db")),
]


@pytest.mark.slow
@pytest.mark.parametrize("day", [good_day, full_day, sweep_day, rented_day, store_day, training_day, pipeline_day])
def test_a_true_record_keeps_every_promise(day: Callable[[], Record]) -> None:
    assert day().processes
    assert judge(day()) == []


@pytest.mark.parametrize(("promise", "lie"), LIES, ids=[promise for promise, _ in LIES])
def test_a_falsified_record_breaks_its_promise(promise: Promise, lie: Callable[[], Record]) -> None:
    assert promise in {breach.promise for breach in judge(lie())}


def test_every_promise_is_seen_to_break() -> None:
    assert {promise for promise, _ in LIES} == set(Promise)


def test_a_trouble_puts_off_a_promise_and_does_not_end_it() -> None:
    record = never_started(good_day(), "gang")
    outage = Trouble(TroubleKind.LEADER, "", 10, 100)

    (undisturbed, *_) = judge(record)
    (disturbed, *_) = judge(replace(record, troubles=[outage]))

    assert undisturbed.time_s < outage.end_s < disturbed.time_s


@pytest.mark.parametrize("kind", [TroubleKind.AWAY, TroubleKind.MESSAGE, TroubleKind.LAUNCH])
def test_a_short_trouble_excuses_no_second_run(kind: TroubleKind) -> None:
    record = repeated(good_day(), "steps", 0, start_s=15, end_s=16)
    host = of(record, "steps")[0].host

    breaches = judge(replace(record, troubles=[Trouble(kind, host, 5, 10)]))

    assert Promise.SUCCESS_COUNTS_ONCE in {breach.promise for breach in breaches}


def test_a_slow_disk_is_a_trouble() -> None:
    sim = hosts("cpus:1")
    sim.faults.slow_sync("agent-0", nth=2, by_s=60)
    sim.play([batch(1, "patient", 30)])

    sim.run(200)

    assert sim.breaches() == []


@pytest.mark.parametrize(
    ("outages_s", "is_excused"),
    [([(70, 200)], True), ([(165, 200)], False), ([(70, 110), (160, 200)], False), ([(20, 150)], False)],
)
def test_only_the_return_from_one_long_outage_excuses_a_kill_on_an_ephemeral_host(
    outages_s: list[tuple[float, float]], is_excused: bool
) -> None:
    record = changed(good_day(), "db", 0, signalled_s=201, end_s=201, ended_by=EndedBy.AGENT)
    troubles = [Trouble(TroubleKind.AWAY, of(record, "db")[0].host, *outage_s) for outage_s in outages_s]
    ephemeral = [replace(host, is_ephemeral=True) for host in record.hosts]

    breaches = judge(replace(record, hosts=ephemeral, troubles=troubles))

    assert (Promise.KILLS_HAVE_CAUSES not in {breach.promise for breach in breaches}) == is_excused


@pytest.mark.slow
@pytest.mark.parametrize(("name", "is_excused"), [("db", False), ("down", True)])
def test_only_a_service_that_is_down_excuses_the_preemptor_that_names_it(name: str, is_excused: bool) -> None:
    sim = hosts("cpus:2")
    urgent = batch(10, "urgent", 5, priority=1, env={"PEER": f"{{{{ service.{name}.address }}}}"})
    sim.play([service(0, "db", priority=1, ports=1), batch(0, "low", 30), service(0, "down", cpus=9, ports=1), urgent])
    sim.run(100)

    breaches = judge(replace(never_started(sim.read_record(), "urgent"), end_s=100))

    assert (Promise.PREEMPTION_PAYS not in {breach.promise for breach in breaches}) == is_excused


@pytest.mark.slow
def test_the_ledger_says_who_ended_each_process() -> None:
    sim = hosts("cpus:1")
    sim.play([batch(0, "job", 30, retries=1), workload.CrashTask(40 * SECOND_US, "job")])
    sim.faults.kill_task("agent-0", at_s=5)
    sim.faults.drain("agent-0", at_s=10, for_s=2)
    sim.faults.preempt("agent-0", at_s=20, for_s=5)
    sim.faults.crash("agent-0", at_s=30, restart_after_s=1, machine=True)
    sim.run(100)

    ends = [(process.ended_by, int(process.end_s)) for process in sim.ledger() if process.task_id.startswith("t.")]

    by = [EndedBy.OPERATOR, EndedBy.DRAIN, EndedBy.PREEMPTION, EndedBy.POWER_CUT, EndedBy.CRASH, EndedBy.ITSELF]
    assert [ended_by for ended_by, _ in ends] == by
    assert ends[3][1] == 30
    assert ends[4][1] == 40


def test_above_a_lowered_limit_a_role_starts_tasks_only_in_its_own_reservation() -> None:
    sim = hosts("cpus:5")
    early = [batch(5, "brief", 20, role="lab/a"), batch(10, "long", 1_000, role="lab/a", instances=2)]
    limit = workload.SetQuota(15 * SECOND_US, "lab/a", limit_cpus=2)
    late = batch(70, "late", 1_000, role="lab/a", instances=2)
    sim.play([workload.ReserveResources(SECOND_US, 0, "lab/a"), *early, limit, late])
    sim.run(100)
    record = sim.read_record()

    (started,) = of(record, "late")
    assert started.reserved == {"lab/a": {"cpus": 1_000}}
    assert judge(record) == []

    for not_its_own in ({}, {"lab": {"cpus": 1_000}}, {"lab/a": {"cpus": 500}}, {"lab/a": {"mem": 32_000}}):
        started.reserved = not_its_own
        assert [breach.promise for breach in judge(record)] == [Promise.LIMITS_HOLD]


# -- the judge's independence, and its page


@pytest.mark.slow
def test_the_judge_imports_nothing_of_the_scheduler_or_the_simulator() -> None:
    paths = sorted((ROOT / "simulation/judge").glob("*.py"))
    named = {name for path in paths for name in re.findall(r"mesos_actor[\w.]*", path.read_text())}
    outside = [name for name in named if not name.startswith("mesos_actor.simulation.judge")]

    assert outside
    assert [name for name in outside if not name.startswith("mesos_actor.protocol.")] == []


def words(text: str) -> str:
    return " ".join(text.split())


@pytest.mark.parametrize("exemption", list(Exemption), ids=lambda exemption: exemption.name)
def test_an_exemption_is_granted_by_the_page(exemption: Exemption) -> None:
    assert any(exemption.value in item for item in listed_exemptions())


def test_the_page_lists_no_exemption_that_the_judge_lacks() -> None:
    assert [item for item in listed_exemptions() if not any(exemption.value in item for exemption in Exemption)] == []


def listed_exemptions() -> list[str]:
    section = PAGE.read_text().partition("\n## Exemptions")[2].partition("\n## ")[0]
    without_links = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", section)
    return [words(item) for item in re.findall(r"^- .*(?:\n  .*)*", without_links, re.MULTILINE)]


def test_the_page_lists_every_promise_with_its_grade() -> None:
    listed = re.findall(r"^\| `([a-z-]+)` \| (\w+) \|", PAGE.read_text(), re.MULTILINE)

    assert listed == [(promise, "slow" if promise in SLOW_CAUSES else "wrong") for promise in Promise]
    assert [cause for cause in SLOW_CAUSES if f"`{cause}`" not in PAGE.read_text()] == []


@pytest.mark.slow
@pytest.mark.parametrize("is_holder", [False, True])
def test_only_the_absence_of_a_host_with_its_checkpoint_excuses_an_instance(*, is_holder: bool) -> None:
    record = training_day()
    (host,) = record.hosts
    away = Trouble(TroubleKind.AWAY, host.name if is_holder else "other", 1)
    facts = Facts(replace(record, end_s=100_000, hosts=[host, replace(host, name="other")], troubles=[away]))
    ((job, file),) = facts.batches

    assert may_await_checkpoint(facts, job, file.task[0], 0, 30, 40) == is_holder
    assert may_have_lost_checkpoint(facts, job, file.task[0], 0, 100_000) == is_holder
