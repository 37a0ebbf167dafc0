"""The `registry` mailbox of a master's process: connects a replica to its disk, peers, master and operators.

It is a port (protocol/ports.py) that uses only a `Files` and its outlet, so it also runs in the simulator. Each turn
passes messages to the replica and sends a leader's entries. A separate callback, run once those are really sent, syncs,
ticks, sends the rest, applies and answers. Messages that depend on the disk are sent only after the sync.

A turn that leaves nothing to do puts the replica at rest. From then on, until something other than a heartbeat happens,
a turn only checks the timeouts and sends.
"""

import math
from collections.abc import Callable, Generator, Mapping
from functools import lru_cache
from typing import Any, Literal

import msgspec

from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import DiskFull, MasterRemoved, StorageError
from mesos_actor.protocol.ids import Address, ClusterId, Node, OperationId, Principal, Term, local, node_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import WhoLeads
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.disk import DiskSpace
from mesos_actor.protocol.messages.raft import (
    Appended,
    AppendEntries,
    ChangeMasters,
    ChunkTaken,
    DescribeMember,
    Hello,
    InstallChunk,
    MasterList,
    MemberDescription,
    ReadRegistry,
    RequestVote,
    TakeOver,
    TransferLeadership,
    Vote,
)
from mesos_actor.protocol.messages.records import Location
from mesos_actor.protocol.messages.registry import (
    Command,
    Committed,
    Following,
    FoundCluster,
    Leading,
    ProposalRefused,
    Propose,
    RaiseRelease,
)
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.ports import Outlet, TimerHandle
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.raft import operator_requests
from mesos_actor.raft.disk_status import RETRY_US, DiskStatus
from mesos_actor.raft.files import Files
from mesos_actor.raft.host_probes import Connect, HostProbes
from mesos_actor.raft.log import ALONE, read_identity, write_identity
from mesos_actor.raft.member_changes import CopyCheck
from mesos_actor.raft.membership import removal_text
from mesos_actor.raft.node_settings import NodeSettings
from mesos_actor.raft.open_directory import Start, names_at_start, open_directory
from mesos_actor.raft.operator_requests import NOBODY
from mesos_actor.raft.progress import MasterConditions
from mesos_actor.raft.replica import Replica
from mesos_actor.raft.rules.command_rules import entry_error
from mesos_actor.raft.rules.registry_records import Applied
from mesos_actor.raft.slow_disks import SlowDisks
from mesos_actor.raft.snapshot import SnapshotStore
from mesos_actor.raft.state_machine import Proposal, RegistryStateMachine, Result, encode_proposal, proposal_of


class SnapshotWriter:
    """Saves snapshots of a replica's state in `store`, and compacts the replica's log.

    A large snapshot is written in steps: 64 MiB at once can take longer than the election timeout.
    """

    def __init__(self, replica: Replica, store: SnapshotStore, settings: NodeSettings) -> None:
        self._replica = replica
        self._store = store
        self._settings = settings
        self._steps: Generator[int] | None = None
        store.discard_partial()

    @property
    def is_writing(self) -> bool:
        """Whether a snapshot needs further calls of `step`."""
        return self._steps is not None

    def step(self) -> int:
        """Begin a snapshot if one is due, or continue it. Returns its size in bytes once it is durable, otherwise 0.
        Raises DiskFull, after which the next call begins again, and StorageError."""
        replica = self._replica
        settings = self._settings
        entries = replica.engine.applied_index - replica.snapshot_index
        state_bytes = replica.machine.state.size_bytes
        due, keep = settings.compaction(entries, replica.applied_bytes, state_bytes)
        # A change of membership must be known at the next start, so it cannot wait for steps.
        if replica.members.changed or (due and state_bytes <= settings.snapshot_step_bytes):
            self._abandon()
            return replica.take_snapshot(keep)
        if self._steps is None:
            if not due:
                return 0
            self._steps = self._write(keep)
        try:
            return next(self._steps)
        except StopIteration:
            self._abandon()
            return 0
        except DiskFull:
            self._abandon()
            raise

    def _abandon(self) -> None:
        if self._steps is not None:
            self._steps = None
            self._store.discard_partial()

    def _write(self, keep_entries: int) -> Generator[int]:
        """Yield 0 after each step, and finally the size. Ends early if a leader's snapshot is installed meanwhile."""
        replica = self._replica
        step_bytes = self._settings.snapshot_step_bytes
        previous = replica.snapshot_index
        index = replica.engine.applied_index
        applied_bytes = replica.applied_bytes
        term = replica.journal.term_at(index)
        size_bytes = replica.machine.state.size_bytes
        assert term is not None
        for _ in self._store.save_in_steps(index, term, replica.machine.image_pieces(step_bytes), step_bytes):
            yield 0
            if replica.snapshot_index != previous:
                return
        replica.snapshot_index = index
        replica.applied_bytes = replica.applied_bytes - applied_bytes
        replica.journal.trim(index, keep_entries)
        yield size_bytes


