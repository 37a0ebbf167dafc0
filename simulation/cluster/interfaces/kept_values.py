"""The values of `ClusterExecutor.keep` in a simulated cluster, with their invariants.

Real: the scheduler, and each worker's inbox and its reading from other workers. Models: the store, the links between
workers, and the functions, whose value is a digest of their number and their inputs.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from msgspec.msgpack import decode, encode

from ....features.calls.inbox import MISSING, Inbox, Source
from ....features.calls.peers import PeerFrame, Peers
from ....features.calls.shell import wire
from ....features.calls.shell.store import MemoryStore
from ....features.calls.values import Answer, Manifest, Read
from ....protocol.task_state import TaskState

if TYPE_CHECKING:
    from .call_workers import SimWorker

RANDOM = b"random"
"""The function that returns another value each time."""
VALUE_BYTES = 96 << 10
"""More than one piece."""
TIMER = "inbox"


class SimValues:
    """The kept values of one worker, and its `PeerDialer`."""

    def __init__(self, worker: SimWorker) -> None:
        self.store = MemoryStore()
        self.has_retired = False
        self._worker = worker
        self._program = worker.submitter
        self.inbox = Inbox(self.store)
        self._source = Source(lambda question: worker.message(wire.PARTS + encode(question)))
        self._peers = Peers(self.inbox, self._source, self, worker.post, lambda: worker.now_s)
        self._links: dict[str, Callable[[bytes], None]] = {}

    def gather(self, task_id: str, call: wire.CallData, then: Callable[[], None]) -> None:
        """Fetch a call's kept parts and call `then`, or end its task."""

        def on_gathered(error: str, key: str) -> None:
            if error:
                unfetched = wire.Unfetched(key, is_missing=error == MISSING)
                self._worker.end(task_id, TaskState.FAILED, wire.UNFETCHED + encode(unfetched))
            elif call.is_copy:
                self._worker.end(
                    task_id, TaskState.FINISHED, wire.KEPT + encode(wire.Kept(address=self._worker.address))
                )
            else:
                then()

        self._peers.gather(task_id, call.holders, on_gathered)
        self.advance()

    def cancel(self, task_id: str) -> None:
        self._peers.cancel(task_id)

    def read_inputs(self, call: wire.CallData) -> bytes:
        """Return a call's kept arguments. Invariant: each has the bytes that it had at first."""
        parts = call.manifest.of_handles if call.manifest else ()
        for part in parts:
            if bytes(self.store.contents.get(part, b"")) != self._program.first_values[part]:
                self._program.fail("kept-values-are-true", f"{self._worker.executor_id} has read another value")
        return b"".join(self._program.first_values[part][:16] for part in parts)

    def keep(self, call: wire.CallData, inputs: bytes) -> bytes:
        """Make and pin a call's value, and return the call's result."""
        assert call.keeping is not None
        function = call.manifest.inline if call.manifest else call.pickled
        noise = self._program.rng.randbytes(8) if function == RANDOM else b""
        data = hashlib.sha256(call.arguments + inputs + noise).digest() * (VALUE_BYTES // 32)
        part = call.keeping.name(0, data)
        self._program.first_values.setdefault(part, data)

        self.store.release(part)
        self.store.claim(part)
        self.store.write(part, 0, data)
        self.store.finish(part)
        self.inbox.pin((part,), self._source, self._worker.now_s)
        self.advance()
        return wire.KEPT + encode(wire.Kept((wire.KeptValue(Manifest(buffers=(part,))),), address=self._worker.address))

    def retire(self) -> None:
        """Invariant: the scheduler never ends the last worker that has had a value which the program still has."""
        self.has_retired = True
        others = [worker.values for worker in self._program.workers.values() if not worker.values.has_retired]
        for handle in self._program.handles.values():
            (part,) = handle.parcel.manifest.parts
            if part in self.store.contents and not any(part in other.store.contents for other in others):
                self._program.fail(
                    "kept-values-stay", f"{self._worker.executor_id} has exited with a value's last copy"
                )

    def on_answer(self, answer: bytes | PeerFrame) -> None:
        """Handle an answer of the program or of another worker."""
        if isinstance(answer, PeerFrame):
            self._peers.on_frame(answer)
        else:
            self.inbox.on_answer(self._source, decode(answer, type=Answer), self._worker.now_s)
        self.advance()

    def advance(self) -> None:
        self.inbox.advance(self._worker.now_s)
        if self.inbox.due_s < math.inf:
            self._worker.set_timer(TIMER, max(0.001, self.inbox.due_s - self._worker.now_s))

    def dial(self, name: str, endpoint: str, key: str, on_frame: Callable[[bytes], None], secret: str = "") -> str:
        self._links[name] = on_frame
        return ""

    def hang_up(self, name: str) -> None:
        self._links.pop(name, None)

    def send(self, name: str, frame: bytes) -> None:
        holder = self._program.workers[name]
        if not self._program.stage.world.network.is_cut(self._worker.agent.name, holder.agent.name):
            holder.after(200, partial(self._read_from, holder, frame))

    def _read_from(self, holder: SimWorker, frame: bytes) -> None:
        answer = encode(holder.values.inbox.answer(decode(frame, type=Read)))
        on_frame = self._links.get(holder.executor_id)
        if on_frame is not None and self._program.rng.random() >= self._program.loss / 3:
            self._worker.after(200, partial(on_frame, answer))
