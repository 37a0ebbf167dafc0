"""The port `transfers`: runs an agent's sides of the moves of volumes, and reports their progress."""

import asyncio
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from mesos_actor.isolation.pipeline.volumes import directory_of
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.operations import EndTransfer, RunTransfer, TransferReport
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.transport.routing.routes import Routes, split
lazy from mesos_actor.isolation.confinement.id_ranges import IdRanges
lazy from mesos_actor.isolation.transfer.link import Side, Surroundings, receive, send
lazy from mesos_actor.isolation.transfer.reading import Uncopyable

ACCEPTS: Mapping[type[Message], Sender] = {RunTransfer: Sender.PORT, EndTransfer: Sender.PORT}
"""The messages that this port accepts, and who may send each."""
HUNG_S = 600
"""The duration of one call to the disk after which a transfer fails. The last call flushes all that was written."""
MAX_ERROR_CHARS = 500
"""The longest error text in a transfer's report."""


class TransfersPort(BasePort):
    """The port (I/O adapter) that sends and receives volumes for an agent. `routes()` and `low_bytes()` are the
    agent's, as in `Surroundings`.
    """

    def __init__(self, work_dir: Path, routes: Callable[[], Routes], low_bytes: Callable[[], int]) -> None:
        self._work_dir = work_dir.absolute()
        self._routes = routes
        self._low_bytes = low_bytes
        self._sides: dict[str, Side] = {}

    def close(self) -> None:
        """Let all threads end."""
        while self._sides:
            _, side = self._sides.popitem()
            side.is_ended = True

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, RunTransfer):
            self._outlet.send(sender, self._continue(message))
        elif isinstance(message, EndTransfer) and message.move_id in self._sides:
            self._sides.pop(message.move_id).is_ended = True

    def _continue(self, request: RunTransfer) -> TransferReport:
        move_id = request.move.move_id
        if move_id not in self._sides:
            self._sides[move_id] = self._begin(request)
        side = self._sides[move_id]
        side.request = request

        report = side.report
        if not (report.digest or report.error) and time.monotonic() - side.alive_s > HUNG_S:
            return TransferReport(move_id, error=f"its disk has not answered for {HUNG_S} s")
        return report

    def _begin(self, request: RunTransfer) -> Side:
        host, _ = split(self._outlet.node)
        ranges = IdRanges(self._work_dir / "id_ranges")
        volumes = [directory_of(self._work_dir, directory) for directory in request.directories]
        side = Side(request, volumes, Surroundings(host.strip("[]"), self._routes(), ranges, self._low_bytes()))

        def run() -> None:
            try:
                asyncio.run(send(side) if request.move.is_source else receive(side))
            except Exception as error:  # noqa: BLE001 - whatever the other host or a disk causes, the user must hear it
                text = str(error).encode(errors="replace").decode() or type(error).__name__
                side.update(error=text[:MAX_ERROR_CHARS], is_final=isinstance(error, Uncopyable))

        threading.Thread(target=run, name="transfer", daemon=True).start()
        return side
