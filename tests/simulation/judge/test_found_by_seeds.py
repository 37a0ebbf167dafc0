"""Scenes in which the search has found the planner or the judge wrong."""

from typing import Any, cast

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.protocol.messages.scheduler import Update
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.ownership import PREEMPTION
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.drawing.job_files import command
from mesos_actor.simulation.judge.files import BatchFile
from mesos_actor.simulation.judge.promises import Promise
from mesos_actor.simulation.judge.record import NEVER, EndedBy, MoveRequest, Process
from mesos_actor.simulation.judge.verdict import judge
from mesos_actor.testing import SimCluster, workload
from tests.simulation.judge.scenes import POOL, batch, hosts, running_on, runs_of, service

pytestmark = pytest.mark.slow


def test_a_kill_whose_confirmation_is_lost_has_a_cause() -> None:
    """The operator asks the next leader, who has never heard of the task."""
    sim = hosts("cpus:1", "cpus:0.5", "cpus:0.5")
    sim.play([service(0, "web"), workload.KillTask(10 * SECOND_US, 0)])
    sim.faults.stall("agent0", "master", at_s=10, for_s=100)
    sim.faults.crash("master", at_s=11, restart_after_s=1)
    sim.run(11)
    sim.faults.isolate("operator", at_s=11.5, for_s=50)
    sim.run(80)

    assert sim.ledger()[0].ended_by is EndedBy.OPERATOR
    assert sim.breaches() == []


@pytest.mark.parametrize("seconds", [15, 30])
def test_a_task_that_gets_only_the_rest_of_each_rented_host_may_run_again(seconds: int) -> None:
    sim = hosts()
    pool = workload.ApplyPool(0, POOL | {"lifetime": "70s"})
    first = batch(1, "first", seconds + 1, cpus=2, instances=5, time_limit=55)
    sim.play([pool, first, batch(2, "long", 300)])
    sim.run(400)

    assert sum(process.ended_by is EndedBy.DRAIN for process in sim.ledger()) > 3
    assert sim.breaches() == []


def test_an_instance_that_waits_for_an_address_holds_its_capacity() -> None:
    sim = hosts("cpus:3")
    client = service(0, "client", cpus=0.25, env={"PEER": "{{ service.gone.address }}"}, backoff_max="1s")
    web = service(1, "web", ports=1, scale={"min": 1, "max": 2, "http": "/"})
    sim.play([workload.SetLoad(0, 2), client, web, batch(40, "large", 10, cpus=2)])
    sim.run(200)

    assert len(runs_of(sim, "web")) >= 2
    assert sim.breaches() == []


def test_a_plan_may_count_on_the_end_of_a_task_that_is_being_killed() -> None:
    pair: dict[str, Any] = {"cpus": 2, "instances": 2, "gang": True}
    sim = hosts("cpus:4", "cpus:4")
    sim.play(
        [
            batch(8, "a", 150, priority=2, kill_grace=2, command=command(150, ignores_term=True), **pair),
            batch(15.2, "b", 60, command=command(60, ignores_term=True), kill_grace=5, **pair),
            batch(18.8, "preempts", 15, instances=3, gang=True),
            batch(23.1, "c", 60, cpus=2, priority=-1),
            batch(24.3, "preempts-too", 30, instances=3, gang=True),
            batch(27.3, "d", 60, priority=1, **pair),
            batch(28.2, "planned", 30, cpus=4, instances=6),
            batch(28.7, "e", 150, priority=1, **pair),
            batch(40.4, "f", 150, priority=2, **pair),
            batch(47, "killed", 3, instances=12, priority=-1, kill_grace=5, command=command(3, ignores_term=True)),
            batch(54.5, "g", 60, cpus=2),
        ]
    )
    sim.run(360)

    assert sim.breaches() == []


