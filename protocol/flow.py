"""Window-based flow control for bulk data: how much may be in flight to or from one peer, and when a request counts as
lost.

A transfer consists of requests, each of which carries a piece or asks for one, and gets one answer. Pure: the caller
sends the requests and reads the clock. The rules:

1. All transfers with a peer share one **window**. A transfer may always have one request open, so that none starves,
   and further ones while the window has space.
2. The window is what the link delivers in its shortest round trip plus QUEUE_S. So a long link stays full, and on a
   narrow link a ping or a keystroke waits about QUEUE_S behind the data. As in TCP's BBR, each answer is a measurement:
   the bytes that were delivered while its request was open.
3. A piece is a quarter of the window, so that answers are frequent on any link.
4. A link delivers in order, so a request's patience begins anew whenever an earlier request is answered. Nothing is
   asked for again while it only waits behind other data.
5. A loss says that the link may have changed, so the window starts again at its smallest.
"""

import math
from collections.abc import Hashable

import msgspec

PIECE_BYTES = 256 << 10
"""The largest piece of data that one request of a transfer moves."""
MIN_PIECE_BYTES = 16 << 10
"""The smallest size into which a transfer is cut."""
MIN_WINDOW_BYTES = 2 * MIN_PIECE_BYTES
"""The smallest flow-control window."""
FIRST_WINDOW_BYTES = 256 << 10
"""The flow-control window of a new flow, before any measurement."""
MAX_WINDOW_BYTES = 8 << 20
"""The largest flow-control window, by default."""
STORE_WINDOW_BYTES = 2 << 20
"""The largest window towards the masters' store of workdirs and results, which all hosts share."""
PIECES_PER_WINDOW = 4
"""The number of pieces into which a window is divided."""
MAX_GROWTH = 4
"""The most by which one round trip multiplies the window. A rate limiter lets a first burst pass at any speed."""
QUEUE_S = 0.25
"""The target for the queueing delay that bulk data adds to a link."""
PATIENCE_S = 5.0
"""The least time to wait for an answer before a request counts as lost."""
SLOWEST_BYTES_PER_S = 32 << 10
"""The slowest transfer rate that timeouts allow for. A request is awaited for PATIENCE_S, or for as long as a piece
takes at this rate.
"""
HOSTS_PATIENCE_S = 2.0
"""The least time to wait for an answer between a cluster's hosts, where a host that is about to vanish must not wait
long.
"""
HOSTS_BYTES_PER_S = 256 << 10
"""The slowest transfer rate that timeouts allow for between a cluster's hosts. Losses lower the rate."""
MAX_IDLE_FLOWS = 1_000
"""The number of flows at which the idle ones are dropped."""
_TIMER_ERROR_S = 0.001


class _Request(msgspec.Struct):
    size_bytes: int
    sent_s: float
    delivered_before_bytes: int
    is_repeat: bool
    patience_s: float
    waits_since_s: float


