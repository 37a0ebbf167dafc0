"""The master's audit log writer, which records a line for every request that the leader receives.

The line is proposed to the registry before the request's handler runs, and again with the answer. A request that
changes the registry also carries its line in the same log entry. The answer is found
among the leader's outgoing messages by its operation id, so handlers need no code for the audit.
"""

import hashlib
from collections import Counter, deque
from itertools import islice

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import after_commit, after_refusal, recovers, timer
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.actors.master_parts.state.registry_client import Operation, PendingRequest, RegistryClient
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.access import NOTHING
from mesos_actor.protocol.audit import CONTAINER_ENTRY_VERBS, OK, shortened
from mesos_actor.protocol.ids import Address, Node, OperationId
from mesos_actor.protocol.job_keys import owner_of
from mesos_actor.protocol.messages.access import AuditLine, ContainersEntered, OrderServed
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.registry import AppendAudit, AuditRecord, Committed, ProposalRefused
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused, Subscribed
from mesos_actor.protocol.ownership import LOCAL, TRUSTED
from mesos_actor.protocol.senders import Sender

MAX_OPEN = 10_000
"""The most audited requests whose answer is awaited. The oldest is given up, and its line keeps no answer."""
ANSWER_WAIT_US = 120 * SECOND_US
"""How long the auditor waits for the answer to a request, before the audit line stays without one."""
MAX_BATCH = 200
"""The most audit lines in one registry write. This many of the largest lines fit in a log entry."""
MAX_OPERATOR_WRITES = 16
"""The most audit writes in flight for an authorized operator. Other principals have one, so a flood is written in
batches.
"""
RETRY_US = 10 * SECOND_US
"""The delay before a refused write of audit lines is retried: for example, the disk is full."""
MAX_HELD = 100
"""The most requests that wait for a leader to audit them; the oldest is dropped."""


