"""Steps hand their files on in a simulated cluster, whatever happens to the hosts in between."""

import pytest

from mesos_actor.actors.agent_parts import checkpoints
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.checkpoints import ROLE
from mesos_actor.protocol.messages.clients import MarkAgentGone
from mesos_actor.protocol.messages.operations import RunTransfer
from mesos_actor.simulation.world.agent_ports import FakeTransfers
from mesos_actor.testing import cluster
from tests.actors.master_parts.trainings import cordon, first_host
from tests.features.jobs.job_cluster import ask, instruct, outcome, rows, submit
from tests.simulation.cluster.drain_scene import drain, fail_over

pytestmark = pytest.mark.slow


def step(name, after="", **keys):
    group = {"name": name, "command": ["sleep", "5"], "cpus": 1, "hand_on": "out"}
    if after:
        group |= {"after": [after], "files_from": [after.partition(":")[0]]}
    return group | keys


def start(*steps, hosts=2):
    sim = cluster(hosts, resources="cpus:2;mem:1024;ports:[1000-1099]")
    sim.run(3)
    return sim, submit(sim, "batch", {"name": "steps", "task": list(steps)})


def started(sim):
    return [process.task_id for process in sim.ledger()]


def found_by(sim, prefix):
    """The writers under each path, for each process of a group."""
    processes = (process for process in sim.ledger() if process.task_id.startswith(prefix))
    return [{path: [task for _, task in writers] for path, writers in process.handed.items()} for process in processes]


def count_copies(sim):
    copies = set()
    sim.world.listen(RunTransfer, lambda _, request: copies.add(request.move.move_id))
    return copies


def held_after(sim, job, count):
    """Hold the job while its first `count` tasks run, and let those end."""
    sim.until(lambda: len(sim.ledger()) == count, 300)
    instruct(sim, job, "update", hold=True)
    sim.run(10)


def mark_gone(sim, agent):
    agent_id = agent.agent_id
    agent.crash(machine=True)
    sim.run(200)
    assert ask(sim, MarkAgentGone(OperationId("gone"), agent_id), "cluster").ok


def test_a_chain_stays_on_its_host_where_nothing_is_copied() -> None:
    sim, job = start(step("a"), step("b", "a"), step("c", "b"), hosts=3)
    copies = count_copies(sim)

    assert outcome(sim, job) == "finished"
    assert found_by(sim, "c") == [{"b/0": ["b.0"]}]
    assert not copies


def test_files_fan_out_go_from_index_to_index_and_fan_in() -> None:
    wide = {"instances": 12}
    sim, job = start(step("a"), step("b", "a", **wide), step("c", "b:same-index", **wide), step("d", "c"), hosts=3)

    assert outcome(sim, job) == "finished"
    assert found_by(sim, "b") == [{"a/0": ["a.0"]}] * 12
    assert sorted(map(str, found_by(sim, "c"))) == sorted(str({f"b/{i}": [f"b.{i}"]}) for i in range(12))
    assert found_by(sim, "d") == [{f"c/{i}": [f"c.{i}"] for i in range(12)}]


@pytest.mark.parametrize(("makers", "readers"), [(1, 30), (30, 1)])
def test_a_host_gets_all_that_it_needs_of_another_in_one_copy(makers, readers) -> None:
    sim, job = start(step("a", instances=makers), step("b", "a", instances=readers), hosts=3)
    copies = count_copies(sim)

    assert outcome(sim, job) == "finished"
    assert len(copies) == 2


def test_the_copies_and_links_go_after_the_job_and_the_originals_stay() -> None:
    sim, job = start(step("a", instances=4), step("b", "a", instances=4, hand_on=""))

    assert outcome(sim, job) == "finished"
    sim.run(30)

    assert [place.version for agent in sim.agents for place in agent.volumes if place.role == ROLE] == ["live"] * 4


def test_only_the_folders_of_finished_attempts_are_handed_on() -> None:
    failing = step("a", instances=4, command=["sim-task", "3", "1", "succeeds-from=2"], retries=1)
    sim, job = start(failing, step("b", "a:ended"))

    assert outcome(sim, job).startswith("failed")
    assert found_by(sim, "b") == [{"a/2": ["a.2"], "a/3": ["a.3"]}]
    assert not any(process.inherited for process in sim.ledger())


def test_a_checkpoint_is_handed_on_with_the_files_of_all_its_attempts() -> None:
    sim, job = start(step("a", checkpoint="out"), step("b", "a"))
    sim.until(lambda: len(sim.ledger()) == 1)
    instruct(sim, job, "requeue", tasks=["a.0"])

    assert outcome(sim, job) == "finished"
    assert found_by(sim, "b") == [{"a/0": ["a.0", "a.0.1"]}]


