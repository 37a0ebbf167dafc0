"""An agent's port `workdirs`: the fetcher's threads download archives from the masters through it."""

import asyncio
import os
import threading
import time
from collections.abc import Mapping
from io import BufferedReader
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import IO
lazy import tempfile

from msgspec.structs import replace

from mesos_actor.isolation.pipeline.fetch import reopened, verify
from mesos_actor.isolation.pipeline.fetch_context import current_context
from mesos_actor.isolation.pipeline.helper_process import FetchError
from mesos_actor.protocol.fetching import SILENT_S, Progress
from mesos_actor.protocol.flow import PIECE_BYTES, STORE_WINDOW_BYTES, Download, Flow
from mesos_actor.protocol.ids import Address, FrameworkId, OperationId, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.results import ReadWorkdir, WorkdirPiece
from mesos_actor.protocol.messages.values.commands import WORKDIR_SCHEME, Uri
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.protocol.validation.workdirs import WorkdirName

ACCEPTS: Mapping[type[Message], Sender] = {WorkdirPiece: Sender.PORT}
"""The messages that the port accepts, and who may send each."""
AGENT = local("agent")
"""The address of the agent actor in this process."""
_NO_ANSWER = "the masters do not answer (see: mesos-actor status)"
_POLL_S = 0.1


class WorkdirsPort:
    """The agent's port that downloads workdir archives from the masters. `download` is the agent's
    `Sources.download_workdir`.
    """

    def __init__(self) -> None:
        #: The token of each download -> where its thread waits for answers. A request's id is `TOKEN-OFFSET`.
        self._inboxes: dict[str, SimpleQueue[WorkdirPiece]] = {}
        #: Shared by the threads of all downloads, under the lock.
        self._flow = Flow.between_hosts(STORE_WINDOW_BYTES)
        self._lock = threading.Lock()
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

        inbox = self._inboxes.get(message.operation_id.partition("-")[0])
        if inbox is not None:
            inbox.put(message)

    def download(
        self, uri: Uri, framework_id: FrameworkId, directory: Path, cancelled: threading.Event
    ) -> BufferedReader:
        """Return the verified archive, as a file without a name in `directory`. Blocks. Raises FetchError, OSError."""
        name = WorkdirName.parse(uri.path.removeprefix(WORKDIR_SCHEME))
        if name is None:
            raise FetchError("the folder was never sent; submit the job with the command mesos-actor")

        token = os.urandom(8).hex()
        template = ReadWorkdir(OperationId(token), framework_id, str(name), 0)
        download = Download(self._flow, 0, name.size_bytes, PIECE_BYTES)
        with tempfile.TemporaryFile(dir=directory) as file:
            self._inboxes[token] = SimpleQueue()
            try:
                with current_context().fetching("downloading the workdir") as progress:
                    progress.total_bytes = name.size_bytes
                    self._copy(template, download, file, cancelled, progress)
            finally:
                del self._inboxes[token]
                with self._lock:
                    download.close()

            file.flush()
            with reopened(file.fileno()) as content:
                verify(content, name.sha256)
            return reopened(file.fileno())

    def _copy(
        self, template: ReadWorkdir, download: Download, file: IO[bytes], cancelled: threading.Event, progress: Progress
    ) -> None:
        token = template.operation_id
        heard_s = time.monotonic()
        while not download.is_complete:
            if cancelled.is_set() or self._is_closed:
                raise FetchError("cancelled")
            if time.monotonic() >= heard_s + SILENT_S and (failure := progress.record_error(_NO_ANSWER)):
                raise FetchError(failure)
            with self._lock:
                offsets = [piece.start for piece in download.next_requests(time.monotonic())]
            for offset in offsets:
                request = replace(template, operation_id=OperationId(f"{token}-{offset}"), offset_bytes=offset)
                self._loop.call_soon_threadsafe(self._send, request)

            try:
                answer = self._inboxes[token].get(timeout=_POLL_S)
            except Empty:
                continue
            if answer.error:
                raise FetchError(answer.error)
            heard_s = time.monotonic()
            with self._lock:
                pieces = download.add(int(answer.operation_id.partition("-")[2]), answer.data, heard_s)
            file.writelines(pieces)
            progress.count(file.tell())

    def _send(self, request: ReadWorkdir) -> None:
        if not self._is_closed:
            self._outlet.send(AGENT, request)
