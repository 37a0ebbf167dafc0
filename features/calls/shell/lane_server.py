"""Serves the lane in a worker: connects the client's frames with the processes that hold leases."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Callable
from pathlib import Path

import msgspec

from ....isolation.launcher.process_tree import boot_id
from ....transport.lane import LaneListener
from ..lane.frames import MAX_FRAME_BYTES, MAX_WINDOW_CALLS, Payload, Reply, Request
from ..lane.receiver import OVERDUE_S, Receiver
from .framing import framed
from .wire import RESULTS, LaneAddress, WorkerSettings, channel_name

_REQUESTS = msgspec.msgpack.Decoder(Request)


class LeaseRunner:
    """The `Runner` of a lease (lane/receiver.py). Raises OSError if the file `journal` cannot be created.

    The process gets `descriptors`: a channel for batches, on which it sends a byte whenever it is idle; a pipe from
    which it takes one permit for each call of a batch but the first; and the journal. Either the process or `revoke`
    reads a permit, never both. An empty batch ends the lease.
    """

    def __init__(self, journal: Path, send: Callable[[Reply], None], on_ready: Callable[[], None]) -> None:
        self.receiver = Receiver(journal.name, self)
        self._path = journal
        self._send = send
        self._on_ready = on_ready
        self._loop = asyncio.get_running_loop()
        self._unsent = bytearray()
        self._overdue: asyncio.TimerHandle | None = None
        with contextlib.ExitStack() as opened:
            self._journal = opened.enter_context(journal.open("ab+", buffering=0)).fileno()
            self._channel, theirs = (opened.enter_context(end) for end in socket.socketpair())
            self._permits, self._new_permits = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
            opened.callback(os.close, self._permits)
            opened.callback(os.close, self._new_permits)
            self._opened = opened.pop_all()
        self.descriptors = (theirs.fileno(), self._permits, self._journal)
        self._channel.setblocking(False)
        self._loop.add_reader(self._channel, self._on_idle)

    def run(self, calls: list[Payload]) -> None:
        if len(calls) > 1:
            os.write(self._new_permits, bytes(len(calls) - 1))
        self._write(msgspec.msgpack.encode(calls))
        self._overdue = self._loop.call_later(OVERDUE_S, lambda: self._send(self.receiver.on_overdue()))

    def revoke(self) -> int:
        try:
            return len(os.read(self._permits, MAX_WINDOW_CALLS))
        except BlockingIOError:
            return 0

    def read(self, offset_bytes: int, length_bytes: int) -> bytes:
        available_bytes = os.fstat(self._journal).st_size - offset_bytes  # pread allocates the whole length
        return os.pread(self._journal, max(0, min(length_bytes, available_bytes)), offset_bytes)

    def finish(self) -> None:
        self._write(b"")

    def close(self) -> None:
        """Close the descriptors, and delete the journal unless the client may still read it through the agent."""
        if self._overdue is not None:
            self._overdue.cancel()
        self._loop.remove_reader(self._channel)
        self._loop.remove_writer(self._channel)
        self._opened.close()
        self._path.with_name(channel_name(self._path.name)).unlink(missing_ok=True)
        if self.receiver.released:
            self._path.unlink(missing_ok=True)

    def _write(self, batch: bytes) -> None:
        self._unsent += framed(batch)
        self._flush()

    def _flush(self, was_waiting: bool = False) -> None:
        with contextlib.suppress(BlockingIOError):
            del self._unsent[: self._channel.send(self._unsent)]
        if self._unsent:
            self._loop.add_writer(self._channel, self._flush, True)
        elif was_waiting:
            self._loop.remove_writer(self._channel)

    def _on_idle(self) -> None:
        self._channel.recv(1)
        if self._overdue is None:
            self._on_ready()
        else:
            self._overdue.cancel()
            self._send(self.receiver.on_done())


class LaneServer:
    """Listens on `host` for the client of `settings`. `address` says where, or why listening failed."""

    def __init__(self, sandbox: Path, host: str, settings: WorkerSettings) -> None:
        self.leases: dict[str, LeaseRunner] = {}
        self._results = sandbox / RESULTS
        self._listener: LaneListener | None = None
        try:
            results = self._results.stat()
            ports = range(*settings.lane_ports)
            self._listener = listener = LaneListener(host, ports, settings.lane_key, MAX_FRAME_BYTES, self._on_frame)
        except OSError as error:
            self.address = LaneAddress(error=f"it cannot listen on {host}: {error}")
        else:
            inode = (results.st_dev, results.st_ino)
            self.address = LaneAddress(listener.endpoint, listener.key, boot_id(), os.fsencode(self._results), inode)

    def open(self, task_id: str, on_ready: Callable[[], None]) -> tuple[int, ...]:
        """Prepare a lease, and return the descriptors for its process. Raises OSError."""
        runner = self.leases[task_id] = LeaseRunner(self._results / Path(task_id).name, self._send, on_ready)
        return runner.descriptors

    def answer(self, frame: bytes) -> Reply | None:
        """Handle a request, and return its immediate reply if it has one. Raises msgspec.DecodeError."""
        request = _REQUESTS.decode(frame)
        runner = self.leases.get(request.task_id)
        return Reply() if runner is None else runner.receiver.on_request(request)

    def drain(self, task_id: str) -> None:
        """Return a lease's waiting calls to the client, and end the lease after its running call."""
        self._send(self.leases[task_id].receiver.drain())

    def close(self) -> None:
        if self._listener is not None:
            self._listener.close()

    def _on_frame(self, frame: bytes) -> None:
        if reply := self.answer(frame):
            self._send(reply)

    def _send(self, reply: Reply) -> None:
        if self._listener is not None:
            self._listener.send(msgspec.msgpack.encode(reply))
