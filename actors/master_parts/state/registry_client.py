"""Sends proposals to the registry, and dispatches their commits and refusals.

A part proposes a command, and the registry commits or refuses it. Then the method marked for that command is called, in
whichever part defines it (`after_commit` and `after_refusal` in composition.py).
"""

from collections import Counter, deque
from collections.abc import Callable, Hashable, Sequence
from itertools import takewhile

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import after_commit, timer
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.metrics.series import Histogram
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.ids import Address, AgentId, FrameworkId, Node, OperationId, Principal, local, node_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.registry import (
    AgentRecord,
    AppendAudit,
    CollectRecords,
    Command,
    Committed,
    FrameworkRecord,
    HttpSecretRecord,
    InvitationRecord,
    KeyRecord,
    ProposalRefused,
    Propose,
    RemoveFramework,
    read_key,
)
from mesos_actor.protocol.messages.scheduler import OperationResult, Subscribe, Teardown
from mesos_actor.protocol.ownership import LOCAL, TRUSTED
from mesos_actor.protocol.senders import Sender

MAX_REQUESTS = 16
"""Limit on requests waiting for one operation. Beyond it the oldest is dropped, and its sender retries. Teardowns go
last, or a framework could keep displacing an operator's."""
REGISTRY = local("registry")
"""The address of the registry actor in this process."""
COLLECT_INTERVAL_US = 3_600 * SECOND_US
"""How often old records are forgotten (Mesos: --registry_gc_interval, 15 min)."""
PROPOSAL_DEADLINE_US = 20 * SECOND_US
"""Timeout of a registry write, after which its outcome is `unknown` (Mesos: --registry_store_timeout, 20 s)."""
MAX_SAMPLES = 1_000
"""The number of recent durations from which a metric's quantiles are computed, as in Mesos."""
DEPOSED = "This master no longer leads: whether that was written is not known; ask the leader under the same id"


# Pending registry operations, with their deadlines and the requests that wait for them.
#
# Each subject (an agent, a framework, a role) has at most one operation at a time. Further requests about the subject
# join that operation and are answered when it completes.


class PendingRequest(msgspec.Struct, frozen=True):
    """A request that waits for a registry write, with its sender."""

    sender: Address
    principal: Principal
    message: Message

    def replaces(self, earlier: PendingRequest) -> bool:
        """Whether `earlier` needs no answer of its own. A gateway sends the requests of many, each with its own id."""
        if self.sender != earlier.sender or type(self.message) is not type(earlier.message):
            return False
        is_copy = getattr(self.message, "operation_id", "") == getattr(earlier.message, "operation_id", "")
        return is_copy or isinstance(self.message, Subscribe)


class Operation(msgspec.Struct, eq=False):
    """One pending registry write."""

    subject: Hashable
    operation_id: OperationId
    command: Command
    deadline_us: int
    proposed_us: int = 0
    request_id: str = ""
    """The `request_id` that is sent in this write's Propose message."""
    principal: Principal = LOCAL
    """The `principal` that is sent in this write's Propose message."""
    audit: AppendAudit | None = None
    """The audit line that is sent in this write's Propose message."""
    requests: list[PendingRequest] = []


