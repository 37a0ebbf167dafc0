"""Attempts inherit their checkpoint folder in a simulated cluster, whatever stops them."""

from collections.abc import Callable
from typing import Any

import pytest

from mesos_actor.actors.agent_parts import checkpoints
from mesos_actor.features.jobs.batch.checkpoints import SOURCE_LABEL, key_of
from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.checkpoints import ROLE, CheckpointReport
from mesos_actor.protocol.messages.checkpoints import key_of as line_key
from mesos_actor.protocol.messages.clients import MarkAgentGone
from mesos_actor.protocol.messages.operations import RunTransfer, TransferReport
from mesos_actor.protocol.messages.records import USER_KEY
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.world.agent_ports import FakeTransfers
from mesos_actor.testing import SimCluster, cluster
from tests.actors.master_parts.trainings import await_start, cordon, first_host, has_all_of, other_host, spec, train
from tests.features.history.old_cluster import team_cluster, type_command
from tests.features.jobs.job_cluster import ask, cancel, instruct, outcome, rows, submit
from tests.features.results.saved_files import until_gone
from tests.simulation.cluster.drain_scene import drain, fail_over, uncordon

pytestmark = pytest.mark.slow


def cancelled_training(*, is_ephemeral: bool) -> tuple[SimCluster, SimAgent, SimAgent]:
    """Return a cluster, its host with the checkpoint of a cancelled job, and a second, permanent host."""
    sim = cluster(0)
    leaving = sim.add_agent("cpus:4;mem:1024", settings={"ephemeral": is_ephemeral})
    job = submit(sim, "batch", spec())
    await_start(sim, 1)
    staying = sim.add_agent("cpus:4;mem:1024")
    cancel(sim, job)
    sim.run(5)
    return sim, leaving, staying


def drain_first_host(sim: SimCluster, **fields: Any) -> None:
    drain(sim, sim.agents.index(first_host(sim)), **fields)


def folders(agent: SimAgent) -> list[str]:
    return [directory.version for directory in agent.volumes if directory.role == ROLE]


def wait_text(sim: SimCluster, job: FrameworkId) -> str:
    (row,) = rows(sim, "frameworks", framework_id=job)
    return str(row.get("checkpoint_wait", ""))


def test_attempts_return_to_their_own_hosts_where_nothing_is_copied() -> None:
    sim, job = train(hosts=5, instances=3)
    homes = {process.index: process.host for process in sim.ledger()}

    for count, index in enumerate((2, 0, 1), start=4):
        instruct(sim, job, "requeue", tasks=[f"t.{index}"])
        later = await_start(sim, count)
        assert later.host == homes[index]
        assert list(later.inherited) == [(job, f"t.{index}")]
        assert all(folders(agent) in ([], ["live"]) for agent in sim.agents)

    sources = {task["task_id"]: task["labels"][SOURCE_LABEL] for task in rows(sim, "tasks")}
    assert sources["t.0"] == ""
    assert sources["t.0.1"].startswith("t.0 of job ")


@pytest.mark.parametrize(
    "keys", [{"time_limit": 10, "requeues": 1}, {"command": ["sim-task", "10", "1"], "retries": 1}]
)
def test_a_time_limit_and_a_retry_keep_the_folder(keys: dict[str, Any]) -> None:
    sim, _ = train(**keys)

    assert has_all_of(await_start(sim), sim.ledger()[0])


def test_after_a_drain_each_rank_finds_the_files_of_all_ranks_and_the_old_copy_goes() -> None:
    sim, _ = train(hosts=3, instances=2, gang=True)

    drain_first_host(sim)
    await_start(sim, 4)
    sim.run(30)

    earlier, later = sim.ledger()[:2], sim.ledger()[2:]
    assert all(has_all_of(rank, writer) for rank in later for writer in earlier)
    assert sorted(map(folders, sim.agents)) == [[], ["live"], ["live"]]


def test_a_gangs_start_timeout_waits_for_a_long_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FakeTransfers, "COPY_US", 40_000_000)
    sim, _ = train(hosts=3, instances=2, gang=True, start_timeout="20s")

    drain_first_host(sim)

    assert await_start(sim, 4).task_id.endswith(".1")


FAULTS: dict[str, Callable[[SimCluster], None]] = {
    "the old host loses power": lambda sim: first_host(sim).crash(machine=True),
    "the new host loses power": lambda sim: other_host(sim).crash(machine=True),
    "the old agent is killed": lambda sim: first_host(sim).crash(),
    "the new agent is killed": lambda sim: other_host(sim).crash(),
    "the leader changes": fail_over,
}


