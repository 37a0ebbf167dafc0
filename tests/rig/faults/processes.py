"""Processes that are killed or paused, and hosts that lose their power."""

from __future__ import annotations

import contextlib
from collections.abc import Generator

from mesos_actor.simulation.judge.record import (
    TroubleKind,
)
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
def cut_power(premises: Premises, node: Node) -> Generator[None]:
    """The disk keeps all that was written, also what was not synced."""
    nodes = premises.list_nodes_on(node.host)
    with contextlib.ExitStack() as troubles:
        if node.kind == "agent":
            for agent in nodes:
                troubles.enter_context(premises.trouble(TroubleKind.AWAY, agent.name, is_power_cut=True))
            node.host.switch_off()
        else:
            with premises.away(node):  # another master must take over, so only this moment is excused
                node.host.switch_off()
        yield
        node.host.switch_on()
        premises.start(*nodes)