class Flow:
    """The flow-control window and the open requests to one peer, for data in one direction. The caller names each
    request by a key.
    """

    def __init__(
        self,
        max_window_bytes: int = MAX_WINDOW_BYTES,
        patience_s: float = PATIENCE_S,
        slow_bytes_per_s: int = SLOWEST_BYTES_PER_S,
    ) -> None:
        self.window_bytes = FIRST_WINDOW_BYTES
        self.open_bytes = 0
        self.heard_s = -math.inf
        """When the latest answer came."""
        self._max_window_bytes = max_window_bytes
        self._patience_s = patience_s
        self._slow_bytes_per_s = self._first_slow_bytes_per_s = slow_bytes_per_s
        #: In the order of sending.
        self._open: dict[Hashable, _Request] = {}
        self._delivered_bytes = 0
        self._round_trip_s = math.inf

    @classmethod
    def between_hosts(cls, max_window_bytes: int) -> Flow:
        """Return a flow for two daemons of a cluster."""
        return cls(max_window_bytes, HOSTS_PATIENCE_S, HOSTS_BYTES_PER_S)

    def __contains__(self, key: Hashable) -> bool:
        return key in self._open

    @property
    def is_idle(self) -> bool:
        """Whether no request is open."""
        return not self._open

    @property
    def piece_bytes(self) -> int:
        """The size for the next piece."""
        if self.open_bytes >= 2 * self.window_bytes:  # many transfers have their one request open
            return MIN_PIECE_BYTES
        share_bytes = self.window_bytes // PIECES_PER_WINDOW
        return max(MIN_PIECE_BYTES, min(PIECE_BYTES, share_bytes - share_bytes % MIN_PIECE_BYTES))

    def has_space(self, ahead_bytes: int) -> bool:
        """Whether a transfer may send a request. `ahead_bytes` are its pieces that are open, or answered and not used
        yet; counting those bounds the memory of a slow reader."""
        return not ahead_bytes or max(ahead_bytes, self.open_bytes) < self.window_bytes

    def add(self, key: Hashable, size_bytes: int, now_s: float, *, is_repeat: bool = False) -> None:
        """Record a request for a piece of at most this size. Give 0 for a request that the peer may hold back, whose
        time says nothing about the link."""
        self.cancel(key)
        largest_bytes = max([size_bytes, *(request.size_bytes for request in self._open.values())])
        patience_s = max(self._patience_s, largest_bytes / self._slow_bytes_per_s)
        self._open[key] = _Request(size_bytes, now_s, self._delivered_bytes, is_repeat, patience_s, now_s)
        self.open_bytes += size_bytes

    def answer(self, key: Hashable, moved_bytes: int, now_s: float) -> None:
        """Record an answer, also a late or a second one, and the size that its piece really had."""
        self.heard_s = now_s
        self._delivered_bytes += moved_bytes
        answered = self._open.get(key)
        self.cancel(key)
        if answered is not None and answered.is_repeat:
            answered = None  # the answer may be that of the first sending (Karn's rule)

        for request in self._open.values():
            if answered is None or request.sent_s >= answered.sent_s:
                request.waits_since_s = now_s
        if answered is not None and answered.size_bytes:
            self._measure(answered, max(now_s - answered.sent_s, _TIMER_ERROR_S))

    def _measure(self, request: _Request, took_s: float) -> None:
        delivered_bytes = self._delivered_bytes - request.delivered_before_bytes
        # A request that had hardly anything before it shows the round trip, also if that has become longer.
        is_drained = self.window_bytes == MIN_WINDOW_BYTES and delivered_bytes <= MIN_WINDOW_BYTES + request.size_bytes
        if took_s < self._round_trip_s or is_drained:
            self._round_trip_s = took_s

        factor = min(MAX_GROWTH, (self._round_trip_s + QUEUE_S) / took_s)
        fitting_bytes = int(factor * delivered_bytes)
        if factor >= 1:  # a transfer that had little to send does not show that the link is narrow
            self.window_bytes = min(self._max_window_bytes, max(self.window_bytes, fitting_bytes))
        else:
            self.window_bytes = max(MIN_WINDOW_BYTES, self.window_bytes // 2, min(self.window_bytes, fitting_bytes))

        if request.size_bytes / took_s > 2 * self._first_slow_bytes_per_s:
            self._slow_bytes_per_s = self._first_slow_bytes_per_s

    def wait_s(self, key: Hashable, now_s: float) -> float:
        """Return how much longer to wait for a request's answer; 0 if it is overdue or not open. Ask again after that
        time, because other answers may have extended it."""
        request = self._open.get(key)
        left_s = 0.0 if request is None else request.waits_since_s + request.patience_s - now_s
        return left_s if left_s > _TIMER_ERROR_S else 0.0

    def lose(self, key: Hashable) -> None:
        """Give up a request that is overdue, or whose link has ended."""
        if key in self._open and self._open[key].size_bytes:
            self.window_bytes = MIN_WINDOW_BYTES
            self._slow_bytes_per_s = max(SLOWEST_BYTES_PER_S, self._slow_bytes_per_s // 2)
        self.cancel(key)

    def cancel(self, key: Hashable) -> None:
        """Forget a request, if it is open."""
        if key in self._open:
            self.open_bytes -= self._open.pop(key).size_bytes


class Flows:
    """A table of flow-control windows, one for each peer."""

    def __init__(self) -> None:
        self._by_peer: dict[str, Flow] = {}

    def of(self, peer: str, max_window_bytes: int = MAX_WINDOW_BYTES) -> Flow:
        """Return the peer's flow, which is made at its first use."""
        if peer not in self._by_peer:
            if len(self._by_peer) >= MAX_IDLE_FLOWS:
                self._by_peer = {name: flow for name, flow in self._by_peer.items() if not flow.is_idle}
            self._by_peer[peer] = Flow(max_window_bytes)
        return self._by_peer[peer]


class Download:
    """A pipelined download of a range of bytes that do not change. It hands out its pieces once and in order.

    Send what `next_requests` returns: at the start, after each `add`, and after `wait_s`. Give `piece_bytes` if the
    peer has pieces of a fixed size.
    """

    def __init__(self, flow: Flow, begin_bytes: int, end_bytes: int, piece_bytes: int = 0) -> None:
        self.offset_bytes = begin_bytes
        """Where the first piece begins that was not handed out."""
        self.sizes_bytes: dict[int, int] = {}
        """Offset -> size, of the pieces that were asked for and not handed out."""
        self._flow = flow
        self._end_bytes = end_bytes
        self._piece_bytes = piece_bytes
        self._early: dict[int, bytes] = {}

    @property
    def is_complete(self) -> bool:
        """Whether all pieces were handed out."""
        return self.offset_bytes >= self._end_bytes

    def wait_s(self, now_s: float) -> float:
        """Return how much longer to wait for the next piece; 0 if it is overdue."""
        return self._flow.wait_s((self, self.offset_bytes), now_s)

    def next_requests(self, now_s: float) -> list[range]:
        """Return the ranges to ask for now, new ones and lost ones."""
        flow = self._flow
        if not self.wait_s(now_s):
            self._give_up_overdue(now_s)

        requests = []
        offset = self.offset_bytes
        while offset < self._end_bytes and flow.has_space(offset - self.offset_bytes):
            is_repeat = offset in self.sizes_bytes
            if not is_repeat:  # a repeat has the same range, so that a late answer still fits
                self.sizes_bytes[offset] = min(self._piece_bytes or flow.piece_bytes, self._end_bytes - offset)
            piece = range(offset, offset + self.sizes_bytes[offset])
            if offset not in self._early and (self, offset) not in flow:
                flow.add((self, offset), len(piece), now_s, is_repeat=is_repeat)
                requests.append(piece)
            offset = piece.stop
        return requests

    def _give_up_overdue(self, now_s: float) -> None:
        self._flow.lose((self, self.offset_bytes))
        for offset in self.sizes_bytes:
            if not self._flow.wait_s((self, offset), now_s):
                self._flow.cancel((self, offset))

    def add(self, offset_bytes: int, data: bytes, now_s: float) -> list[bytes]:
        """Take an answer, and return the pieces whose turn has come."""
        self._flow.answer((self, offset_bytes), self.sizes_bytes.get(offset_bytes, len(data)), now_s)
        if offset_bytes in self.sizes_bytes:
            self._early[offset_bytes] = data

        pieces = []
        while self.offset_bytes in self._early:
            pieces.append(self._early.pop(self.offset_bytes))
            self.offset_bytes += self.sizes_bytes.pop(self.offset_bytes)
        return pieces

    def close(self) -> None:
        """Release the window space of the download's open requests."""
        for offset in self.sizes_bytes:
            self._flow.cancel((self, offset))
