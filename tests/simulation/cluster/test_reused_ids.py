"""A framework that uses a task's id twice gets no resources that the master does not count."""

import pytest

from mesos_actor.actors.actor import SECOND_US, Actor, Context
from mesos_actor.actors.agent_parts.executors import Executors
from mesos_actor.actors.agent_parts.update_streams import UpdateStreams
from mesos_actor.actors.framework import executor_task
from mesos_actor.protocol.ids import Address, FrameworkId, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    AcceptGang,
    Acknowledge,
    Offers,
    Subscribe,
    Subscribed,
    Update,
)
from mesos_actor.protocol.messages.values import Command, Filters, FrameworkInfo, Launch, Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import InvariantViolation, SimAgent, SimCluster, cluster
from tests.simulation.workloads import ONE_CPU, Worker, worker

LARGE = Resources.of(cpus=3, mem=32)


class Relauncher(Actor):
    """Runs a short task, and 11 s after its end acknowledges that and launches a long one with the same id. Then it
    launches one more, if there seems to be capacity."""

    def __init__(self, master: Address) -> None:
        self.master, self.framework_id = master, FrameworkId("")
        self.offer: Offer | None = None
        self.end: Status | None = None
        self.launches = 0

    def on_start(self, ctx: Context) -> None:
        ctx.send(self.master, Subscribe(FrameworkInfo("relauncher")))

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        if isinstance(message, Subscribed):
            self.framework_id = message.framework_id
        elif isinstance(message, Offers) and message.offers[0].resources.contains(LARGE):
            self.offer = message.offers[0]
            if self.launches != 1:
                self.launch(ctx, *(("u", "sleep 99") if self.launches else ("t", "true")))
        elif isinstance(message, Update) and message.status.state is TaskState.FINISHED and self.end is None:
            self.end = message.status
            ctx.set_timer("again", 11 * SECOND_US)

    def on_timer(self, ctx: Context, name: str) -> None:
        assert self.end is not None
        ctx.send(self.master, Acknowledge(self.framework_id, self.end.agent_id, self.end.task_id, self.end.update_id))
        self.launch(ctx, "t", "sleep 99")

    def launch(self, ctx: Context, task_id: str, line: str) -> None:
        assert self.offer is not None
        self.launches += 1
        launch = Launch((Task(TaskId(task_id), LARGE, Command(tuple(line.split()))),))
        ctx.send(self.master, Accept(self.framework_id, (self.offer.offer_id,), (launch,), Filters(0)))


def relaunch_while_the_end_is_repeated() -> SimCluster:
    sim = cluster(agents=1, resources="cpus:4;mem:1024")
    sim.faults.stall("agent-0", "master-0", at_s=9, for_s=4)
    sim.world.add_host("user", principal="cluster").spawn("f", lambda: Relauncher(sim.masters[0].address)).start()
    sim.run(15)
    return sim


def test_a_repeated_end_does_not_free_the_resources_of_the_next_launch() -> None:
    sim = relaunch_while_the_end_is_repeated()

    assert len(sim.agents[0].running()) == 1
    assert sim.in_use() == LARGE


def test_without_task_numbers_resources_are_used_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(UpdateStreams, "task_number", property(lambda _: 0, lambda *_: None), raising=False)

    with pytest.raises(InvariantViolation, match="nothing-promised-twice"):
        relaunch_while_the_end_is_repeated()


class IgnoresKills(Worker):
    def on_kill(self, task_id: TaskId, grace_s: float) -> None:
        pass


class BareScheduler(Actor):
    """Speaks the protocol itself, because the library refuses an id that is in use."""

    def __init__(self, master: Address) -> None:
        self.master = master
        self.framework_id = FrameworkId("")

    def on_start(self, ctx: Context) -> None:
        self.on_timer(ctx, "subscribe")

    def on_timer(self, ctx: Context, name: str) -> None:
        info = FrameworkInfo("bare", failover_timeout_ms=600_000)
        ctx.send(self.master, Subscribe(info, self.framework_id))
        ctx.set_timer("subscribe", 10 * SECOND_US)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        if isinstance(message, Subscribed):
            self.framework_id = message.framework_id
        elif isinstance(message, Offers):
            for offer in message.offers:
                ctx.send(self.master, self.answer(offer))

    def answer(self, offer: Offer) -> Message:
        raise NotImplementedError

    def accept(self, offer: Offer, *names: str) -> Accept:
        tasks = tuple(executor_task(name, worker("w"), ONE_CPU) for name in names)
        return Accept(self.framework_id, (offer.offer_id,), (Launch(tasks),))


class SameIdEverywhere(BareScheduler):
    """Tries on every host to run the task `t`, and a neighbour in the same executor."""

    def answer(self, offer: Offer) -> Message:
        return self.accept(offer, "t", f"neighbour-{offer.hostname}")


class GangAfterTask(BareScheduler):
    """Launches the task `t`, and then gangs that have a task `t` too."""

    answers = 0

    def answer(self, offer: Offer) -> Message:
        self.answers += 1
        if self.answers == 1:
            return self.accept(offer, "t")
        return AcceptGang(self.framework_id, (self.accept(offer, "t", "u"),))


def one_host_with(scheduler: type[BareScheduler], executor: type[Worker]) -> SimCluster:
    sim = cluster(agents=1, resources="cpus:4;mem:1024")
    sim.add_executor("w", executor)
    sim.world.add_host("user", principal="cluster").spawn("f", lambda: scheduler(sim.masters[0].address)).start()
    sim.run(15)
    return sim


def tasks_on(agent: SimAgent) -> set[str]:
    return {run.task.task_id for run in agent.actor.workload.runs() if not run.stream.terminal}


def test_a_gang_that_names_a_running_task_is_refused_whole() -> None:
    sim = one_host_with(GangAfterTask, Worker)

    assert tasks_on(sim.agents[0]) == {"t"}


def tasks_left_on_a_returned_host(executor: type[Worker]) -> set[str]:
    """A new leader has not heard of the task on a host that is cut off, and so accepts its id for another host."""
    sim = one_host_with(SameIdEverywhere, executor)
    first = sim.agents[0]
    sim.world.cut(first.name, sim.master.name)
    sim.master.crash()
    sim.master.start()
    second = sim.add_agent()
    sim.until(lambda: "t" in tasks_on(second))

    sim.world.heal()
    sim.run(60)

    assert "t" in tasks_on(second)
    return tasks_on(first)


def test_an_executor_that_ends_a_duplicate_keeps_its_other_tasks() -> None:
    assert tasks_left_on_a_returned_host(Worker) == {"neighbour-agent0"}


def test_an_executor_that_keeps_a_duplicate_is_killed() -> None:
    assert tasks_left_on_a_returned_host(IgnoresKills) == set()


def test_without_the_deadline_a_duplicate_runs_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Executors, "await_end_of_duplicate", lambda *_: None)

    assert "t" in tasks_left_on_a_returned_host(IgnoresKills)
