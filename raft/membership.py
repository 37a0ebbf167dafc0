"""Tracks which disk is registered for each master, and whether this disk may vote.

A replica that loses its disk forgets its votes and the entries it acknowledged. If it simply rejoined under its old
name, acknowledged writes could be lost and two leaders could be elected. So every disk has a unique storage id, the
registry records each master's disk, and a new disk gets a vote in only two ways:

- *Founding*: all members were initialized, and each has had its own disk confirmed by every other member. The full list
  is persisted before the first vote, so a member that is wiped and initialized again meanwhile is rejected and exits. A
  founding member that finds an existing cluster has lost its disk, and exits with that message.
- *Replacing* (`--replace`): the new disk is a learner and marks every term it sees as already voted in. It asks the
  leader, which sends it the log and then appends ReplaceMember. A member with that entry in its log counts neither the
  old nor the new disk; after applying the entry, it counts the new one.

A replacement thus passes through a configuration without that master, whose quorum is still a majority of all masters.
Majorities of consecutive configurations overlap, as in single-server changes (Raft dissertation, section 4.1): a
majority made of other members commits the entry, so a replica that lacks it, and would count the old disk, can no
longer be elected. (If the new disk counted as soon as the entry was in the log, {a, c new} could commit it while {b, c
old} elect a leader without it.)
"""

from __future__ import annotations

import msgspec

from ..protocol.errors import StorageError
from ..protocol.ids import ClusterId, Term
from ..protocol.messages.raft import Hello, Origin
from .log import Identity
from .state_machine import FORMAT_VERSION, NamedDisks, RegistryStateMachine, disks_named_in

_CHANGING = (b"FoundCluster", b"ReplaceMember")


