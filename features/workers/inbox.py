"""A worker's download manager and cache for the parts of large values (values.py). Pure. The rules:

1. A part that the host has already is not fetched. Neither is a part that another worker of the host is fetching.
2. A sender is first asked to write into the part's file. If it cannot, its parts come in messages, under `Flow`.
3. A part stays while a call needs it.
4. After that, a handle's part stays until its sender has released it or falls silent. Any other part is **spare**, and
   stays for SPARE_S, in case the next call has the same value.
5. Parts that no call needs give way to a value that would not fit otherwise. They can be fetched again.
6. Other workers take space during a fetch. So the space is measured again as parts are claimed, and a value that no
   longer fits leaves at once, for the sake of the others.
7. A kept part is **pinned**: the program has no copy, so only the program's word releases the part.

Questions and answers may be lost, repeated or reordered.
"""

import contextlib
import math
from collections.abc import Callable, Hashable, Iterable
from itertools import islice
from typing import Any, Protocol

import msgspec

from mesos_actor.features.workers.values import (
    DIRECT_BYTES,
    MAX_PARTS,
    Answer,
    Data,
    Manifest,
    Missing,
    Part,
    Place,
    Poll,
    Question,
    Read,
    Released,
    Written,
    size_of,
)
from mesos_actor.protocol.flow import PATIENCE_S, PIECE_BYTES, Download, Flow

MAX_TRANSFERS = 32
"""Limit on the parts that are fetched from one sender at a time."""
LOOK_AGAIN_S = 0.02
"""The interval at which a worker checks whether another worker has finished fetching a part."""
SPACE_CHECKS = 8
"""About how often the space is measured during a call's fetch. Each measurement looks at all parts on the host."""
POLL_S = 2.0
"""The interval at which a worker asks a sender which parts of handles the sender has released."""
MAX_UNANSWERED_POLLS = 30
"""The most polls that a sender may leave unanswered before the parts of its handles are released."""
SPARE_S = 30.0
"""How long a part that no call needs stays cached, in case the next call has the same value."""
MAX_SPARE_BYTES = 128 << 20
"""Limit on the total size of the cached parts that no call needs. It is enforced only before the next fetch, so a value
of any size stays from one call to the next.
"""
MAX_SPARE_PARTS = 4_096
"""Limit on the number of cached parts that no call needs. It is enforced only before the next fetch."""
MAX_POLLED_PINS = 1_000
"""The most pinned parts that one poll names. The next poll names the following ones."""


class Undelivered(str):
    """The error text of a fetch that has failed because of the sender, and not because of this host."""

    __slots__ = ()


MISSING = Undelivered("the sender no longer has the call's large values")
SILENT = Undelivered("the sender of the call's large values does not answer")


class Store(Protocol):
    """The interface through which one worker holds, writes and reads the parts of large values on its host. All methods
    but `release` and `close` may raise OSError.
    """

    def hold(self, part: Part) -> bool:
        """Keep a part until `release`. Returns False if the host lacks the part."""
        ...

    def claim(self, part: Part) -> bool:
        """Begin a part, which `write` fills and `finish` holds. Returns False if another worker is fetching it."""
        ...

    def write(self, part: Part, offset_bytes: int, data: bytes | memoryview) -> None: ...
    def finish(self, part: Part) -> None: ...
    def read(self, part: Part, offset_bytes: int, length_bytes: int) -> bytes: ...

    def release(self, part: Part) -> None:
        """Give up a held or claimed part. The part leaves the host with its last holder."""

    def free_bytes(self, parts: list[Part]) -> int:
        """Return the space for `parts`, including what they have taken already."""
        ...

    def place(self) -> Place | None:
        """Return where a sender on this host can fill the claimed parts."""

    def describe(self) -> str:
        """Return the store's location, for the user."""
        ...

    def map(self, part: Part) -> memoryview:
        """Return a held part's bytes. Nobody else sees changes to them, and they outlast `release`."""
        ...

    def unpickle(self, manifest: Manifest) -> Any:
        """Return a pickled value whose parts are held. Raises whatever the pickle raises."""

    def close(self) -> None:
        """Release all parts."""


class _Transfer(msgspec.Struct, eq=False):
    part: Part
    number: int
    written_bytes: int = 0
    #: None while the sender is asked to write, which is repeated at `repeat_s`.
    download: Download | None = None
    repeat_s: float = -math.inf


