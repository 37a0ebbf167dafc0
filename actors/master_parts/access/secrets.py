"""The leader's handling of secrets: requests about them, their re-encryption with a new cluster key, and the deletion
of those that end with a job.
"""

from itertools import islice

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import after_commit, after_refusal, on_event, recovers, timer
from mesos_actor.actors.master_parts.access.file_variables import FRESH_US, FileVariables
from mesos_actor.actors.master_parts.state.registry_client import Operation, RegistryClient, request_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import Address, FrameworkId, Principal, role_error
from mesos_actor.protocol.messages.access import PutSecret, RemoveSecret
from mesos_actor.protocol.messages.registry import (
    ClusterRecords,
    Command,
    Committed,
    ProposalRefused,
    RemoveFramework,
    SecretRecord,
    SetSecret,
    UpdateFramework,
)
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.passed_variables import (
    KEPT_AFTER_FAILURE_S,
    KEPT_LABEL,
    LASTING_PREFIX,
    OF_A_FILE,
    SECRET_LABEL,
    is_passed,
)
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.secrets import secrets_error

MAX_PENDING = 1_000
"""The most writes of one principal's secrets that may wait for the registry. Each `sbatch` makes one."""
MAX_PENDING_BYTES = 4 << 20
"""The most bytes in the values of one principal's secrets that may wait for the registry."""
MAX_DELETIONS = 500
"""The most secrets that one sweep deletes."""
RETRY_US = 10 * SECOND_US
"""The delay before a failed write of a secret is retried."""
SWEEP_US = 5 * SECOND_US
"""The interval between sweeps for passed variables whose job has ended or never came."""
LASTING_SWEEP_US = 60 * SECOND_US
"""The interval between sweeps for the variables of an `env_file` whose owner has no job any more."""
UNCLAIMED_US = 600 * SECOND_US
"""How long passed variables wait for their job to be submitted."""
KEPT_US = (KEPT_AFTER_FAILURE_S + 30) * SECOND_US
"""How long passed variables outlast a job with KEPT_LABEL. A submission that was begun in time may still be on its way.
"""


def _name(record: SecretRecord) -> str:
    return record.path.rpartition("/")[2]


def _claimed_name(record: SecretRecord) -> str:
    """The name by which a job's label keeps these passed variables."""
    return _name(record).partition(OF_A_FILE)[0]


def _is_lasting(record: SecretRecord) -> bool:
    return _name(record).startswith(LASTING_PREFIX)


