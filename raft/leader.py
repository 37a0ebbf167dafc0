"""The leader's side of a replica: replication, linearizable reads, leadership transfer, and admission of replacement
disks. All of this state is discarded when the term ends."""

from msgspec import Struct

from mesos_actor.protocol.ids import OperationId, Term
from mesos_actor.protocol.messages.raft import Appended, AppendEntries, ChunkTaken, TakeOver
from mesos_actor.protocol.messages.registry import ReplaceMember
from mesos_actor.raft.member_changes import LedReplica, MemberChanges
from mesos_actor.raft.progress import EncodedSnapshot, FollowerProgress
from mesos_actor.raft.state_machine import Proposal, encode_proposal

TRANSFER_S = 2.0
"""The timeout of a leadership transfer."""
MAX_READS = 1_000
"""The most linearizable reads that may wait for their round of heartbeats; more are refused."""
REPLACE_SILENT_S = 3.0
"""How long a replacement disk, which asks twice a second, may be silent before the replacement is abandoned."""
MAX_BATCHES_AT_ONCE = 8
"""The most AppendEntries messages that are sent to one follower at a time; more follow as it replies."""


class _Read(Struct, eq=False):
    round: int
    index: int
    token: str


class _Transfer(Struct, eq=False):
    target: str
    deadline_s: float
    sent: bool = False


class _Replacement(Struct, eq=False):
    name: str
    storage_id: str
    round: int
    """Enough other members must answer this round or a later one, because they alone commit the change."""
    wanted_index: int
    """The new disk must catch up to this index before it joins, so that it is useful at once."""
    asked_s: float
    proposed: bool = False


