"""Agents and clients learn the masters, store them, and find them again from a stale address."""

from collections.abc import Sequence
from pathlib import Path

from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.protocol.messages.raft import MasterList
from mesos_actor.runtime.config_values import master_addresses, name_of
from mesos_actor.runtime.credentials import known_masters, store_masters, stored_masters
from mesos_actor.testing import cluster
from mesos_actor.transport.master_list import MAILBOX, ListFollower, ListPublisher


def hosts(masters: Sequence[Address]) -> str:
    return ",".join(name_of(one).removesuffix(":5050") for one in masters)


def test_a_stale_list_leads_to_the_stored_one_and_keeps_what_the_user_gave(tmp_path: Path) -> None:
    known = known_masters(master_addresses("a,tunnel"), tmp_path)
    known.learn(master_addresses("b,c,d"), master_addresses("a"))
    known.learn(master_addresses("d,e,f"), master_addresses("a,b,c"))
    assert hosts(known) == "tunnel,d,e,f,a"
    assert hosts(stored_masters(tmp_path)) == "d,e,f,tunnel"
    assert hosts(known_masters(master_addresses("b"), tmp_path)) == "d,e,f,tunnel,b"


def test_another_cluster_with_the_same_key_neither_uses_nor_replaces_the_stored_list(tmp_path: Path) -> None:
    store_masters(tmp_path, ["a", "b", "c"])
    known = known_masters(master_addresses("x"), tmp_path)
    assert hosts(known) == "x"
    known.learn(master_addresses("x,y"), ())
    assert hosts(known) == "x,y"
    assert hosts(stored_masters(tmp_path)) == "a,b,c"


def test_an_idle_client_follows_while_all_masters_go_and_believes_only_newer_lists_of_masters() -> None:
    sim = cluster(agents=0)
    publishers = {name: ListPublisher() for name in "abc"}
    for name, publisher in publishers.items():
        host = sim.world.add_host(name, node=f"tcp://{name}:5050")
        host.add_port(MAILBOX, lambda publisher=publisher: publisher).start()
    known = KnownMasters(master_addresses("a"))
    follower = ListFollower(known)
    sim.world.add_host("client").add_port(MAILBOX, lambda: follower).start()
    sim.run(1)
    for changes, (old, new) in enumerate((("a", "b"), ("b", "c")), 1):
        publishers[old].publish(MasterList(changes, (f"{old}:5050", f"{new}:5050")))
        sim.run(0.1)
        sim.world.hosts[old].crash()
        sim.run(5)
    publishers["c"].publish(MasterList(4, ("c:5050",), ("a:5050", "b:5050")))
    sim.run(0.1)
    for principal, changes in (("cluster", 3), ("ann", 5)):
        follower.on_message(Address("tcp://x:1/masters"), "", Principal(principal), MasterList(changes, ("x:1",)))
    assert hosts(known) == "c,a"