@pytest.mark.parametrize("hosts_in_order", [("agent0", "agent1"), ("agent1", "agent0")], ids=str)
@pytest.mark.parametrize("gap_s", [1, 5])
def test_a_gangs_spare_capacity_is_given_away_only_once(hosts_in_order: tuple[str, str], gap_s: int) -> None:
    """The gang needs one host and a half. A later task gets the spare half at the moment at which an earlier one starts
    there. That must not make capacity on the other host look spare."""
    sim = hosts("cpus:4", "cpus:4")
    names = {agent.name: agent.settings.hostname for agent in sim.agents}
    here, there = ([f"hostname=={names[name]}"] for name in hosts_in_order)
    sim.play(
        [
            batch(0, "fills-here", 100, cpus=4, constraints=here),
            batch(0, "fills-there", 110, cpus=4, constraints=there),
            batch(2, "stays-here", 100, constraints=here),
            batch(3, "leaves-here", 10 + gap_s, cpus=3, constraints=here),
            batch(4, "stays-there", 30, cpus=3, constraints=there),
            batch(5, "gang", 10, cpus=2, instances=3, gang=True),
            batch(6, "later", 200, instances=3),
        ]
    )
    sim.run(130)

    assert sum(process.command == ("sleep", "200") for process in sim.ledger()) == 1
    assert sim.breaches() == []


def test_a_plan_does_not_follow_the_tasks_that_it_has_just_let_pass() -> None:
    """The gang is planned on the host with the oldest task. Later tasks get the other host, and not the kept cpu."""
    sim = hosts("cpus:4", "cpus:4")
    here, there = ([f"hostname=={agent.settings.hostname}"] for agent in sim.agents)
    sim.play(
        [
            batch(0, "oldest", 100, cpus=3, constraints=here),
            batch(5, "stays", 100, constraints=there),
            batch(5, "leaves", 30, cpus=3, constraints=there),
            batch(10, "gang", 10, cpus=2, instances=2, gang=True),
            batch(11, "later", 200, instances=4),
        ]
    )
    sim.run(40)

    assert [process.host for process in sim.ledger() if process.command == ("sleep", "200")] == ["agent1"] * 3
    assert sim.breaches() == []


@pytest.mark.parametrize("hosts_in_order", [("agent0", "agent1"), ("agent1", "agent0")], ids=str)
@pytest.mark.parametrize("large_at_s", [32, 34])
def test_a_plan_does_not_wait_for_a_task_that_it_has_just_let_into_its_spare_capacity(
    hosts_in_order: tuple[str, str], large_at_s: int
) -> None:
    """The gang is planned on half of each host, and later tasks get a spare cpu of each. Then the awaited tasks become
    older than half of the gang's wait. The plan must not move to one whole host, and give the kept half away."""
    sim = hosts("cpus:4", "cpus:4")
    names = {agent.name: agent.settings.hostname for agent in sim.agents}
    here, there = ([f"hostname=={names[name]}"] for name in hosts_in_order)
    sim.play(
        [
            batch(0, "fills-there", 20, cpus=4, constraints=there),
            batch(0, "leaves-first", 20, constraints=here),
            batch(0, "leaves-next", 21, cpus=3, constraints=here),
            batch(2, "stays-there", 100, constraints=there),
            batch(2, "stays-here", 100, constraints=here),
            batch(3, "awaited", 100, cpus=2, constraints=here),
            batch(10, "gang", 10, cpus=2, instances=2, gang=True),
            batch(31.2, "small", 200, instances=2),
            batch(large_at_s, "large", 300, cpus=2),
        ]
    )
    sim.run(37)

    assert sum(process.command == ("sleep", "200") for process in sim.ledger()) == 2
    assert not any(process.command == ("sleep", "300") for process in sim.ledger())


@pytest.mark.parametrize(("signalled_s", "is_broken"), [(28, False), (NEVER, True)])
def test_a_task_that_has_passed_a_job_is_in_its_way_unless_it_is_being_killed(
    signalled_s: float, is_broken: bool
) -> None:
    sim = hosts("cpus:4", "cpus:4")
    sim.play(
        [batch(0, "old", 99, cpus=3), batch(5, "new", 99, cpus=3), batch(9, "large", 9, cpus=4), batch(30, "later", 99)]
    )
    sim.run(40)
    record = sim.read_record()
    old, new, later = record.processes
    earlier = replace(later, host=old.host, start_s=27, signalled_s=signalled_s)

    breaches = judge(replace(record, processes=[old, new, earlier, later]))

    assert any(breach.promise is Promise.TURNS_ARE_KEPT for breach in breaches) == is_broken


