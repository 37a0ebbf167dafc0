"""Pending registry operations, with their deadlines and the requests that wait for them.

Each subject (an agent, a framework, a role) has at most one operation at a time. Further requests about the subject
join that operation and are answered when it completes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence

import msgspec

from ...protocol.ids import Address, Node, OperationId, Principal, node_of
from ...protocol.messages.base import Message
from ...protocol.messages.registry import AppendAudit, Command
from ...protocol.messages.scheduler import Teardown
from ...protocol.ownership import LOCAL, TRUSTED

MAX_REQUESTS = 16
"""Limit on requests waiting for one operation. Beyond it the oldest is dropped, and its sender retries. Teardowns go
last, or a framework could keep displacing an operator's."""


class Request(msgspec.Struct, frozen=True):
    """A message that waits for an operation, and who sent it."""

    sender: Address
    principal: Principal
    message: Message


class Operation:
    """One pending registry write."""

    __slots__ = (
        "audit",
        "command",
        "deadline_us",
        "operation_id",
        "principal",
        "proposed_us",
        "request_id",
        "requests",
        "subject",
    )

    def __init__(self, subject: Hashable, operation_id: OperationId, command: Command, deadline_us: int) -> None:
        self.subject = subject
        self.operation_id = operation_id
        self.command = command
        self.deadline_us = deadline_us
        self.proposed_us = 0
        self.request_id = ""
        """As in Propose."""
        self.principal = LOCAL
        """As in Propose."""
        self.audit: AppendAudit | None = None
        """As in Propose."""
        self.requests: list[Request] = []


class Pending:
    """All pending operations, oldest first; at most `limit`."""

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
        count, half = len(self._by_id), max(1, self.limit // 2)
        own = (self._of_principal[name] for name in team or (principal,))
        if count >= self.limit or (count >= half and principal not in TRUSTED and sum(own) >= half):
            return None
        operation = Operation(subject, operation_id, command, now_us + self.deadline_us)
        operation.principal = principal
        self._of_principal[principal] += 1
        self._of_kind[type(command)] += 1
        self._by_id[operation_id] = operation
        self._by_subject[subject] = operation
        return operation

    def join(self, operation: Operation, request: Request) -> None:
        """Add a request to the operation, replacing an earlier one from the same sender."""
        kind = type(request.message)
        kept = [r for r in operation.requests if r.sender != request.sender or type(r.message) is not kind]
        operation.requests = [*kept, request]
        if len(operation.requests) > MAX_REQUESTS:
            operation.requests.remove(min(operation.requests, key=lambda one: isinstance(one.message, Teardown)))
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
        late = []
        for operation in self._by_id.values():
            if operation.deadline_us > now_us:
                break
            late.append(operation)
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
