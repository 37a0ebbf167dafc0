"""One replica of the registry's log. pysyncobj provides elections and the commit rule; the rest is our own.

Pure except for writing the journal and snapshots: messages and the time come in, messages go to `outbox`, and
`apply_some` returns committed entries. Nothing here sends, waits or syncs; the owner (node.py) does, in this order:

1. pass in new input (`receive`, `submit`, ...);
2. send a leader's AppendEntries at once, so that followers write in parallel with us;
3. sync the journal; 4. `tick`, and sync again if that wrote; 5. send the rest, apply, answer.

Messages may be lost, duplicated, delayed and reordered. docs/internals/registry.md lists pysyncobj's defects. Those
fixed here: R1 R3 L1 `_on_append`, R7 R10 `_on_chunk` and `_restore`, R12 `submit` (positions, never ids), R13 terms in
every answer, L3 refusals carry the term, L7 `_on_vote`.
"""

import math
import random
import zlib
from collections.abc import Callable
from typing import Any

from msgspec import Struct

from mesos_actor.protocol.errors import PeerError, StorageError
from mesos_actor.protocol.ids import Term
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.raft import (
    Appended,
    AppendEntries,
    ChunkTaken,
    Hello,
    InstallChunk,
    LogEntry,
    Origin,
    RequestVote,
    TakeOver,
    Vote,
)
from mesos_actor.raft.leader import Leadership
from mesos_actor.raft.log import Identity, Journal
from mesos_actor.raft.membership import Membership
from mesos_actor.raft.progress import SILENT_S, EncodedSnapshot, FollowerProgress
from mesos_actor.raft.pysyncobj_core import ElectionBackoff, RaftEngine, Timing
from mesos_actor.raft.segment import REPAIR
from mesos_actor.raft.snapshot import Assembly, Snapshot, SnapshotStore, decode_snapshot
from mesos_actor.raft.state_machine import RegistryStateMachine, Result, decode_image

PeerMessage = RequestVote | Vote | AppendEntries | Appended | InstallChunk | ChunkTaken | TakeOver | Hello
HELLO_S = 0.5
"""The interval between Hello messages from a disk that is not a member yet."""
BUSY_S = 5.0
"""How long a master may be silent while its host accepts connections, unless the operator has set a timeout."""
PROBED_AGAIN_S = (0.105, 0.15)
"""The least and the most time after which a follower checks again whether its leader's host is up. A probe has ended by
then.
"""


class Rest(Struct, eq=False):
    """The state of an idle Raft replica, which stays the same while the replica only exchanges heartbeats."""

    origin: Origin
    leader: str
    last_entry: tuple[int, int]
    """The index and term of the log's last entry, which is committed."""
    followers: tuple[FollowerProgress, ...]
    """The followers; empty unless this replica leads."""
    admitted: dict[str, Origin] = {}
    """Member -> the origin of its last message, which has passed the checks of `receive`."""


