"""The scheduler core's records of guests, the frameworks that declare no demand, and of the hosts that are kept for
them.
"""

from collections.abc import Callable

import msgspec

from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.queue.nodes import Node, QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.role_tree import MILLIONTHS, RoleTree
from mesos_actor.actors.master_parts.scheduling.vectors import Vector
from mesos_actor.protocol.resources.bundle import Resources

PAUSE_FACTOR = 20
"""The factor for the pause after a failed guess, by which guesses keep less than one part in this many of the
cluster.
"""
FIRST_CREDIT = 3
"""A guest's initial credit. A gathering that is used adds one, and one in vain costs a quarter of the credit. Without
credit, a guest is not trusted.
"""
MAX_CREDIT = 128
"""The most credit that a guest can earn by using gathered capacity."""
CREDIT_PER_HOST = 4
"""The credit that a guest needs for each further host on which capacity gathers for it at the same time."""


class Guest(msgspec.Struct, eq=False):
    """The leader's record of a framework that declares no demand, in one role: the task sizes and hosts learnt from its
    answers to offers.
    """

    job: QueueEntry
    tried_sizes: list[Vector] = []
    """The first sizes that have gathered for it in vain."""
    last_declined: Resources = Resources()
    declines: int = 0
    """The offers that it has declined since its last launch."""
    answered_us: int = 0
    stated_sizes: tuple[Vector, ...] = ()
    launched_size: Vector = ()
    """The largest task of its latest launch, with that task's executor."""
    has_executors: bool = False
    credit: int = FIRST_CREDIT
    hosts: dict[Host, None] = {}
    """The hosts on which capacity gathers for the guest now."""
    unused_hosts: set[Host] = set()
    """The hosts that it has excluded, or where capacity has gathered in vain."""
    passed_chances: int = 0
    paused_until_us: int = 0
    """The end of the pause after a guess in its role's quota."""

    def sizes(self) -> list[Vector]:
        """Return the known sizes of its tasks."""
        return list(filter(any, (*self.stated_sizes, self.launched_size)))

    def is_trusted(self) -> bool:
        """Whether capacity may gather for it without a guess."""
        return bool(self.credit and self.sizes())


class Gathering(msgspec.Struct, eq=False):
    """The freed capacity that is being collected on one host for a framework that declares no demand."""

    guest: Guest
    size: Vector
    share: int
    """The size in millionths of the cluster, or of the quota in which the capacity is kept too."""
    quota_rival: QueueEntry | None
    """The job that has used up a quota of the guest, if any. The capacity is then also kept in that quota, on all
    hosts."""
    is_guess: bool
    since_us: int
    until_us: int
    rivals: set[Node]
    """The rivals that have had a larger share than the guest. They become poorer by being kept out, which must not let
    them in.
    """
    gain: Vector
    """What the guest has launched here since the beginning, less its own tasks that have ended."""


class GatheringBook:
    """The table of the frameworks that declare no demand, and of the capacity that gathers for them. `mark_changed` is
    called for each host that is no longer kept.
    """

    def __init__(self, tree: RoleTree, mark_changed: Callable[[Host], None]) -> None:
        self._tree = tree
        self._mark_changed = mark_changed
        self.guests: dict[QueueEntry, Guest] = {}
        self.on: dict[Host, Gathering] = {}
        self._paused_until_us = 0
        self.freed_us: dict[Host, int] = {}
        """The busy hosts on which a task has just ended -> when."""

    def may_cut(self, host: Host) -> bool:
        """Whether capacity gathers anywhere, or may begin to on the host."""
        return bool(self.on) or host in self.freed_us

    def end(self, host: Host, now_us: int, *, is_used: bool = False) -> None:
        """Keep the host no longer. After a guess whose capacity was not used, guesses pause."""
        gathering = self.on.pop(host)
        del gathering.guest.hosts[host]
        self.freed_us.pop(host, None)
        self._mark_changed(host)
        if gathering.is_guess and not is_used:
            self._pause_after(gathering, now_us)

    def _pause_after(self, guess: Gathering, now_us: int) -> None:
        """Pause guesses after one that has failed. A guess that was large only for a small team's quota must not hold
        up the other teams for long.
        """
        whole_us = PAUSE_FACTOR * (now_us - guess.since_us)
        self._paused_until_us = max(
            self._paused_until_us, now_us + whole_us * self._tree.share_of(guess.size) // MILLIONTHS
        )
        for guest in self.guests.values():
            if guest.job.role == guess.guest.job.role:
                guest.paused_until_us = max(guest.paused_until_us, now_us + whole_us * guess.share // MILLIONTHS)

    def guess_again_us(self, guest: Guest) -> int:
        """Return when the pause ends for this guest."""
        return max(self._paused_until_us, guest.paused_until_us)

    def forget_guest(self, job: QueueEntry, now_us: int) -> None:
        """Keep nothing more for a guest. If it answers offers again, it begins anew."""
        for host in list(self.guests.pop(job).hosts):
            self.end(host, now_us)

    def forget_host(self, host: Host, now_us: int) -> None:
        """Forget the host's gathering. Call this before the host is removed."""
        if host in self.on:
            self.end(host, now_us)
        for guest in self.guests.values():
            guest.unused_hosts.discard(host)
