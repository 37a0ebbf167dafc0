"""Leader search: tries the masters in turn, with randomized exponential back-off, and follows redirects (hints).

Pure: random numbers come from the caller. Modelled on Mesos src/sched/sched.cpp `doReliableRegistration` (a random part
of a doubling interval, capped).
"""

import random
from collections.abc import Sequence

from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.known_masters import KnownMasters

FIRST_PAUSE_US = 500_000
"""The longest first pause between two attempts; then doubled."""

MAX_PAUSE_US = 15_000_000
"""The longest pause between two attempts (Mesos: 1 min; shorter here because the framework's user is waiting)."""

FIRST_RETRY_US = 200_000
"""The first limit on the pause after a "no leader" reply: an election takes a fraction of a second."""
MAX_RETRY_US = 2_000_000
"""The final limit on the pause after a "no leader" reply."""

PATIENCE = 3
"""The most timeouts that are tolerated from a master that others name as leader, before the next master is tried. Such
a master is only busy: if it had died, its link would have broken. A master with a broken link gets no extra attempts:
the others name it until they notice, and a connection attempt takes longer to fail than all these timeouts together.
"""

MAX_HINTS = 4
"""Limit on consecutive hints followed without a pause, in case two masters redirect to each other."""


class LeaderSearch:
    """The state of a search for the leading master. `current` is the master to ask now. If `masters` is a KnownMasters,
    the search follows its changes.
    """

    def __init__(self, masters: Sequence[Address]) -> None:
        if not masters:
            raise ValueError("masters: at least one address is needed")
        self.masters = KnownMasters.of(masters)
        self.current = self.masters[0]
        self._index = 0
        self._attempts = 0
        self._hints = 0
        self._retries_us = Backoff(FIRST_RETRY_US, MAX_RETRY_US)
        #: the master whose link broke, and whether it is skipped: for one round only, because it may lead again
        self._lost = Address("")
        self._passed_over = False
        #: attempts with other masters since then
        self._others_asked = 0
        self._patience = 0

    @property
    def is_sure(self) -> bool:
        """Whether `current` is the only master, or was named as the leader and still has extra attempts."""
        return len(self.masters) == 1 or self._patience > 0

    def lost(self) -> None:
        """The link to `current` broke: ignore hints that name it for one round."""
        self._lost = self.current
        self._passed_over = True
        self._others_asked = self._patience = 0

    def heard(self, master: Address) -> None:
        """Record a message from `master`: it is alive, even if its link broke earlier."""
        if master == self._lost:
            self._passed_over = False

    def retry_us(self, rng: random.Random) -> int:
        """How long to wait after `current` has replied that it knows no leader."""
        longest = self._retries_us.next()
        return rng.randrange(longest // 4, longest + 1)

    def pause_us(self, rng: random.Random) -> int:
        """How long to wait for an answer of `current`: random, longer with every attempt, never less than a tenth
        of the longest."""
        longest = Backoff(FIRST_PAUSE_US, MAX_PAUSE_US, self._attempts // len(self.masters)).wait
        self._attempts += 1
        return rng.randrange(longest // 10, longest + 1)

    def advance(self) -> None:
        """`current` did not reply: move to the next master. One that others name as leader gets more attempts."""
        self._hints = 0
        if self._patience:
            self._patience -= 1
            return
        self._index = (self._index + 1) % len(self.masters)
        self._others_asked += 1
        if self._others_asked > len(self.masters):  # a round is over, even if the lost master is not listed
            self._passed_over = False
        if self._passed_over and self.masters[self._index] == self._lost:
            self._passed_over = False
            self._index = (self._index + 1) % len(self.masters)
        self.current = self.masters[self._index]

    def follow(self, leader: Address) -> bool:
        """Follow a redirect to `leader`. Returns True if it should be asked at once, and False if the pause must end
        first.
        """
        lost = leader == self._lost
        if not leader or (lost and self._passed_over) or self._hints >= MAX_HINTS:
            return False
        self._hints += 1
        self._patience = 0 if lost else PATIENCE
        self.current = leader
        return True

    def found(self) -> None:
        """`current` answered as the leader: the next search starts from the shortest pause, with this master."""
        self._attempts = self._hints = self._patience = 0
        self._retries_us.reset()
        self.masters.leader = self.current
        self._lost = Address("")
        self._passed_over = False
        if self.current in self.masters:
            self._index = self.masters.index(self.current)