PEER_MESSAGES = (AppendEntries, Appended, RequestVote, Vote, InstallChunk, ChunkTaken, TakeOver, Hello)
"""The Raft messages that replicas send to each other."""
ACCEPTS: Mapping[type[Message], Sender] = {
    **dict.fromkeys((*PEER_MESSAGES, TransferLeadership, ChangeMasters, ReadRegistry), Sender.KEY_HOLDER),
    DescribeMember: Sender.ANYBODY,
    **dict.fromkeys((Propose, DiskSpace, ReportCondition, WhoLeads), Sender.PORT),
}
"""The messages that this port accepts, and who may send each."""
APPLIED_A_TURN = 2_000
"""The most log entries that are applied before other messages get their turn."""
COMPACT_AGAIN_S = 10.0
"""The retry delay for a snapshot that failed on a full disk."""
FINISH_HEARD_S = 2
"""The time within which every master must have reported its release for an upgrade to be finished. A silent master may
be downgrading.
"""
MAX_PENDING = 20_000
"""The most proposals in the log that may wait to be committed; further ones are refused."""


@lru_cache(maxsize=64)
def _member_at(sender: Address) -> str | None:
    """The `host:port` in an address; None if its process does not listen."""
    return node_of(sender).removeprefix("tcp://") if sender.startswith("tcp://") else None


@lru_cache(maxsize=64)
def _mailbox_of(member: str, mailbox: str) -> Address:
    return Address(f"tcp://{member}/{mailbox}")


