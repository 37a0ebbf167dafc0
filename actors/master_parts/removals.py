"""Removal of frameworks, and cleanup after their connections.

Source: Mesos src/master/master.cpp `removeFramework`.
"""

from __future__ import annotations

from collections.abc import Hashable
from itertools import islice

from ...protocol.ids import Address, FrameworkId
from ...protocol.messages.agents import ShutdownFramework
from ...protocol.messages.bounds import MAX_OUTCOME_BYTES
from ...protocol.messages.registry import Committed, FrameworkRecord, ProposalRefused, RemoveFramework
from ...protocol.messages.scheduler import OperationResult, Refused, Subscribe, Teardown
from ...protocol.senders import Sender
from ...protocol.task_state import TERMINAL, Reason, TaskState
from ..actor import Context, handles
from ..composition import after_commit, after_refusal
from .offers import Offers
from .operators import Operators
from .portions import PortionedWork, Portions
from .proposals import Operation, Request
from .registry_client import RegistryClient, request_of
from .sessions import Sessions
from .tables.entries import FrameworkEntry
from .tables.term_tables import TermTables


def unknown_subject(request: Request, framework_id: FrameworkId) -> Hashable:
    """The subject of a write about a framework that this master does not know. It differs per principal, so that
    another principal's refusal is not sent to the framework's owner, whose subscription may be in flight."""
    return ("unknown-framework", framework_id, request.principal)


