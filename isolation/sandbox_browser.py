"""The port `files`: lists directories and reads files of sandboxes for the agent's HTTP API, on a thread."""

import functools
from collections.abc import Mapping
from pathlib import Path

from mesos_actor.isolation.pipeline.paths import sandbox_of
from mesos_actor.isolation.sandbox import ReadError, list_directory, read_piece
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import InspectPath, PathContents
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.runtime.system.threads import Threads

MAX_ENTRIES = 10_000
"""Limit on the entries listed of one directory."""
ACCEPTS: Mapping[type[Message], Sender] = {InspectPath: Sender.PORT}
"""The messages that this port accepts, and who may send each."""


def inspect_path(work_dir: Path, question: InspectPath) -> PathContents:
    """Return the answer to `question`. Links are followed only as far as they stay in the sandbox. Never raises."""
    try:
        sandbox = sandbox_of(work_dir, question.framework_id, question.container_id)
        if "\0" in question.path:
            return PathContents(question.exchange, "missing")
        try:
            entries, _ = list_directory(sandbox, question.path, MAX_ENTRIES)
            return PathContents(question.exchange, "directory", entries=entries)
        except NotADirectoryError:
            piece = read_piece(sandbox, question.path, question.offset_bytes, question.length_bytes)
            return PathContents(question.exchange, "file", piece.offset_bytes, piece.size_bytes, piece.data)
    except InvalidInput, FileNotFoundError:
        return PathContents(question.exchange, "missing")
    except OSError, ReadError, ValueError, OverflowError:
        return PathContents(question.exchange, "inaccessible")


class SandboxBrowser:
    """The port (I/O adapter) that lists and reads sandboxes for the agent's HTTP API, in answer to InspectPath. The
    agent checks the client's rights and bounds the number of open queries.
    """

    def __init__(self, work_dir: Path) -> None:
        self._work_dir = work_dir.absolute()

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._threads = Threads(1, "files")

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, InspectPath) and may_send(ACCEPTS, principal, message):
            work = functools.partial(inspect_path, self._work_dir, message)
            self._threads.run(work, lambda found: self._outlet.send(sender, found, cause), message.framework_id)
        else:
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)

    def close(self) -> None:
        self._threads.close()
