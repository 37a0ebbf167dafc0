"""Orders about secrets, their encryption with a new cluster key, and the deletion of those that end with a job."""

from __future__ import annotations

from collections.abc import Iterable

from ...protocol.ids import Address, role_error
from ...protocol.messages.access import PutSecret, RemoveSecret
from ...protocol.messages.registry import Committed, ProposalRefused, SecretRecord, SetSecret
from ...protocol.messages.values import FrameworkInfo
from ...protocol.ownership import LOCAL
from ...protocol.passed_variables import PREFIX, SECRET_LABEL
from ...protocol.senders import Sender
from ...protocol.validation.secrets import secrets_error
from ..actor import SECOND_US, Context, handles
from ..composition import after_commit, after_refusal, recovers, timer
from ..registry_client import Operation, RegistryClient, request_of
from ..tables.term_tables import TermPart, TermTables

MAX_PENDING = 32
"""Writes of one principal that wait for the registry. Each holds a value."""
RETRY_US = 10 * SECOND_US
"""Delay after a write that failed."""
SWEEP_US = 5 * SECOND_US
UNCLAIMED_US = 600 * SECOND_US
"""How long passed variables wait for their job to be submitted."""


def _name(record: SecretRecord) -> str:
    return record.path.rpartition("/")[2]


def _claims(infos: Iterable[FrameworkInfo]) -> set[tuple[str, str]]:
    """The owner and the name of each secret of passed variables that these frameworks have."""
    return {(info.principal, info.labels[SECRET_LABEL]) for info in infos if SECRET_LABEL in info.labels}


class Secrets(TermPart):
    """Keeps `cluster.secrets` equal to the registry's records."""

    def __init__(self, tables: TermTables, registry: RegistryClient) -> None:
        super().__init__(tables)
        self.store = tables.cluster.secrets
        self.access = tables.cluster.access
        self.registry = registry
        #: The secrets that may be encrypted with the previous key.
        self._unchecked: list[str] = []

    @handles(PutSecret, RemoveSecret, sender=Sender.OWNER)
    def on_order(self, ctx: Context, sender: Address, message: PutSecret | RemoveSecret) -> None:
        name = message.secret.name if isinstance(message, PutSecret) else message.name
        path = f"{message.role}/{name}"
        if problem := role_error(message.role) or secrets_error([name]):
            self.replies.refuse(ctx, sender, message, "invalid", problem)
        elif ctx.principal.startswith("executor:"):
            self.replies.refuse(ctx, sender, message, "unauthorized", "An executor's key does not let it set secrets")
        elif problem := self.access.roles_error(ctx.principal, [message.role]) or self.store.owner_error(
            ctx.principal, message.role, [name]
        ):
            self.replies.refuse(ctx, sender, message, "unauthorized", problem)
        elif not self.store.keys():
            self.replies.refuse(ctx, sender, message, "invalid", "Secrets need keys; start without --insecure")
        elif self._pending_of(ctx.principal) >= MAX_PENDING:
            text = f"{MAX_PENDING} secrets of '{ctx.principal}' wait for the registry; ask again"
            self.replies.refuse(ctx, sender, message, "full", text)
        else:
            sealed = self.store.seal(path, message.secret.data) if isinstance(message, PutSecret) else b""
            command = SetSecret(path, sealed, ctx.principal, ctx.now_us)
            # Without the id, a delayed duplicate could bring back an old value.
            request_id = f"{ctx.principal} secret {message.operation_id}" if message.operation_id else ""
            subject = ("secret", path, sealed, request_id)
            self.registry.propose(ctx, subject, command, request_of(ctx, sender, message), request_id)

    def _pending_of(self, principal: str) -> int:
        return sum(
            operation.principal == principal and isinstance(operation.command, SetSecret)
            for operation in self.registry.pending.all()
        )

    @after_commit(SetSecret)
    def secret_set(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        for key in committed.removed:
            if key.startswith("secret/"):
                self.store.records.pop(key.removeprefix("secret/"), None)
        for record in committed.records:
            if isinstance(record, SecretRecord):
                self._keep(ctx, record)
                if self.store.key_of(record) in self.store.keys()[1:]:  # a rotation began during the write
                    self._unchecked.append(record.path)
        self.registry.answer_done(ctx, operation)
        if self._unchecked:
            self.timers.reset(ctx, "reseal", 0)

    @after_refusal(SetSecret)
    def secret_not_set(self, ctx: Context, operation: Operation, refused: ProposalRefused) -> bool:
        if self._unchecked and refused.reason not in ("not-leading", "stale-term"):
            self.timers.arm(ctx, "reseal", RETRY_US)
        return False

    @recovers(SecretRecord)
    def recovered(self, ctx: Context, record: SecretRecord) -> None:
        self._keep(ctx, record)
        if len(self.store.keys()) > 1:
            self._unchecked.append(record.path)
            self.timers.arm(ctx, "reseal", 0)

    def _keep(self, ctx: Context, record: SecretRecord) -> None:
        self.store.records[record.path] = record
        if _name(record).startswith(PREFIX):
            self.timers.arm(ctx, "passed-variables", SWEEP_US)

    @timer("passed-variables")
    def sweep(self, ctx: Context, _rest: str) -> None:
        """Delete the passed variables whose job has ended or never came. A failed write is repeated next time."""
        records = [record for record in self.store.records.values() if _name(record).startswith(PREFIX)]
        if not records:
            return
        used = _claims(framework.info for framework in self.cluster.frameworks.values())
        ended = _claims(framework.info for framework in self.cluster.removed.values())
        for record in records:
            claim = (record.principal, _name(record))
            subject = ("sweep", record.path)
            is_over = claim not in used and (claim in ended or ctx.now_us > record.since_us + UNCLAIMED_US)
            if is_over and self.registry.pending.about(subject) is None:
                self.registry.propose(ctx, subject, SetSecret(record.path, b""))
                if self._pending_of(LOCAL) >= MAX_PENDING:
                    break
        self.timers.arm(ctx, "passed-variables", SWEEP_US)

    def check_all(self, ctx: Context) -> None:
        """During a rotation, begin to encrypt all secrets with the current key."""
        if len(self.store.keys()) > 1 and self.store.records:
            self._unchecked = list(self.store.records)
            self.timers.arm(ctx, "reseal", 0)

    @timer("reseal")
    def reseal(self, ctx: Context, _rest: str) -> None:
        """Encrypt the next secret with the current key."""
        if self.registry.pending.about("reseal") is not None:
            return
        record = self.store.records.get(self._unchecked[-1])
        data = None if record is None else self.store.unseal(record)
        if record is None or data is None or (sealed := self.store.seal(record.path, data)) == record.sealed:
            self._unchecked.pop()
            if self._unchecked:
                self.timers.arm(ctx, "reseal", 0)
        elif not self.registry.propose(ctx, "reseal", SetSecret(record.path, sealed, replaces=record.sealed)):
            self.timers.arm(ctx, "reseal", RETRY_US)