class FrameworkRemovals:
    """Removes frameworks, and cleans up after their connections."""

    def __init__(
        self,
        tables: TermTables,
        registry: RegistryClient,
        portions: PortionedWork,
        sessions: Sessions,
        offers: Offers,
        operators: Operators,
    ) -> None:
        self.term = tables.term
        self.cluster = tables.cluster
        self.journal = tables.journal
        self.allocator = tables.allocator
        self.backoff = tables.backoff
        self.backlog = tables.backlog
        self.timers = tables.timers
        self.replies = tables.replies
        self.registry = registry
        self.portions = portions
        self.sessions = sessions
        self.offers = offers
        self.operators = operators

    @handles(Teardown, sender=Sender.OWNER)
    def on_teardown(self, ctx: Context, sender: Address, message: Teardown) -> None:
        framework = self.cluster.frameworks.get(message.framework_id)
        itself = framework is not None and framework.connected and framework.address == sender
        owns = framework is not None and self.cluster.access.may(ctx.principal, "kill", framework.info)
        request = request_of(ctx, sender, message)
        if owns or framework is None:
            if framework is not None and not itself:
                ctx.log("torn_down_by_order", framework=message.framework_id, principal=ctx.principal)
            self.tear_down(ctx, request, message)
        else:
            text = f"Framework {message.framework_id} belongs to another principal than '{ctx.principal}'"
            self.replies.refuse(ctx, sender, message, "unauthorized", text)

    def tear_down(self, ctx: Context, request: Request, message: Teardown) -> None:
        """Propose the framework's removal on behalf of an authorized requester."""
        if self.portions.is_removed(message.framework_id):
            self.refuse_removed(ctx, request)
            return
        # The registry decides whether a framework is unknown; see Agents._register_absent.
        command = RemoveFramework(message.framework_id, ctx.now_us, message.outcome[:MAX_OUTCOME_BYTES])
        known = message.framework_id in self.cluster.frameworks
        subject = ("framework", message.framework_id) if known else unknown_subject(request, message.framework_id)
        self.registry.propose(ctx, subject, command, request)

    @after_commit(RemoveFramework)
    def framework_removed(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        record = next(r for r in committed.records if isinstance(r, FrameworkRecord))
        framework = self.cluster.frameworks.get(record.framework_id)
        askers = {request.sender for request in operation.requests}
        if framework is not None and framework.connected and framework.address not in askers:
            refused = Refused("removed", "Framework has been removed", fatal=True)
            ctx.send(framework.address, refused)
        self.portions.do(ctx, ("remove", record.framework_id), self._end(ctx, operation, framework, record))

    def _end(
        self, ctx: Context, operation: Operation, framework: FrameworkEntry | None, record: FrameworkRecord
    ) -> Portions[None]:
        """Forget a removed framework, then confirm the removal requests and refuse the others."""
        if framework is not None:
            ctx = yield from self._remove(ctx, framework, record)
        for request in operation.requests:
            if not isinstance(request.message, Teardown):
                self.refuse_removed(ctx, request)
        self.registry.answer_done(ctx, operation)

    @after_refusal(RemoveFramework)
    def framework_not_removed(self, ctx: Context, operation: Operation, refused: ProposalRefused) -> bool:
        """Remove a framework from the tables if the registry does not know it."""
        assert isinstance(operation.command, RemoveFramework)
        framework = self.cluster.frameworks.get(operation.command.framework_id)
        if refused.reason == "unknown-framework" and framework is not None:
            record = FrameworkRecord(framework.framework_id, framework.info, removed=True, since_us=ctx.now_us)
            self.portions.do(ctx, ("remove", framework.framework_id), self._remove(ctx, framework, record))
        return self.told_unknown(ctx, operation, refused)

    def told_unknown(self, ctx: Context, operation: Operation, refused: ProposalRefused) -> bool:
        """Whether the refusal says that the framework is removed, unknown or not theirs; if so, notify requesters."""
        if refused.reason == "unauthorized":
            for request in operation.requests:
                fatal = isinstance(request.message, Subscribe)
                self.replies.refuse(ctx, request.sender, request.message, refused.reason, refused.text, fatal)
            return True
        if refused.reason not in ("removed", "unknown-framework"):
            return False
        for request in operation.requests:
            unknown = f"{refused.text} here: removed long ago, or of another cluster"
            self.refuse_removed(ctx, request, unknown if refused.reason == "unknown-framework" else refused.text)
        return True

    def _remove(self, ctx: Context, framework: FrameworkEntry, record: FrameworkRecord) -> Portions[Context]:
        """Shut the framework down on its agents. Mark its tasks KILLED and free its resources without waiting."""
        framework_id, size = framework.framework_id, self.portions.portion_of(ctx)
        self.offers.rescind_silently(ctx, framework)
        self.cluster.disconnect_framework(framework)
        self.allocator.set_framework_active(framework_id, False)
        self.timers.cancel(ctx, f"failover:{framework_id}")
        self.end_connection(ctx, framework)
        for agent in self.cluster.agents_of(framework):
            if agent.connected:
                ctx.send(agent.address, ShutdownFramework(self.term.number, framework_id))
        while framework.tasks:
            for task in list(islice(framework.tasks.values(), size)):
                if task.state not in TERMINAL:
                    reason = Reason.FRAMEWORK_REMOVED
                    self.cluster.change(task, TaskState.KILLED, ctx.now_us, reason, "Framework has been removed")
                self.cluster.forget_task(task)
            if framework.tasks:
                self.cluster.flush()
                ctx = yield
        for agent in self.cluster.agents_of(framework):
            for executor_id in list(agent.executors.get(framework_id, ())):
                self.cluster.forget_executor(agent, framework_id, executor_id)
        self.cluster.forget_framework(framework, record)
        self.offers.want_allocation(ctx)
        self.journal.add(ctx, "framework-removed", record.outcome or "torn down", framework_id=framework_id)
        ctx.log("framework_removed", framework=framework_id, outcome=record.outcome)
        return ctx

    def refuse_removed(self, ctx: Context, request: Request, text: str = "Framework has been removed") -> None:
        """Refuse a request because the framework was removed."""
        self.replies.refuse(ctx, request.sender, request.message, "removed", text, fatal=True)

    def end_connection(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Clean up after a framework's connection: it can no longer receive messages or reply."""
        self.sessions.postponed.forget(framework.framework_id)
        self.backoff.left(framework.framework_id, framework.info.principal)
        self.backlog.forget(framework.framework_id)
        text = f"Framework {framework.framework_id} went away before it answered"
        for operation_id, asker in self.operators.instructions.pop(framework.framework_id, {}).items():
            ctx.send(asker, OperationResult(operation_id, False, "unavailable", text))