@pytest.mark.parametrize("grace_s", [0, 5])
@pytest.mark.parametrize("time_limit_s", [0, 40])
def test_a_job_keeps_its_planned_start_while_a_batch_preempts_on_its_host(grace_s: int, time_limit_s: int) -> None:
    """The urgent batch needs only a part of its victim's capacity. The rest is kept for the large job."""
    sim = hosts("cpus:4")
    sim.play(
        [
            batch(0, "large", 100, cpus=4, instances=2, kill_grace=grace_s, command=command(100, ignores_term=True)),
            batch(4, "later", 200),
            batch(20, "urgent", 30, priority=1, time_limit=time_limit_s),
        ]
    )
    sim.run(80)

    assert [process.command[1] for process in sim.ledger()] == ["100", "30", "100"]
    assert sim.breaches() == []


@pytest.mark.parametrize("is_gang", [True, False])
def test_a_batch_that_preempts_on_one_host_does_not_get_the_capacity_that_is_kept_on_another(is_gang: bool) -> None:
    sim = hosts("cpus:4", "cpus:4")
    here, there = ([f"hostname=={agent.settings.hostname}"] for agent in sim.agents)
    sim.play(
        [
            batch(0, "awaited", 60, constraints=here),
            batch(0, "victim", 100, cpus=3, priority=-1, constraints=there),
            batch(5, "large", 10, cpus=4, constraints=here),
            batch(20, "later", 200, instances=3, gang=is_gang),
        ]
    )
    sim.run(50)

    assert [process.host for process in sim.ledger() if process.command == ("sleep", "200")] == ["agent1"] * 3
    assert sim.breaches() == []


def test_a_plan_whose_capacity_a_service_has_got_does_not_bar_preemptions_for_ever() -> None:
    """When the urgent batch ends, the service fills the cluster again, so no offer renews the large job's plan."""
    sim = hosts("cpus:6")
    sim.play(
        [
            workload.SetLoad(0, 100),
            service(0, "base", cpus=3, priority=2),
            service(0, "web", ports=1, scale={"min": 2, "max": 20, "http": "/"}),
            batch(20, "urgent", 30, instances=2, gang=True, priority=1),
            batch(25, "large", 10, cpus=2),
            batch(27, "small", 200),
        ]
    )
    sim.run(80)

    assert any(process.command == ("sleep", "200") for process in sim.ledger())
    assert sim.breaches() == []


@pytest.mark.parametrize("cpus", [("cpus:2", "cpus:4"), ("cpus:4", "cpus:2")])
def test_a_waiting_instance_does_not_take_the_quota_that_a_preemption_has_freed(cpus: tuple[str, str]) -> None:
    """The instance on the small host ends only for the quota, and the third instance has been waiting for its port."""
    sim = hosts(*cpus)
    sim.play(
        [
            workload.SetQuota(0, "a", guarantee_cpus=2, limit_cpus=0),
            workload.SetQuota(0, "b", guarantee_cpus=2, limit_cpus=0),
            service(1, "web", role="a", instances=3, ports={"http": 1_050}),
            batch(20, "urgent", 15, role="a", cpus=4, priority=2),
        ]
    )
    sim.run(28)
    assert runs_of(sim, "t.")

    sim.run(50)
    assert sim.breaches() == []


def test_a_replacement_that_was_lost_before_its_start_still_replaces_a_success() -> None:
    sim = hosts("cpus:1")
    sim.play([batch(0, "job", 30), workload.AddAgent(5 * SECOND_US)])
    sim.faults.isolate("agent0", at_s=20, for_s=35)
    sim.faults.crash("agent1", at_s=45.4, machine=True, restart_after_s=100)
    sim.run(120)
    record = sim.read_record()
    first = record.processes[0]
    third = replace(first, task_id="t.0.2", start_s=80, end_s=110)
    second = replace(third, task_id="t.0.1")

    def promises(*attempts: Process) -> set[Promise]:
        return {breach.promise for breach in judge(replace(record, processes=list(attempts)))}

    assert Promise.SUCCESS_COUNTS_ONCE not in promises(first, third)
    assert Promise.SUCCESS_COUNTS_ONCE in promises(first, second)


