"""The catch-up by which a master copies the needed workdirs that it lacks from other masters. A service can outlive
every master that its workdir was sent to.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from mesos_actor.features.results.workdirs import WORKDIRS
from mesos_actor.protocol.ids import Address, FrameworkId, OperationId
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.results import ArchiveAnswer, AskArchive, ReadWorkdir, ResultsSaved, SendWorkdir
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.validation.workdirs import WorkdirName

Ask = Callable[[AskArchive, Callable[[ArchiveAnswer | None], None]], None]


class CatchUp:
    """A master's copier of missing workdirs, which fetches one piece at a time from the other masters. If an answer is
    lost, the copying rests until the next collection begins it anew.
    """

    def __init__(self, ask_all_masters: Ask, ask_own_store: Ask) -> None:
        self._ask_all_masters = ask_all_masters
        self._ask_own_store = ask_own_store
        self._missing: list[WorkdirName] = []
        self._requests = 0

    def begin(self, missing: list[WorkdirName]) -> None:
        """Copy these workdirs, in place of those of an earlier call."""
        self._missing = missing
        self._read_next()

    def _read_next(self) -> None:
        if self._missing:
            self._read(self._missing.pop(), 0)

    @property
    def _awaited(self) -> OperationId:
        return OperationId(f"catch-up-{self._requests}")

    def _read(self, name: WorkdirName, offset_bytes: int) -> None:
        self._requests += 1
        request = ReadWorkdir(self._awaited, FrameworkId(""), str(name), offset_bytes)
        self._ask_all_masters(AskArchive(Address(""), LOCAL, WORKDIRS, request), partial(self._on_read, name))

    def _on_read(self, name: WorkdirName, result: ArchiveAnswer | None) -> None:
        if result is None or result.answer.operation_id != self._awaited:
            return
        piece = result.answer
        if not isinstance(piece, FileData) or piece.error:
            self._read_next()
            return

        request = SendWorkdir(self._awaited, "", str(name), piece.offset_bytes, (piece.data,))
        end_bytes = piece.offset_bytes + len(piece.data)
        self._ask_own_store(AskArchive(Address(""), LOCAL, WORKDIRS, request), partial(self._on_saved, name, end_bytes))

    def _on_saved(self, name: WorkdirName, end_bytes: int, result: ArchiveAnswer | None) -> None:
        if result is None or result.answer.operation_id != self._awaited:
            return
        is_saved = isinstance(result.answer, ResultsSaved) and not result.answer.refused
        if is_saved and end_bytes < name.size_bytes:
            self._read(name, end_bytes)
        else:
            self._read_next()