class Secrets(TermPart):
    """The leader's part that handles requests about secrets. Keeps `cluster.secrets` equal to the registry's
    records.
    """

    def __init__(self, tables: TermTables, registry: RegistryClient) -> None:
        super().__init__(tables)
        self.store = tables.cluster.secrets
        self.access = tables.cluster.access
        self.registry = registry
        #: The secrets that may be encrypted with the previous key.
        self._unchecked: list[str] = []
        #: the name of passed variables -> their paths
        self._passed: dict[str, dict[str, None]] = {}
        #: The paths of those that may have no job, each with the framework that has given them up, if any.
        self._unclaimed: dict[str, FrameworkId | None] = {}
        self._lasting = FileVariables(tables.cluster)

    @handles(PutSecret, RemoveSecret, sender=Sender.OWNER)
    def on_request(self, ctx: Context, sender: Address, message: PutSecret | RemoveSecret) -> None:
        name = message.secret.name if isinstance(message, PutSecret) else message.name
        role = self.access.resolve_role(ctx.principal, message.role)
        path = f"{role}/{name}"
        if problem := role_error(role) or secrets_error([name]):
            self.replies.refuse(ctx, sender, message, "invalid", problem)
        elif ctx.principal.startswith("executor:"):
            self.replies.refuse(ctx, sender, message, "unauthorized", "An executor's key does not let it set secrets")
        elif problem := self.access.roles_error(ctx.principal, [role]) or self.store.owner_error(
            ctx.principal, role, [name]
        ):
            self.replies.refuse(ctx, sender, message, "unauthorized", problem)
        elif not self.store.keys():
            self.replies.refuse(ctx, sender, message, "invalid", "Secrets need keys; start without --insecure")
        elif self._has_too_many_pending(ctx.principal):
            text = f"Too many secrets of '{ctx.principal}' wait for the registry; ask again"
            self.replies.refuse(ctx, sender, message, "full", text)
        elif isinstance(message, PutSecret) and name.startswith(LASTING_PREFIX):
            self._put_lasting(ctx, sender, message, role)
        elif isinstance(message, PutSecret) and message.dry_run:
            ctx.send(sender, OperationResult(message.operation_id, ok=True))
        else:
            self._propose(ctx, sender, message, path, ctx.principal)

    def _put_lasting(self, ctx: Context, sender: Address, message: PutSecret, role: str) -> None:
        owner = ctx.principal
        if job := self.cluster.frameworks.get(message.job):
            # The answer tells whether the job has these values, so only somebody who can read them there may ask.
            if not self.access.may(ctx.principal, "exec", job.info):
                text = self.access.refusal_text(ctx.principal, job.info, "kill", "exec")
                self.replies.refuse(ctx, sender, message, "unauthorized", text)
                return
            owner = job.info.principal
            if role not in job.info.roles:
                self.replies.refuse(ctx, sender, message, "invalid", f"That job does not have the role {role!r}")
                return

        known = self._lasting.find_equal(owner, role, message.secret.data)
        name = message.secret.name if known is None else _name(known)
        if message.dry_run or (known is not None and ctx.now_us - known.since_us < FRESH_US):
            ctx.send(sender, OperationResult(message.operation_id, ok=True, data=name.encode()))
        else:
            self._propose(ctx, sender, message, f"{role}/{name}", owner)

    def _propose(
        self, ctx: Context, sender: Address, message: PutSecret | RemoveSecret, path: str, owner: Principal
    ) -> None:
        sealed = self.store.seal(path, message.secret.data) if isinstance(message, PutSecret) else b""

        # `apply` replaces the instances that are older than their secret, and CI may set the same value each time.
        known = self.store.records.get(path)
        is_same_value = known is not None and known.sealed == sealed and not is_passed(path)
        command = SetSecret(path, sealed, owner, known.since_us if known and is_same_value else ctx.now_us)
        # Without the id, a delayed duplicate could bring back an old value.
        request_id = f"{ctx.principal} secret {message.operation_id}" if message.operation_id else ""
        subject = ("secret", path, sealed, request_id)
        self.registry.propose(ctx, subject, command, request_of(ctx, sender, message), request_id)

    def _has_too_many_pending(self, principal: str) -> bool:
        sizes_bytes = [
            len(operation.command.sealed)
            for operation in self.registry.pending.all()
            if operation.principal == principal and isinstance(operation.command, SetSecret)
        ]
        return len(sizes_bytes) >= MAX_PENDING or sum(sizes_bytes) >= MAX_PENDING_BYTES

    @after_commit(SetSecret)
    def secret_set(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        for key in committed.removed:
            if key.startswith("secret/"):
                self._forget(key.removeprefix("secret/"))
        for record in committed.records:
            if isinstance(record, SecretRecord):
                self._keep(ctx, record)
                if self.store.key_of(record) in self.store.keys()[1:]:  # a rotation began during the write
                    self._unchecked.append(record.path)

        assert isinstance(operation.command, SetSecret)
        name = operation.command.path.rpartition("/")[2]
        self.registry.answer_done(ctx, operation, name.encode() if name.startswith(LASTING_PREFIX) else b"")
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
        if _is_lasting(record):
            self._forget(record.path)  # it may have had another owner
            self._lasting.add(record)
            self.timers.arm(ctx, "file-variables", LASTING_SWEEP_US)

        self.store.records[record.path] = record
        if is_passed(record.path) and not _is_lasting(record):
            self._passed.setdefault(_claimed_name(record), {})[record.path] = None
            self._unclaimed.setdefault(record.path)
            self.timers.arm(ctx, "passed-variables", SWEEP_US)

    def _forget(self, path: str) -> None:
        record = self.store.records.pop(path, None)
        if record is None or not is_passed(path):
            return

        if _is_lasting(record):
            self._lasting.drop(record)
            return

        name = _claimed_name(record)
        self._unclaimed.pop(path, None)
        del self._passed[name][path]
        if not self._passed[name]:
            del self._passed[name]

    @on_event("committed")
    def _note_release(self, ctx: Context, command: Command, _records: ClusterRecords) -> None:
        """Have the next sweep look at the variables of a framework that is about to end, or to get other labels."""
        if not isinstance(command, RemoveFramework | UpdateFramework):
            return
        framework = self.cluster.frameworks.get(command.framework_id)
        if framework is None:
            return

        for path in self._passed.get(framework.info.labels.get(SECRET_LABEL, ""), ()):
            self._unclaimed[path] = command.framework_id if isinstance(command, RemoveFramework) else None
            self.timers.arm(ctx, "passed-variables", SWEEP_US)

    @timer("passed-variables")
    def sweep(self, ctx: Context, _rest: str) -> None:
        """Delete the passed variables whose job has ended or never came. A failed write is repeated next time."""
        obsolete = []
        for path, ending_id in list(self._unclaimed.items()):
            record = self.store.records[path]
            claimants = self._claimants(record)
            # The removal of a large framework takes many turns.
            if any(claimant in self.cluster.frameworks and claimant != ending_id for claimant in claimants):
                del self._unclaimed[path]
            elif any(self._may_run_again(claimant, ctx.now_us) for claimant in claimants):
                continue
            elif claimants or ctx.now_us > record.since_us + UNCLAIMED_US:
                obsolete.append(path)

        for path in obsolete[:MAX_DELETIONS]:
            self.registry.propose(ctx, ("sweep", path), SetSecret(path, b""))
        if self._unclaimed:
            self.timers.arm(ctx, "passed-variables", SWEEP_US)

    def _may_run_again(self, framework_id: FrameworkId, now_us: int) -> bool:
        ended = self.cluster.removed.get(framework_id)
        if ended is None:  # it is being removed
            return KEPT_LABEL in self.cluster.frameworks[framework_id].info.labels
        return KEPT_LABEL in ended.info.labels and ended.outcome != "finished" and now_us < ended.since_us + KEPT_US

    @timer("file-variables")
    def sweep_lasting(self, ctx: Context, _rest: str) -> None:
        """Delete the lasting variables that no job can need. A failed write is repeated next time."""
        commands = (operation.command for operation in self.registry.pending.all())
        renewed = {command.path for command in commands if isinstance(command, SetSecret)}
        for path in islice(self._lasting.obsolete(ctx.now_us), MAX_DELETIONS):
            if path not in renewed:
                self.registry.propose(ctx, ("sweep", path), SetSecret(path, b""))
        if self._lasting:
            self.timers.arm(ctx, "file-variables", LASTING_SWEEP_US)

    def _claimants(self, record: SecretRecord) -> list[FrameworkId]:
        """Return the live and removed frameworks of the secret's owner that name it."""
        cluster = self.cluster
        ids = cluster.framework_index.with_variables(_claimed_name(record))
        frameworks = (cluster.frameworks.get(name) or cluster.removed[name] for name in ids)
        return [framework.framework_id for framework in frameworks if framework.info.principal == record.principal]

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