class Replica:
    """A Raft replica. `now_s` is the owner's monotonic clock in seconds; members are named by `host:port`."""

    def __init__(
        self,
        identity: Identity,
        journal: Journal,
        snapshots: SnapshotStore,
        machine: RegistryStateMachine,
        timing: Timing,
        rng: random.Random,
        now_s: float,
        keep_entries: int,
    ) -> None:
        self.rest: Rest | None = None
        """Set by `try_to_rest`. The owner clears it before any input other than a heartbeat or its acceptance."""
        self.journal = journal
        self.machine = machine
        self.members = Membership(identity, machine)
        self.observe: Callable[[int, int, bytes], None] | None = None
        """Called with (index, term, data) for every applied entry."""
        self.outbox: list[tuple[str, Message]] = []
        """(member, message) pairs that must not be sent before the journal is synced."""
        self.now_s = now_s
        self._snapshots = snapshots
        self._timing = timing
        self._rng = rng
        self.engine = RaftEngine(identity.member, self.members.others, journal, self, timing, rng, now_s)
        self.applied_bytes = 0
        """The size of the entries that were applied since the last `take_snapshot`."""
        self.leadership = Leadership(self)
        self.members.on_change = self._use_members
        self.snapshot_index = self._restore(keep_entries)
        self._election_backoff = ElectionBackoff(self.engine.term, timing.max_doublings)
        self.heard_s: float | None = None
        """When the leader's last message arrived."""
        self.ahead_us = 0
        """How far our clock is ahead of the last leader's, as measured by that leader."""
        self.election_timeout_ms = 0
        """The operator's choice of how long a leader may be silent; 0: as `timing` says."""
        self.may_be_up: Callable[[str], bool] = lambda _name: False
        """Whether a silent master's host may still accept connections (host_probes.py)."""
        self._link_lost = False
        #: other members that granted the current pre-vote or vote
        self._granted: set[str] = set()
        self._asked_term = 0
        self._may_campaign = False
        """Whether a real election may start: we won the pre-vote, or the leader asked us to take over."""
        self._taking_over = False
        self._hello_at_s = now_s
        if not self.members.others:
            self.engine.election_deadline_s = 0.0
        self._assembly = Assembly()

    def _restore(self, keep_entries: int) -> int:
        """Restore the newest snapshot and return its index, or 1 if there is none. Raises StorageError if there is a
        gap between snapshot and log."""
        journal = self.journal
        snapshot, fell_back = self._snapshots.load()
        if snapshot is None:
            if journal.first_index > 1 or fell_back:
                what = f"the log begins after entry {journal.first_index} and there is no snapshot"
                raise StorageError(_gap(what, self._snapshots.damage))
            index = 1
        else:
            if journal.first_index > snapshot.index:
                what = f"the log begins after entry {journal.first_index}, the snapshot ends before"
                raise StorageError(_gap(what, self._snapshots.damage))
            if journal.term_at(snapshot.index) != snapshot.term:
                journal.reset(snapshot.index, snapshot.term)  # we crashed between saving it and resetting the log
            self.machine.restore(snapshot.state)
            index = snapshot.index
            self.engine.rebase(index)
        journal.trim(index, keep_entries)
        for data, at, _ in journal.entries(journal.first_index + 1, 1 << 62):
            if at > index:
                self.members.appended(at, data)
        self.members.applied(index)
        self.members.derive_names()
        self.members.check_own_disk()
        return index

    def _use_members(self) -> None:
        self.engine.set_members(self.name, self.members.others, self.now_s)
        self.leadership.use_members()

    # -- status -------------------------------------------------------------------------------------------------------

    @property
    def name(self) -> str:
        return self.members.identity.member

    @property
    def now_us(self) -> int:
        return int(self.now_s * 1_000_000)

    @property
    def origin(self) -> Origin:
        if self.rest is not None:
            return self.rest.origin
        return self.members.origin(self.engine.term)

    @property
    def state(self) -> str:
        """The replica's state, in the words of MemberDescription."""
        if self.members.waiting and not self.members.may_campaign:
            identity = self.members.identity
            if identity.founding:
                return "founding"
            if identity.joining:
                return "joining"
            return "learner"
        return self.engine.state

    def silent_s(self, now_s: float) -> float | None:
        """Time since the leader's last message; 0 on the leader, None if there was none."""
        if self.engine.leads:
            return 0.0
        return None if self.heard_s is None else now_s - self.heard_s

    @property
    def grace_s(self) -> float:
        """How much longer than `election_min_ms` a leader may be silent while its links are open."""
        if not self.election_timeout_ms:
            return 0.0
        return max(0, self.election_timeout_ms - self._timing.election_min_ms) / 1_000

    def next_wake_s(self) -> float:
        """When `tick` must be called at the latest; infinity for a group of one that has its leader."""
        engine = self.engine
        if not engine.leads:
            wake_s = engine.election_deadline_s
        elif engine.others or self.leadership.progress:
            wake_s = engine.next_heartbeat_s
        else:
            return math.inf
        return min(wake_s, self._hello_at_s) if self.members.waiting else wake_s

    # -- time ---------------------------------------------------------------------------------------------------------

    def tick(self, now_s: float) -> None:
        """Run due timeouts. The journal must be synced before the call, and may be dirty after it."""
        self.now_s = now_s
        engine = self.engine
        self._election_backoff.is_excused |= self._taking_over or self.leadership.transferring
        engine.slowdown = self._election_backoff.slowdown(engine.term, now_s)
        if self.members.waiting and now_s >= self._hello_at_s:
            self._hello_at_s = now_s + HELLO_S
            for peer in self.members.contacts:
                self.send(peer, self.members.hello(engine.term))
        if not engine.leads and now_s > engine.election_deadline_s and not self._is_free_to_campaign():
            self._on_election_timeout()
        campaigning = self._taking_over
        engine.tick(now_s, self.grace_s, self._may_be_busy)
        if campaigning and engine.state != "follower":
            self._taking_over = False
        self.leadership.advance_changes(now_s)

    def _on_election_timeout(self) -> None:
        engine = self.engine
        silent_s = self.silent_s(self.now_s)
        is_linked = engine.leader and not self._link_lost
        if is_linked and silent_s is not None and self._may_be_busy(engine.leader, silent_s):
            engine.election_deadline_s = self.now_s + self._rng.uniform(*PROBED_AGAIN_S)
            return

        engine.postpone_election(self.now_s)
        if self.members.may_campaign:
            self._start_pre_vote()

    def _may_be_busy(self, peer: str, silent_s: float) -> bool:
        """Whether to wait longer for a master that has been silent beyond the ordinary timeout."""
        return not self.election_timeout_ms and silent_s < BUSY_S and self.may_be_up(peer)

    def try_to_rest(self) -> None:
        """Set `rest` if there are other members, the whole log is applied, and nothing is under way."""
        engine = self.engine
        if not engine.others or engine.applied_index != self.journal.last_index:
            return
        if (
            self.members.waiting
            or self._taking_over
            or engine.slowdown != 1
            or not self._election_backoff.has_noted(engine.term)
        ):
            return

        last_entry = (self.journal.last_index, self.journal.last_term)
        if not engine.leads:
            self.rest = Rest(self.origin, engine.leader, last_entry, ())
        elif self.leadership.is_at_rest:
            self.rest = Rest(self.origin, engine.leader, last_entry, tuple(self.leadership.progress.values()))

    def tick_at_rest(self, rest: Rest, now_s: float) -> float | None:
        """Send a heartbeat if one is due, and return `next_wake_s`. Returns None instead if `tick` is needed, or if
        there is something to report."""
        if self.members.warnings:
            return None
        for follower in rest.followers:
            if follower.clock.apart_us or now_s - follower.answered_s > SILENT_S:
                return None

        self.now_s = now_s
        return self.engine.tick_at_rest(now_s)

    def _is_free_to_campaign(self) -> bool:
        if not self.members.may_campaign:
            return False
        free = self._may_campaign or not self.members.others
        self._may_campaign = False
        return free

    def _start_pre_vote(self) -> None:
        """Start a pre-vote (dissertation 9.6), so that a partitioned replica cannot increase the term."""
        engine = self.engine
        self._asked_term = engine.term + 1
        self._granted = set()
        question = RequestVote(self.origin, self.journal.last_index, Term(self.journal.last_term), pre=True)
        for peer in self.members.others:
            self.send(peer, question)

    def on_link_lost(self, peer: str, now_s: float) -> None:
        """Handle a broken link. If `peer` was the leader, it is probably dead, so request votes soon."""
        self.now_s = now_s
        if peer == self.engine.leader and not self.engine.leads:
            self._link_lost = self._election_backoff.is_excused = True
            wait_s = self._timing.lost_link_ms / 1_000 * self._rng.uniform(0.2, 1)
            self.engine.election_deadline_s = min(self.engine.election_deadline_s, now_s + wait_s)

    def _is_leader_alive(self) -> bool:
        if self.engine.leads:
            return True
        silent_s = self.silent_s(self.now_s)
        timeout_s = self.engine.slowdown * self._timing.election_min_ms / 1_000 + self.grace_s
        recent = silent_s is not None and silent_s < timeout_s
        return bool(self.engine.leader) and recent and not self._link_lost

    # -- messages -----------------------------------------------------------------------------------------------------

    def send(self, peer: str, message: Message) -> None:
        self.outbox.append((peer, message))

    def receive(self, peer: str, message: PeerMessage, now_s: float) -> None:
        """Handle a message from the master `peer`, which may be newer than our list. Raises StorageError if this disk
        must no longer be used."""
        self.now_s = now_s
        rest = self.rest
        if rest is not None and rest.admitted.get(peer) == message.origin:
            self._HANDLERS[type(message)](self, peer, message)
            return

        ours = self.members.cluster_id
        theirs = message.origin.cluster_id
        if ours and theirs and ours != theirs:
            self.members.warnings.append(
                f"{peer} belongs to cluster {theirs} and this master to {ours}; check --masters and the work "
                "directories"
            )
            return
        if message.origin.storage_id in self.members.removed:
            if not (isinstance(message, Hello) and message.answer):
                self.send(peer, self.members.hello(self.engine.term, peer, message.origin.storage_id))
        elif theirs or isinstance(message, Hello) or peer in self.members.others or peer in self.leadership.progress:
            if self.members.releases.get(peer) != message.origin.release:
                self.rest = None  # only a whole turn reports the new release
            self.members.heard(peer, message.origin)
            if rest is not None and peer in self.members.others:
                rest.admitted[peer] = message.origin
            self._HANDLERS[type(message)](self, peer, message)

    def _on_hello(self, peer: str, message: Hello) -> None:
        if self.members.on_hello(peer, message):
            self._hello_at_s = self.now_s  # the peer is waiting for our confirmation
        if not message.answer:
            self.send(peer, self.members.hello(self.engine.term, peer, message.origin.storage_id))
        if not message.learner or self.members.counts(peer, message.origin.storage_id):
            return
        if message.joining:
            self.leadership.changes.on_greeting(peer, message.origin)
        else:
            self.leadership.replace(peer, message.origin.storage_id)

    # -- votes --------------------------------------------------------------------------------------------------------

    def ask_for_vote(self, peer: str, term: int, last_index: int, last_term: int) -> None:
        """Engine hook: we are starting an election."""
        self._asked_term = term
        self._granted = set()
        self.send(peer, RequestVote(self.origin, last_index, Term(last_term), transfer=self._taking_over))

    def give_vote(self, peer: str, term: int) -> None:
        """Engine hook: send `peer` our vote for this term, which is already recorded."""
        self._link_lost = False
        self.send(peer, Vote(self.origin, Term(term), granted=True))

    def _on_request_vote(self, peer: str, message: RequestVote) -> None:
        engine = self.engine
        term = message.origin.term
        if not self.members.may_vote or not self._may_be_member(peer, message):
            return
        self._election_backoff.is_excused |= message.transfer
        if message.pre:
            newer = (message.last_term, message.last_index) >= (self.journal.last_term, self.journal.last_index)
            granted = newer and term >= engine.term and not self._is_leader_alive()
            self.send(peer, Vote(self.origin, Term(term + 1), granted, pre=True))
        elif term < engine.term:
            self.send(peer, Vote(self.origin, term, granted=False))
        elif self._is_leader_alive() and not message.transfer:
            return  # the candidate is unaware of the live leader
        elif term == engine.term and engine.voted_for == peer and not engine.leads:
            self.give_vote(peer, term)  # our first answer was lost
        else:
            engine.on_vote_request(peer, term, message.last_index, message.last_term, self.now_s)

    def _may_be_member(self, peer: str, message: RequestVote) -> bool:
        """Whether the candidate's disk is registered, or may be in entries that we lack. It may need our vote then."""
        if self.members.knows(peer, message.origin.storage_id):
            return True
        is_ahead = (message.last_term, message.last_index) > (self.journal.last_term, self.journal.last_index)
        return is_ahead and not self.members.identity.founding and not self._is_leader_alive()

    def _on_vote(self, peer: str, message: Vote) -> None:
        """Handle a vote or pre-vote, counting each voter only once."""
        engine = self.engine
        if message.origin.term > engine.term:
            self.adopt(message.origin.term)
            return
        wanted = message.granted and message.term == self._asked_term and peer not in self._granted
        if not wanted or not self.members.counts(peer, message.origin.storage_id):
            return
        if message.pre and message.term == engine.term + 1 and not engine.leads:
            self._granted.add(peer)
            if (len(self._granted) + 1) * 2 > len(self.members.names) and not self._is_leader_alive():
                self._may_campaign = True
                engine.election_deadline_s = 0.0
        elif not message.pre and message.term == engine.term and engine.state == "candidate":
            self._granted.add(peer)
            engine.count_vote(peer, message.term, self.now_s)

    def _on_take_over(self, peer: str, message: TakeOver) -> None:
        engine = self.engine
        if message.origin.term == engine.term and peer == engine.leader and self.members.may_campaign:
            self._may_campaign = self._taking_over = True
            engine.election_deadline_s = 0.0

    def adopt(self, term: int) -> None:
        """Move to a newer term. A learner marks its vote as used, because the lost disk may have voted in it."""
        self._may_campaign = self._taking_over = False
        self.rest = None
        self.engine.adopt_term(term, None if self.members.may_campaign else self.name)

    # -- following ----------------------------------------------------------------------------------------------------

    def _follow(self, peer: str, term: int) -> bool:
        """Accept `peer` as the leader of `term`. Returns False if that claim is outdated."""
        engine = self.engine
        rest = self.rest
        if rest is not None and peer == rest.leader and term == rest.origin.term:
            engine.postpone_election(self.now_s + self.grace_s)
            self.heard_s = self.now_s
            self._link_lost = self._may_campaign = False
            return True

        self.rest = None
        own_term = engine.term
        if term < own_term or (term == own_term and engine.leads):
            return False
        if term > own_term:
            self.adopt(term)
        if peer != engine.leader:
            self._assembly = Assembly()  # another leader's snapshot may be an older one
        engine.follow(peer, self.now_s, self.grace_s)
        self.heard_s = self.now_s
        self._link_lost = False
        self._may_campaign = self._taking_over
        if self._taking_over:  # a heartbeat in the same turn must not cancel a TakeOver, which is sent only once
            engine.election_deadline_s = 0.0
        return True

    def _on_append(self, peer: str, message: AppendEntries) -> None:
        """Handle AppendEntries. Never truncates matching entries or overwrites committed ones."""
        if not self._follow(peer, message.origin.term):
            self._refuse(peer, message, 0)
            return
        if message.is_idle and not self._taking_over:
            self.engine.postpone_idle_election(peer, self.now_s + self.grace_s, self._rng.random())
        self.ahead_us = message.ahead_us

        rest = self.rest
        if rest is not None and not message.entries and rest.last_entry == (message.prev_index, message.prev_term):
            matched: int | None = message.prev_index
        else:
            matched = self._accept_entries(peer, message)
        if matched is not None:
            time_us = self.now_us if message.time_us else 0
            self.send(
                peer,
                Appended(self.origin, message.round, matched + 1, ok=True, time_us=time_us, asked_us=message.time_us),
            )

    def _accept_entries(self, peer: str, message: AppendEntries) -> int | None:
        """Write and commit as the leader says. Returns the last index that matches its log; None if they do not fit."""
        journal = self.journal
        previous = message.prev_index
        entries = message.entries
        if entries and any(entry.index != previous + 1 + at for at, entry in enumerate(entries)):
            self.members.warnings.append(f"{peer} sent entries with a hole")
            return None
        first = journal.first_index
        last = journal.last_index
        if previous > last:
            self._refuse(peer, message, last + 1)
            return None
        if previous < first:  # that part is committed, and in our snapshot
            entries = tuple(entry for entry in entries if entry.index > first)
            previous = max(first, previous)
        elif journal.term_at(previous) != message.prev_term:
            self._refuse(peer, message, self._resend_index(previous))
            return None
        matched = self._write(entries, previous)
        if message.commit_index > self.engine.commit_index:
            self.engine.commit(min(message.commit_index, matched))
        return matched

    def _resend_index(self, previous: int) -> int:
        """The index from which the leader should resend, skipping back over the whole conflicting term."""
        journal = self.journal
        lowest = max(self.journal.first_index, self.engine.commit_index) + 1
        wrong = journal.term_at(previous)
        while previous > lowest and journal.term_at(previous - 1) == wrong:
            previous -= 1
        return max(previous, self.engine.commit_index + 1)

    def _write(self, entries: tuple[LogEntry, ...], previous: int) -> int:
        """Append the new entries. Returns the last index known to match the leader's log."""
        journal = self.journal
        for entry in entries:
            known = journal.term_at(entry.index) if entry.index <= journal.last_index else None
            if known != entry.term:
                if known is not None:
                    self._truncate_log(entry.index)
                journal.add(entry.data, entry.index, entry.term)
                self.members.appended(entry.index, entry.data)
            previous = entry.index
        return previous

    def _truncate_log(self, index: int) -> None:
        if index <= self.engine.commit_index:
            raise StorageError(
                f"registry: the leader contradicts entry {index}, which is committed here; stop this master, keep its "
                "directory for a report, and start it with --replace on an empty one"
            )
        self.journal.deleteEntriesFrom(index - self.journal.first_index)
        self.members.truncated(index)

    def _refuse(self, peer: str, message: AppendEntries | InstallChunk, next_index: int) -> None:
        self.send(peer, Appended(self.origin, message.round, next_index, ok=False))

    def _on_chunk(self, peer: str, message: InstallChunk) -> None:
        """Handle a snapshot chunk. A snapshot is installed only if it is complete, intact and newer than our state."""
        if not self._follow(peer, message.origin.term):
            self._refuse(peer, message, 0)
            return
        if message.index <= self.engine.commit_index:
            self.send(peer, Appended(self.origin, message.round, self.engine.commit_index + 1, ok=True))
            return
        blob = self._assembly.add(
            message.index, message.checksum, message.total_bytes, message.offset_bytes, message.data
        )
        if blob is None:
            taken = self._assembly.received_bytes
            self.send(peer, ChunkTaken(self.origin, message.round, message.index, taken))
            return
        try:
            snapshot = decode_snapshot(blob)
        except PeerError as error:
            self.members.warnings.append(f"the snapshot of {peer} cannot be used: {error}")
            return
        self._install(snapshot)
        self.send(peer, Appended(self.origin, message.round, message.index + 1, ok=True))

    def _install(self, snapshot: Snapshot) -> None:
        """Install a leader's snapshot. On DiskFull our state is unchanged, and the leader sends it again."""
        journal = self.journal
        image = decode_image(snapshot.state)
        self._snapshots.save(snapshot)
        replaced = journal.term_at(snapshot.index) != snapshot.term
        if replaced:
            journal.reset(snapshot.index, snapshot.term)
        self.machine.load_image(image)
        if replaced:
            self.members.truncated(0)
        self.engine.rebase(snapshot.index)
        self.snapshot_index = snapshot.index
        self.members.applied(snapshot.index)
        self.members.derive_names()
        self.members.changed = False  # that snapshot is already persisted
        self.members.check_own_disk()

    # -- leading ------------------------------------------------------------------------------------------------------

    def send_entries(self) -> None:
        """Engine hook: a heartbeat is due, or we have just been elected."""
        self.leadership.send_heartbeat()

    def submit(self, data: bytes) -> int:
        """Append a command as leader and return its index. It is committed when `apply_some` returns that index in this
        term."""
        index = self.engine.append(data)
        self.engine.plan_heartbeat(self.now_s, is_idle=False)
        self.members.appended(index, data)
        return index

    def _on_appended(self, peer: str, message: Appended) -> None:
        own_term = self.engine.term
        if message.origin.term > own_term:
            self.adopt(message.origin.term)
        elif message.origin.term == own_term and self.engine.leads:
            self.leadership.on_appended(peer, message)

    def _on_chunk_taken(self, peer: str, message: ChunkTaken) -> None:
        if message.origin.term == self.engine.term and self.engine.leads:
            self.leadership.on_chunk_taken(peer, message)

    # -- the state ----------------------------------------------------------------------------------------------------

    def apply_some(self, at_most: int) -> list[tuple[int, int, Result | None]]:
        """Apply up to `at_most` committed entries. Returns (index, term, result) for each."""
        done: list[tuple[int, int, Result | None]] = []
        engine = self.engine
        while engine.applied_index < engine.commit_index and len(done) < at_most:
            index = engine.applied_index + 1
            data, _, term = self.journal[index - self.journal.first_index]
            done.append((index, term, self.machine.apply(term, data)))
            self.applied_bytes += len(data)
            if self.observe is not None:
                self.observe(index, term, data)
            engine.applied_index = index
            self.members.applied(index)
            self.leadership.applied()
        return done

    def take_snapshot(self, keep_entries: int) -> int:
        """Save a snapshot and compact the log, leaving `keep_entries` entries. Returns the snapshot's size in bytes."""
        index = self.engine.applied_index
        term = self.journal.term_at(index)
        assert term is not None
        image = self.machine.image()
        self._snapshots.save(Snapshot(index, term, image))  # must be durable before the log is trimmed
        self.snapshot_index = index
        self.applied_bytes = 0
        self.members.changed = False
        self.journal.trim(index, keep_entries)
        return len(image)

    def encoded_snapshot(self) -> EncodedSnapshot | None:
        """The newest snapshot encoded for sending; None if there is none."""
        if (newest := self._snapshots.newest_encoded()) is None:
            return None
        index, blob = newest
        return EncodedSnapshot(index, zlib.crc32(blob), blob)

    _HANDLERS: dict[type, Callable[[Replica, str, Any], None]] = {
        RequestVote: _on_request_vote,
        Vote: _on_vote,
        AppendEntries: _on_append,
        Appended: _on_appended,
        InstallChunk: _on_chunk,
        ChunkTaken: _on_chunk_taken,
        TakeOver: _on_take_over,
        Hello: _on_hello,
    }


def _gap(what: str, damage: str) -> str:
    return f"{damage or 'registry'}: {what}: entries are missing; {REPAIR}"