@pytest.mark.parametrize("after_s", [0, 0.6, 1.3])
@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_during_the_copy_loses_nothing_and_leaves_nothing(fault: str, after_s: float) -> None:
    sim, _ = train()
    drain_first_host(sim)
    sim.until(lambda: bool(folders(other_host(sim))))
    sim.run(after_s)

    FAULTS[fault](sim)
    sim.run(5)
    for agent in sim.agents:
        agent.start()
    sim.run(90)

    *earlier, last = sim.ledger()
    assert earlier
    assert last.works_at(sim.now_s)
    assert all(has_all_of(last, writer) for writer in earlier)
    assert folders(first_host(sim)) == []
    assert folders(other_host(sim)) == ["live"]


def test_the_instance_waits_without_resources_while_its_host_is_away() -> None:
    sim, job = train()

    first_host(sim).crash(machine=True)
    sim.run(400)
    fail_over(sim)
    sim.run(20)

    assert len(sim.ledger()) == 1
    assert not sim.in_use()
    assert wait_text(sim, job) == f"t.0 waits for up to 1d: its checkpoint is on {first_host(sim).name}, which is away"
    first_host(sim).start()
    assert has_all_of(await_start(sim), sim.ledger()[0])


def test_a_host_that_was_only_cut_off_goes_on_with_its_attempt() -> None:
    sim, job = train()

    first_host(sim).crash()
    sim.run(400)
    first_host(sim).start()
    sim.run(60)

    (process,) = sim.ledger()
    assert process.works_at(sim.now_s)
    assert wait_text(sim, job) == ""


def rerun(sim: SimCluster, job: FrameworkId, lineage: bytes, principal: str) -> FrameworkId:
    assert outcome(sim, job).startswith("failed")
    return submit(sim, "batch", spec(), principal, padding={USER_KEY + key_of(("t", 0)): lineage})


def lineage_of(job: FrameworkId) -> bytes:
    """What an attacker can write too: it names the line, and expects the first attempt's part on a host."""
    return f'{{"line": "{job}/t/0", "number": 1, "expected": [[1, "nowhere", true]]}}'.encode()


@pytest.mark.parametrize("keys", [{}, {"gang": True, "instances": 2}])
def test_after_its_wait_the_instance_fails_and_its_checkpoint_stays(keys: dict[str, Any]) -> None:
    sim, job = train(hosts=3, checkpoint_wait="10m", **keys)

    first_host(sim).crash(machine=True)

    assert f"after 10m, its checkpoint is on {first_host(sim).name}, which is away" in outcome(sim, job)
    first_host(sim).start()
    sim.run(600)
    assert folders(first_host(sim)) == ["live"]


def test_only_its_owners_rerun_gets_the_checkpoint_of_a_job() -> None:
    sim, job = train(command=["sim-task", "10", "1"])

    assert "belongs to another user" in outcome(sim, rerun(sim, job, lineage_of(job), "bob"))
    rerun(sim, job, lineage_of(job), "ann")
    assert has_all_of(await_start(sim), sim.ledger()[0])


def test_a_host_that_is_removed_in_order_gives_up_its_checkpoint_first() -> None:
    sim, job = train()
    instruct(sim, job, "update", hold=True)
    agent_id = first_host(sim).agent_id

    drain_first_host(sim, mark_gone=True)
    sim.until(lambda: agent_id not in sim.leader.cluster.agents, 120)
    first_host(sim).crash(machine=True)
    instruct(sim, job, "update", hold=False)

    assert has_all_of(await_start(sim), sim.ledger()[0])


@pytest.mark.parametrize("ends_after_s", [-5, 10], ids=["before the drain", "during the copy"])
def test_the_checkpoint_of_a_cancelled_job_leaves_a_removed_host_by_one_copy(
    monkeypatch: pytest.MonkeyPatch, ends_after_s: int
) -> None:
    monkeypatch.setattr(FakeTransfers, "COPY_US", 30_000_000)
    sim, job = train()
    instruct(sim, job, "update", hold=True)
    agent_id = first_host(sim).agent_id

    if ends_after_s < 0:
        cancel(sim, job)
        sim.run(-ends_after_s)
    drain_first_host(sim, mark_gone=True)
    sim.until(lambda: bool(folders(other_host(sim))))
    first_copy = folders(other_host(sim))
    if ends_after_s > 0:
        sim.run(ends_after_s)
        cancel(sim, job)
    sim.until(lambda: agent_id not in sim.leader.cluster.agents, 120)

    assert folders(other_host(sim)) == first_copy


