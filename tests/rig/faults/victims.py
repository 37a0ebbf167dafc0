"""Whom a fault hits."""

from collections.abc import Callable

from tests.rig.nodes import Node
from tests.rig.premises import Premises

Choice = Callable[[Premises], list[Node]]


def nobody(_premises: Premises) -> list[Node]:
    """For a fault that is aimed at no single node."""
    return []


def named(name: str) -> Choice:
    return lambda premises: [node for node in premises.nodes if node.name == name]


def leader(premises: Premises) -> list[Node]:
    return [premises.find_leader()]


def master(premises: Premises) -> list[Node]:
    """The leader half of the time, and otherwise any master."""
    return premises.rng.choice([leader(premises), premises.rng.sample(all_masters(premises), 1)])


def all_masters(premises: Premises) -> list[Node]:
    return premises.list_nodes("master")


def oldest_master(premises: Premises) -> list[Node]:
    return all_masters(premises)[:1]


def agent(premises: Premises) -> list[Node]:
    return premises.rng.sample(all_agents(premises), 1)


def all_agents(premises: Premises) -> list[Node]:
    return premises.list_nodes("agent")


def uncloned_agent(premises: Premises) -> list[Node]:
    return [node for node in agent(premises) if premises.list_nodes_on(node.host) == [node]]


def client(premises: Premises) -> list[Node]:
    return premises.rng.sample(premises.list_nodes("client"), 1)