class Leadership:
    """The state that a Raft replica keeps as leader, reused for every term that it leads."""

    def __init__(self, replica: LedReplica) -> None:
        self._replica = replica
        self._term = 0
        self.first_index = 0
        """The index of this term's first entry. Once it is applied, so is everything that earlier terms committed."""
        self.round = 0
        """The number of the latest broadcast."""
        self._announced_index = 0
        """The commit index in the latest broadcast."""
        self.progress: dict[str, FollowerProgress] = {}
        self._reads: list[_Read] = []
        self._transfer: _Transfer | None = None
        self._replacement: _Replacement | None = None
        #: master -> the new disk that asked to replace its disk in this term
        self._asking: dict[str, str] = {}
        self._blob: EncodedSnapshot | None = None
        self.changes = MemberChanges(replica, self)

    @property
    def ready(self) -> bool:
        """Whether we lead and know everything that was ever committed."""
        engine = self._replica.engine
        return engine.leads and self._term == engine.term and engine.applied_index >= self.first_index

    @property
    def transferring(self) -> bool:
        """Whether a leadership transfer is in progress, during which proposals are held back."""
        return self._transfer is not None

    @property
    def replacing(self) -> str:
        """The master whose disk is being replaced; empty if none."""
        return "" if self._replacement is None else self._replacement.name

    @property
    def is_at_rest(self) -> bool:
        """Whether every follower has the whole log, and no read, transfer or change of members is pending."""
        if self._reads or self.transferring or self.replacing or self.changes.is_pending:
            return False
        last_index = self._replica.journal.last_index
        return all(follower.match_index == last_index for follower in self.progress.values())

    # -- sending ------------------------------------------------------------------------------------------------------

    def send_heartbeat(self) -> None:
        """Broadcast. The round is idle if every follower has answered the last one, and can learn nothing new."""
        last_index = self._replica.journal.last_index
        is_idle = self._announced_index == last_index
        for follower in self.progress.values():
            if follower.round != self.round or follower.match_index != last_index:
                is_idle = False
        self.broadcast(is_idle)

    def broadcast(self, is_idle: bool = False) -> None:
        """Start a new round: send each follower a heartbeat with the entries that it lacks."""
        engine = self._replica.engine
        if self._term != engine.term:
            self._begin()
        self.round = self.round + 1
        self._announced_index = engine.commit_index
        engine.plan_heartbeat(self._replica.now_s, is_idle)
        for peer in self.progress:
            self._send(peer, is_idle)

    def _begin(self) -> None:
        replica = self._replica
        self._term = replica.engine.term
        self.first_index = replica.journal.last_index
        self.progress = {peer: FollowerProgress(self.first_index, replica.now_s) for peer in replica.members.others}
        self._end()

    def _end(self) -> None:
        self._reads.clear()
        self._asking.clear()
        self._transfer = self._replacement = self._blob = None
        self.changes.end()

    def use_members(self) -> None:
        """Adopt a new list of members. A removed master gets no more entries, so it never has an uncommitted
        removal.
        """
        others = self._replica.members.others
        self.progress = {peer: progress for peer, progress in self.progress.items() if peer in others}

    @property
    def voters(self) -> dict[str, FollowerProgress]:
        """Return the followers' progress, without that of a master that is being added."""
        return {peer: progress for peer, progress in self.progress.items() if peer in self._replica.members.others}

    def flush(self) -> None:
        """Send newly submitted entries to the followers."""
        if self._replica.engine.leads:
            for peer, progress in self.progress.items():
                self._send_entries(peer, progress)

    def _send_entries(self, peer: str, progress: FollowerProgress) -> None:
        journal = self._replica.journal
        for _ in range(MAX_BATCHES_AT_ONCE):
            before = progress.next_index
            if before > journal.last_index or progress.needs_snapshot(journal):
                return
            message = self._next_entries(progress)
            if progress.next_index == before:
                return
            self._replica.send(peer, message)

    def _next_entries(self, progress: FollowerProgress, is_idle: bool = False) -> AppendEntries:
        replica = self._replica
        return progress.entries(
            replica.journal, replica.origin, replica.engine.commit_index, self.round, replica.now_us, is_idle
        )

    def _send(self, peer: str, is_idle: bool = False) -> None:
        replica = self._replica
        progress = self.progress[peer]
        if not progress.needs_snapshot(replica.journal):
            replica.send(peer, self._next_entries(progress, is_idle))
        elif (blob := progress.blob or self._newest_blob()) is not None:
            replica.send(peer, progress.chunk(blob, replica.origin, self.round))

    def _newest_blob(self) -> EncodedSnapshot | None:
        replica = self._replica
        if self._blob is None or self._blob.index != replica.snapshot_index:
            self._blob = replica.encoded_snapshot()
        return self._blob

    # -- answers ------------------------------------------------------------------------------------------------------

    def on_appended(self, peer: str, message: Appended) -> None:
        """Handle a reply in our term. Replies from an unregistered disk do not count."""
        progress = self._answered(peer, message.origin.storage_id, message.round)
        if progress is None:
            return
        progress.syncs = message.syncs
        if message.time_us:
            progress.clock.answered(message.asked_us, message.time_us, self._replica.now_us)
        if not message.ok:
            if message.next_index > 0 and progress.refused(message.next_index):
                self._send(peer)
            return
        last_index = self._replica.journal.last_index
        if progress.match_index == last_index and not progress.probing:
            return  # it answers a heartbeat
        news = progress.acknowledged(min(message.next_index, last_index + 1))
        if news and progress.counts:
            self._replica.engine.matched(peer, progress.match_index)
        self._send_entries(peer, progress)

    def on_chunk_taken(self, peer: str, message: ChunkTaken) -> None:
        progress = self._answered(peer, message.origin.storage_id, message.round)
        if progress is None or progress.blob is None or progress.blob.index != message.index:
            return
        if progress.offset_bytes != message.received_bytes < len(progress.blob.data):
            progress.offset_bytes = message.received_bytes
            self._send(peer)

    def _answered(self, peer: str, storage_id: str, round_: int) -> FollowerProgress | None:
        """Record a reply and return the follower's progress; None if we do not replicate to that disk."""
        replica = self._replica
        progress = self.progress.get(peer)
        waiting = self._replacement
        if progress is None:
            return None
        counts = replica.members.counts(peer, storage_id)
        if peer not in replica.members.others:
            return self.changes.on_answer(progress, storage_id, round_)
        if waiting is not None and waiting.name == peer:
            if storage_id == waiting.storage_id:
                progress.answered_s = replica.now_s
                return progress
            if not counts or round_ < waiting.round:
                return None  # an earlier reply from the old disk
            progress = self._abandon_replacement()
        elif not counts:
            self._refuse_disk(peer, storage_id)
            return None
        replica.engine.heard_from(peer, replica.now_s)
        progress.answered_s = replica.now_s
        if round_ > progress.round:
            progress.round = round_
        return progress

    def _refuse_disk(self, peer: str, storage_id: str) -> None:
        """Notify a disk that was replaced or belongs to another history, so that its process exits."""
        replica = self._replica
        disk = replica.machine.disk_of(peer)
        if self.ready and disk not in ("", storage_id) and self._asking.get(peer) != storage_id:
            replica.send(peer, replica.members.hello(replica.engine.term, peer, storage_id, disk))
            replica.members.warnings.append(
                f"master {peer} speaks with another disk ({storage_id[:8]}) than the registry knows ({disk[:8]}): if "
                "the known disk is lost, start that master with --replace on an empty directory"
            )

    def _confirmed_round(self) -> int:
        """The newest round that a majority, including this replica, has answered."""
        rounds = sorted((p.round for p in self.voters.values()), reverse=True)
        needed = (len(rounds) + 1) // 2  # followers needed: a majority of all members, minus this one
        return rounds[needed - 1] if needed else self.round

    # -- requests from operators and the master -----------------------------------------------------------------------

    def read(self, token: str) -> bool:
        """Start a linearizable read; False if that is not possible now. `ready_reads` returns `token` once the state
        includes everything committed before this call. (Dissertation 6.4, ReadIndex.)"""
        if not self.ready or len(self._reads) >= MAX_READS:
            return False
        self._reads.append(_Read(self.round + 1, self._replica.engine.commit_index, token))
        self.broadcast()
        return True

    def ready_reads(self) -> list[str]:
        """The reads that may be answered from the state as it is now."""
        if not self._reads or not self.ready:
            return []
        confirmed = self._confirmed_round()
        applied = self._replica.engine.applied_index
        done = [read for read in self._reads if read.round <= confirmed and read.index <= applied]
        self._reads = [read for read in self._reads if read not in done]
        return [read.token for read in done]

    def transfer(self, target: str) -> str:
        """Start a transfer to `target` (empty: the most up-to-date follower). Returns an error text, or empty."""
        replica = self._replica
        if not self.ready:
            return "this master does not lead"
        if not self.voters:
            return "there is no other master"
        if not target:
            target = max(self.voters, key=lambda peer: (self._counted_index(peer), peer))
        if target == replica.name:
            return f"{target} leads already"
        if target not in self.voters:
            return f"{target} is not a master of this cluster"
        if not self.progress[target].counts:
            return f"{target} has a new disk that is not let in yet"
        if self._transfer is not None:
            return f"the lead is just being given to {self._transfer.target}"
        self._transfer = _Transfer(target, replica.now_s + TRANSFER_S)
        self.broadcast()
        return ""

    def _counted_index(self, peer: str) -> int:
        progress = self.progress[peer]
        return progress.match_index if progress.counts else -1

    def replace(self, name: str, storage_id: str) -> None:
        """Handle a new disk's request, sent twice a second, to replace the disk of `name`. See membership.py."""
        replica = self._replica
        waiting = self._replacement
        if not self.ready or name not in self.voters:
            return
        self._asking[name] = storage_id
        if waiting is None and (replica.members.is_changing or self.changes.is_pending):
            return
        if waiting is None or (waiting.name == name and waiting.storage_id != storage_id and not waiting.proposed):
            self._replacement = _Replacement(
                name, storage_id, self.round + 1, replica.journal.last_index, replica.now_s
            )
            self._reset_progress(name, counts=False)
            self.broadcast()
        elif (waiting.name, waiting.storage_id) == (name, storage_id):
            waiting.asked_s = replica.now_s
        else:
            replica.members.warnings.append(
                f"{name} waits with its new disk until that of {waiting.name} ({waiting.storage_id[:8]}) is let in"
            )

    def _may_propose(self, waiting: _Replacement) -> bool:
        """Whether the other members are likely to commit the replacement soon, and the new disk has caught up."""
        answered = sum(peer != waiting.name and p.round >= waiting.round for peer, p in self.progress.items())
        enough = (answered + 1) * 2 > len(self.progress) + 1
        return enough and self.progress[waiting.name].match_index >= waiting.wanted_index

    def _abandon_replacement(self) -> FollowerProgress:
        """Abandon the replacement: the new disk is gone, or the old one is back."""
        waiting = self._replacement
        assert waiting is not None and not waiting.proposed
        self._replacement = None
        self._asking.pop(waiting.name, None)
        return self._reset_progress(waiting.name, counts=True)

    def _reset_progress(self, name: str, counts: bool) -> FollowerProgress:
        """Reset a master's progress, discarding the acknowledgements of its other disk."""
        self.progress[name] = progress = FollowerProgress(
            self._replica.journal.last_index + 1, self._replica.now_s, counts=counts
        )
        self._replica.engine.matched(name, 0)
        return progress

    # -- pending transfers and replacements ---------------------------------------------------------------------------

    def advance_changes(self, now_s: float) -> None:
        """Advance or time out a pending transfer or replacement."""
        engine = self._replica.engine
        if not engine.leads:
            self._end()
            return
        self.changes.expire(now_s)
        transfer = self._transfer
        waiting = self._replacement
        if transfer is not None and now_s > transfer.deadline_s:
            self._transfer = None
        elif transfer is not None and not transfer.sent and self._is_caught_up(transfer.target):
            transfer.sent = True
            self._replica.send(transfer.target, TakeOver(self._replica.origin))
        if waiting is None or waiting.proposed:
            return
        if now_s - waiting.asked_s > REPLACE_SILENT_S:
            self._replica.members.warnings.append(f"the new disk of {waiting.name} does not ask any more: given up")
            self._abandon_replacement()
        elif self._may_propose(waiting):
            waiting.proposed = True
            command = ReplaceMember(waiting.name, waiting.storage_id, int(now_s * 1_000_000))
            operation_id = OperationId(f"replace {waiting.name} {waiting.storage_id}")
            proposal = Proposal(operation_id, Term(engine.term), command)
            self._replica.submit(encode_proposal(proposal))
            self.flush()

    def _is_caught_up(self, peer: str) -> bool:
        return self.progress[peer].match_index == self._replica.journal.last_index

    def applied(self) -> None:
        """Called after an entry is applied. Completes the replacement if the new disk is now a member."""
        waiting = self._replacement
        if waiting is not None and self._replica.machine.disk_of(waiting.name) == waiting.storage_id:
            self._replacement = None
            progress = self.progress[waiting.name]
            progress.counts = True
            self._replica.engine.matched(waiting.name, progress.match_index)
