"""The simulated operator."""

from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.hosts import UncordonAgent
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.testing import cluster


def test_a_request_that_stays_open_does_not_block_later_ones_and_a_needless_uncordon_ends() -> None:
    sim = cluster(1, masters=3)
    sim.run(5)
    endless = sim.clients.ask(lambda name: Teardown(FrameworkId("unknown"), name))
    sim.run(2)
    uncordon = sim.clients.ask(lambda name: UncordonAgent(name, sim.agents[0].agent_id))
    sim.run(3)

    assert sim.clients.answer(endless) is None
    assert sim.clients.answer(uncordon) is not None
