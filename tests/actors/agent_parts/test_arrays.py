"""Arrays in the simulator: they travel as ranges, and behave as the queued tasks that they stand for."""

from collections import Counter
from collections.abc import Sequence
from typing import Any

import pytest

from mesos_actor.actors.agent_parts.arrays import Array
from mesos_actor.actors.agent_parts.task_queues import TaskQueues
from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.environment import INDEX
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.records import ArrayRecord, StreamRecord, TaskRecord, task_key
from mesos_actor.protocol.messages.scheduler import AcknowledgeArray, ArrayFinished
from mesos_actor.protocol.messages.values import Command, Launch, Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TERMINAL
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.kernel import ActorFailed, WorldSettings
from mesos_actor.simulation.world.process import Process
from mesos_actor.simulation.world.world import InvariantViolation
from tests.simulation.checks.sharing_scene import outcome, submit

SLOT = Resources.of(cpus=1, mem=32)
SHORT = "sleep 0.01"
WRITES = "echo result; sleep 0.02"


def array(*commands: str, last: int = 29) -> Launch:
    tasks = tuple(Task(TaskId(f"t.{n}"), SLOT, Command((one,), shell=True)) for n, one in enumerate(commands))
    return Launch(tasks, queued_indexes=((len(tasks), last),))


class Owner(BuiltInFramework):
    """Makes one launch."""

    failover_timeout_s = 600

    def __init__(self, launch: Launch) -> None:
        self.launch: Launch | None = launch
        self.ends: dict[str, str] = {}

    def on_offers(self, offers: Sequence[Offer]) -> None:
        launch, self.launch = self.launch, None
        self.accept(offers, operations=[launch] if launch else [])

    def on_update(self, status: Status) -> None:
        if status.state in TERMINAL:
            self.ends[status.task_id] = status.state

    def on_posted(self, value: str) -> None:
        self.kill(value)


def begun(launch: Launch, **settings: Any) -> tuple[SimCluster, Owner, list[Any]]:
    """Two slots, whose first tasks have started. The list fills with the agent's launches and reports of ranges."""
    sim = cluster(1, resources="cpus:2;mem:64", master={"history_max_age_ms": 1 << 30}, **settings)
    seen = list[Any]()
    for kind in (LaunchContainer, ArrayFinished):
        sim.world.listen(kind, lambda host, message: seen.append(message) if not sim.is_master(host) else None)
    owner = sim.spawn(Owner(launch))
    sim.until(lambda: bool(seen))
    return sim, owner, seen


def ends(sim: SimCluster, owner: Owner, after_s: float = 5) -> Counter[str]:
    sim.run(after_s)
    sim.check()
    return Counter(owner.ends.values())


def test_each_index_runs_once_and_quick_successes_share_their_messages_and_one_record() -> None:
    sim, owner, seen = begun(array(SHORT, SHORT))

    assert ends(sim, owner) == {"FINISHED": 30}
    indexes = [one.command.env.get(INDEX) for one in seen if isinstance(one, LaunchContainer)]
    assert indexes == [None, None, *map(str, range(2, 30))]
    reports = [one for one in seen if isinstance(one, ArrayFinished)]
    assert len(reports) <= 3
    together = sum(len(one.ends) for one in reports)
    kinds = Counter(type(one) for one in sim.agents[0].host.disk.load("agent").values())
    assert kinds[ArrayRecord] == 1
    assert kinds[TaskRecord] == 0
    assert kinds[StreamRecord] == 30 - together
    assert together >= 24
    assert not sim.in_use()


def test_only_records_that_exist_are_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    sim, owner, _ = begun(array(SHORT, SHORT))
    persist, deleted = Process._persist, list[str]()

    def watching(process: Process, cell: Any, writes: list[Any]) -> None:
        deleted.extend(key for _, key, record in writes if record is None)
        persist(process, cell, writes)

    monkeypatch.setattr(Process, "_persist", watching)

    assert ends(sim, owner) == {"FINISHED": 30}
    keys = [task_key(owner.framework_id, TaskId(f"t.{index}")) for index in range(30)]
    assert [key for key in keys if key in deleted] == keys[:2]


