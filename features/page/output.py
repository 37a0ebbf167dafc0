"""Follows the standard output and error of one task for one page, by reading them from the task's agent."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from ...actors.actor import SECOND_US, Context
from ...protocol.ids import Address, OperationId
from ...protocol.messages.containers import FileData, ReadFile
from ...protocol.messages.watching import TaskRow
from ...protocol.task_state import TERMINAL
from .sight import Sight

READ_BYTES = 64 << 10
"""The size of a read, and so of the end of each file that a page gets first."""
MAX_LAG_BYTES = 4 * READ_BYTES
"""A reader that is further behind skips to the end."""
READ_US, TIMEOUT_US = SECOND_US // 2, 5 * SECOND_US


@dataclass(slots=True)
class _File:
    offset_bytes: int = -READ_BYTES
    asked: str = ""
    """The id of the read that is under way."""
    asked_us: int = 0
    is_last: bool = False
    """Whether the task had ended when that read was sent."""
    is_over: bool = False


class OutputReader:
    """Makes the data of `output` events: `file` with `text` (a character for each byte), `skipped_bytes` and `end`; or
    a `notice`, which replaces the previous one. `name` begins the ids of its reads."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._files: dict[str, _File] = {}
        self._container = ""
        self._agent = Address("")
        self._notice = ""

    def ask(self, ctx: Context, sight: Sight, task: TaskRow) -> dict[str, Any] | None:
        """Send the reads that are due. Returns a notice if there is a new one. The right is checked for each read."""
        if self._container != task.container_id:  # a framework may use a task's id again
            self._container, self._files = task.container_id, {"stdout": _File(), "stderr": _File()}
        self._agent = Address(sight.state.address_of(task))
        info = sight.state.frameworks[task.framework_id].row.info
        if not sight.state.access.may_read_sandboxes(sight.principal, replace(info, roles=(*info.roles, task.role))):
            return self._tell("Only the task's owner, its team and operators may read its output.")
        if not (task.container_id and self._agent):
            return self._tell("The task has no sandbox." if task.state in TERMINAL else "The task has not started yet.")
        is_late = False
        for path, file in self._files.items():
            if file.is_over or ctx.now_us - file.asked_us < (TIMEOUT_US if file.asked else READ_US):
                continue
            is_late |= bool(file.asked)
            file.asked, file.asked_us = f"{self._name}-{path}-{ctx.now_us}", ctx.now_us
            file.is_last = task.state in TERMINAL
            where = (task.container_id, task.framework_id, path, file.offset_bytes, READ_BYTES)
            ctx.send(self._agent, ReadFile(*where, OperationId(file.asked)))
        return self._tell("The task's agent does not answer; trying again.") if is_late else None

    def take(self, sender: Address, answer: FileData) -> dict[str, Any] | None:
        """Return the event for an agent's answer, or None if it has no news."""
        path = next((path for path, file in self._files.items() if file.asked == answer.operation_id), None)
        if path is None or sender != self._agent:
            return None
        file = self._files[path]
        file.asked = ""
        if answer.error:
            file.is_over = file.is_last
            return self._tell(f"The output cannot be read: {answer.error}")
        skipped_bytes = max(0, answer.offset_bytes - max(0, file.offset_bytes))
        file.offset_bytes = end_bytes = answer.offset_bytes + len(answer.data)
        is_truncated = end_bytes > answer.size_bytes
        data = answer.data
        if is_truncated or answer.size_bytes - end_bytes > MAX_LAG_BYTES:
            file.offset_bytes = max(0, answer.size_bytes - READ_BYTES)
        file.is_over = file.is_last and end_bytes == answer.size_bytes
        if not (data or file.is_over or self._notice):
            return None
        self._notice = ""
        if not is_truncated and file.offset_bytes > end_bytes:
            skipped_bytes, data = skipped_bytes + file.offset_bytes - answer.offset_bytes, b""
        return {"file": path, "text": data.decode("latin-1"), "skipped_bytes": skipped_bytes, "end": file.is_over}

    def _tell(self, notice: str) -> dict[str, Any] | None:
        is_new, self._notice = notice != self._notice, notice
        return {"notice": notice} if is_new else None
