"""The state of a whole MPI world, and the messages between its nodes and its hub.

- A fence is complete when each node has contributed. All then get all contributions, in the order of the nodes.
- A rank may run several MPI programs in turn. Each program needs all ranks, so the world is aborted when a rank has
  exited without finalizing a program that any rank has begun, whichever of the two happens first.
- A node that is gone counts as the exit of its ranks.
- Only the first abort counts, and nothing follows it.
"""

from collections import Counter

import msgspec

from mesos_actor.features.pmi.world import World


class _Message(msgspec.Struct, frozen=True, tag=True):
    pass


class Initialized(_Message, frozen=True):
    """A message from a node to the hub of an MPI world: a rank has called MPI_Init."""

    rank: int


class Finalized(_Message, frozen=True):
    """A message from a node to the hub of an MPI world: a rank has called MPI_Finalize. The hub of a gang broadcasts
    this for its own rank, with which it ends.
    """

    rank: int


class Exited(_Message, frozen=True):
    """A message from a node to the hub of an MPI world: a rank's process has ended."""

    rank: int
    status: int = 0
    """The exit status as a shell reports it; 0 also if it is unknown."""


class Fence(_Message, frozen=True):
    """The message of a barrier with which the ranks of an MPI world exchange data. To the hub: all ranks of a node
    wait, with this data. From the hub: the data of all nodes.
    """

    protocol: str
    data: bytes


class Abort(_Message, frozen=True):
    """A message that ends an MPI world with this exit status."""

    status: int
    reason: str

    @classmethod
    def by_rank(cls, rank: int, code: int) -> Abort:
        """Return the end that MPI_Abort asks for. A code such as 256 must not turn into a success."""
        status = code % 256
        if code and not status:
            status = 1
        return cls(status, f"rank {rank} called MPI_Abort with the code {code}")


Message = Initialized | Finalized | Exited | Fence | Abort


class Coordinator:
    """The state machine of a whole MPI world, which takes the nodes' messages and returns what to broadcast to all of
    them.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self.abort: Abort | None = None
        #: Rank -> the number of programs that it has begun, or finalized.
        self._begun: Counter[int] = Counter()
        self._finalized: Counter[int] = Counter()
        self._most_begun = 0
        #: Of the ranks that have exited, the first among those that have finalized the fewest programs.
        self._earliest_exit: Exited | None = None
        #: Node -> its part of the current fence.
        self._contributions: dict[int, Fence] = {}

    def handle(self, node: int, message: Message) -> Fence | Abort | None:
        """Apply a node's message, and return what all nodes are to be told."""
        if self.abort is not None:
            return None

        answer = self._apply(node, message)
        if isinstance(answer, Abort):
            self.abort = answer
        return answer

    def _apply(self, node: int, message: Message) -> Fence | Abort | None:
        match message:
            case Abort():
                return message
            case Fence():
                return self._contribute(node, message)
            case Initialized(rank):
                self._begun[rank] += 1
                self._most_begun = max(self._most_begun, self._begun[rank])
            case Finalized(rank):
                self._finalized[rank] += 1
            case Exited(rank):
                earliest = self._earliest_exit
                if earliest is None or self._finalized[rank] < self._finalized[earliest.rank]:
                    self._earliest_exit = message
        return self._find_missing_rank()

    def _find_missing_rank(self) -> Abort | None:
        exited = self._earliest_exit
        if exited is None or self._world.size == 1:  # nobody waits for an only rank
            return None

        finalized = self._finalized[exited.rank]
        if finalized >= self._most_begun:
            return None

        call = "MPI_Finalize" if self._begun[exited.rank] > finalized else "MPI_Init"
        return Abort(exited.status or 1, f"rank {exited.rank} ended without {call}, and the other ranks need it")

    def _contribute(self, node: int, fence: Fence) -> Fence | Abort | None:
        self._contributions[node] = fence
        if len(self._contributions) < len(self._world.hosts):
            return None

        parts = [part for _, part in sorted(self._contributions.items())]
        self._contributions.clear()
        if any(part.protocol != fence.protocol for part in parts):
            return Abort(1, "some ranks use PMI-1 and others PMIx; install the same MPI library on all hosts")
        return Fence(fence.protocol, b"".join(part.data for part in parts))