def test_a_task_that_is_preempted_on_rented_hosts_has_outlived_none() -> None:
    sim = hosts()
    sim.play([workload.ApplyPool(0, POOL | {"lifetime": "70s"}), batch(1, "long", 300, retries=3)])
    sim.run(400)
    record = sim.read_record()
    (job,) = record.jobs
    assert isinstance(job.file, BatchFile)
    no_retries = replace(job.file, task=(replace(job.file.task[0], retries=0),))
    stricter = replace(job, versions=[replace(job.versions[0], file=no_retries)])

    def has_outlived(ended_by: EndedBy) -> bool:
        attempts = [replace(process, ended_by=ended_by) for process in record.processes]
        return any("outlived" in breach.text for breach in judge(replace(record, jobs=[stricter], processes=attempts)))

    assert has_outlived(EndedBy.DRAIN)
    assert not has_outlived(EndedBy.PREEMPTION)


def test_no_update_and_no_move_is_owed_to_an_instance_whose_host_is_absent() -> None:
    sim = hosts("cpus:1;disk:1024")
    store = service(0, "db", role="shop", volume={"name": "data", "size": 64})
    update = instructions.Apply(store.file | {"command": ["sleep", "99999"]})
    sim.play([store, workload.OrderJob(400 * SECOND_US, "db", update)])
    sim.run(10)
    for _ in range(2):
        sim.add_agent("cpus:1;mem:1024;disk:1024")
    sim.faults.isolate("agent0", at_s=20, for_s=1_000)
    sim.run(500)
    record = sim.read_record()
    move = MoveRequest(sent_s=340, done_s=340, volume="shop/db.data.0", target="agent1")

    assert judge(record) == []
    assert judge(replace(record, moves=[move])) == []


@pytest.mark.parametrize("guarantees", [{"gpus": 1_000}, {"cpus": 1_000}])
def test_a_guarantee_owes_no_preemption_for_other_resources_beyond_its_share(guarantees: dict[str, int]) -> None:
    sim = hosts("cpus:4;gpus:1")
    sim.play([batch(0, "long", 1_000, mem=1_000), workload.SetQuota(5 * SECOND_US, "lab", guarantee_cpus=1)])
    sim.play([batch(20, "large", 1_000, role="lab", mem=512)])
    sim.run(120)
    record = sim.read_record()
    quotas = [replace(request, quota=replace(request.quota, guarantees=guarantees)) for request in record.quotas]

    assert len(record.processes) == 1
    assert judge(replace(record, quotas=quotas)) == []


@pytest.mark.parametrize(
    ("first_host", "second_start_s", "is_owed"), [("agent1", 1.5, False), ("agent1", 3, True), ("agent0", 1.5, True)]
)
def test_of_instances_that_started_together_any_may_be_the_minimum(
    first_host: str, second_start_s: float, is_owed: bool
) -> None:
    sim = hosts("cpus:2", "cpus:1")
    web = service(0, "web", ports=1, scale={"min": 1, "max": 2, "http": "/"})
    sim.play([workload.SetLoad(0, 2), web, batch(100, "job", 1_000, constraints=["hostname==agent0"], cpus=1)])
    sim.run(250)
    record = sim.read_record()
    first, second = runs_of(sim, "web")[:2]
    first = replace(first, host=first_host, start_s=1)
    rest = {"cpus": 1_000 if first_host == "agent0" else 2_000}
    second = replace(second, host="agent0", amounts=rest, start_s=second_start_s)
    together = [running_on(first), running_on(second)]

    assert any("job has waited" in breach.text for breach in judge(replace(record, processes=together))) is is_owed


@pytest.mark.parametrize("needs", [{"ports": {"http": 1_050}}, {"constraints": ["hostname:UNIQUE"]}])
def test_no_share_is_owed_on_a_host_that_a_staying_task_rules_out(needs: dict[str, Any]) -> None:
    sim = hosts("cpus:4")
    sim.play([batch(0, "pair", 1_000, "bo", cpus=0.5, instances=2, **needs)])
    sim.play([batch(1, "sweep", 10, cpus=1, instances=45)])
    sim.run(170)

    assert len(sim.ledger()) == 1 + 45
    assert sim.breaches() == []