@pytest.mark.parametrize("restarts", [False, True])
def test_an_instance_that_got_a_record_of_its_own_leaves_none(restarts: bool) -> None:
    class Limiter(Owner):
        def on_posted(self, value: str) -> None:
            self.set_time_limits({TaskId(value): 3_600_000})

    def recorded() -> set[str]:
        return {one.task.task_id for one in agent.host.disk.load("agent").values() if isinstance(one, TaskRecord)}

    sim = cluster(1, resources="cpus:2;mem:64")
    agent, owner = sim.agents[0], sim.spawn(Limiter(array("sleep 0.5", "sleep 0.5", last=2)))
    sim.until(lambda: agent.actor.workload.run(owner.framework_id, TaskId("t.2")) is not None)
    owner.post("t.2")
    sim.until(lambda: "t.2" in recorded())
    sim.run(0.05)  # until the record is durable
    if restarts:
        agent.crash()
        agent.start()

    assert ends(sim, owner, 40) == {"FINISHED": 3}
    assert not recorded()


def test_the_leader_and_a_restarted_agent_know_every_instance_as_an_ordinary_task() -> None:
    sim, owner, _ = begun(array(SHORT, SHORT))
    ends(sim, owner)
    before = {task.task_id: task for task in sim.agents[0].actor.workload.ended}
    sim.agents[0].crash()
    sim.agents[0].start()
    ends(sim, owner)

    after = {task.task_id: task for task in sim.agents[0].actor.workload.ended}
    assert [after[name].history for name in before] == [task.history for task in before.values()]
    master = sim.leading()
    assert master is not None
    known = master.cluster.frameworks[owner.framework_id].completed
    assert {(task.resources, *(change[1] for change in task.history)) for task in known} == {
        (SLOT, "STAGING", "RUNNING", "FINISHED")
    }


def test_the_record_of_an_array_goes_with_the_last_of_its_remembered_tasks() -> None:
    sim, owner, _ = begun(array(SHORT, SHORT), agent={"max_completed_tasks": 0})

    assert ends(sim, owner) == {"FINISHED": 30}
    assert not any(isinstance(one, ArrayRecord) for one in sim.agents[0].host.disk.load("agent").values())


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        (("sleep 3", SHORT), {"FINISHED": 30}),  # the other slot takes the whole queue
        (("false", "sleep 0.5"), {"FAILED": 1, "FINISHED": 1, "DROPPED": 28}),
        (("sleep 0.4", "sleep 0.4"), {"FINISHED": 6, "DROPPED": 24}),
    ],
)
def test_the_slots_share_a_queue_that_ends_with_a_failure_or_after_a_second(
    commands: tuple[str, ...], expected: dict[str, int]
) -> None:
    sim, owner, _ = begun(array(*commands))

    assert ends(sim, owner) == expected
    assert not sim.in_use()


def test_a_waiting_instance_can_be_killed_alone() -> None:
    sim, owner, _ = begun(array(SHORT, SHORT))
    owner.post("t.25")

    assert ends(sim, owner) == {"FINISHED": 29, "KILLED": 1}


