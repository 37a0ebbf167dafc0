"""Requests that a master's ports serve reach the leader's audit log."""

from mesos_actor.protocol.audit import served
from mesos_actor.protocol.messages.raft import TransferLeadership
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.testing import cluster
from tests.actors.master_world import World


def test_only_a_holder_of_the_clusters_key_reports_requests() -> None:
    world = World()
    world.deliver("peer:c/client", served("cluster", "10.0.0.1", "ReadRegistry"), "eve")

    assert world.one("peer:c/client", Refused).reason == "unauthorized"
    assert world.master.cluster.audit.lines(None, ()) == []


def test_the_next_leader_has_the_line_of_a_transfer() -> None:
    sim = cluster(agents=1, masters=3, master={"event_write_delay_ms": 1_000})
    sim.run(2)
    before = sim.leading_host()

    sim.clients.ask(TransferLeadership)
    sim.run(5)

    assert sim.leading_host() is not before
    [line] = sim.leader.cluster.audit.stored["cluster"]
    assert line.order.split()[0] == "TransferLeadership"
    assert line.answer == "ok"