class Pending:
    """The table of pending registry writes, oldest first; at most `limit`."""

    def __init__(self, limit: int, deadline_us: int) -> None:
        self.limit = limit
        self.deadline_us = deadline_us
        self._by_id: dict[OperationId, Operation] = {}
        self._by_subject: dict[Hashable, Operation] = {}
        self._of_principal: Counter[Principal] = Counter()
        self._of_kind: Counter[type] = Counter()
        #: node -> the operations that its requests wait for
        self._by_node: dict[Node, dict[Operation, None]] = {}

    def __len__(self) -> int:
        return len(self._by_id)

    def about(self, subject: Hashable) -> Operation | None:
        """The pending operation for `subject`, if any."""
        return self._by_subject.get(subject)

    def count(self, *kinds: type) -> int:
        """How many pending operations have a command of one of these classes."""
        return sum(self._of_kind[kind] for kind in kinds)

    def open(
        self,
        subject: Hashable,
        operation_id: OperationId,
        command: Command,
        now_us: int,
        principal: Principal = LOCAL,
        team: Sequence[Principal] = (),
    ) -> Operation | None:
        """Create an operation for a subject that has none. Returns None if the table is full; one client, or the
        principals of its `team` together, may use at most half of it."""
        assert subject not in self._by_subject
        count = len(self._by_id)
        half = max(1, self.limit // 2)
        own = (self._of_principal[name] for name in team or (principal,))
        if count >= self.limit or (count >= half and principal not in TRUSTED and sum(own) >= half):
            return None
        operation = Operation(subject, operation_id, command, now_us + self.deadline_us, principal=principal)
        self._of_principal[principal] += 1
        self._of_kind[type(command)] += 1
        self._by_id[operation_id] = operation
        self._by_subject[subject] = operation
        return operation

    def join(self, operation: Operation, request: PendingRequest) -> None:
        """Add a request to the operation, in place of an earlier copy."""
        kept = [earlier for earlier in operation.requests if not request.replaces(earlier)]
        operation.requests = [*kept, request]
        if len(operation.requests) > MAX_REQUESTS:
            operation.requests.remove(
                min(operation.requests, key=lambda request: isinstance(request.message, Teardown))
            )
        self._by_node.setdefault(node_of(request.sender), {})[operation] = None

    def all(self) -> list[Operation]:
        """Oldest first."""
        return list(self._by_id.values())

    def dismiss(self, operation: Operation) -> None:
        """Drop all requests that wait for the operation."""
        for request in operation.requests:
            self._leave(node_of(request.sender), operation)
        operation.requests = []

    def close(self, operation_id: OperationId) -> Operation | None:
        """Remove and return an answered operation; None if the id is unknown."""
        operation = self._by_id.pop(operation_id, None)
        if operation is not None:
            del self._by_subject[operation.subject]
            self._of_kind[type(operation.command)] -= 1
            self._of_principal[operation.principal] -= 1
            if not self._of_principal[operation.principal]:
                del self._of_principal[operation.principal]
            for request in operation.requests:
                self._leave(node_of(request.sender), operation)
        return operation

    def _leave(self, node: Node, operation: Operation) -> None:
        waiting = self._by_node.get(node)
        if waiting is not None:
            waiting.pop(operation, None)
            if not waiting:
                del self._by_node[node]

    def overdue(self, now_us: int) -> list[Operation]:
        """Return the operations past their deadline, oldest first. Each gets a new deadline and keeps its id."""
        late = list(takewhile(lambda operation: operation.deadline_us <= now_us, self._by_id.values()))
        for operation in late:
            operation.deadline_us = now_us + self.deadline_us
            self._by_id[operation.operation_id] = self._by_id.pop(operation.operation_id)
        return late

    def next_deadline_us(self) -> int | None:
        """The earliest deadline; None if no operation is pending."""
        return next((operation.deadline_us for operation in self._by_id.values()), None)

    def forget_node(self, node: Node) -> None:
        """Drop the requests from the disconnected process `node`. Their operations continue."""
        for operation in self._by_node.pop(node, {}):
            operation.requests = [r for r in operation.requests if node_of(r.sender) != node]


class RegistryClient(TermPart):
    """The leader's client of the registry, which proposes writes and tracks the requests that wait for each."""

    def __init__(
        self,
        tables: TermTables,
        deposed: Callable[[Context, ProposalRefused], None],
        audit_of: Callable[[PendingRequest], AppendAudit | None],
    ) -> None:
        super().__init__(tables)
        self.pending = Pending(tables.settings.max_pending_operations, PROPOSAL_DEADLINE_US)
        self.commit_times_ms: deque[float] = deque(maxlen=MAX_SAMPLES)
        self.commit_durations = Histogram()
        self.size_bytes = 0
        """The registry's size at this term's latest commit; 0 before the first."""
        self.proposals = 0
        """The number of proposals so far, used in their ids."""
        self._audit_of = audit_of
        """Returns the audit line of a request that a client has sent."""
        self._deposed = deposed

    def use_settings(self, _ctx: Context, settings: MasterSettings) -> None:
        self.pending.limit = settings.max_pending_operations

    def propose(
        self,
        ctx: Context,
        subject: Hashable,
        command: Command,
        request: PendingRequest | None = None,
        request_id: str = "",
    ) -> bool:
        """Propose `command` on behalf of the sender of `request`. If `subject` already has a pending operation,
        `request` joins that instead. Returns False if the table is full: the requester gets a refusal, and callers
        without a request retry later."""
        operation = self.pending.about(subject)
        if operation is None:
            self.proposals += 1
            operation_id = OperationId(f"{self.term.master_id}-P{self.proposals}")
            principal = LOCAL if request is None else request.principal
            team = self.cluster.access.teammates(principal)
            operation = self.pending.open(subject, operation_id, command, ctx.now_us, principal, team)
            if operation is None:
                if request is not None:
                    text = f"{len(self.pending)} operations wait for the registry, which is the limit; ask again"
                    self.replies.refuse(ctx, request.sender, request.message, "full", text)
                return False
            operation.request_id = request_id
            operation.proposed_us = ctx.now_us
            operation.audit = None if request is None else self._audit_of(request)
            self._send_proposal(ctx, operation)
            self.timers.arm(ctx, "proposals", self.pending.deadline_us)
        if request is not None:
            self.pending.join(operation, request)
        return True

    def removal_of(self, ctx: Context, framework_id: FrameworkId, outcome: str) -> RemoveFramework:
        """Return the command that ends a framework now."""
        return RemoveFramework(framework_id, ctx.now_us, outcome, awaits_history=self.process.keeps_history)

    def _send_proposal(self, ctx: Context, operation: Operation) -> None:
        message = Propose(
            operation.operation_id,
            self.term.number,
            operation.command,
            operation.request_id,
            operation.principal,
            operation.audit,
        )
        ctx.send(REGISTRY, message)

    @handles(Committed, sender=Sender.PORT)
    def on_committed(self, ctx: Context, _sender: Address, message: Committed) -> None:
        self.size_bytes = message.registry_bytes
        for key in message.removed:
            record_class, name = read_key(key)
            if record_class is AgentRecord:
                self.cluster.inactive_agents.pop(AgentId(name), None)
                self.cluster.changes.note(("agent", name))
            elif record_class is FrameworkRecord and FrameworkId(name) in self.cluster.removed:
                del self.cluster.removed[FrameworkId(name)]
                self.cluster.framework_index.drop(FrameworkId(name))
            elif record_class in (KeyRecord, InvitationRecord, HttpSecretRecord):
                self.cluster.keys.drop(name)
        operation = self.pending.close(message.operation_id)
        if operation is not None:
            self.commit_times_ms.append((ctx.now_us - operation.proposed_us) / 1_000)
            self.commit_durations.add((ctx.now_us - operation.proposed_us) / SECOND_US)
            self.composition.emit("committed", ctx, operation.command, message.records)
            self.composition.commits[type(operation.command)](ctx, operation, message)

    @handles(ProposalRefused, sender=Sender.PORT)
    def on_proposal_refused(self, ctx: Context, _sender: Address, message: ProposalRefused) -> None:
        """Forward to the requesters any refusal that the command's own part does not handle. Refusals from an earlier
        term are ignored: no request waits for them, and they do not apply to this term."""
        operation = self.pending.close(message.operation_id)
        if operation is None:
            return
        if message.reason in ("not-leading", "stale-term"):
            self._deposed(ctx, message)
        ctx.warn("proposal_refused", command=type(operation.command).__name__, reason=message.reason, text=message.text)
        step = self.composition.refusals.get(type(operation.command))
        if step is None or not step(ctx, operation, message):
            self.answer_refused(ctx, operation, message.reason, message.text)

    def give_up(self, ctx: Context) -> None:
        """Leadership is lost: notify all requesters that the outcome is unknown."""
        for operation in self.pending.all():
            self.answer_refused(ctx, operation, "deposed", DEPOSED)

    def answer_refused(self, ctx: Context, operation: Operation, reason: str, text: str) -> None:
        """Send the refusal to all requesters of the operation."""
        reason = {"storage": "unavailable", "stale-term": "not-leading"}.get(reason, reason)
        for request in operation.requests:
            self.replies.refuse(ctx, request.sender, request.message, reason, text)

    def answer_done(self, ctx: Context, operation: Operation, data: bytes = b"") -> None:
        """Confirm the operation to all requesters that gave it an id."""
        for request in operation.requests:
            operation_id = getattr(request.message, "operation_id", OperationId(""))
            if operation_id:
                ctx.send(request.sender, OperationResult(operation_id, ok=True, data=data))

    @timer("proposals")
    def on_unknown(self, ctx: Context, _rest: str) -> None:
        """After a timeout, notify the requesters that the outcome is unknown, and propose again. The retry has the same
        id, so it is idempotent."""
        for operation in self.pending.overdue(ctx.now_us):
            text = f"The registry did not answer within {PROPOSAL_DEADLINE_US // 1_000} ms: the outcome is unknown"
            self.answer_refused(ctx, operation, "unavailable", text)
            self.pending.dismiss(operation)
            self._send_proposal(ctx, operation)
            ctx.warn("proposal_unknown", command=type(operation.command).__name__)
        deadline_us = self.pending.next_deadline_us()
        if deadline_us is not None:
            self.timers.arm(ctx, "proposals", max(0, deadline_us - ctx.now_us))

    @timer("collect")
    def collect(self, ctx: Context, _rest: str) -> None:
        before_us = ctx.now_us - self.settings.registry_max_age_ms * 1_000
        self.propose(ctx, "collect", CollectRecords(before_us))
        self.cluster.forget_unused_usages()
        self.timers.arm(ctx, "collect", self.settings.chore_interval_us(COLLECT_INTERVAL_US))

    @after_commit(CollectRecords)
    def collected(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        if committed.removed:
            ctx.log("records_collected", count=len(committed.removed))


def request_of(ctx: Context, sender: Address, message: Message) -> PendingRequest:
    """Wrap a message as a request that can wait for an operation."""
    return PendingRequest(sender, Principal(ctx.principal), message)
