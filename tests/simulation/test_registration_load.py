"""Agents do not multiply the work of a leader that is behind with their registrations."""

import pytest

from benchmarks.simulated.scale_world import Charged
from mesos_actor.actors.actor import Context
from mesos_actor.actors.master_parts.membership import agent_failures
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.agents import RegisterAgent
from mesos_actor.protocol.messages.base import Message
from mesos_actor.simulation.build import cluster


@pytest.fixture(autouse=True)
def no_measured_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("benchmarks.simulated.scale_world.time.thread_time_ns", int)


@pytest.mark.parametrize("announced", [True, False])
def test_agents_of_a_large_cluster_wait_for_a_slow_leader(monkeypatch: pytest.MonkeyPatch, announced: bool) -> None:
    monkeypatch.setattr(agent_failures, "AGENT_RECOVERY_US", 500_000 * announced)
    sim = cluster(agents=10, seed=0, invariants=False)
    master = sim.masters[0]
    agents = [agent.actor for agent in sim.agents]
    sim.run(6)

    master.crash()
    master.start()
    assert master.host.process is not None
    Charged(sim.world, master.host.process, message_us=150_000)
    sent: list[Message] = []
    send = Context.send

    def note_and_send(ctx: Context, to: Address, message: Message) -> None:
        sent.append(message)
        send(ctx, to, message)

    monkeypatch.setattr(Context, "send", note_and_send)
    sim.run(20)

    requests = sum(isinstance(message, RegisterAgent) for message in sent)
    is_calm = requests <= 2 * len(agents)  # the first request learns the term
    assert (is_calm and all(agent.registration.connected for agent in agents)) == announced


def test_a_new_agent_accepts_the_late_reply_to_its_first_request() -> None:
    sim = cluster(agents=0, seed=0)
    sim.master.pause(3_000_000)
    sim.add_agent()
    sim.run(10)

    (entry,) = sim.leader.cluster.agents.values()
    assert entry.connected and not entry.reregistered_us
