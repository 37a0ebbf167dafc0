"""The description of an MPI world, which all its nodes get before it starts."""

from __future__ import annotations

from typing import NamedTuple


class World(NamedTuple):
    """The description of an MPI world: its nodes, their ranks, and its secrets. The ranks are numbered node by node."""

    name: str
    """Its PMIx namespace. Other users of a host must not be able to guess it: a rank is admitted by it."""
    key: str
    """The secret with which the nodes and the hub authenticate each other."""
    hosts: list[str]
    """The name of each node."""
    rank_counts: list[int]
    """How many ranks each node has."""
    hub_host: str = ""
    hub_port: int = 0
    """The port of the hub. A world of one node needs no address."""

    @property
    def size(self) -> int:
        """The number of ranks."""
        return sum(self.rank_counts)

    def ranks_of(self, node: int) -> range:
        """Return the ranks of a node."""
        first = sum(self.rank_counts[:node])
        return range(first, first + self.rank_counts[node])
