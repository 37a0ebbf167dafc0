"""`Pipeline`: a client's transfer on an asyncio loop, with as many open requests as the peer's `Flow` allows."""

import asyncio
import time
from collections import deque
from dataclasses import dataclass

from mesos_actor.protocol.flow import MAX_WINDOW_BYTES, PIECE_BYTES, Flow
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import FileData, FileList, ListFiles, ReadFile
from mesos_actor.protocol.messages.exec_sessions import ExecResult, ReadExec, WriteExec
from mesos_actor.protocol.messages.results import SendWorkdir
from mesos_actor.runtime.client import Client

MAX_REQUESTS = MAX_WINDOW_BYTES // PIECE_BYTES
"""The default limit on a pipeline's open requests."""
ENTRY_BYTES = 100
"""About what a file takes in a message, besides its content."""
CATCH_UP_S = 0.1
"""The loop gets this long to read what has arrived while it was blocked, as by a full pipe."""
_NO_TIMEOUT_S = 86_400.0


@dataclass(slots=True)
class _Sent[R: ReadFile | ListFiles | ReadExec | WriteExec | SendWorkdir]:
    peer: Address
    flow: Flow
    request: R
    size_bytes: int
    answer: asyncio.Task[Message | None]


class Pipeline[R: ReadFile | ListFiles | ReadExec | WriteExec | SendWorkdir]:
    """A sliding window of pipelined requests, whose answers are used in order: `send` while `has_space`, then `wait`
    and `pop`. `close` at the end.
    """

    def __init__(self, client: Client, max_requests: int = MAX_REQUESTS) -> None:
        self._client = client
        self._max_requests = max_requests
        self._sent: deque[_Sent[R]] = deque()

    def __len__(self) -> int:
        return len(self._sent)

    @property
    def oldest(self) -> R:
        """The request whose answer `wait` returns."""
        return self._sent[0].request

    def has_space(self, flow: Flow) -> bool:
        """Whether a further request may be sent."""
        return len(self) < self._max_requests and flow.has_space(sum(sent.size_bytes for sent in self._sent))

    def send(self, peer: Address, flow: Flow, request: R, size_bytes: int) -> None:
        """Send a request; see `Flow.add` for the size."""
        flow.add(request.operation_id, size_bytes, time.monotonic())
        answer = asyncio.create_task(self._ask(peer, flow, request, size_bytes))
        self._sent.append(_Sent(peer, flow, request, size_bytes, answer))

    async def _ask(self, peer: Address, flow: Flow, request: R, size_bytes: int) -> Message | None:
        answer = await self._client.ask(peer, request, request.operation_id, _NO_TIMEOUT_S)
        if answer is None:
            flow.lose(request.operation_id)
        else:
            moved_bytes = size_bytes if isinstance(request, WriteExec | SendWorkdir) else _carried_bytes(answer)
            flow.answer(request.operation_id, moved_bytes, time.monotonic())
        return answer

    async def wait(self) -> Message | None:
        """Return the answer to the oldest request; None if that is lost. Raises like `Client.ask`."""
        sent = self._sent[0]
        was_overdue = False
        while not sent.answer.done():
            wait_s = sent.flow.wait_s(sent.request.operation_id, time.monotonic())
            if was_overdue and not wait_s:
                await self._give_up(sent)
                return None
            was_overdue = not wait_s
            await asyncio.wait([sent.answer], timeout=wait_s or CATCH_UP_S)
        return sent.answer.result()

    async def _give_up(self, lost: _Sent[R]) -> None:
        lost.flow.lose(lost.request.operation_id)
        for sent in self._sent:  # a command that does not read its input must not keep the window from others
            if not sent.flow.wait_s(sent.request.operation_id, time.monotonic()):
                sent.flow.cancel(sent.request.operation_id)
        lost.answer.cancel()
        await asyncio.wait([lost.answer])  # a repeat has the same id, which must be free by then

    def repeat(self) -> None:
        """Send the oldest request again, after `wait` has found it lost."""
        sent = self._sent[0]
        sent.flow.add(sent.request.operation_id, sent.size_bytes, time.monotonic(), is_repeat=True)
        sent.answer = asyncio.create_task(self._ask(sent.peer, sent.flow, sent.request, sent.size_bytes))

    def pop(self) -> R:
        """Forget the oldest request, and return it."""
        sent = self._sent.popleft()
        sent.answer.cancel()
        sent.flow.cancel(sent.request.operation_id)
        return sent.request

    def close(self) -> None:
        """Forget all requests. The pipeline stays usable."""
        while self._sent:
            self.pop()


def _carried_bytes(answer: Message) -> int:
    if isinstance(answer, FileList):
        return ENTRY_BYTES * len(answer.entries)
    if isinstance(answer, FileData):
        return len(answer.data) + sum(ENTRY_BYTES + len(data or b"") for data in answer.others)
    return len(answer.data) if isinstance(answer, ExecResult) else 0