class Source:
    """An inbox's record of one process that sends large values. `ask` sends it a question. Its transfers fail after
    `patience_s` of silence.
    """

    def __init__(self, ask: Callable[[Question], None], patience_s: float = math.inf) -> None:
        self.ask = ask
        self.patience_s = patience_s
        self.silent_since_s = 0.0
        self.flow = Flow()
        self.can_write = True
        self.transfers: dict[bytes, _Transfer] = {}
        self.unanswered_polls = 0

    def has_space(self) -> bool:
        """Whether another transfer may begin."""
        if len(self.transfers) >= MAX_TRANSFERS:
            return False
        if self.can_write:
            return size_of(transfer.part for transfer in self.transfers.values()) < DIRECT_BYTES
        return self.flow.has_space(self.flow.open_bytes)


class _Need(msgspec.Struct, eq=False):
    """The parts of large values that one call needs."""

    source: Source
    manifest: Manifest
    missing: dict[Part, None]
    on_ready: Callable[[str], None]
    size_bytes: int
    claimed: set[Part] = set()
    #: What was claimed since the space was last measured.
    unchecked_bytes: int = 0
    error: str = ""


class _Held(msgspec.Struct):
    used_s: float
    #: The sender that has a handle with this part.
    owner: Source | None = None


class Inbox:
    """One worker's cache of the parts of large values, which fetches the missing parts from their senders. Call
    `advance` after `want` and `on_answer`, and at `due_s`.
    """

    def __init__(self, store: Store) -> None:
        self.store = store
        self.due_s = math.inf
        self._needs: dict[Hashable, _Need] = {}
        #: The needs whose `on_ready` was not called yet.
        self._waiting: dict[Hashable, _Need] = {}
        self._held: dict[Part, _Held] = {}
        self._pinned: dict[bytes, Part] = {}
        self._pin_owner: Source | None = None
        self._poll_s = math.inf
        self._transfers_begun = 0

    def want(
        self, key: Hashable, source: Source, manifest: Manifest, on_ready: Callable[[str], None], now_s: float
    ) -> None:
        """Fetch a call's parts, and keep them until `release(key)`. `advance` calls `on_ready` once: with "", or with
        the reason why the parts cannot come."""
        need = self._needs[key] = self._waiting[key] = _Need(
            source, manifest, {}, on_ready, size_of(set(manifest.parts))
        )
        self._poll_s = min(self._poll_s, now_s + POLL_S)
        self.due_s = now_s
        try:
            need.missing = {part: None for part in manifest.parts if not self._hold(part, now_s)}
            if need.missing:
                self._make_space(need)
        except OSError as error:
            need.error = self._describe_failure(need, error)

    def pin(self, parts: Iterable[Part], owner: Source, now_s: float) -> None:
        """Hold parts that are on this host until `owner` releases them. Raises OSError if a part is not there."""
        self._pin_owner = owner
        self._poll_s = min(self._poll_s, now_s + POLL_S)
        self.due_s = min(self.due_s, self._poll_s)
        for part in parts:
            if not self._hold(part, now_s):
                raise OSError(f"a kept value has vanished from {self.store.describe()}")
            self._held.pop(part, None)
            self._pinned[part.digest] = part

    def answer(self, read: Read) -> Data | Missing:
        """Answer another worker's request for a piece of a pinned part."""
        part = self._pinned.get(read.digest)
        if part is not None and read.begin_bytes < read.end_bytes:
            with contextlib.suppress(OSError):  # somebody has deleted the file
                data = self.store.read(part, read.begin_bytes, min(read.end_bytes - read.begin_bytes, PIECE_BYTES))
                return Data(read.digest, read.transfer, read.begin_bytes, data)
        return Missing(read.digest, read.transfer)

    def is_waiting(self, key: Hashable) -> bool:
        """Whether a call's `on_ready` is still to come."""
        return key in self._waiting

    def release(self, key: Hashable, now_s: float) -> None:
        """Note that a call needs its parts no more."""
        need = self._needs.pop(key, None)
        if need is None:
            return

        of_handles = set(need.manifest.of_handles)
        for part in need.manifest.parts:
            if held := self._held.get(part):
                held.used_s = now_s
                held.owner = need.source if part in of_handles else held.owner

        self._waiting.pop(key, None)
        self._cancel_unwanted(need.source)

    def forget(self, source: Source, now_s: float) -> None:
        """Release the calls and handles of a sender that has left."""
        for key in [key for key, need in self._needs.items() if need.source is source]:
            self.release(key, now_s)
        self._evict([part for part, held in self._unneeded().items() if held.owner is source])

    def on_answer(self, source: Source, answer: Answer, now_s: float) -> None:
        """Handle an answer of `source`."""
        source.unanswered_polls = 0
        source.silent_since_s = now_s
        self.due_s = now_s
        if isinstance(answer, Released):
            for digest in answer.digests if source is self._pin_owner else ():
                if part := self._pinned.pop(digest, None):
                    self._held[part] = _Held(now_s, source)
            digests = set(answer.digests)
            owned = [part for part, held in self._unneeded().items() if held.owner is source]
            self._evict([part for part in owned if part.digest in digests])
        elif (transfer := source.transfers.get(answer.digest)) and transfer.number == answer.transfer:
            try:
                self._apply(source, transfer, answer, now_s)
            except OSError as error:
                self._cancel(source, transfer)
                for need in self._waiting_for(source, transfer.part):
                    need.error = self._describe_failure(need, error)

    def advance(self, now_s: float) -> None:
        """Send the questions that are due, report the calls that are ready, and set `due_s`."""
        if now_s >= self._poll_s:
            self._review_unneeded(now_s)
            self._poll_pinned()
            self._poll_s = now_s + POLL_S if self._held or self._needs or self._pinned else math.inf
        self.due_s = self._poll_s

        for key, need in list(self._waiting.items()):
            if self._waiting.get(key) is not need:  # an earlier `on_ready` has released it
                continue
            try:
                if not need.error:
                    self._fetch(need, now_s)
            except OSError as error:
                need.error = self._describe_failure(need, error)

            if need.error:
                self.release(key, now_s)
                self._evict([part for part in self._unneeded() if part in need.claimed])
            if need.error or not need.missing:
                self._waiting.pop(key, None)
                need.on_ready(need.error)

    # -- transfers ----------------------------------------------------------------------------------------------------

    def _hold(self, part: Part, now_s: float) -> bool:
        if part.digest in self._pinned:
            return True
        if part not in self._held and self.store.hold(part):
            self._held[part] = _Held(now_s)
        return part in self._held

    def _fetch(self, need: _Need, now_s: float) -> None:
        source = need.source
        if not source.transfers:
            source.silent_since_s = now_s
        elif now_s - source.silent_since_s >= source.patience_s:
            need.error = SILENT
            return

        for transfer in source.transfers.values():
            self._ask(source, transfer, now_s)

        for part in list(islice(need.missing, 2 * MAX_TRANSFERS)):
            if part.digest in source.transfers:
                continue
            if self._hold(part, now_s):
                del need.missing[part]
            elif not source.has_space():
                break
            elif self.store.claim(part):
                self._transfers_begun += 1
                transfer = source.transfers[part.digest] = _Transfer(part, self._transfers_begun)
                self._note_claim(need, part)
                if need.error:
                    return
                self._ask(source, transfer, now_s)

        if need.unchecked_bytes and not need.missing:
            self._make_space(need)
        if need.missing and not source.transfers:
            self.due_s = min(self.due_s, now_s + LOOK_AGAIN_S)

    def _ask(self, source: Source, transfer: _Transfer, now_s: float) -> None:
        part = transfer.part
        place = self.store.place() if source.can_write else None
        if place is not None:
            if now_s >= transfer.repeat_s:
                transfer.repeat_s = now_s + PATIENCE_S
                end_bytes = min(part.size_bytes, transfer.written_bytes + DIRECT_BYTES)
                source.ask(Read(part.digest, transfer.number, transfer.written_bytes, end_bytes, place))
            self.due_s = min(self.due_s, transfer.repeat_s)
            return

        source.can_write = False
        transfer.download = transfer.download or Download(source.flow, transfer.written_bytes, part.size_bytes)
        for piece in transfer.download.next_requests(now_s):
            source.ask(Read(part.digest, transfer.number, piece.start, piece.stop))
        self.due_s = min(self.due_s, now_s + transfer.download.wait_s(now_s))

    def _apply(self, source: Source, transfer: _Transfer, answer: Data | Written | Missing, now_s: float) -> None:
        part = transfer.part
        download = transfer.download
        if isinstance(answer, Missing):
            for need in self._waiting_for(source, part):
                need.error = MISSING
        elif isinstance(answer, Written):
            if not answer.end_bytes:
                source.can_write = False
            elif download is None and answer.end_bytes == min(part.size_bytes, transfer.written_bytes + DIRECT_BYTES):
                transfer.written_bytes = answer.end_bytes
                transfer.repeat_s = now_s
        elif download and len(answer.data) == download.sizes_bytes.get(answer.begin_bytes, len(answer.data)):
            for piece in download.add(answer.begin_bytes, answer.data, now_s):
                self.store.write(part, transfer.written_bytes, piece)
                transfer.written_bytes += len(piece)

        if transfer.written_bytes == part.size_bytes:
            self.store.finish(part)
            del source.transfers[part.digest]
            self._held[part] = _Held(now_s)

    def _waiting_for(self, source: Source, part: Part) -> list[_Need]:
        return [need for need in self._waiting.values() if need.source is source and part in need.missing]

    def _cancel_unwanted(self, source: Source) -> None:
        for transfer in list(source.transfers.values()):
            if not self._waiting_for(source, transfer.part):
                self._cancel(source, transfer)

    def _cancel(self, source: Source, transfer: _Transfer) -> None:
        del source.transfers[transfer.part.digest]
        if transfer.download is not None:
            transfer.download.close()
        self.store.release(transfer.part)

    # -- space ---------------------------------------------------------------------------------------------------------

    def _unneeded(self) -> dict[Part, _Held]:
        needed = {part for need in self._needs.values() for part in need.manifest.parts}
        return {part: held for part, held in self._held.items() if part not in needed}

    def _evict(self, parts: list[Part]) -> None:
        for part in parts:
            del self._held[part]
            self.store.release(part)

    def _note_claim(self, need: _Need, part: Part) -> None:
        need.claimed.add(part)
        need.unchecked_bytes += part.size_bytes
        if need.unchecked_bytes * SPACE_CHECKS >= need.size_bytes:
            self._make_space(need)

    def _make_space(self, need: _Need) -> None:
        need.unchecked_bytes = 0
        spare = [part for part, held in self._unneeded().items() if held.owner is None]
        spare.sort(key=lambda part: self._held[part].used_s)
        spare_bytes = 0
        for count, part in enumerate(reversed(spare), 1):
            spare_bytes += part.size_bytes
            if spare_bytes > MAX_SPARE_BYTES or count > MAX_SPARE_PARTS:
                self._evict([part])

        parts = list(dict.fromkeys(need.manifest.parts))
        if need.size_bytes <= self.store.free_bytes(parts):
            return
        self._evict(list(self._unneeded()))
        free_bytes = self.store.free_bytes(parts)
        if need.size_bytes > free_bytes:
            need.error = no_space_text(need.size_bytes, free_bytes, self.store)

    def _describe_failure(self, need: _Need, error: OSError) -> str:
        size = _mib(need.size_bytes)
        return f"the call's large values of {size} cannot be written to {self.store.describe()}: {error}"

    def _review_unneeded(self, now_s: float) -> None:
        by_owner: dict[Source, list[Part]] = {}
        for part, held in self._unneeded().items():
            if held.owner is not None:
                by_owner.setdefault(held.owner, []).append(part)
            elif now_s - held.used_s >= SPARE_S:
                self._evict([part])

        for owner, parts in by_owner.items():
            owner.unanswered_polls += 1
            if owner.unanswered_polls > MAX_UNANSWERED_POLLS:
                owner.unanswered_polls = 0
                self._evict(parts)
                continue
            for first in range(0, len(parts), MAX_PARTS):
                owner.ask(Poll(tuple(part.digest for part in parts[first : first + MAX_PARTS])))

    def _poll_pinned(self) -> None:
        digests = tuple(islice(self._pinned, MAX_POLLED_PINS))
        for digest in digests:
            self._pinned[digest] = self._pinned.pop(digest)
        if digests and self._pin_owner is not None:
            self._pin_owner.ask(Poll(digests))


def no_space_text(size_bytes: int, space_bytes: int, store: Store) -> str:
    """Return the error for values that do not fit into `store`."""
    return (
        f"the call's large values need {_mib(size_bytes)}, and {store.describe()} has space for {_mib(space_bytes)}; "
        "send less at once, drop handles that you no longer need, or free space there"
    )


def _mib(size_bytes: int) -> str:
    return f"{size_bytes / (1 << 20):.1f} MiB"
