"""Worker-to-worker transfers of the values that `keep` has left on the cluster, for the calls that need them. Pure.

The scheduler names one holder for each part. The worker reads from up to MAX_HOLDERS of those at a time, through its
`Inbox`, and then holds the parts itself. A part that is on the worker's host already is not read at all.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple, Protocol

import msgspec

from mesos_actor.features.workers.inbox import MISSING, Inbox, Source, Undelivered
from mesos_actor.features.workers.values import Answer, Holder, Manifest, Question

MAX_HOLDERS = 8
"""The most workers from which one call reads at a time."""
MAX_LINKS = 32
"""Limit on a worker's links to other workers. Beyond it, the links that no call uses are closed, the oldest first."""
HOLDER_PATIENCE_S = 15.0
"""A holder that has sent nothing for this long is given up, and the scheduler decides what happens to the call."""
_ANSWERS = msgspec.msgpack.Decoder(Answer)


class Unfetched(msgspec.Struct, frozen=True):
    """A report that a call's kept arguments could not be fetched: the worker with this key has not answered, or lacks a
    part.
    """

    key: str
    is_missing: bool


OnGathered = Callable[[str, Unfetched | None], None]
"""Called with an error, which is empty if all parts have come; and with the holder, if that has caused the error."""


class Dialer(Protocol):
    """The sockets from a client or a worker to workers; see `LaneDialer` in transport/lane.py."""

    def dial(self, name: str, endpoint: str, key: str, on_frame: Callable[[bytes], None], secret: str = "") -> str: ...
    def send(self, name: str, frame: bytes) -> None: ...
    def hang_up(self, name: str) -> None: ...


class PeerFrame(NamedTuple):
    """An event posted to a worker: a frame has arrived from the other worker that has this key."""

    key: str
    frame: bytes


class _Gathering(msgspec.Struct):
    waiting: deque[Holder]
    on_gathered: OnGathered
    #: The keys of the holders that are being read.
    begun: set[str] = set()


class Peers:
    """A worker's client for fetching kept values from other workers into `inbox`. Call the inbox's `advance` after each
    method. The parts stay until `submitter` releases them.

    `post` takes a frame from the dialer's side, and has it passed to `on_frame`. `clock` returns the time in seconds.
    """

    def __init__(
        self,
        inbox: Inbox,
        submitter: Source,
        dialer: Dialer,
        post: Callable[[PeerFrame], None],
        clock: Callable[[], float],
    ) -> None:
        self._inbox = inbox
        self._submitter = submitter
        self._dialer = dialer
        self._post = post
        self._clock = clock
        self._gatherings: dict[str, _Gathering] = {}
        #: By the holders' keys, the least recently used first.
        self._sources: dict[str, Source] = {}
        self._endpoints: dict[str, str] = {}

    def gather(self, task_id: str, holders: Sequence[Holder], on_gathered: OnGathered) -> None:
        """Fetch and pin the parts of `holders`, and then call `on_gathered`, unless `cancel` comes first."""
        self._gatherings[task_id] = _Gathering(deque(holders), on_gathered)
        self._go_on(task_id)

    def cancel(self, task_id: str) -> bool:
        """Stop fetching for a task. Returns whether the task was still waiting."""
        gathering = self._gatherings.pop(task_id, None)
        for key in sorted(gathering.begun) if gathering else ():
            self._inbox.release((task_id, key), self._clock())
        return gathering is not None

    def on_frame(self, posted: PeerFrame) -> None:
        """Handle a holder's answer. Raises msgspec.DecodeError."""
        if source := self._sources.get(posted.key):
            self._inbox.on_answer(source, _ANSWERS.decode(posted.frame), self._clock())

    def _go_on(self, task_id: str) -> None:
        gathering = self._gatherings[task_id]
        while gathering.waiting and len(gathering.begun) < MAX_HOLDERS:
            holder = gathering.waiting.popleft()
            gathering.begun.add(holder.key)
            source = self._source_of(holder)
            on_ready = partial(self._on_ready, task_id, holder)
            self._inbox.want((task_id, holder.key), source, Manifest(buffers=holder.parts), on_ready, self._clock())

        if not gathering.begun:
            del self._gatherings[task_id]
            gathering.on_gathered("", None)

    def _on_ready(self, task_id: str, holder: Holder, error: str) -> None:
        gathering = self._gatherings[task_id]
        if error:
            self.cancel(task_id)
            unfetched = Unfetched(holder.key, is_missing=error is MISSING) if isinstance(error, Undelivered) else None
            gathering.on_gathered(error, unfetched)
            return

        self._inbox.pin(holder.parts, self._submitter, self._clock())
        self._inbox.release((task_id, holder.key), self._clock())
        gathering.begun.remove(holder.key)
        self._go_on(task_id)

    def _source_of(self, holder: Holder) -> Source:
        in_use = {key for gathering in self._gatherings.values() for key in gathering.begun}
        unused = [key for key in self._sources if key not in in_use]
        for key in unused[: max(0, len(self._sources) - MAX_LINKS)]:
            del self._sources[key]
            self._endpoints.pop(key, None)
            self._dialer.hang_up(key)

        source = self._sources.pop(holder.key, None) or Source(lambda _question: None, HOLDER_PATIENCE_S)
        source.can_write = False
        source.ask = partial(self._ask, msgspec.structs.replace(holder, parts=()))
        self._sources[holder.key] = source
        return source

    def _ask(self, holder: Holder, question: Question) -> None:
        """A link that cannot be made stays silent, and is tried again with the next question."""
        key = holder.key
        if self._endpoints.get(key) != holder.endpoint:
            error = self._dialer.dial(
                key, holder.endpoint, key, lambda frame: self._post(PeerFrame(key, frame)), holder.secret
            )
            self._endpoints[key] = "" if error else holder.endpoint
        self._dialer.send(key, msgspec.msgpack.encode(question))
