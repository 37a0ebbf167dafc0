"""Deduplicates operators' instructions, which are retried until they are answered. Pure.

Without it, a retried rollback would be rolled back again, and a retried `apply` could undo a later `remove`.
"""

from __future__ import annotations

from ...protocol.ids import OperationId
from ...protocol.messages.scheduler import InstructionDone

MAX_INSTRUCTIONS = 1_000
MAX_ANSWERS_BYTES = 16 << 20
"""Limits on the remembered instructions, and on the data of their answers. The oldest are forgotten first."""


class RecentInstructions:
    """The latest instructions of this run, each with its answer once there is one."""

    def __init__(self) -> None:
        self.answers: dict[OperationId, InstructionDone | None] = {}
        self._size_bytes = 0

    def note(self, operation_id: OperationId, answer: InstructionDone | None = None) -> None:
        """Remember an instruction, or its answer. A refused instruction is forgotten, so it may be tried again."""
        self._forget(operation_id)
        if answer is None or answer.ok:
            self.answers[operation_id] = answer
            self._size_bytes += 0 if answer is None else len(answer.data)
        while len(self.answers) > MAX_INSTRUCTIONS or self._size_bytes > MAX_ANSWERS_BYTES:
            self._forget(next(iter(self.answers)))

    def _forget(self, operation_id: OperationId) -> None:
        answer = self.answers.pop(operation_id, None)
        if answer is not None:
            self._size_bytes -= len(answer.data)