def test_a_drain_between_two_steps_takes_all_folders_along_in_one_copy() -> None:
    sim, job = start(step("a", instances=2), step("b", "a"))
    held_after(sim, job, 2)
    copies = count_copies(sim)
    leaving = first_host(sim)

    drain(sim, sim.agents.index(leaving), mark_gone=True)
    sim.until(lambda: len(sim.leader.cluster.agents) == 1, 120)
    instruct(sim, job, "update", hold=False)

    assert outcome(sim, job) == "finished"
    assert started(sim) == ["a.0", "a.1", "b.0"]
    assert len(copies) == 1


@pytest.mark.parametrize("condition", ["", ":same-index"])
@pytest.mark.parametrize("keys", [{}, {"gang": True}, {"checkpoint": "out"}])
def test_files_that_are_lost_with_their_host_are_made_again_with_those_that_they_were_made_from(
    keys, condition
) -> None:
    sim, job = start(step("a", **keys), step("b", f"a{condition}"), step("c", f"b{condition}"))
    held_after(sim, job, 2)

    mark_gone(sim, first_host(sim))
    instruct(sim, job, "update", hold=False)
    released_s = sim.now_s

    assert outcome(sim, job) == "finished"
    assert sim.now_s < released_s + 90
    assert [task[0] for task in started(sim)] == ["a", "b", "a", "b", "c"]
    assert found_by(sim, "c") == [{"b/0": [started(sim)[3]]}]


@pytest.mark.parametrize("condition", ["", ":same-index"])
def test_the_batch_fails_if_lost_files_cannot_be_made_again(condition) -> None:
    sim, job = start(step("a"), step("b", f"a{condition}"))
    held_after(sim, job, 1)
    mark_gone(sim, first_host(sim))
    instruct(sim, job, "update", hold=False, time_limit="2s")

    assert outcome(sim, job).startswith("failed: a.0")
    assert started(sim) == ["a.0", "a.0.1"]


@pytest.mark.parametrize(("away_s", "makers"), [(200, ["a.0"]), (400, ["a.0", "a.0.1"])])
def test_a_host_that_is_away_gets_five_minutes(away_s, makers) -> None:
    sim, job = start(step("a"), step("b", "a"))
    held_after(sim, job, 1)
    host = first_host(sim)
    host.crash(machine=True)
    instruct(sim, job, "update", hold=False)

    sim.run(100)
    (row,) = rows(sim, "frameworks", framework_id=job)
    assert row["files_wait"] == f"a.0 runs again after 5m, since its folder is on {host.name}, which is away"
    sim.run(away_s - 100)
    host.start()

    assert outcome(sim, job) == "finished"
    assert started(sim)[:-1] == makers


FAULTS = {
    "the old agent is killed": lambda sim: (sim.agents[0].crash(), sim.agents[0].start()),
    "the new agent is killed": lambda sim: (sim.agents[1].crash(), sim.agents[1].start()),
    "the new host loses power": lambda sim: (sim.agents[1].crash(machine=True), sim.agents[1].start()),
    "the leader changes": fail_over,
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_during_the_copy_repeats_no_step(fault, monkeypatch) -> None:
    monkeypatch.setattr(FakeTransfers, "COPY_US", 10_000_000)
    sim, job = start(step("a"), step("b", "a"), hosts=1)
    sim.until(lambda: len(sim.ledger()) == 1)
    cordon(sim, sim.agents[0])
    sim.add_agent("cpus:2;mem:1024")
    copies = count_copies(sim)
    sim.until(lambda: bool(copies))
    sim.run(3)

    FAULTS[fault](sim)

    assert outcome(sim, job) == "finished"
    assert found_by(sim, "b") == [{"a/0": ["a.0"]}]


def test_jobs_that_fill_a_host_with_folders_do_not_wait_for_one_another_for_ever(monkeypatch) -> None:
    monkeypatch.setattr(checkpoints, "MAX_HANDED_PARTS", 4)
    steps = [step("a", instances=6, max_running=1), step("b", "a")]
    sim, first = start(*steps, hosts=1)
    second = submit(sim, "batch", {"name": "more", "task": steps})

    assert outcome(sim, first) == "finished"
    sim.run(11)  # the host hears of that end with its next report
    instruct(sim, second, "update", hold=False)  # ends the pause after its refusals
    assert outcome(sim, second) == "finished"


def test_a_step_that_has_waited_long_for_capacity_takes_the_first_that_it_is_offered() -> None:
    sim, job = start(step("a"), step("b", "a", cpus=2), hosts=1)
    submit(sim, "batch", {"name": "other", "task": [{"name": "t", "command": ["sleep", "200"], "cpus": 1}]})
    sim.until(lambda: len(sim.ledger()) == 2)
    for _ in range(3):
        submit(sim, "batch", {"name": "later", "task": [{"name": "u", "command": ["sleep", "200"], "cpus": 1.5}]})

    assert outcome(sim, job) == "finished"
    assert started(sim)[:3] == ["a.0", "t.0", "b.0"]
