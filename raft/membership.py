"""Tracks who the masters are, which disk is registered for each, and whether this disk may vote.

A replica that loses its disk forgets its votes and the entries it acknowledged. If it simply rejoined under its old
name, acknowledged writes could be lost and two leaders could be elected. So every disk has a unique storage id, the
registry records each master's disk, and a new disk gets a vote in only three ways:

- *Founding*: all members were initialized, and each has had its own disk confirmed by every other member. The full list
  is persisted before the first vote, so a member that is wiped and initialized again meanwhile is rejected and exits. A
  founding member that finds an existing cluster has lost its disk, and exits with that message.
- *Replacing* (`--replace`): the new disk is a learner and marks every term it sees as already voted in. It asks the
  leader, which sends it the log and then appends ReplaceMember. A member with that entry in its log counts neither the
  old nor the new disk; after applying the entry, it counts the new one.
- *Joining* (`--join`): the new master is a learner until an operator adds it. The leader appends ChangeMembers, whose
  list differs from the previous one by one master. It is in force from the moment that it is in a replica's log, so it
  is derived afresh from the applied state and the log after each change of either, and a snapshot never holds it early.

A replacement thus passes through a configuration without that master, whose quorum is still a majority of all masters.
Majorities of consecutive configurations overlap, as in single-server changes (Raft dissertation, section 4.1): a
majority made of other members commits the entry, so a replica that lacks it, and would count the old disk, can no
longer be elected. (If the new disk counted as soon as the entry was in the log, {a, c new} could commit it while {b, c
old} elect a leader without it.) For the same reason, a leader appends an entry of either kind only when it has applied
all earlier ones, and an entry of its own term.
"""

from collections.abc import Callable

import msgspec

from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import StorageError
from mesos_actor.protocol.ids import ClusterId, Term
from mesos_actor.protocol.messages.raft import Hello, Origin
from mesos_actor.raft.log import ALONE, Identity
from mesos_actor.raft.state_machine import NamedDisks, RegistryStateMachine, disks_named_in

_CHANGING = (b"FoundCluster", b"ReplaceMember", b"ChangeMembers")
MAX_CONTACTS = 64
"""The most names of other masters that a disk remembers while it waits to become a member."""


def removal_text(name: str) -> str:
    """Return the message that a removed master shows to its operator."""
    return (
        f"master {name} was removed from its cluster; delete its work directory, and to use this host again, start it "
        "with --join and add it with: mesos-actor masters add"
    )