@pytest.mark.parametrize(("is_heard", "killer"), [(False, EndedBy.SCHEDULER), (True, EndedBy.PREEMPTION)])
def test_a_preemption_that_was_lost_with_its_host_has_stopped_nothing(is_heard: bool, killer: EndedBy) -> None:
    """The leader forgets the kill when it gives the host up. If the kill has not arrived, the instance serves on."""
    sim = hosts("cpus:1", "cpus:0.5", "cpus:0.5")
    web = service(0, "web", cpus=1, update={"order": "stop-first"})
    restart = workload.OrderJob(150 * SECOND_US, "web", instructions.Restart())
    sim.play([web, batch(21, "urgent", 5, cpus=1, priority=1), workload.CancelJob(40 * SECOND_US, "urgent"), restart])
    if is_heard:
        sim.faults.stall("agent0", "master", at_s=20, for_s=80)
    else:
        sim.faults.isolate("agent0", at_s=20, for_s=80)
    sim.run(170)
    first = runs_of(sim, "web")[0]

    assert first.ended_by is killer
    assert (first.ordered_s < 40) is is_heard
    assert sim.breaches() == []


@pytest.mark.usefixtures("upgrade")
@pytest.mark.parametrize("loss", ["leader", "host"])
def test_an_agent_that_restarts_during_a_preemption_still_names_the_cause(loss: str) -> None:
    """A new leader does not know of the kill, nor does one that has given the host up."""
    sim = hosts("cpus:1", "cpus:0.5", "cpus:0.5")
    web = service(0, "web", cpus=1, command=[*command(1_000_000), "ignores-term"], kill_grace=25)
    sim.play([web, batch(21, "urgent", 5, cpus=1, priority=1)])
    ends: list[Status] = []
    sim.world.listen(Update, lambda _host, message: ends.append(cast(Update, message).status))
    sim.run(25)

    sim.agents[0].crash()
    if loss == "leader":
        sim.masters[0].crash()
        sim.masters[0].start()
    else:
        sim.run(40)
    sim.agents[0].start()
    sim.run(60)

    assert {end.killed_by for end in ends if end.state is TaskState.KILLED} == {PREEMPTION}
    assert sim.breaches() == []


def test_a_task_whose_host_returns_after_its_checkpoint_wait_may_be_stopped() -> None:
    sim = hosts("cpus:1", "cpus:0.5", "cpus:0.5")
    sim.play([batch(0, "train", 1_000, cpus=1, checkpoint="out", checkpoint_wait="1m")])
    sim.faults.isolate("agent0", at_s=20, for_s=120)
    sim.run(170)
    record = sim.read_record()
    (job,) = record.jobs
    assert isinstance(job.file, BatchFile)
    patient = replace(job.file, task=(replace(job.file.task[0], checkpoint_wait="3m"),))
    stricter = replace(job, versions=[replace(job.versions[0], file=patient)])

    assert [process.ended_by for process in record.processes] == [EndedBy.AGENT]
    assert sim.breaches() == []
    assert Promise.KILLS_HAVE_CAUSES in {breach.promise for breach in judge(replace(record, jobs=[stricter]))}


@pytest.mark.parametrize("cut_s", [1, 20])
def test_a_service_that_has_missed_the_end_of_a_drain_uses_the_host_again(cut_s: int) -> None:
    """The host's offer may come before the news, and the leader repeats the news for only ten seconds."""
    sim = hosts("cpus:2")
    drain = workload.DrainAgent(20 * SECOND_US, 0, 20 * SECOND_US)
    sim.play([service(0, "web", cpus=1), drain, workload.OrderJob(30 * SECOND_US, "web", instructions.Scale(2))])
    sim.run(32)
    sim.faults.isolate("schedulers1-of-master", at_s=39.5, for_s=cut_s)
    sim.run(100)

    assert [process.ended_by for process in sim.ledger()] == [EndedBy.NOBODY] * 2
    assert sim.breaches() == []