@pytest.mark.parametrize("nth", [1, 2, 3, 4])
@pytest.mark.parametrize("kind", [ArrayFinished, AcknowledgeArray])
def test_a_lost_range_is_repeated_as_ordinary_updates_and_delivered_once(
    kind: type[Message], nth: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    sim, owner, _ = begun(array(SHORT, SHORT))
    send, sent = Process.send_from, list[Message]()

    def lossy(*arguments: Any) -> None:
        if isinstance(arguments[-1], kind):
            sent.append(arguments[-1])
            if len(sent) == nth:
                return
        send(*arguments)

    monkeypatch.setattr(Process, "send_from", lossy)

    assert ends(sim, owner, 30) == {"FINISHED": 30}
    assert sum(status.state in TERMINAL for status in sim.frameworks[0].statuses) == 30
    assert len(sent) >= nth
    assert not sim.agents[0].actor.workload.run_count


def crashed(after_s: float) -> tuple[SimCluster, Owner, list[Any]]:
    sim, owner, seen = begun(array(SHORT, SHORT))
    sim.run(after_s)
    sim.agents[0].crash()
    sim.agents[0].start()
    ends(sim, owner, 40)
    return sim, owner, seen


@pytest.mark.parametrize("after_s", [0.005, 0.05, 0.102, 0.104, 0.106, 0.11, 0.13, 0.16])
def test_after_a_crash_of_the_agent_exactly_the_instances_that_never_ran_are_dropped(after_s: float) -> None:
    sim, owner, _ = crashed(after_s)

    assert len(owner.ends) == 30
    assert set(owner.ends.values()) <= {"FINISHED", "DROPPED"}
    dropped = [name for name, state in owner.ends.items() if state == "DROPPED"]
    assert dropped == [f"t.{index}" for index in range(30 - len(dropped), 30)]
    assert not sim.agents[0].actor.workload.run_count


@pytest.mark.parametrize("indexes", [((2, 1_002),), ((5, 2),), ((-1, 3),), ((4, 5), (2, 3))], ids=str)
def test_bad_ranges_are_refused_by_the_driver(indexes: tuple[tuple[int, int], ...]) -> None:
    with pytest.raises(ActorFailed, match="accept: 'queued_indexes'"):
        begun(Launch(array(SHORT).tasks, queued_indexes=indexes))


@pytest.mark.slow
def test_queues_of_short_tasks_do_not_starve_a_large_one() -> None:
    sim = cluster(agents=1)
    flood = submit(sim, 9_999, 0.05, "flood")
    sim.until(lambda: len(sim.agents[0].actor.queues.waiting) > 15)

    assert outcome(sim, submit(sim, 1, 0.1, "large", cpus=4), 5) == "finished"
    assert not flood.ended


@pytest.mark.slow
def test_a_slow_disk_does_not_switch_the_queue_off() -> None:
    sim, sizes = cluster(1, resources="cpus:2;mem:64", settings=WorldSettings(sync_us=60_000)), list[int]()
    sim.world.listen(LaunchContainer, lambda _host, _launch: sizes.append(len(sim.agents[0].actor.queues.waiting)))
    group = {"name": "a", "cpus": 1, "mem": 32, "shell": SHORT, "instances": 300}
    batch = sim.spawn(Batch(batch_spec({"name": "b", "task": [group]})))
    sim.until(lambda: batch.state.outcome == "finished", 60)
    sim.check()

    assert len(sizes) == 300
    assert sum(size > 0 for size in sizes) > 240


def test_planted_bug_an_array_reports_ends_that_its_record_lacks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Array, "save", lambda *_: None)
    sim, owner, seen = begun(array(SHORT, SHORT))
    sim.frameworks[0].crash()
    sim.until(lambda: any(isinstance(one, ArrayFinished) for one in seen))
    sim.run(0.01)
    sim.agents[0].crash()
    sim.agents[0].start()

    with pytest.raises(InvariantViolation, match="nothing-kept-is-forgotten"):
        ends(sim, owner)


def test_planted_bug_an_array_goes_on_after_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TaskQueues, "_problem", lambda *_: "")

    with pytest.raises(InvariantViolation, match="queued-tasks-take-turns"):
        ends(*begun(array("false", SHORT))[:2])


def test_instances_that_wait_for_the_disk_still_share_their_messages() -> None:
    sim, owner, seen = begun(array(WRITES, WRITES))

    assert ends(sim, owner) == {"FINISHED": 30}
    assert sum(len(report.ends) for report in seen if isinstance(report, ArrayFinished)) >= 18
