"""Who may read a sandbox, while its task runs and after its framework has ended."""

import pytest

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.agent_parts import client_requests
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import FindRemovals, ListFiles, ReadFile
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import cluster


def answers(principal: str, after_the_end: bool, is_removed: bool = False) -> list[str]:
    sim, kinds = cluster(agents=1, agent={"gc_delay_ms": 1_000} if is_removed else {}), []
    spec = batch_spec({"name": "b", "task": [{"name": "t", "command": ["sleep", "5"]}]})
    mine = sim.add_framework(lambda: Batch(spec), principal="alice")
    sim.run(2)
    (agent,), (container,) = sim.leader.cluster.agents.values(), sim.agents[0].actor.workload.containers
    framework = mine.framework_id
    if after_the_end:
        sim.until(lambda: mine.ended)
        sim.run(1)
        sim.agents[0].crash()
        sim.agents[0].start()
        sim.run(1)
        sim.run(3 * sim.agents[0].settings.gc_interval_ms / 1_000)

    class Reader(Actor):
        def on_start(self, ctx: Context) -> None:
            ctx.send(agent.address, ReadFile(container, framework, "stdout", 0, 1, OperationId("read")))
            ctx.send(agent.address, ListFiles(OperationId("list"), framework, container))
            ctx.send(agent.address, FindRemovals(OperationId("find"), framework, (container,)))

        def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
            kinds.append(type(message).__name__)

    sim.world.add_host("reader", principal=principal).spawn("reader", Reader).start()
    sim.run(1)
    return kinds


@pytest.mark.slow
@pytest.mark.parametrize("after_the_end", [False, True])
def test_only_the_owner_and_operators_read(after_the_end: bool) -> None:
    assert (
        answers("alice", after_the_end)
        == answers("cluster", after_the_end)
        == ["FileData", "FileList", "RemovalsFound"]
    )
    assert answers("bob", after_the_end) == ["Refused", "Refused", "RemovalsFound"]  # as `show` tells him


def test_an_owner_is_forgotten_with_the_last_sandbox_and_can_still_learn_of_the_removal() -> None:
    assert answers("alice", after_the_end=True, is_removed=True) == ["Refused", "Refused", "RemovalsFound"]


def test_the_invariant_finds_an_agent_that_lets_all_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_requests, "may_read", lambda *_: True)
    with pytest.raises(InvariantViolation, match="sandboxes-are-private"):
        answers("bob", False)