def _canary_beside_a_waiting_batch(load: int, **keys: Any) -> SimCluster:
    """An autoscaled service fills its host, nobody promotes its canary, and its owner submits a batch."""
    sim = hosts("cpus:2")
    web = service(0, "web", ports=1, scale={"min": 1, "max": 2, "http": "/"}, **keys)
    update = workload.OrderJob(20 * SECOND_US, "web", instructions.Apply(web.file | {"command": ["sleep", "200000"]}))
    sim.play([workload.SetLoad(0, load), web, update, batch(60, "sweep", 1_000, preemptible=True)])
    sim.run(250)
    return sim


def test_a_canary_of_a_service_at_its_minimum_is_preempted_only_once() -> None:
    sim = _canary_beside_a_waiting_batch(load=0, update={"canary": 1})
    record = sim.read_record()
    never_preempted = replace(record, processes=[other for other in record.processes if other.task_id != "web.0.2"])

    assert [process.ended_by for process in runs_of(sim, "web")] == [EndedBy.NOBODY, EndedBy.PREEMPTION, EndedBy.NOBODY]
    assert sim.breaches() == []
    assert Promise.WORK_STARTS in {breach.promise for breach in judge(never_preempted)}


def test_a_stop_first_update_keeps_one_instance_more_than_its_minimum() -> None:
    sim = _canary_beside_a_waiting_batch(load=100, update={"canary": 1, "order": "stop-first"}, min_instances=1)

    assert [process.command[1] for process in sim.ledger() if process.end_s == NEVER] == ["100000", "200000"]
    assert sim.breaches() == []


@pytest.mark.parametrize("instances", [2, 4])
def test_nothing_is_preempted_for_an_instance_that_may_not_create_its_volume(instances: int) -> None:
    """A new leader does not know which volumes a host has that is away."""
    sim = hosts("cpus:1;disk:100", "cpus:1;disk:100")
    store = service(0, "store", role="lab", priority=2, volume={"name": "data", "size": 10})
    scale = workload.OrderJob(60 * SECOND_US, "store", instructions.Scale(instances))
    sim.play([store, batch(5, "sweep", 1_000, role="lab"), scale])
    sim.run(10)
    home = sim.ledger()[0].host
    sim.faults.crash(home, at_s=15, restart_after_s=135)
    sim.faults.crash("master", at_s=20, restart_after_s=1)
    sim.run(130)
    assert [process.ended_by for process in runs_of(sim, "t.")] == [EndedBy.NOBODY]

    sim.run(60)
    assert sum(process.end_s == NEVER for process in runs_of(sim, "store")) == 2
    assert sim.breaches() == []


def test_a_store_whose_launch_is_refused_keeps_no_port() -> None:
    sim = hosts("cpus:4;disk:1024")
    port = {"ports": {"http": 1_050}}
    store = service(1, "db", role="lab", volume={"name": "data", "size": 64}, secret_env={"TOKEN": "token"}, **port)
    sim.play([store, batch(20, "sweep", 5, instances=2, **port), workload.SetSecret(60 * SECOND_US, "lab", "token")])
    sim.run(150)

    assert [process.has_succeeded and process.end_s < 35 for process in runs_of(sim, "t.")] == [True, True]
    assert [(process.ports, process.works_at(sim.now_s)) for process in runs_of(sim, "db")] == [((1_050,), True)]


def test_a_task_whose_exit_status_is_lost_uses_no_retry() -> None:
    sim = hosts("cpus:1")
    sim.faults.launch("agent0", nth=0, fate="unknown_exit")
    sim.play([batch(1, "once", 1)])
    sim.run(60)

    assert [process.exit_status for process in sim.ledger()] == [None, 0]
    assert sim.breaches() == []

    record = sim.read_record()
    record.processes[0].exit_status = 1
    assert [breach.promise for breach in judge(record)] == [Promise.RESTARTS_ARE_BOUNDED]