@pytest.mark.parametrize("is_ephemeral", [False, True], ids=["permanent", "ephemeral"])
@pytest.mark.parametrize("obstacle", ["restarts during the copy", "is cordoned", "is unreachable"])
def test_the_checkpoint_of_a_cancelled_job_waits_for_a_host_that_cannot_take_it_just_now(
    monkeypatch: pytest.MonkeyPatch, obstacle: str, is_ephemeral: bool
) -> None:
    monkeypatch.setattr(FakeTransfers, "COPY_US", 30_000_000)
    sim, leaving, staying = cancelled_training(is_ephemeral=is_ephemeral)
    agent_id = leaving.agent_id

    if obstacle == "is cordoned":
        cordon(sim, staying)
    elif obstacle == "is unreachable":
        sim.faults.isolate(staying.name, at_s=sim.now_s, for_s=200)
        sim.until(lambda: staying.agent_id not in sim.leader.cluster.agents, 100)
    drain(sim, 0, mark_gone=True)
    if obstacle == "is cordoned":
        sim.run(200)
        uncordon(sim, 1)
    elif obstacle == "restarts during the copy":
        sim.until(lambda: bool(folders(staying)))
        sim.faults.crash(staying.name, at_s=sim.now_s + 5, restart_after_s=2)
    sim.until(lambda: agent_id not in sim.leader.cluster.agents, 400)
    sim.run(20)

    assert len(folders(staying)) == 1


@pytest.mark.parametrize("is_ephemeral", [False, True], ids=["permanent", "ephemeral"])
def test_only_an_ephemeral_host_gives_up_the_checkpoint_of_a_cancelled_job(is_ephemeral: bool) -> None:
    sim, leaving, staying = cancelled_training(is_ephemeral=is_ephemeral)
    agent_id = leaving.agent_id
    cordon(sim, staying)

    drain(sim, 0, mark_gone=True)
    sim.run(590)
    assert agent_id in sim.leader.cluster.agents
    sim.run(60)

    assert (agent_id not in sim.leader.cluster.agents) == is_ephemeral


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_the_only_host_is_drained_but_not_removed(is_cancelled: bool) -> None:
    sim, job = train(hosts=1)
    if is_cancelled:
        cancel(sim, job)
        sim.run(5)

    drain_first_host(sim, mark_gone=True)
    sim.run(120)

    (host,) = rows(sim, "agents", "cluster")
    assert host["state"] == "active"
    assert host["mode"] == "drained"
    assert "the checkpoint of t.0: no other host can take it" in host["at_stake"]["results"]


def cancelled_by_member() -> SimCluster:
    sim = team_cluster()
    assert type_command(sim, "submit --name train --checkpoint out -- sleep 9999").status == 0
    await_start(sim, 1)
    type_command(sim, "cancel train")
    sim.run(5)
    return sim


def test_deleting_the_files_of_the_job_lets_its_host_go() -> None:
    sim = cancelled_by_member()
    drain_first_host(sim, mark_gone=True)
    sim.run(20)

    assert "deleted 1 checkpoint and the files of 1 task" in type_command(sim, "files delete train").text
    until_gone(sim)


@pytest.mark.parametrize(("user", "may"), [("ann", True), ("abe", False)])
def test_only_its_owner_deletes_a_checkpoint_that_a_drain_has_moved(user: str, may: bool) -> None:
    sim = cancelled_by_member()
    staying = sim.add_agent()
    sim.run(5)
    drain_first_host(sim, mark_gone=True)
    sim.until(lambda: len(sim.leader.cluster.agents) == 1, 120)
    sim.run(5)

    typed = type_command(sim, "files delete train", user)
    sim.run(5)

    assert ("deleted 1 checkpoint" in typed.text) == may
    assert bool(list(staying.actor.checkpoints.directories())) != may


def test_a_rerun_begins_anew_after_the_files_of_its_job_were_deleted() -> None:
    sim = cancelled_by_member()
    assert type_command(sim, "files delete train").status == 0

    assert type_command(sim, "submit --again train").status == 0

    await_start(sim)


def test_the_instance_fails_at_once_if_its_checkpoint_has_gone_with_its_host() -> None:
    sim, job = train()
    agent_id = first_host(sim).agent_id
    first_host(sim).crash(machine=True)
    sim.run(200)

    answer = ask(sim, MarkAgentGone(OperationId("gone"), agent_id), "cluster")

    assert isinstance(answer, OperationResult) and answer.ok
    assert "no host has it any more" in outcome(sim, job)
    assert len(sim.ledger()) == 1


def test_a_checkpoint_outlasts_sandboxes_until_its_job_has_ended() -> None:
    sim = cluster(0)
    agent = sim.add_agent(settings={"gc_delay_ms": 100_000})
    job = submit(sim, "batch", spec(command=["sim-task", "20", "0"]))
    await_start(sim, 1)
    instruct(sim, job, "update", hold=True)
    instruct(sim, job, "requeue", tasks=["t.0"])
    sim.run(400)
    instruct(sim, job, "update", hold=False)

    assert has_all_of(await_start(sim), sim.ledger()[0])
    assert outcome(sim, job) == "finished"
    sim.run(90)
    assert folders(agent) == ["live"]
    sim.run(600)
    assert folders(agent) == []


