"""The contract of `AnyCluster`: each test runs in the simulator and on real processes."""

from collections.abc import Sequence

import pytest

from mesos_actor import Framework, FrameworkId, Offer, Resources, Status, TaskId, TaskState, command_task, is_terminal
from mesos_actor.testing import ActorFailed, AnyCluster, LocalCluster, SimCluster
from tests.patience import PATIENCE_S

pytestmark = pytest.mark.sim(masters=1, agents=2)
TASK = TaskId("task")


@pytest.fixture(params=["simulated", pytest.param("real", marks=pytest.mark.cluster)])
def world(request: pytest.FixtureRequest) -> AnyCluster:
    made: SimCluster | LocalCluster = request.getfixturevalue("cluster" if request.param == "real" else "sim")
    return made


class OneTask(Framework):
    """Runs a command on agent1, once in all its starts."""

    failover_timeout_s = 3_600

    def __init__(self, command: str = "sleep 9999") -> None:
        self.command = command
        self.hostnames: set[str] = set()
        self.updates: list[Status] = []
        self.registrations = 0

    def is_in(self, state: TaskState) -> bool:
        return any(update.state is state for update in self.updates[-1:])

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.registrations += 1
        if TASK in self.kept:
            self.reconcile()

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.hostnames.add(offer.hostname)
            share = offer.resources.take(Resources.of(cpus=1, mem=32))
            if share is None or offer.hostname != "agent1" or TASK in self.kept:
                self.decline([offer])
            else:
                self.persist(TASK, b"launched")
                self.accept(offer, [command_task(TASK, self.command, share)])

    def on_update(self, status: Status) -> None:
        self.updates.append(status)

    def on_posted(self, value: str) -> None:
        if value == "kill":
            self.kill(TASK)
        elif value == "stop":
            self.stop()
        else:
            raise ValueError(value)


def kill_its_task(world: AnyCluster, mine: OneTask) -> None:
    """Only a task that has survived ends like this."""
    mine.post("kill")
    world.until(lambda: is_terminal(mine.updates[-1].state), PATIENCE_S)
    assert mine.updates[-1].state == TaskState.KILLED
    assert mine.updates[-1].signal == 15
    world.check()


def test_offers_have_the_names_of_the_agents(world: AnyCluster) -> None:
    mine = world.spawn(OneTask())

    world.until(lambda: len(mine.hostnames) == 2, PATIENCE_S)

    assert sorted(mine.hostnames) == [agent.name for agent in world.agents] == ["agent0", "agent1"]
    assert world.master.name == "master"


@pytest.mark.parametrize(
    ("command", "state", "code"), [("true", TaskState.FINISHED, 0), ("exit 3", TaskState.FAILED, 3)]
)
def test_a_command_ends_with_its_status(world: AnyCluster, command: str, state: TaskState, code: int) -> None:
    mine = world.spawn(OneTask(command))

    world.until(lambda: mine.is_in(state), PATIENCE_S)

    assert mine.updates[-1].exit_status == code


@pytest.mark.parametrize(("victim", "registrations"), [("agent", 1), ("master", 2)])
def test_a_task_survives_a_crash(world: AnyCluster, victim: str, registrations: int) -> None:
    mine = world.spawn(OneTask())
    world.until(lambda: mine.is_in(TaskState.RUNNING), PATIENCE_S)
    member = world.master if victim == "master" else world.agents[1]

    member.crash()
    was_up = member.up
    member.start()
    member.start()
    world.until(lambda: mine.registrations >= registrations, PATIENCE_S)

    assert not was_up
    assert member.up
    kill_its_task(world, mine)


def test_a_crashed_scheduler_returns_with_its_id_its_records_and_its_task(world: AnyCluster) -> None:
    scheduler = world.spawn(OneTask)
    first = scheduler.framework
    world.until(lambda: first.is_in(TaskState.RUNNING), PATIENCE_S)

    scheduler.crash()
    assert scheduler.name == "framework0"
    assert not scheduler.up
    assert not scheduler.ended
    scheduler.start()
    second = scheduler.framework
    world.until(lambda: second.is_in(TaskState.RUNNING), PATIENCE_S)

    assert second is not first
    assert second.framework_id == first.framework_id
    assert second.kept == {TASK: b"launched"}
    kill_its_task(world, second)
    second.post("stop")
    world.until(lambda: scheduler.ended, PATIENCE_S)


def test_a_scheduler_may_crash_at_once(world: AnyCluster) -> None:
    scheduler = world.spawn(OneTask)

    scheduler.crash()
    scheduler.start()

    world.until(lambda: scheduler.framework.is_in(TaskState.RUNNING), PATIENCE_S)


def test_until_raises_at_its_limit_and_for_a_failed_callback(world: AnyCluster) -> None:
    scheduler = world.spawn(OneTask)
    with pytest.raises(AssertionError, match=r"not reached within 0\.1 s"):
        world.until(lambda: scheduler.ended, within_s=0.1)

    scheduler.framework.post("a mistake")

    with pytest.raises((ActorFailed, ValueError), match="a mistake"):
        world.until(lambda: scheduler.ended, PATIENCE_S)


def test_a_posted_value_needs_no_other_event_in_the_simulator(sim: SimCluster) -> None:
    mine = sim.spawn(OneTask).framework
    sim.run(22.5)

    mine.post("kill")

    sim.until(lambda: mine.is_in(TaskState.KILLED), within_s=0.1)