class RegistryPort:
    """The port (I/O adapter) that runs a master's Raft replica of the registry. `me` and `members` are `host:port`;
    after the first start, the log says who the members are. `open_files` opens the directory, which is at `location`.
    `observe(index, term, data)` is called for every applied entry.
    """

    urgent = True
    """This port's remote messages are handled before all others (see ports.Urgent)."""

    def __init__(
        self,
        open_files: Callable[[], Files],
        me: str,
        members: tuple[str, ...],
        start: Start = "open",
        key_fingerprint: str = "",
        settings: NodeSettings | None = None,
        master: Address = local("master"),  # noqa: B008 (a constant string)
        observe: Callable[[int, int, bytes], None] | None = None,
        location: Location = Location(),  # noqa: B008 (frozen)
    ) -> None:
        self._given = me, members
        self.on_release: Callable[[str], None] = lambda _release: None
        """Is called with `ClusterRecord.release`, at least at each change."""
        self.on_list: Callable[[MasterList], None] = lambda _list: None
        """Called when a change of the masters is applied, or found at the start."""
        self.begin_copy_check: Callable[[], CopyCheck] | None = None
        """Called when a change of the masters begins (see MemberChanges)."""
        self.connect: Connect | None = None
        """Probes the host of a silent master. Set it before `start`."""
        self._listed = MasterList()
        self.settings = settings or NodeSettings()
        self._open_files = open_files
        self._start_how: Start = start
        self._key_fingerprint = key_fingerprint
        self._master = master
        self._observe = observe
        self._location = location
        #: index -> (term, operation, requester) of proposals in the log
        self._pending: dict[int, tuple[int, OperationId, Address]] = {}
        #: The proposals that wait for the end of a leadership transfer, with their senders.
        self._held: list[tuple[Address, Propose]] = []
        self._notified: Message | None = None
        """The last notification sent to the master: Leading or Following."""
        self._led_in = 0
        """The term of the last Leading sent to the master."""
        self._founding_in = 0
        """The term in which we proposed to found the cluster."""
        self._conditions = MasterConditions()
        self._settling = False
        self._timer: TimerHandle | None = None
        self._timer_s = 0.0
        self._compact_at_s = 0.0
        """The earliest time to retry a snapshot after a full disk; 0 if none waits."""
        self._refused_senders: set[str] = set()
        self._closed = False
        self.on_principals: Callable[[Mapping[bytes, Principal]], None] = lambda _: None
        """Gets the registry's live table of public keys when that is a new one, or has lost a key; on a follower too.
        Set it before `start`."""
        self.disk_status = DiskStatus(lambda: self._outlet.now_us())

    # -- the port -----------------------------------------------------------------------------------------------------

    def start(self, outlet: Outlet) -> None:
        """Open the disk. Raises StorageError and ConfigError with what is wrong and what to do."""
        self._outlet = outlet
        self._files = self._open_files()
        settings = self.settings
        try:
            opened = open_directory(
                self._files,
                *names_at_start(read_identity(self._files), *self._given, self._start_how),
                self._start_how,
                settings.segment_bytes,
                outlet.rng,
                self._location,
            )
            self.replica = Replica(
                opened.identity,
                opened.journal,
                opened.snapshots,
                RegistryStateMachine(),
                settings.timing,
                outlet.rng,
                self._now_s(),
                settings.keep_entries,
            )
            self.use_settings(settings)
            self._check_key()
            self._writer = SnapshotWriter(self.replica, opened.snapshots, settings)
        except BaseException:
            self._files.close()
            raise
        self.replica.observe = self._observe
        self.slow_disks = SlowDisks(self.replica, self.disk_status.syncs, outlet.node.removeprefix("tcp://"))
        if self.connect is not None:
            self.replica.may_be_up = HostProbes(self.connect, outlet).may_be_up
        if self.begin_copy_check is not None:
            self.replica.leadership.changes.begin_copy_check = self.begin_copy_check
        self._operators = operator_requests.OperatorRequests(self.replica, outlet, self._master)
        if opened.journal.cut_bytes:
            self._log("registry_log_cut", "warning", bytes=opened.journal.cut_bytes)
        self._settle_later()

    def use_settings(self, settings: NodeSettings) -> None:
        """Apply the settings that may change while the port runs."""
        self.replica.rest = None
        self.replica.election_timeout_ms = settings.election_timeout_ms

    def _check_key(self) -> None:
        """Raise StorageError if our key is not the cluster's. The fingerprint is persisted as soon as this disk is a
        member (a backup's does not count), because a master with a wrong key never receives any message."""
        machine = self.replica.machine
        members = self.replica.members
        cluster = machine.state.cluster
        known = members.identity.key_fingerprint
        if known is None and cluster is not None and machine.disk_of(self.replica.name) == members.identity.storage_id:
            known = cluster.key_fingerprint
            members.identity = msgspec.structs.replace(members.identity, key_fingerprint=known)
            members.unsaved = True
        if known not in (None, self._key_fingerprint):
            raise StorageError(
                f"registry: this cluster has the key {known or '(none)'}, and this master was given "
                f"{self._key_fingerprint or '(none)'}; start it with the cluster's own --key-dir, or another --work-dir"
            )

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not self._is_routine(message):
            self.replica.rest = None
        try:
            self._receive(sender, principal, message)
        except Exception as error:  # noqa: BLE001 (see `_on_error`)
            self._on_error(error)

    def _is_routine(self, message: Message) -> bool:
        """Whether `_turn_at_rest` notices all that this message can change."""
        if type(message) is AppendEntries:
            return not message.entries
        if type(message) is Appended:
            return message.ok and not message.disk_problem
        return type(message) is WhoLeads and type(self._notified) is Following

    def _receive(self, sender: Address, principal: Principal, message: Message) -> None:
        if not may_send(ACCEPTS, principal, message) and (type(message) in ACCEPTS or principal != LOCAL):
            self._refuse_unauthorized(sender, principal, message)
        elif type(message) is WhoLeads:
            if isinstance(self._notified, Following):
                self._outlet.send(sender, self._notified)
            else:
                self._notified = None  # resend the full state to a restarted master, including pending changes
        elif isinstance(message, PEER_MESSAGES):
            name = _member_at(sender)
            if name is None or name == self.replica.name:
                self._refuse_unauthorized(sender, principal, message)
            elif not self.disk_status.blocked_since_us:  # otherwise we could not persist it; the peer will resend
                if type(message) is Appended and name in self.replica.members.others:
                    self._conditions.disk_problems[name] = message.disk_problem
                self.replica.receive(name, message, self._now_s())
        elif isinstance(message, DescribeMember):
            self._outlet.send(sender, self.describe(message))
        elif isinstance(message, TransferLeadership | ReadRegistry):
            self._operators.serve(sender, principal, message, self.leader())
        elif isinstance(message, ChangeMasters):
            self._on_change_masters(sender, principal, message)
        elif isinstance(message, Propose):
            self._on_propose(sender, message)
        elif isinstance(message, DiskSpace | ReportCondition):
            self.disk_status.on_disk(message, self.replica, self._log)
        else:
            self._log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)

    def on_link_lost(self, node: Node) -> None:
        """Handle the loss of the link to another process (see ports.LinkListener)."""
        name = node.removeprefix("tcp://")
        if name == self.replica.engine.leader:
            self.replica.on_link_lost(name, self._now_s())
            self._arm(self.replica.next_wake_s())

    def on_flush(self) -> None:
        """After the turn's messages: send a leader's entries, then sync and finish the turn."""
        try:
            if not self._turn_at_rest():
                self._flush()
        except Exception as error:  # noqa: BLE001 (see `_on_error`)
            self._on_error(error)

    def _flush(self) -> None:
        if self.disk_status.blocked_since_us:
            return
        self.replica.leadership.flush()
        if not self.replica.journal.dirty:
            self._settle()
            return
        early = [item for item in self.replica.outbox if isinstance(item[1], AppendEntries)]
        if early:
            self.replica.outbox = [item for item in self.replica.outbox if not isinstance(item[1], AppendEntries)]
            self._emit(early)
        if not self._settling:
            self._settle_later()

    def close(self) -> None:
        self._closed = True
        self.replica.rest = None
        if self._timer is not None:
            self._timer.cancel()
        try:
            self.replica.journal.sync()
        except DiskFull as error:
            self._log("registry_not_synced", "warning", text=str(error))  # the unsynced data was never acknowledged
        self._files.close()

    # -- a turn -------------------------------------------------------------------------------------------------------

    def _settle(self) -> None:
        """Run one turn, unless the port is closed."""
        self._settling = False
        if not self._closed:
            self._guarded(self._turn)

    def _settle_later(self, delay_us: int = 0) -> None:
        self._settling = True
        self.replica.rest = None
        self._outlet.call_later(delay_us, self._settle)

    def _guarded(self, step: Callable[[], object]) -> bool:
        """Run a step of the replica, and return whether the disk had space for it."""
        try:
            step()
        except Exception as error:  # noqa: BLE001 (see `_on_error`)
            self._on_error(error)
            return False
        return True

    def _on_error(self, error: Exception) -> None:
        """Wait for space if the disk is full, and raise any other error again. A bug is fatal, like a bad disk: a
        half-updated replica must stop, and a restart trusts only the disk."""
        if isinstance(error, DiskFull):
            self._wait_for_space(error)
            return

        if not isinstance(error, StorageError):
            self._settling = True  # there is no next turn
            text = f"registry: a bug has stopped this replica halfway, and it must not go on: {error!r}"
            self._outlet.call_later(0, lambda: self._end(text))
        raise error

    def _wait_for_space(self, error: DiskFull) -> None:
        """Hold messages that depend on the disk and retry the turn soon. A leader with peers eventually steps down."""
        self.replica.rest = None
        if self.disk_status.record_failure(str(error)):
            self._log("registry_waits_for_disk", "warning", text=str(error))
        if isinstance(self._notified, Leading) and self.replica.engine.others and self.disk_status.must_step_down():
            self._notified = Following(self._notified.term, NOBODY)
            self._pending.clear()
            self._held.clear()
            self._outlet.send(self._master, self._notified)
        self._report_conditions()
        if not self._settling:
            self._settle_later(RETRY_US)

    @staticmethod
    def _end(text: str) -> None:
        raise StorageError(text)

    def _turn(self) -> None:
        """Sync all writes, then do the work that waited for the sync."""
        if self._turn_at_rest():
            return

        replica = self.replica
        self._persist_identity()
        if replica.members.identity.removed:
            raise MasterRemoved(removal_text(replica.name))
        self._sync()
        replica.tick(self._now_s())
        self._sync()
        if self.disk_status.blocked_since_us:
            self._log(
                "registry_keeps_again", after_s=(self._outlet.now_us() - self.disk_status.blocked_since_us) // 1_000_000
            )
            self.disk_status.blocked_since_us = 0
        if outbox := replica.outbox:
            replica.outbox = []
            self._emit(outbox)
        applied = replica.apply_some(APPLIED_A_TURN)
        if (state := replica.machine.state).has_withdrawn_keys:
            state.has_withdrawn_keys = False
            self.on_principals(state.principals)
        for index, term, result in applied:
            if index in self._pending:
                self._answer(index, term, result, replica.machine.state.size_bytes)
        self._compact()
        self._check_key()
        if replica.members.settle():
            self._log("registry_member", disk=replica.members.identity.storage_id[:8])
        self._persist_identity()
        self._propose_founding()
        self._propose_held()
        self._notify_master()
        self._publish_list()
        if (cluster := replica.machine.state.cluster) is not None:
            self.on_release(cluster.release)
        self._report_conditions()
        self._tend_slow_disks()
        self._operators.settle()
        for text in replica.members.warnings:
            self._log("registry_warning", "warning", text=text)
        replica.members.warnings.clear()
        if self._has_more() or self._writer.is_writing:
            self._settle_later()
        elif self._may_rest():
            replica.try_to_rest()
        self._arm(self._next_wake_s())

    def _next_wake_s(self) -> float:
        return min(self.replica.next_wake_s(), self.slow_disks.next_wake_s())

    def _may_rest(self) -> bool:
        """Whether the port itself waits for nothing: no turn, snapshot, operator's request or end of a condition."""
        if self._settling or self._compact_at_s or self._operators.are_pending:
            return False
        has_conditions = self._conditions.are_reported or self.slow_disks.reported
        return not (isinstance(self._notified, Leading) and has_conditions)

    def _turn_at_rest(self) -> bool:
        """Run the short turn of a replica at rest. Returns False, and ends the rest, if a whole turn is needed."""
        replica = self.replica
        if replica.rest is None:
            return False

        wake_s = replica.tick_at_rest(replica.rest, self._now_s())
        if wake_s is None:
            replica.rest = None
            return False

        if outbox := replica.outbox:
            replica.outbox = []
            self._emit(outbox)
        if self._timer is None or wake_s < self._timer_s:
            self._arm(wake_s)
        return True

    def _has_more(self) -> bool:
        """Whether another turn is needed even without new input."""
        engine = self.replica.engine
        journal = self.replica.journal
        alone = engine.leads and not engine.others and engine.commit_index < journal.last_index
        return alone or engine.applied_index < engine.commit_index or journal.dirty or bool(self.replica.outbox)

    def _persist_identity(self) -> None:
        """Persist a changed identity. Must precede any message that depends on it."""
        if self.replica.members.unsaved:
            write_identity(self._files, self.replica.members.identity)
            self.replica.members.unsaved = False

    def _sync(self) -> None:
        if self.replica.journal.dirty:
            started_s = self._now_s()
            self.replica.journal.sync()
            self.disk_status.syncs.add(started_s, self._now_s())

    def _emit(self, messages: list[tuple[str, Message]]) -> None:
        outlet = self._outlet
        for name, message in messages:
            outlet.send(_mailbox_of(name, outlet.name), self.disk_status.with_disk_status(message))

    def _compact(self) -> None:
        """Take a snapshot if one is due, or if a membership change must be known at the next start."""
        if self._now_s() >= self._compact_at_s:
            self._compact_at_s = 0.0
            try:
                if size_bytes := self._writer.step():
                    self._log("registry_snapshot", index=self.replica.snapshot_index, bytes=size_bytes)
            except DiskFull as error:
                self._compact_at_s = self._now_s() + COMPACT_AGAIN_S
                self._log("registry_snapshot_waits", "warning", text=str(error))

    def _arm(self, wake_s: float) -> None:
        """Wake up at `wake_s` at the latest."""
        if self._timer is not None:
            if self._timer_s <= wake_s:
                return
            self._timer.cancel()
            self._timer = None
        if wake_s == math.inf:
            return
        self._timer_s = wake_s
        delay_us = max(0, int((wake_s - self._now_s()) * 1_000_000)) + 1_000
        self._timer = self._outlet.call_later(delay_us, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        wake_s = self._next_wake_s()
        if self._now_s() < wake_s:
            self._arm(wake_s)  # the deadline has moved, for example by a heartbeat
        elif not self._settling:
            self._settle()

    # -- the master ---------------------------------------------------------------------------------------------------

    def _on_propose(self, sender: Address, message: Propose) -> None:
        replica = self.replica
        term = self.replica.engine.term
        if not replica.leadership.ready:
            self._refuse(sender, message.operation_id, "not-leading", "This master does not lead", self.leader())
        elif message.term != term:
            text = f"Proposed in term {message.term}, but it is term {term}"
            self._refuse(sender, message.operation_id, "stale-term", text)
        elif len(self._pending) + len(self._held) >= MAX_PENDING:
            self._refuse(sender, message.operation_id, "full", f"{MAX_PENDING} proposals wait; ask again")
        elif replica.leadership.transferring or self._held:
            self._held.append((sender, message))
        elif refusal := self.disk_status.refusal(message.command):  # only now, for the next leader may have space
            self._refuse(sender, message.operation_id, "full", refusal)
        else:
            proposal = proposal_of(message)
            data = encode_proposal(proposal)
            if problem := entry_error(proposal.command, len(data)) or self._release_error(proposal.command):
                self._refuse(sender, message.operation_id, "invalid", problem)
            else:
                self._pending[replica.submit(data)] = (term, message.operation_id, sender)

    def _propose_held(self) -> None:
        """Propose what has waited for a transfer that failed. After a successful one, the master's term ends, and the
        master sends its clients to the next leader."""
        leadership = self.replica.leadership
        if not self._held or (leadership.ready and leadership.transferring):
            return

        held = self._held
        self._held = []
        if leadership.ready:
            for sender, message in held:
                self._on_propose(sender, message)
            leadership.flush()

    def _release_error(self, command: Command) -> str | None:
        """Why the command would shut out a master of the previous release, or None."""
        members = self.replica.members
        if members.is_upgrade_finished:
            return None
        if not isinstance(command, RaiseRelease):
            return releases.addition_error(releases.find_addition(command), releases.THIS, members.cluster_release)

        for name, progress in self.replica.leadership.voters.items():
            if self._now_s() - progress.answered_s > FINISH_HEARD_S or name not in members.releases:
                return f"Master {name} does not answer; start it with mesos-actor {releases.THIS}, or remove it"
            if members.releases[name] != command.release:
                return f"Master {name} runs mesos-actor {members.releases[name]}; install {releases.THIS} there first"
        return None

    def _refuse(self, to: Address, operation_id: OperationId, reason: str, text: str, leader: Address = NOBODY) -> None:
        self._outlet.send(to, ProposalRefused(operation_id, reason, text, leader))

    def _answer(self, index: int, term: int, result: Result | None, size_bytes: int) -> None:
        """Answer the proposal at the committed `index`; refuse it if another term's entry took its place."""
        expected, operation_id, sender = self._pending.pop(index)
        if term != expected or result is None:
            self._refuse(sender, operation_id, "stale-term", "Another leader wrote this entry", self.leader())
        elif isinstance(result.outcome, Applied):
            committed = Committed(operation_id, index, result.outcome.records, result.outcome.removed, size_bytes)
            self._outlet.send(sender, committed)
        else:
            self._refuse(sender, operation_id, result.outcome.reason, result.outcome.text)

    def _propose_founding(self) -> None:
        """Propose FoundCluster if this is the cluster's first leader."""
        replica = self.replica
        term = replica.engine.term
        if not replica.members.identity.founding or not replica.leadership.ready or self._founding_in == term:
            return
        self._founding_in = term
        command = FoundCluster(
            ClusterId(f"{self._outlet.rng.getrandbits(64):016x}"),
            replica.members.disks,
            self._key_fingerprint,
            self._outlet.now_us(),
            replica.members.cluster_release,
        )
        proposal = Proposal(OperationId("found"), Term(term), command)
        replica.submit(encode_proposal(proposal))
        self._settle_later()
        replica.leadership.flush()

    def _notify_master(self) -> None:
        """Notify the master of a leadership change."""
        replica = self.replica
        engine = replica.engine
        cluster = replica.machine.state.cluster
        told = self._notified
        if replica.leadership.ready and cluster is not None and not replica.members.identity.founding:
            again = told is None and (self._held or any(term == engine.term for term, _, _ in self._pending.values()))
            if not again and (not isinstance(told, Leading) or told.term != engine.term):
                leading = Leading(
                    Term(engine.term), cluster.cluster_id, replica.machine.state.records(), replica.ahead_us
                )
                self._notified = Leading(leading.term, leading.cluster_id)  # without holding on to all records
                self._pending = {index: item for index, item in self._pending.items() if item[0] == engine.term}
                self._outlet.send(self._master, leading)
                self._conditions = MasterConditions()
                self.slow_disks.begin_term()
                if self._led_in != engine.term:
                    self._led_in = engine.term
                    self._log("registry_leads", cluster=cluster.cluster_id, term=engine.term)
        elif not engine.leads:
            following = Following(Term(engine.term), self.leader())
            if following != told and (isinstance(told, Leading) or told is None or following.leader):
                self._notified = following
                self._pending.clear()
                self._outlet.send(self._master, following)
                self._log("registry_follows", term=engine.term, leader=following.leader)

    def _publish_list(self) -> None:
        state = self.replica.machine.state
        if (
            state.cluster is None
            or state.cluster.member_changes == self._listed.changes
            or self.replica.members.waiting
        ):
            return
        names = tuple(sorted(state.members))
        removed = tuple(sorted({*self.replica.members.removed.values()} - {*names}))
        self._listed = MasterList(state.cluster.member_changes, names, removed)
        self._log("registry_masters", masters=",".join(names))
        for name in removed if isinstance(self._notified, Leading) else ():
            for condition in self._conditions.forget(name):
                self._outlet.send(self._master, condition)
        if ALONE not in names:  # a backup that was restored for one master
            self.on_list(self._listed)

    def _report_conditions(self) -> None:
        if isinstance(self._notified, Leading):
            self._conditions.disk_problems[self._outlet.node.removeprefix("tcp://")] = self.disk_status.condition
            for condition in self._conditions.changes(self.replica.leadership.voters, self.replica.now_s):
                self._outlet.send(self._master, condition)
            followers = self._conditions.changed_followers(
                self.replica.leadership.voters, self.replica.members.releases
            )
            if followers is not None:
                self._outlet.send(self._master, followers)

    def _tend_slow_disks(self) -> None:
        if not (isinstance(self._notified, Leading) and self.replica.engine.leads):
            return
        for condition in self.slow_disks.changes():
            self._outlet.send(self._master, condition)
        if target := self.slow_disks.hand_over(self._conditions.disk_problems):
            self._log("registry_hands_over", "warning", text=f"this master's disk is much slower than that of {target}")
        self.slow_disks.retest()

    @property
    def member_names(self) -> tuple[str, ...]:
        """The `host:port` of the other masters, and of those that wait to be added."""
        return (*self.own_and_others()[1], *self.replica.leadership.changes.joining(self._now_s()))

    def leader(self) -> Address:
        """The leading master's mailbox; empty when none is known."""
        leader = self.replica.engine.leader
        return Address(f"tcp://{leader}/master") if leader and leader != self.replica.name else NOBODY

    # -- operators ----------------------------------------------------------------------------------------------------

    def own_and_others(self) -> tuple[str, tuple[str, ...]]:
        """The names of this master and of the other masters. A master that waits to be added has no others."""
        others = () if self.replica.state == "joining" else self.replica.members.others
        return self.replica.name, tuple(name for name in others if name != ALONE)

    def describe(self, request: DescribeMember) -> MemberDescription:
        return self._operators.describe(request, self.leader(), self._now_s(), self.disk_status)

    def _on_change_masters(self, sender: Address, principal: Principal, message: ChangeMasters) -> None:
        if self._start_how == "trial":
            text = "a one-host cluster has no other masters; see: mesos-actor registry export --help"
        elif self.disk_status.blocked_since_us and self.replica.engine.leads:
            text = f"on the leading master {self.disk_status.condition}; free some space there"
        else:
            self._operators.change(sender, principal, message, self.leader())
            return
        self._outlet.send(sender, OperationResult(message.operation_id, ok=False, reason="invalid", text=text))

    def _refuse_unauthorized(self, sender: Address, principal: Principal, message: Message) -> None:
        """Refuse an unauthorized message, logging once per sender and kind. Raft messages get no answer."""
        kind = type(message).__name__
        if len(self._refused_senders) < 1_000 and f"{sender} {kind}" not in self._refused_senders:
            self._refused_senders.add(f"{sender} {kind}")
            self._log("unauthorized", "warning", sender=sender, principal=principal, about=kind)
        if not isinstance(message, PEER_MESSAGES):
            operation_id = getattr(message, "operation_id", OperationId(""))
            text = "This takes the cluster's key; run the command on a master's host"
            self._outlet.send(sender, Refused("unauthorized", text, operation_id=operation_id, about=kind))

    # -- shared -------------------------------------------------------------------------------------------------------

    def _now_s(self) -> float:
        return self._outlet.now_us() / 1_000_000

    def _log(self, event: str, level: Literal["info", "warning"] = "info", **fields: Any) -> None:
        self._outlet.log(event, level, **fields)
