"""Serves operator requests to a replica: status, transfers, changes of masters, and reading the registry."""

from collections.abc import Sequence
from typing import NamedTuple

from mesos_actor._version import __version__
from mesos_actor.protocol.audit import served
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, OperationId, Principal, address, node_of
from mesos_actor.protocol.messages.raft import (
    ChangeMasters,
    DescribeMember,
    MemberDescription,
    Peer,
    ReadRegistry,
    RegistryPiece,
    TransferLeadership,
)
from mesos_actor.protocol.messages.registry import AnyClusterRecord
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
from mesos_actor.protocol.ports import Outlet
from mesos_actor.raft.backup import encode_in_steps
from mesos_actor.raft.disk_status import DiskStatus
from mesos_actor.raft.replica import Replica

NOBODY = Address("")
"""The empty address, which a refusal gives when it names no leader."""
PIECE_BYTES = 1 << 20
"""The most bytes of a registry export in one reply."""
STEP_BYTES = 4 << 20
"""The bytes of an export that are encoded in one step. A large export at once would take longer than the election
timeout.
"""
STEP_PAUSE_US = 1_000
"""The pause between two steps of encoding an export."""
MAX_KEPT = 2
"""The most registry exports that are cached for reads in progress. The oldest is evicted, and its reader must start
again.
"""
MAX_READERS = 100
"""The most readers that may wait for the first piece of an export; more are refused."""
MAX_TRANSFERS = 100
"""The most operators that may wait for a leadership transfer; more are refused."""


class Request(NamedTuple):
    """An operator's request to a replica, with the details that the audit log records."""

    sender: Address
    principal: Principal
    text: str


class _Export:
    """The registry's text at one index."""

    def __init__(self, records: Sequence[AnyClusterRecord], index: int, term: int, now_us: int) -> None:
        self.index = index
        self.text = bytearray()
        self.is_complete = False
        self.readers: dict[OperationId, Request] = {}
        """The readers that have had to wait for this export. Their retries get this state, because a newer one would
        take as long.
        """
        self._steps = encode_in_steps(records, index, term, now_us, self.text)

    def step(self) -> None:
        """Encode about STEP_BYTES."""
        left_bytes = STEP_BYTES
        for size_bytes in self._steps:
            if (left_bytes := left_bytes - size_bytes) <= 0:
                return
        self.is_complete = True