class Membership:
    """One replica's view of which masters and disks are members of the Raft group. `identity` is replaced when it
    changes; the owner persists it.
    """

    def __init__(self, identity: Identity, machine: RegistryStateMachine) -> None:
        self.identity = identity
        self.machine = machine
        self.names = identity.members
        """The masters, sorted, according to the last list in the log, whether or not that is committed."""
        self.others = tuple(name for name in identity.members if name != identity.member)
        self.on_change: Callable[[], None] = lambda: None
        """Called when `names` has changed."""
        #: the masters that a learner was last told of
        self._named: tuple[str, ...] = ()
        #: (index, disks) of entries in the log that are not applied yet, in order
        self._tail: list[tuple[int, NamedDisks]] = []
        #: master -> storage id, as first reported by that founding member; never overwritten
        self._heard: dict[str, str] = dict(identity.founders)
        if identity.founding:
            self._heard[identity.member] = identity.storage_id
        #: founding members that have heard of this disk
        self._known_to: set[str] = set()
        self.releases: dict[str, str] = {}
        """The release that each other master has named last."""
        self._applied = 0
        self._on_record = False
        """Whether a member has applied the entry that names this disk."""
        self.unsaved = False
        """Whether `identity` must be persisted before any message that depends on it is sent."""
        self.changed = False
        """Whether the members have changed since the last snapshot. A snapshot makes that count after a restart."""
        #: masters about which this learner has warned
        self._told: set[str] = set()
        self.warnings: list[str] = []
        """Warnings for operators, which the owner logs and clears."""

    # -- the log ------------------------------------------------------------------------------------------------------

    def appended(self, index: int, data: bytes) -> None:
        """Record that an entry was appended to the log."""
        if any(word in data for word in _CHANGING) and (named := disks_named_in(data)) is not None:
            self._tail.append((index, named))
            self.derive_names()

    def truncated(self, index: int) -> None:
        """The entries from `index` on are gone from the log."""
        self._tail = [item for item in self._tail if item[0] < index]
        self.derive_names()

    def applied(self, index: int) -> None:
        """Record that entries up to `index` are applied. Raises StorageError if this disk was replaced."""
        self._applied = index
        if not self._tail or self._tail[0][0] > index:
            return
        self.changed = self.changed or any(at <= index and named.kind != "founding" for at, named in self._tail)
        self._tail = [item for item in self._tail if item[0] > index]
        self.check_own_disk()

    def derive_names(self) -> None:
        """Set `names` from the applied state and the rest of the log. The owner calls it after loading a snapshot."""
        lists = (named.disks for _, named in reversed(self._tail) if named.kind != "replacement")
        listed = next(lists, None) or self.machine.state.members or self.identity.members
        names = tuple(sorted(self.identity.member if name == ALONE and self._began_alone else name for name in listed))
        if names != self.names:
            self.names = names
            self.others = tuple(name for name in names if name != self.identity.member)
            self.on_change()

    @property
    def is_changing(self) -> bool:
        """Whether the log has an entry about members that is not applied yet."""
        return bool(self._tail)

    @property
    def _began_alone(self) -> bool:
        """Whether entries and records may call this master ALONE."""
        return self.identity.members == (ALONE,)

    def set_name(self, name: str) -> None:
        """Give a master that was founded alone its `host:port` as name. The owner then persists its identity."""
        self.identity = msgspec.structs.replace(self.identity, member=name)
        self.unsaved = True
        self.derive_names()

    @property
    def removed(self) -> dict[str, str]:
        """Disk -> name of the masters whose removal is applied."""
        cluster = self.machine.state.cluster
        return {disk: name for name, disk in cluster.removed_members} if cluster is not None else {}

    @property
    def removed_names(self) -> tuple[str, ...]:
        """The names of former masters that no present one has."""
        return tuple(sorted({*self.removed.values()} - {*self.names}))

    def check_own_disk(self) -> None:
        """Raise StorageError if the registry lists another disk for this master."""
        me = self.identity.member
        own = self.identity.storage_id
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
        if self.names == (name,) and self._began_alone:
            return self.identity.storage_id
        if self.machine.state.members:
            return self.machine.disk_of(name)
        if not self.waiting:  # this disk was a member before the restart, so the founding entry was applied
            for _, named in self._tail:
                if named.kind == "founding":
                    return named.disks.get(name, "")
        return self._heard.get(name, "")

    def disk_of(self, name: str) -> str:
        """The storage id of `name`, including unapplied log entries; empty if unknown."""
        for _, named in reversed(self._tail):
            if name in named.disks or named.kind == "change":
                return named.disks.get(name, "")
        return self._confirmed(name)

    def knows(self, name: str, storage_id: str) -> bool:
        """Whether we may vote for that disk. A vote that it cannot use is harmless."""
        return self.disk_of(name) == storage_id != ""

    def counts(self, name: str, storage_id: str) -> bool:
        """Whether that disk's votes and acknowledgements count: it is registered for `name`, and no pending entry may
        replace it. A new list shows that the entries before it are committed."""
        disk = self._confirmed(name)
        for _, named in self._tail:
            if named.kind == "change":
                disk = named.disks.get(name, "")
            elif named.disks.get(name, disk) != disk:
                disk = ""
        return disk == storage_id != ""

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
        """The cluster's id; empty while it is not known."""
        cluster = self.machine.state.cluster
        if cluster is not None:
            return ClusterId("") if self.identity.founding and self.identity.base_digest else cluster.cluster_id
        # After a restart nothing is applied yet. The founding is committed if this disk or another was admitted.
        is_founded = not self.waiting or any(named.kind != "founding" for _, named in self._tail)
        return ClusterId(self._tail[0][1].cluster_id if is_founded and self._tail else "")

    @property
    def contacts(self) -> list[str]:
        """The masters to which this disk sends Hello until it is a member."""
        return sorted({*self.identity.members, *self.names, *self._named} - {self.identity.member, ALONE})

    def settle(self) -> bool:
        """Return whether this disk has just become a member. The owner then persists its identity."""
        identity = self.identity
        if not self.waiting or self.machine.disk_of(identity.member) != identity.storage_id:
            return False
        self.identity = msgspec.structs.replace(identity, founding=False, learner=False, joining=False)
        self.unsaved = True
        return True

    # -- releases ------------------------------------------------------------------------------------------------------

    def heard(self, peer: str, origin: Origin) -> None:
        """Record the release of `peer`."""
        if peer in self.others:
            self.releases[peer] = origin.release

    @property
    def cluster_release(self) -> str:
        """The cluster's release, as ClusterRecord has it. Before the founding, the oldest release among the masters."""
        if self.machine.state.cluster is not None:
            return self.machine.state.cluster.release
        return min([str(releases.THIS), *self.releases.values()], key=releases.parse_release)

    @property
    def is_upgrade_finished(self) -> bool:
        return releases.parse_release(self.cluster_release) >= releases.THIS

    # -- Hello messages -----------------------------------------------------------------------------------------------

    def origin(self, term: int) -> Origin:
        return Origin(self.cluster_id, self.identity.storage_id, Term(term), str(releases.THIS))

    def hello(self, term: int, to: str = "", disk: str = "", speaker: str = "") -> Hello:
        """Build our Hello. In an answer, `to` and `disk` identify the requester; `speaker` is its registered disk."""
        identity = self.identity
        return Hello(
            self.origin(term),
            self.names,
            identity.founding,
            identity.learner,
            identity.base_digest,
            answer=bool(to),
            disk=speaker,
            index=self._applied,
            heard=self._heard if identity.founding else {},
            on_record=bool(to) and (self.machine.disk_of(to) if self.waiting else self._confirmed(to)) == disk,
            joining=identity.joining,
            removed=disk if disk in self.removed else "",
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
        if message.removed == identity.storage_id:
            self.identity = msgspec.structs.replace(identity, removed=True)
            self.unsaved = True
        elif identity.learner:
            self._on_learners_answer(peer, message)
        elif message.founding and tuple(message.members) != identity.members:
            self.warnings.append(  # another list has other majorities, so founding with it could produce two leaders
                f"{peer} was started with --masters {','.join(message.members)} and this master with "
                f"{','.join(identity.members)}; start all with the same list"
            )
        elif not identity.founding or peer not in identity.members:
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
        elif message.origin.cluster_id and not message.learner and not self.machine.disk_of(identity.member):
            raise StorageError(
                f"registry: {peer} is a master of the existing cluster {message.origin.cluster_id}, so this master "
                "must not found a new cluster. If the disk of this master is lost, start it with --replace on an "
                "empty directory; if it is a further master, with --join"
            )
        return False

    def _is_replacement_claim_current(self, message: Hello) -> bool:
        """Whether the leader's claim that this master has another disk is newer than our own state. A message sent
        before this disk was admitted may arrive late."""
        if self.machine.disk_of(self.identity.member) != self.identity.storage_id:
            return True
        return message.index > self._applied

    def _on_learners_answer(self, peer: str, message: Hello) -> None:
        """Learn of further masters, one of which leads, and warn once if `peer` cannot admit this disk."""
        me = self.identity.member
        text = ""
        if message.learner:
            return
        self._named = message.members[:MAX_CONTACTS]
        if message.founding:
            text = "waits to found a new cluster, in which nothing can be replaced: start this master with --initialize"
        elif me not in message.members and not self.identity.joining:
            text = f"knows no master {me} that could be replaced: start this master with --join"
        if text and peer not in self._told and len(self._told) < MAX_CONTACTS:
            self._told.add(peer)
            self.warnings.append(f"{peer} {text} on an empty directory")

    def _record_disk(self, peer: str, storage_id: str) -> bool:
        return self._heard.setdefault(peer, storage_id) == storage_id

    def _on_founder(self, peer: str, message: Hello) -> bool:
        """Handle another founder, which must keep its disk and know ours. Once all do, the founder list is final."""
        me = self.identity.member
        own = self.identity.storage_id
        is_new = peer not in self._heard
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
