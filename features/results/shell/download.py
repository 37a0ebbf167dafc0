"""An agent's port `workdirs`: the fetcher's threads download archives from the masters through it."""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import Mapping
from io import BufferedReader
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import IO

from ....actors.file_cursor import PIECE_BYTES
from ....isolation.pipeline.fetch import reopened, verify
from ....isolation.pipeline.helper_process import FetchError
from ....protocol.backoff import Backoff
from ....protocol.ids import Address, FrameworkId, OperationId, Principal, local
from ....protocol.messages.base import Message
from ....protocol.messages.containers import ReadWorkdir, WorkdirPiece
from ....protocol.messages.values.commands import WORKDIR_SCHEME, Uri
from ....protocol.ports import Outlet
from ....protocol.senders import Sender, may_send
from ....protocol.validation.workdirs import WorkdirName

ACCEPTS: Mapping[type[Message], Sender] = {WorkdirPiece: Sender.PORT}
AGENT = local("agent")
PIECES_IN_FLIGHT = 4
FIRST_RESEND_S = 1.0
MAX_RESEND_S = 8.0
STALL_S = 600
"""A download outlasts a change of leader, and any outage that its host outlasts."""
_POLL_S = 0.1


class WorkdirsPort:
    """`download` is the agent's `Sources.download_workdir`."""

    def __init__(self) -> None:
        #: Each open request -> where its thread waits for the answer.
        self._inboxes: dict[OperationId, SimpleQueue[WorkdirPiece]] = {}
        self._is_closed = False

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._loop = asyncio.get_running_loop()

    def close(self) -> None:
        self._is_closed = True

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not (may_send(ACCEPTS, principal, message) and isinstance(message, WorkdirPiece)):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
            return

        inbox = self._inboxes.pop(message.operation_id, None)
        if inbox is not None:
            inbox.put(message)

    def download(
        self, uri: Uri, framework_id: FrameworkId, directory: Path, cancelled: threading.Event
    ) -> BufferedReader:
        """Return the verified archive, as a file without a name in `directory`. Blocks. Raises FetchError, OSError."""
        import tempfile  # most agents never download

        name = WorkdirName.parse(uri.path.removeprefix(WORKDIR_SCHEME))
        if name is None:
            raise FetchError("the folder was never sent; submit the job with the command mesos-actor")

        token = os.urandom(8).hex()
        offsets = range(0, name.size_bytes, PIECE_BYTES)
        requests = [
            ReadWorkdir(OperationId(f"{token}-{offset}"), framework_id, str(name), offset) for offset in offsets
        ]
        with tempfile.TemporaryFile(dir=directory) as file:
            try:
                for first in range(0, len(requests), PIECES_IN_FLIGHT):
                    self._copy(requests[first : first + PIECES_IN_FLIGHT], file, cancelled)
            finally:
                for request in requests:
                    self._inboxes.pop(request.operation_id, None)

            file.flush()
            with reopened(file.fileno()) as content:
                verify(content, name.sha256)
            return reopened(file.fileno())

    def _copy(self, requests: list[ReadWorkdir], file: IO[bytes], cancelled: threading.Event) -> None:
        unanswered = {request.operation_id: request for request in requests}
        inbox: SimpleQueue[WorkdirPiece] = SimpleQueue()
        self._inboxes.update(dict.fromkeys(unanswered, inbox))
        pauses_s = Backoff(FIRST_RESEND_S, MAX_RESEND_S)
        resend_s = time.monotonic()
        deadline_s = resend_s + STALL_S

        while unanswered:
            if cancelled.is_set() or self._is_closed:
                raise FetchError("cancelled")
            if time.monotonic() >= deadline_s:
                raise FetchError(f"the masters have not answered for {STALL_S} s; see: mesos-actor status")
            if time.monotonic() >= resend_s:
                resend_s = time.monotonic() + pauses_s.next()
                for request in unanswered.values():
                    self._loop.call_soon_threadsafe(self._send, request)

            try:
                piece = inbox.get(timeout=_POLL_S)
            except Empty:
                continue
            if piece.error:
                raise FetchError(piece.error)
            file.seek(unanswered.pop(piece.operation_id).offset_bytes)
            file.write(piece.data)

    def _send(self, request: ReadWorkdir) -> None:
        if not self._is_closed:
            self._outlet.send(AGENT, request)
