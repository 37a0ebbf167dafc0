"""The description of an MPI world, which all its nodes get before it starts."""


class World:
    """The description of an MPI world: its nodes, their ranks, and its secrets. The ranks are numbered node by node.

    It is no NamedTuple, because each rank of a gang would have to import `typing` and `ast` for that.
    """

    def __init__(
        self, name: str, key: str, hosts: list[str], rank_counts: list[int], hub_host: str = "", hub_port: int = 0
    ) -> None:
        #: Its PMIx namespace. Other users of a host must not be able to guess it: a rank is admitted by it.
        self.name = name
        #: The secret with which the nodes and the hub authenticate each other.
        self.key = key
        #: The name of each node.
        self.hosts = hosts
        #: How many ranks each node has.
        self.rank_counts = rank_counts
        #: The address of the hub. A world of one node needs none.
        self.hub_host = hub_host
        self.hub_port = hub_port

    def as_arguments(self) -> list[object]:
        """Return the arguments that make this world again, as which it travels."""
        return [self.name, self.key, self.hosts, self.rank_counts, self.hub_host, self.hub_port]

    @property
    def size(self) -> int:
        """The number of ranks."""
        return sum(self.rank_counts)

    def ranks_of(self, node: int) -> range:
        """Return the ranks of a node."""
        first = sum(self.rank_counts[:node])
        return range(first, first + self.rank_counts[node])
