"""An update about an earlier task with the same id does not free the resources of the next one."""

from __future__ import annotations

import pytest

from mesos_actor.actors.actor import SECOND_US, Actor, Context
from mesos_actor.actors.agent_parts.update_streams import UpdateStreams
from mesos_actor.protocol.ids import Address, FrameworkId, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.scheduler import Accept, Acknowledge, Offers, Subscribe, Subscribed, Update
from mesos_actor.protocol.messages.values import Command, Filters, FrameworkInfo, Launch, Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import InvariantViolation, SimCluster, cluster

LARGE = Resources.of(cpus=3, mem=32)


class Relauncher(Actor):
    """Runs a short task, and 11 s after its end acknowledges that and launches a long one with the same id. Then it
    launches one more, if there seems to be room."""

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

    assert (len(sim.agents[0].running()), sim.in_use()) == (1, LARGE)


def test_without_task_numbers_resources_are_used_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(UpdateStreams, "task_number", property(lambda _: 0, lambda *_: None), raising=False)

    with pytest.raises(InvariantViolation, match="nothing-promised-twice"):
        relaunch_while_the_end_is_repeated()