class Membership:
    """One replica's view of the membership. `identity` is replaced when it changes; the owner persists it."""

    def __init__(self, identity: Identity, machine: RegistryStateMachine) -> None:
        self.identity = identity
        self.machine = machine
        self.others = tuple(name for name in identity.members if name != identity.member)
        #: (index, disks) of entries in the log that are not applied yet, in order
        self._tail: list[tuple[int, NamedDisks]] = []
        #: master -> storage id, as first reported by that founding member; never overwritten
        self._heard: dict[str, str] = dict(identity.founders)
        if identity.founding:
            self._heard[identity.member] = identity.storage_id
        #: founding members that have heard of this disk
        self._known_to: set[str] = set()
        #: master -> the newest format version it supports, as last reported
        self._versions: dict[str, int] = {}
        self.max_version = FORMAT_VERSION
        """The newest format version that this replica announces."""
        self._applied = 0
        self._on_record = False
        """Whether a member has applied the entry that names this disk."""
        self.unsaved = False
        """Whether `identity` must be persisted before any message that depends on it is sent."""
        self.changed = False
        """Whether a disk was replaced since the last snapshot. A snapshot makes it count right after a restart."""
        #: founders that this learner has met
        self._told: set[str] = set()
        self.warnings: list[str] = []
        """Warnings for operators, which the owner logs and clears."""

    # -- the log ------------------------------------------------------------------------------------------------------

    def appended(self, index: int, data: bytes) -> None:
        """Record that an entry was appended to the log."""
        if any(word in data for word in _CHANGING) and (named := disks_named_in(data)) is not None:
            self._tail.append((index, named))

    def truncated(self, index: int) -> None:
        """The entries from `index` on are gone from the log."""
        self._tail = [item for item in self._tail if item[0] < index]

    def applied(self, index: int) -> None:
        """Record that entries up to `index` are applied. Raises StorageError if this disk was replaced."""
        self._applied = index
        if not self._tail or self._tail[0][0] > index:
            return
        self.changed = self.changed or any(at <= index and not named.founding for at, named in self._tail)
        self._tail = [item for item in self._tail if item[0] > index]
        self.check_own_disk()

    def check_own_disk(self) -> None:
        """Raise StorageError if the registry lists another disk for this master."""
        me, own = self.identity.member, self.identity.storage_id
        known = self.machine.disk_of(me)
        if known in ("", own) or self.identity.learner or any(named.disks.get(me) == own for _, named in self._tail):
            return  # (the log may be replayed from before this disk replaced the old one)
        raise StorageError(self._replaced_by(known))

    def _replaced_by(self, known: str) -> str:
        own = self.identity.storage_id
        return (
            f"registry: another disk ({known[:8]}) speaks for master {self.identity.member} now, this one ({own[:8]}) "
            "was replaced; its directory must not be used again: remove it"
        )

    # -- registered disks and voting rights ---------------------------------------------------------------------------

    def _confirmed(self, name: str) -> str:
        """The disk of `name` according to committed entries or, while founding, to Hello messages."""
        if known := self.machine.disk_of(name):
            return known
        if not self.waiting:  # this disk was a member before the restart, so the founding entry was applied
            for _, named in self._tail:
                if named.founding:
                    return named.disks.get(name, "")
        return self._heard.get(name, "")

    def disk_of(self, name: str) -> str:
        """The storage id of `name`, including unapplied log entries; empty if unknown."""
        for _, named in reversed(self._tail):
            if name in named.disks:
                return named.disks[name]
        return self._confirmed(name)

    def knows(self, name: str, storage_id: str) -> bool:
        """Whether we may vote for that disk. A vote that it cannot use is harmless."""
        return self.disk_of(name) == storage_id != ""

    def counts(self, name: str, storage_id: str) -> bool:
        """Whether that disk's votes and acknowledgements count: it is registered for `name`, and no pending entry may
        change that."""
        if not storage_id or self._confirmed(name) != storage_id:
            return False
        return all(named.disks.get(name, storage_id) == storage_id for _, named in self._tail)

    @property
    def may_vote(self) -> bool:
        """Whether this disk votes for others. A learner does, but only members that know of its admission count the
        vote. It may be needed before the learner knows, if the leader that admitted it restarts."""
        return self.identity.learner or self.may_campaign

    @property
    def may_campaign(self) -> bool:
        """Whether this disk may stand for election."""
        identity = self.identity
        if identity.founding and self.missing:
            return False
        return self.counts(identity.member, identity.storage_id)

    @property
    def waiting(self) -> bool:
        """Whether this disk still has to become a member."""
        return self.identity.founding or self.identity.learner

    @property
    def missing(self) -> tuple[str, ...]:
        """While founding: the members that have not yet confirmed that they are initialized and know this disk."""
        if not self.identity.founding or self.identity.founders or self._on_record:
            return ()
        return tuple(name for name in self.others if name not in self._known_to)

    @property
    def disks(self) -> tuple[tuple[str, str], ...]:
        """All members of a cluster that is being founded, with their disks."""
        return tuple((name, self._heard.get(name, "")) for name in self.identity.members)

    @property
    def cluster_id(self) -> ClusterId:
        """Empty while it is not known."""
        cluster = self.machine.state.cluster
        founded = cluster is not None and not (self.identity.founding and self.identity.base_digest)
        return cluster.cluster_id if cluster is not None and founded else ClusterId("")

    def settle(self) -> bool:
        """Return whether this disk has just become a member. The owner then persists its identity."""
        identity = self.identity
        if not self.waiting or self.machine.disk_of(identity.member) != identity.storage_id:
            return False
        self.identity = msgspec.structs.replace(identity, founding=False, learner=False)
        self.unsaved = True
        return True

    # -- versions ------------------------------------------------------------------------------------------------------

    def limit_version(self, version: int) -> None:
        """Announce and start no version above this one (0: no limit). The registry's present version stays in use."""
        self.max_version = min(version or FORMAT_VERSION, FORMAT_VERSION)

    def heard(self, peer: str, origin: Origin) -> None:
        """Record the format version that `peer` supports."""
        self._versions[peer] = origin.version

    @property
    def version(self) -> int:
        """The format version to write as leader: the newest that every master can read. A master that has sent nothing
        since this process started may run any release."""
        known = min((self._versions.get(name, 1) for name in self.others), default=self.max_version)
        return max(self.machine.state.version, min(known, self.max_version))

    # -- Hello messages -----------------------------------------------------------------------------------------------

    def origin(self, term: int) -> Origin:
        return Origin(self.cluster_id, self.identity.storage_id, Term(term), self.max_version)

    def hello(self, term: int, to: str = "", disk: str = "", speaker: str = "") -> Hello:
        """Build our Hello. In an answer, `to` and `disk` identify the requester; `speaker` is its registered disk."""
        identity = self.identity
        return Hello(
            self.origin(term),
            identity.members,
            identity.founding,
            identity.learner,
            identity.base_digest,
            answer=bool(to),
            disk=speaker,
            index=self._applied,
            heard=self._heard if identity.founding else {},
            on_record=bool(to) and self.machine.disk_of(to) == disk,
        )

    def on_hello(self, peer: str, message: Hello) -> bool:
        """Record the identity of `peer`, and return whether to confirm it at once. Raises StorageError if this disk
        cannot become a member."""
        identity = self.identity
        if (
            message.disk not in ("", identity.storage_id)
            and not identity.learner
            and self._is_replacement_claim_current(message)
        ):
            raise StorageError(self._replaced_by(message.disk))
        if tuple(message.members) != identity.members:
            self._reject_other_members(peer, tuple(message.members))
        elif not identity.founding:
            if identity.learner and message.founding and peer not in self._told:
                self._told.add(peer)
                self.warnings.append(
                    f"{peer} waits to found a new cluster, in which nothing can be replaced: start this master with "
                    "--initialize on an empty directory"
                )
            return False
        elif message.on_record:
            self._on_record = True
            self._record_disk(peer, message.origin.storage_id)
        elif message.founding and message.base_digest != identity.base_digest:
            self.warnings.append(
                f"{peer} was prepared from another backup ({message.base_digest or 'none'}) than this master "
                f"({identity.base_digest or 'none'}); import the same file on every master"
            )
        elif message.founding:
            return self._on_founder(peer, message)
        elif message.origin.cluster_id and not self.machine.disk_of(identity.member):
            raise StorageError(
                f"registry: {peer} is a master of the existing cluster {message.origin.cluster_id}, so this one is not "
                "to found a new cluster. If the disk of this master is lost, start it with --replace on an empty "
                "directory"
            )
        return False

    def _is_replacement_claim_current(self, message: Hello) -> bool:
        """Whether the leader's claim that this master has another disk is newer than our own state. A message sent
        before this disk was admitted may arrive late."""
        if self.machine.disk_of(self.identity.member) != self.identity.storage_id:
            return True
        return message.index > self._applied

    def _reject_other_members(self, peer: str, members: tuple[str, ...]) -> None:
        """Reject a different member list: it has different majorities, so joining it could produce two leaders."""
        text = (
            f"{peer} was started with --masters {','.join(members)} and this master with "
            f"{','.join(self.identity.members)}; start all with the same list"
        )
        if self.identity.learner:
            raise StorageError(f"registry: {text}: remove this directory and replace again with the cluster's own list")
        self.warnings.append(text)

    def _record_disk(self, peer: str, storage_id: str) -> bool:
        return self._heard.setdefault(peer, storage_id) == storage_id

    def _on_founder(self, peer: str, message: Hello) -> bool:
        """Handle another founder, which must keep its disk and know ours. Once all do, the founder list is final."""
        me, own, is_new = self.identity.member, self.identity.storage_id, peer not in self._heard
        twice = "was initialized twice while the cluster was being founded; empty the directories of all masters and"
        known = message.heard.get(me, own)
        if known != own:
            raise StorageError(
                f"registry: {peer} has heard of another disk ({known[:8]}) of this master, {me}, which {twice} begin "
                "again with --initialize"
            )
        if not self._record_disk(peer, message.origin.storage_id):
            self.warnings.append(f"{peer} {twice} begin again with --initialize")
            return False
        if me in message.heard:
            self._known_to.add(peer)
        if not self.identity.founders and len(self._known_to) == len(self.others):
            self.identity = msgspec.structs.replace(self.identity, founders=self.disks)
            self.unsaved = True
        return is_new