def test_a_replacement_counts_from_its_launch_although_its_command_never_starts() -> None:
    sim = hosts("cpus:2")
    sim.play([batch(1, "train", 300, init=[{"name": "first", "cpus": 0.1, "mem": 8, "command": command(10)}])])
    sim.run(15)
    sim.add_agent("cpus:2;mem:1024")
    sim.faults.isolate("agent0", at_s=20, for_s=60)
    sim.until(lambda: any(process.host == "agent1" for process in sim.ledger()), within_s=60)
    sim.play([workload.RebootHost(0, 1, 200 * SECOND_US)])
    sim.run(100)

    assert [(process.host, process.ended_by) for process in runs_of(sim, "t.")] == [
        ("agent0", EndedBy.SCHEDULER),
        ("agent0", EndedBy.NOBODY),
    ]
    assert sim.breaches() == []

    record = sim.read_record()
    record.launches = [launch for launch in record.launches if launch.task_id == "t.0"]
    assert [breach.promise for breach in judge(record)] == [Promise.KILLS_HAVE_CAUSES]


def test_a_launch_and_its_kill_may_arrive_after_the_drain() -> None:
    sim = hosts("cpus:1")
    drain = workload.DrainAgent(13 * SECOND_US, 0, lasts_us=SECOND_US, deadline_ms=3_000, force=True)
    sim.play([service(11, "web"), drain])
    sim.faults.stall("master", "agent0", at_s=10.5, for_s=6)
    sim.run(100)

    first, second = runs_of(sim, "web")
    assert first.ordered_s < 14 < first.start_s
    assert second.works_at(sim.now_s)
    assert sim.breaches() == []

    record = sim.read_record()
    record.cordons = []
    assert [breach.promise for breach in judge(record)] == [Promise.KILLS_HAVE_CAUSES]


@pytest.mark.parametrize("other", [{}, {"gang": True}], ids=["before-plain", "before-gang"])
@pytest.mark.parametrize("alone", [{"exclusive": True}, {"gang": True, "cpus": 2}], ids=["exclusive", "gang"])
def test_a_group_that_services_block_lets_the_others_pass(alone: dict[str, Any], other: dict[str, Any]) -> None:
    sim = hosts("cpus:2")
    groups = [{"name": name, "command": command(5), "mem": 32, **keys} for name, keys in (("a", alone), ("b", other))]
    mixed = workload.RunJob(5 * SECOND_US, {"name": "mixed", "role": "lab", "task": groups}, "bo")
    sim.play([workload.FormTeam(0, "lab", ("ann", "bo"))])
    sim.play([service(2, "web", role="lab"), mixed, workload.OrderJob(100 * SECOND_US, "web", instructions.Remove())])
    sim.run(150)

    (first,), (second,) = runs_of(sim, "b."), runs_of(sim, "a.")
    assert (first.start_s, second.start_s) == pytest.approx((40, 100), abs=3)
    assert first.has_succeeded and second.has_succeeded


def test_a_gang_that_waits_for_a_batch_keeps_its_turn() -> None:
    sim = hosts("cpus:2")
    gang = {"name": "a", "command": command(5), "mem": 32, "gang": True, "instances": 2}
    groups = [gang, {"name": "b", "command": command(1_000), "mem": 32}]
    sim.play([batch(1, "early", 42), workload.RunJob(5 * SECOND_US, {"name": "mixed", "task": groups}, "bo")])
    sim.run(100)

    assert [process.task_id for process in sim.ledger()] == ["t.0", "a.0", "a.1", "b.0"]


@pytest.mark.parametrize("is_drained", [False, True], ids=["replaced", "drained"])
def test_an_instance_is_taken_back_if_its_replacement_went_to_a_silent_host(is_drained: bool) -> None:
    sim = hosts("cpus:1")
    sim.play([service(1, "web")])
    sim.run(10)
    sim.add_agent("cpus:1;mem:1024")
    for _ in range(2):  # too small for the instance; with them, two silent hosts are no outage of the network
        sim.add_agent("cpus:0.5;mem:1024")
    sim.faults.isolate("agent0", at_s=30, for_s=70)
    sim.faults.isolate("agent1", at_s=31 if is_drained else 53, for_s=200)
    if is_drained:
        sim.play([workload.DrainAgent(33 * SECOND_US, 0, lasts_us=200 * SECOND_US, deadline_ms=600_000)])
    sim.run(150)

    assert [launch.task_id for launch in sim.read_record().launches] == ["web.0.1", "web.0.2"]
    assert [(process.task_id, process.ended_by) for process in sim.ledger()] == [("web.0.1", EndedBy.NOBODY)]
