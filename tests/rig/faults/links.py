"""Hosts that are cut off or change their addresses, and a client that floods the masters."""

import contextlib
import shutil
import time
from collections.abc import Generator, Sequence

from mesos_actor.simulation.judge.record import (
    TroubleKind,
)
from tests.cluster.separate_hosts import MESOS_ACTOR, Host, wait_until
from tests.rig.nodes import START_LIMIT_S, Node, program
from tests.rig.premises import Premises
from tests.rig.programs.flood import make_key

FREE_NUMBERS = range(101, 250)
QUIET_S = 10
"""The time for the commands that people have just typed to connect."""


@contextlib.contextmanager
def cut_off(premises: Premises, node: Node, others: Sequence[Node] = ()) -> Generator[None]:
    """Cut the node's host from the hosts of `others`, or without any, from all hosts."""
    with premises.away(*premises.list_nodes_on(node.host)):
        node.host.cut_from(*(other.host for other in others))
        yield
        node.host.heal()


@contextlib.contextmanager
def cut_from_agents(premises: Premises, leader: Node) -> Generator[None]:
    with cut_off(premises, leader, premises.list_nodes("agent")):
        yield


@contextlib.contextmanager
def leave_only_a_follower(premises: Premises, client: Node) -> Generator[None]:
    leader = premises.find_leader()
    follower = premises.rng.choice([master for master in premises.list_nodes("master") if master is not leader])
    with cut_off(premises, client, [node for node in premises.nodes if node not in (client, follower)]):
        yield


@contextlib.contextmanager
def cut_all_links(premises: Premises) -> Generator[None]:
    """Commands that are waiting must get over the outage. People type no new ones meanwhile."""
    premises.is_network_up.clear()
    time.sleep(QUIET_S)
    with contextlib.ExitStack() as troubles:
        # The masters lose each other too. The judge is not told so, since it would then allow tasks to run again.
        for name in premises.list_live_hosts():
            troubles.enter_context(premises.trouble(TroubleKind.AWAY, name))
        premises.network.switch.ip("link set sw0 down")
        yield
        premises.network.switch.ip("link set sw0 up")
    premises.operator.rows("agents")  # which waits for a leader
    premises.is_network_up.set()


@contextlib.contextmanager
def change_address(premises: Premises, node: Node) -> Generator[None]:
    taken = {host.number for host in premises.network.hosts.values()}
    with premises.away(node):
        node.host.renumber(premises.rng.choice([number for number in FREE_NUMBERS if number not in taken]))
        yield


@contextlib.contextmanager
def close_lid(_premises: Premises, laptop: Node) -> Generator[None]:
    laptop.host.sleep()
    yield
    laptop.host.wake()


@contextlib.contextmanager
def flood(premises: Premises) -> Generator[None]:
    """A user with a valid key sends as fast as the masters read. That excuses nothing, so the judge is not told."""
    host = premises.network.hosts.get("flooder") or _admit_flooder(premises)
    flooder = Node("client", host.name, host, program("flood", premises.addresses, "keys"))
    premises.start(flooder)
    yield
    flooder.kill()


def _admit_flooder(premises: Premises) -> Host:
    host = premises.add_host("flooder")
    keys = premises.operator.host.disk / "keys"
    make_key(keys, host.disk / "keys", "flood")
    for master in premises.list_nodes("master"):
        shutil.copy(keys / "authorized/flood.pub", master.host.disk / "keys/authorized")

    # A flood with a refused key would end at the handshake, and test nothing.
    question = (*MESOS_ACTOR, "agents", "--masters", premises.addresses, "--key-dir", "keys")
    wait_until(lambda: host.attempt(*question).returncode == 0, "the flooder's key is admitted", START_LIMIT_S)
    return host
