"""Serves large calls from the submitter to workers, which request them in pieces."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from itertools import accumulate

import msgspec

from ....protocol.flow import PIECE_BYTES
from .wire import INLINE_CALL_BYTES, PIECE, CallData, Part, Piece, Wanted

MAX_WANTED_BYTES = 8 << 20
"""Maximum bytes sent in reply to one request."""


class Content:
    """Holds bytes as immutable pieces without copying them. The pieces may be the caller's own objects."""

    __slots__ = ("_begins", "_pieces", "needs_credential", "size_bytes")
    parts: tuple[Part, ...] = ()

    def __init__(self, pieces: Iterable[bytes] = (), needs_credential: bool = False) -> None:
        self.needs_credential = needs_credential
        self._pieces = [piece for piece in pieces if piece]
        ends = list(accumulate(map(len, self._pieces)))
        self._begins = [0, *ends[:-1]]
        self.size_bytes = ends[-1] if ends else 0

    def read(self, begin: int, end: int) -> bytes:
        """Return the bytes in this range, or fewer if the content ends earlier."""
        found = []
        place = bisect_right(self._begins, begin) - 1
        while begin < min(end, self.size_bytes):
            piece = self._pieces[place]
            first = self._begins[place]
            found.append(piece[begin - first : end - first])
            begin = first + len(piece)
            place += 1
        return b"".join(found)


class CallContent:
    """A pickled call, and the archive of the submitter's own modules called `name`.

    `shared` is the encoded `CallData` without `arguments`, so it is equal for calls that differ only in those. Calls
    with the same `function_name` are expected to take equally long. `size_bytes` is the size of the pickles.
    """

    __slots__ = ("_call", "arguments", "function_name", "inline", "modules", "modules_name", "shared", "size_bytes")

    def __init__(
        self,
        call: Content,
        modules: Content | None = None,
        name: str = "",
        function_name: str = "",
        arguments: bytes = b"",
        shared: bytes = b"",
    ) -> None:
        self._call = call
        self.modules = modules or Content()
        self.modules_name = name
        self.function_name = function_name
        self.arguments = arguments
        self.size_bytes = call.size_bytes + len(arguments)
        self.inline = call.size_bytes <= INLINE_CALL_BYTES
        self.shared = shared or self._encoded()

    @property
    def data(self) -> bytes:
        """The data of a task that runs this call."""
        return self._encoded(self.arguments) if self.arguments else self.shared

    @property
    def needs_credential(self) -> bool:
        """Whether the call holds a `ClusterHandle`."""
        return self._call.needs_credential

    @property
    def parts(self) -> tuple[Part, ...]:
        """The parts of a large pickle, which other calls may share."""
        return self._call.parts

    def with_arguments(self, arguments: bytes) -> CallContent:
        """Return the same call with other pickled arguments, without copying the rest."""
        return CallContent(self._call, self.modules, self.modules_name, self.function_name, arguments, self.shared)

    def lease(self) -> CallContent:
        """Return the content of a lease for calls with the same modules and, if they are large, the same parts."""
        call = self._call if self.parts else Content()
        data = CallData(lease=True, parts=call.parts)
        return CallContent(call, self.modules, self.modules_name, shared=msgspec.msgpack.encode(data))

    def runs_on(self, lease: CallContent) -> bool:
        """Whether a lease with that content has the files that this call needs."""
        has_pickle = self.inline or (bool(self.parts) and self.parts == lease.parts)
        return has_pickle and self.modules_name == lease.modules_name

    def _encoded(self, arguments: bytes = b"") -> bytes:
        call = self._call
        pickled, size_bytes = (call.read(0, call.size_bytes), 0) if self.inline else (b"", call.size_bytes)
        data = CallData(pickled, size_bytes, arguments, parts=call.parts)
        return msgspec.msgpack.encode(data)

    def answers(self, wanted: Wanted) -> Iterator[bytes]:
        """The messages that a worker asked for."""
        content = self._call
        begin = max(0, wanted.begin_bytes)
        end = min(wanted.end_bytes, begin + MAX_WANTED_BYTES, content.size_bytes)
        for offset in range(begin, end, PIECE_BYTES):
            data = content.read(offset, min(end, offset + PIECE_BYTES))
            yield PIECE + msgspec.msgpack.encode(Piece(wanted.task_id, wanted.what, offset, data))