class Auditor(TermPart):
    """The leader's part that creates audit lines and replicates them. No request waits for its line."""

    def __init__(self, tables: TermTables, registry: RegistryClient) -> None:
        super().__init__(tables)
        self.log = tables.cluster.audit
        self._access = tables.cluster.access
        self.registry = registry
        self._term = tables.term.number
        self._is_replicated = tables.settings.event_write_delay_ms > 0
        self.open: dict[tuple[Address, OperationId], tuple[bytes, AuditLine]] = {}
        """(sender, operation) -> the digest of an unanswered request's text, and its line; oldest first."""
        self._writes: Counter[str] = Counter()
        self._count = 0

    def audit_of(self, request: PendingRequest) -> AppendAudit | None:
        known = self.open.get((request.sender, getattr(request.message, "operation_id", OperationId(""))))
        return AppendAudit(known[1].principal, (known[1],)) if known is not None and self._is_replicated else None

    def use_settings(self, _ctx: Context, settings: MasterSettings) -> None:
        self._is_replicated = settings.event_write_delay_ms > 0

    def begin(self, ctx: Context, sender: Address, request: Message, text: str, source: str, urgent: bool) -> None:
        """Add the line of a request, unless it is the retry of an unanswered one. `urgent`: propose the line even while
        an earlier write is in flight, so that a request that does not change the registry is soon on record."""
        key = (sender, getattr(request, "operation_id", OperationId("")))
        # Executors are countless, so they share one name.
        principal = "executor" if ctx.principal.startswith("executor:") else owner_of(ctx.principal)
        known = self.open.get(key)
        digest = hashlib.blake2b(text.encode(errors="backslashreplace")).digest()
        if known is not None and known[0] == digest:
            return
        self._count += 1
        line = AuditLine((self._term, self._count), ctx.now_us, principal, shortened(source), shortened(text))
        self.open.pop(key, None)
        self.open[key] = (digest, line)
        if len(self.open) > MAX_OPEN:
            del self.open[next(iter(self.open))]
        self.timers.arm(ctx, "audit-answers", ANSWER_WAIT_US)
        self.log.put(line)
        self._write(ctx, principal, line if urgent else None)

    def record(self, ctx: Context, request: OrderServed) -> None:
        """Add the line of a request that a master's port has answered."""
        self._count += 1
        texts = shortened(request.source), shortened(request.order), shortened(request.answer)
        self._complete(ctx, AuditLine((self._term, self._count), ctx.now_us, request.principal, *texts))

    @handles(ContainersEntered, sender=Sender.AGENT)
    def on_entered(self, ctx: Context, agent: AgentEntry, message: ContainersEntered) -> None:
        """Add the audit lines that an agent reports. It can write no other kind, so a stolen agent key cannot forge or
        evict requests.
        """
        for request in message.requests:
            if request.order.startswith(CONTAINER_ENTRY_VERBS) and (
                request.principal in TRUSTED or self._is_named(request.principal)
            ):
                verb, _, rest = request.order.partition(" ")
                self.record(ctx, replace(request, order=f"{verb} host={agent.info.hostname} {rest}"))

    def _is_named(self, principal: str) -> bool:
        return self._access.grant(principal) != NOTHING

    def _complete(self, ctx: Context, line: AuditLine) -> None:
        ctx.log("order", principal=line.principal, source=line.source, order=line.order, answer=line.answer)
        self.log.put(line)
        self._write(ctx, line.principal)

    def find_answers(self, ctx: Context) -> None:
        """Complete the lines of the requests that the current handler has answered."""
        for to, message in ctx.sent():
            if isinstance(message, OperationResult | Refused | Subscribed) and (
                known := self.open.pop((to, message.operation_id), None)
            ):
                self._complete(ctx, _answered(known[1], message))
        if not self.open:
            self.timers.cancel(ctx, "audit-answers")

    @timer("audit-answers")
    def give_up(self, ctx: Context, _rest: str) -> None:
        """Stop looking for answers that are overdue."""
        self.open = {
            key: pending for key, pending in self.open.items() if ctx.now_us - pending[1].time_us < ANSWER_WAIT_US
        }
        if self.open:
            self.timers.arm(ctx, "audit-answers", ANSWER_WAIT_US)

    def _write(self, ctx: Context, principal: str, urgent: AuditLine | None = None) -> None:
        lines = (urgent,) if urgent else tuple(islice(self.log.unwritten.get(principal, {}).values(), MAX_BATCH))
        if not (lines and self._is_replicated) or self._writes[principal] >= (MAX_OPERATOR_WRITES if urgent else 1):
            return
        if self.timers.is_armed("audit"):
            return
        if self.registry.propose(ctx, ("audit", self.registry.proposals), AppendAudit(principal, lines)):
            self._writes[principal] += 1
        else:
            self.timers.arm(ctx, "audit", SECOND_US)

    @timer("audit")
    def write_again(self, ctx: Context, _rest: str) -> None:
        for principal in self.log.unwritten:
            self._write(ctx, principal)

    @after_commit(AppendAudit)
    def written(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        command = self._ended(operation)
        for record in committed.records:
            assert isinstance(record, AuditRecord)
            self.recovered(ctx, record)
        self.log.written(command.principal, command.lines)
        self._write(ctx, command.principal)

    @after_refusal(AppendAudit)
    def refused(self, ctx: Context, operation: Operation, refused: ProposalRefused) -> bool:
        self._ended(operation)
        if refused.reason not in ("not-leading", "stale-term"):
            self.timers.arm(ctx, "audit", RETRY_US)
        return True

    def _ended(self, operation: Operation) -> AppendAudit:
        assert isinstance(operation.command, AppendAudit)
        principal = operation.command.principal
        self._writes[principal] -= 1
        if not self._writes[principal]:
            del self._writes[principal]
        return operation.command

    @recovers(AuditRecord)
    def recovered(self, _ctx: Context, record: AuditRecord) -> None:
        self.log.store(record.principal, record.lines)


def _answered(line: AuditLine, answer: OperationResult | Refused | Subscribed) -> AuditLine:
    """Return the line with its answer; that of a submission also gets the new framework's id."""
    if isinstance(answer, Subscribed):
        return replace(line, order=shortened(f"{line.order} framework_id={answer.framework_id}"), answer=OK)
    if isinstance(answer, Refused) or not answer.ok:
        return replace(line, answer=shortened(f"{answer.reason}: {answer.text}"))
    job = f" framework_id={answer.data.decode()}" if line.order.startswith("SubmitJob ") else ""
    return replace(line, order=shortened(line.order + job), answer=OK)


class AuditRelay:
    """A relay in every master that takes requests to the leader's audit log. It outlives terms, because a transfer of
    leadership is answered between two.
    """

    def __init__(self) -> None:
        self._held: deque[OrderServed] = deque(maxlen=MAX_HELD)

    def route(self, ctx: Context, request: OrderServed, auditor: Auditor | None, leader: Address) -> None:
        """Record, forward or hold `request`. One from another master waits for the next leader, so it cannot circle."""
        is_own = ctx.principal == LOCAL
        if is_own:
            request = replace(request, source=ctx.origin_of(Node(request.source)) or request.source)
        self._held.append(request)
        self.flush(ctx, auditor, leader if is_own else Address(""))

    def flush(self, ctx: Context, auditor: Auditor | None, leader: Address) -> None:
        """Give the held requests to `auditor` if this master leads, or else to `leader` if that is known."""
        while self._held and (auditor is not None or leader):
            if auditor is not None:
                auditor.record(ctx, self._held.popleft())
            else:
                ctx.send(leader, self._held.popleft())