class OperatorRequests:
    """The pending operator requests of one replica. Transfers and reads are reported to `master` for the audit log."""

    def __init__(self, replica: Replica, outlet: Outlet, master: Address) -> None:
        self._master = master
        self._replica = replica
        self._outlet = outlet
        #: index -> the registry export at that index
        self._exports: dict[int, _Export] = {}
        #: operation -> requester
        self._readers: dict[OperationId, Request] = {}
        #: operation -> (requester, our term at the request)
        self._transfers: dict[OperationId, tuple[Request, int]] = {}

    def describe(
        self, message: DescribeMember, leader: Address, now_s: float, disk_status: DiskStatus
    ) -> MemberDescription:
        """Report this replica's status."""
        replica = self._replica
        engine = replica.engine
        journal = replica.journal
        peers: tuple[Peer, ...] = ()
        if engine.leads:
            leader = address(self._outlet.node, "master")
            peers = tuple(
                Peer(
                    name,
                    progress.match_index,
                    int((now_s - progress.answered_s) * 1_000),
                    None if progress.clock.ahead_us is None else progress.clock.ahead_us // 1_000,
                )
                for name, progress in replica.leadership.voters.items()
            )
        return MemberDescription(
            operation_id=message.operation_id,
            name=self._outlet.node.removeprefix("tcp://"),
            state=replica.state,
            origin=replica.origin,
            leader=leader,
            first_index=journal.first_index,
            last_index=journal.last_index,
            commit_index=engine.commit_index,
            applied_index=engine.applied_index,
            snapshot_index=replica.snapshot_index,
            log_bytes=journal.size_bytes,
            silent_ms=self._silent_ms(now_s),
            missing=replica.members.missing,
            peers=peers,
            condition=disk_status.condition,
            condition_since_us=disk_status.since_us,
            joining=tuple(replica.leadership.changes.joining(now_s)),
            removed=replica.members.removed_names,
            version=__version__,
        )

    def _silent_ms(self, now_s: float) -> int:
        silent_s = self._replica.silent_s(now_s)
        return -1 if silent_s is None else int(silent_s * 1_000)

    def serve(
        self, sender: Address, principal: Principal, message: TransferLeadership | ReadRegistry, leader: Address
    ) -> None:
        """Answer or begin a transfer or a read."""
        name = self._outlet.node.removeprefix("tcp://")
        try:
            if isinstance(message, TransferLeadership):
                text = f"TransferLeadership from={name}" + (f" to={message.to}" if message.to else "")
                self._transfer(Request(sender, principal, text), message, leader)
            else:
                self._read(Request(sender, principal, "ReadRegistry"), message, leader)
        except InvalidInput as error:
            self._outlet.send(
                sender, OperationResult(message.operation_id, ok=False, reason="invalid", text=str(error))
            )

    def _audit(self, request: Request, refusal: str = "") -> None:
        self._outlet.send(self._master, served(request.principal, node_of(request.sender), request.text, refusal))

    # -- leadership transfer ------------------------------------------------------------------------------------------

    def _transfer(self, request: Request, message: TransferLeadership, leader: Address) -> None:
        """Start a transfer. The answer is sent when this replica stops leading or the transfer times out."""
        if not self._replica.engine.leads:
            text = "This master does not lead; ask the leader"
            self._refuse(request.sender, message.operation_id, "not-leading", text, leader)
            return
        refusal = (
            f"{MAX_TRANSFERS} operators wait already"
            if len(self._transfers) >= MAX_TRANSFERS
            else self._replica.leadership.transfer(message.to)
        )
        if refusal:
            self._outlet.send(
                request.sender, OperationResult(message.operation_id, ok=False, reason="invalid", text=refusal)
            )
            self._audit(request, f"invalid: {refusal}")
        else:
            self._transfers[message.operation_id] = (request, self._replica.engine.term)

    # -- adding and removing masters ----------------------------------------------------------------------------------

    def change(self, sender: Address, principal: Principal, message: ChangeMasters, leader: Address) -> None:
        """Take the next step of adding or removing a master, and report the state of that change."""
        replica = self._replica
        name = self._outlet.node.removeprefix("tcp://")
        if not replica.engine.leads:
            self._refuse(sender, message.operation_id, "not-leading", "This master does not lead", leader)
            return
        request = Request(sender, principal, f"ChangeMasters {'add' if message.adds else 'remove'}={message.name}")
        replica.now_s = self._outlet.now_us() / 1_000_000
        last_index = replica.journal.last_index
        try:
            reason, text = replica.leadership.changes.advance(message.name, message.adds, name)
        except InvalidInput as error:
            reason = "invalid"
            text = str(error)
            self._audit(request, f"invalid: {text}")
        if replica.journal.last_index != last_index:
            self._audit(request)
        self._outlet.send(sender, OperationResult(message.operation_id, ok=False, reason=reason, text=text))

    # -- reading ------------------------------------------------------------------------------------------------------

    def _read(self, request: Request, message: ReadRegistry, leader: Address) -> None:
        """Send the requested piece. A leader sends the first piece only after confirming that it still leads."""
        replica = self._replica
        sender = request.sender
        if message.index:
            export = self._exports.get(message.index)
            if export is None or not export.is_complete:
                self._refuse(sender, message.operation_id, "gone", "This state is no longer kept; begin anew")
            else:
                self._send_piece(sender, message.operation_id, export, message.offset_bytes)
        elif replica.machine.state.cluster is None and (message.stale or replica.leadership.ready):
            text = "This master knows of no cluster yet: it waits for the others; see: mesos-actor masters"
            self._refuse(sender, message.operation_id, "unavailable", text)
        elif message.stale:
            self._serve_reader(request, message.operation_id)
        elif len(self._readers) < MAX_READERS and replica.leadership.read(message.operation_id):
            self._readers[message.operation_id] = request
        else:
            text = "This master does not lead; ask the leader, or this master with --stale"
            self._refuse(sender, message.operation_id, "not-leading", text, leader)

    @property
    def are_pending(self) -> bool:
        """Whether a request waits for `settle`."""
        return bool(self._readers or self._transfers)

    def settle(self) -> None:
        """Answer the pending requests that have completed or failed."""
        replica = self._replica
        for token in replica.leadership.ready_reads():
            reader = self._readers.pop(OperationId(token), None)
            if reader is not None:
                self._serve_reader(reader, OperationId(token))
        if self._readers and not replica.engine.leads:
            for operation_id, request in self._readers.items():
                self._refuse(request.sender, operation_id, "not-leading", "This master no longer leads; ask again")
            self._readers.clear()
        for operation_id, (request, term) in list(self._transfers.items()):
            leads = replica.engine.leads and replica.engine.term == term
            if not leads or not replica.leadership.transferring:
                text = "" if not leads else "The other master did not take over in time; this master still leads"
                self._outlet.send(
                    request.sender, OperationResult(operation_id, not leads, "unavailable" if leads else "", text)
                )
                self._audit(request, text and f"unavailable: {text}")
                del self._transfers[operation_id]

    def _serve_reader(self, request: Request, operation_id: OperationId) -> None:
        retried = (export for export in self._exports.values() if export.readers.get(operation_id) == request)
        export = next(retried, None) or self._current_export()
        if export.is_complete:
            self._send_first_piece(request, operation_id, export)
        elif len(export.readers) < MAX_READERS:  # the others ask again
            export.readers[operation_id] = request

    def _current_export(self) -> _Export:
        """Return the export of the applied state, after beginning it if needed."""
        replica = self._replica
        index = replica.engine.applied_index
        if index not in self._exports:
            term = replica.journal.term_at(index) or 0
            self._exports[index] = _Export(replica.machine.state.records(), index, term, self._outlet.now_us())
            while len(self._exports) > MAX_KEPT:
                del self._exports[next(iter(self._exports))]
            self._continue(self._exports[index])
        return self._exports[index]

    def _continue(self, export: _Export) -> None:
        if self._exports.get(export.index) is not export:
            return
        export.step()
        if not export.is_complete:
            self._outlet.call_later(STEP_PAUSE_US, lambda: self._continue(export))
            return
        for operation_id, request in export.readers.items():
            self._send_first_piece(request, operation_id, export)

    def _send_first_piece(self, request: Request, operation_id: OperationId, export: _Export) -> None:
        self._send_piece(request.sender, operation_id, export, 0)
        # An audit line would change the registry that was read, so the copies of two masters could never be equal.
        self._outlet.log("registry_read", principal=request.principal, source=node_of(request.sender))

    def _send_piece(self, sender: Address, operation_id: OperationId, export: _Export, offset: int) -> None:
        leader = self._replica.engine.leader
        leader_address = Address("")
        if self._replica.engine.leads:
            leader_address = address(self._outlet.node, "master")
        elif leader:
            leader_address = Address(f"tcp://{leader}/master")

        self._outlet.send(
            sender,
            RegistryPiece(
                operation_id=operation_id,
                index=export.index,
                total_bytes=len(export.text),
                offset_bytes=offset,
                data=bytes(export.text[offset : offset + PIECE_BYTES]) if offset >= 0 else b"",
                leader=leader_address,
                silent_ms=self._silent_ms(self._outlet.now_us() / 1_000_000),
            ),
        )

    def _refuse(self, to: Address, operation_id: OperationId, reason: str, text: str, leader: Address = NOBODY) -> None:
        self._outlet.send(to, Refused(reason, text, leader=leader, operation_id=operation_id))
