"""The list of the masters' addresses that an agent or a client keeps. The list follows the cluster while the process
runs.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import overload

from mesos_actor.protocol.ids import Address, Node, address

MAX_ADDRESSES = 64
"""The most addresses of masters that a process remembers."""


class KnownMasters(Sequence[Address]):
    """Mailboxes of masters, in the order in which to try them. All who search or relay in a process share one object.

    The `given` addresses always stay, since a tunnel or a name may be the only way in. `on_learned` is called with the
    addresses that are worth storing, and with those of former masters.
    """

    def __init__(
        self,
        given: Iterable[Address],
        on_learned: Callable[[Sequence[Address], Sequence[Address]], None] = lambda _present, _former: None,
    ) -> None:
        self._all = self._given = tuple(given)
        self.present = self._given
        """The masters of the cluster's latest report, and the given ones until there is a report."""
        self._on_learned = on_learned
        self.leader = Address("")
        """The master that last answered as the leader; it need not be listed."""

    @staticmethod
    def of(masters: Sequence[Address]) -> KnownMasters:
        """Return `masters` itself if it is a KnownMasters, or else a new one."""
        return masters if isinstance(masters, KnownMasters) else KnownMasters(masters)

    def extend(self, present: Iterable[Address], former: Sequence[Address]) -> None:
        """Add `present`. Drop `former` masters, or put them last if they were given."""
        current = [master for master in dict.fromkeys((*self._all, *present)) if master not in former]
        self._all = (*current[-MAX_ADDRESSES:], *(master for master in self._given if master in former))

    def learn(self, present: Sequence[Address], former: Sequence[Address]) -> None:
        """Update the list as `extend` does, from the cluster's own report of its masters. Raises what `on_learned`
        raises.
        """
        self.extend(present, former)
        self.present = tuple(present)
        others = (master for master in self._all if master not in present and master not in former)
        self._on_learned((*present, *others)[:MAX_ADDRESSES], former)

    def learn_names(self, present: Iterable[str], former: Iterable[str]) -> None:
        """Update the list from the cluster's own report, like `learn`, for masters given as `host:port`."""
        self.learn(*([address(Node(f"tcp://{name}"), "master") for name in names] for names in (present, former)))

    @overload
    def __getitem__(self, at: int) -> Address: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[Address]: ...
    def __getitem__(self, at: int | slice) -> Address | Sequence[Address]:
        return self._all[at]

    def __len__(self) -> int:
        return len(self._all)

    def __iter__(self) -> Iterator[Address]:
        return iter(self._all)  # another thread may replace it meanwhile
