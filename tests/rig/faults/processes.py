"""Processes that are killed, paused or slowed down, and hosts that lose their power."""

import contextlib
from collections.abc import Generator

from mesos_actor.simulation.judge.record import (
    TroubleKind,
)
from tests.cluster.separate_hosts import Host
from tests.rig.nodes import Node
from tests.rig.premises import Premises


@contextlib.contextmanager
def kill(premises: Premises, *nodes: Node) -> Generator[None]:
    with premises.away(*nodes):
        for node in nodes:
            node.kill()
        yield
        premises.start(*nodes)


@contextlib.contextmanager
def pause(premises: Premises, node: Node) -> Generator[None]:
    with premises.away(node):
        node.signal("STOP")
        yield
        node.signal("CONT")


@contextlib.contextmanager
def slow_down(premises: Premises, node: Node) -> Generator[None]:
    """Let the process run for a tenth of the time."""
    with premises.away(node):
        with node.meddled_with("while kill -STOP $daemon; do sleep 0.27; kill -CONT $daemon; sleep 0.03; done"):
            yield
        node.signal("CONT")


@contextlib.contextmanager
def cut_power(premises: Premises, node: Node) -> Generator[None]:
    """With `Layout.loop_disk_bytes`, an agent loses what was not synced. Any other disk keeps all that was written."""
    nodes = premises.list_nodes_on(node.host)
    with contextlib.ExitStack() as troubles:
        if node.kind == "agent":
            for agent in nodes:
                troubles.enter_context(premises.trouble(TroubleKind.AWAY, agent.name, is_power_cut=True))
            _switch_off_with_disk(premises, node.host)
        else:
            with premises.away(node):  # another master must take over, so only this moment is excused
                node.host.switch_off()
        yield
        node.host.switch_on()
        premises.start(*nodes)


def _switch_off_with_disk(premises: Premises, host: Host) -> None:
    disk = premises.loop_disks.get(host)
    if disk is None:
        host.switch_off()
        return

    host.freeze()  # or a process could see its disk fail, and tell another host
    disk.cut_power()
    host.switch_off()
    disk.restore_power()