def test_a_full_disk_takes_only_the_folders_that_no_job_and_no_user_waits_for() -> None:
    sim, held = train(hosts=1)
    instruct(sim, held, "update", hold=True)
    instruct(sim, held, "requeue", tasks=["t.0"])
    saving = spec(command=["sleep", "1"], output_files=["out=/tmp/model"]) | {"output_marker": "marker"}
    unfetched = submit(sim, "batch", saving)
    plain = submit(sim, "batch", spec(command=["sleep", "1"]))
    assert outcome(sim, unfetched) == outcome(sim, plain) == "finished"

    first_host(sim).host.fill_disk(True)
    sim.run(300)

    keys = {directory.volume_id for directory in first_host(sim).volumes}
    assert keys == {line_key("*", f"{job}/t/0") for job in (held, unfetched)}


def test_a_host_with_too_many_folders_of_a_user_is_passed_over_until_their_job_has_ended(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(checkpoints, "MAX_PARTS", 2)
    sim = cluster(2, resources="cpus:4;mem:1024")
    sim.run(3)
    four = spec(command=["sleep", "1"], instances=4, max_running=1, placement="pack")

    for _ in range(2):
        assert outcome(sim, submit(sim, "batch", four)) == "finished"
        sim.run(60)
        assert [len(folders(agent)) for agent in sim.agents] == [2, 2]


def test_the_bound_on_folders_never_takes_one_with_unfetched_output(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checkpoints, "MAX_PARTS", 2)
    sim = cluster(1, resources="cpus:4;mem:1024")
    saving = spec(command=["sleep", "1"], output_files=["out=/tmp/model"]) | {"output_marker": "marker"}
    jobs = []
    for _ in range(3):
        sim.run(60)
        jobs.append(submit(sim, "batch", saving))
    sim.run(0.2)
    sim.add_agent("cpus:4;mem:1024")
    sim.run(90)

    keys = {directory.volume_id for agent in sim.agents for directory in agent.volumes}
    assert keys == {line_key("*", f"{job}/t/0") for job in jobs}


@pytest.mark.parametrize("is_declared", [False, True])
def test_a_folder_expires_unless_it_has_unfetched_output(is_declared: bool) -> None:
    sim = cluster(1, resources="cpus:4;mem:1024", agent={"gc_delay_ms": 20_000})
    saving = spec(command=["sleep", "1"], output_files=["out=/tmp/model"]) | {"output_marker": "marker"}
    submit(sim, "batch", saving if is_declared else spec(command=["sleep", "1"]))
    sim.run(300)

    assert bool(sim.agents[0].volumes) == is_declared


def test_a_colleague_cannot_block_a_waiting_job_by_writing_under_its_checkpoints_name() -> None:
    sim = cluster(2, resources="cpus:4;mem:1024")
    job = submit(sim, "batch", spec(command=["sleep", "1"]) | {"hold": True})
    lineage = f'{{"line": "{job}/t/0", "number": {1 << 60}}}'.encode()

    assert "belongs to another user" in outcome(
        sim, submit(sim, "batch", spec(command=["sleep", "1"]), "bob", padding={USER_KEY + key_of(("t", 0)): lineage})
    )
    instruct(sim, job, "update", hold=False)

    assert outcome(sim, job) == "finished"


def test_a_host_without_space_for_the_copy_is_passed_over(monkeypatch: pytest.MonkeyPatch) -> None:
    sim, _ = train(hosts=3)
    receive = FakeTransfers._receive
    refusing: list[FakeTransfers] = []

    def refuse_on_one_host(port: FakeTransfers, request: RunTransfer) -> TransferReport:
        refusing.append(port)
        if port is refusing[0]:
            return TransferReport(request.move.move_id, error="its disk lacks the space")
        return receive(port, request)

    monkeypatch.setattr(FakeTransfers, "_receive", refuse_on_one_host)
    drain_first_host(sim)

    assert has_all_of(await_start(sim), sim.ledger()[0])


def sweep(sim: SimCluster, instances: int) -> None:
    job = submit(sim, "batch", spec(command=["true"], cpus=0.1, mem=8, instances=instances))
    assert outcome(sim, job) == "finished"


def test_a_task_reports_only_its_own_checkpoint_beside_many_others() -> None:
    sim = cluster(1, resources="cpus:4;mem:1024")
    sweep(sim, 100)
    sim.run(25)
    sizes: list[int] = []
    sim.world.listen(CheckpointReport, lambda _, report: sizes.append(len(report.parts)))
    for _ in range(5):
        sweep(sim, 1)

    assert len([size for size in sizes if size > 2]) <= 1 < len(sizes)  # a complete report may be due
