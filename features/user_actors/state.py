"""The durable state of one incarnation of a user's actor: its records, their commits, and the outputs that wait for a
commit.

One commit is in flight at a time, and the turns that end meanwhile share the next. A **receipt** is the result of a
retryable call that has persisted something. It is part of the same commit, so a later incarnation answers the retry
from the receipt instead of applying the call again.
"""

import hashlib
from collections import deque
from collections.abc import Callable, Mapping

import msgspec

from mesos_actor.features.user_actors.frames import MAX_KEY_CHARS, Outcome, encode
from mesos_actor.protocol.errors import InvalidInput

MAX_STATE_BYTES = 4 << 20
"""Limit on the keys and values that one actor persists."""
RECORD_OVERHEAD_BYTES = 128
"""The overhead that is added to the size of each record, for the actor's name and the tables that hold the record."""
MAX_RECEIPT_BYTES = 4 << 10
"""The largest result that a receipt keeps. The retry of a call with a larger one is told only that the call has run."""
MAX_RECEIPTS_BYTES = 512 << 10
"""Limit on all receipts. Above it, those of the channel that was idle longest are dropped."""
RECEIPT_OVERHEAD_BYTES = 24
"""The overhead that is added to the size of each receipt."""
_VALUE = "u"
"""The prefix of the keys of the records that hold the user's values."""
_LAYOUT = "t"
"""The prefix of the keys of the records that hold the layouts of the user's values."""
_RECEIPTS = "r"
"""The prefix of the key of the record that holds one channel's receipts."""
_DROPPED = "d"
"""The prefix of the key of the record that holds the last epoch that dropped any receipts."""


class StoredValue(msgspec.Struct, frozen=True):
    """An encoded value that an actor has persisted. Its layout (value_types.py) is a record of its own."""

    data: bytes
    layout: bytes | None = None


class _Receipts(msgspec.Struct, array_like=True):
    """The receipts of one channel, by call number. Those of epochs up to `dropped_epoch` may be missing."""

    dropped_epoch: int
    results: dict[int, tuple[Outcome, bytes]] = {}


def record_bytes(key: str, value: bytes | None) -> int:
    """Return the size with which a record counts against the limits."""
    return 0 if value is None else len(key.encode()) + len(value) + RECORD_OVERHEAD_BYTES


class DurableState:
    """The persistent key-value state of an actor, with group commit, as its incarnation `epoch` holds it. It starts
    from `records`.
    """

    def __init__(self, records: Mapping[str, bytes], epoch: int) -> None:
        self.records = {key: value for key, value in records.items() if key[0] in (_VALUE, _LAYOUT)}
        self.committed = 0
        """The number of the last commit that the supervisor has confirmed."""
        self.in_flight: dict[str, bytes | None] = {}
        """The changes of the next commit, once it was sent."""
        self._epoch = epoch
        self._size_bytes = sum(record_bytes(key, value) for key, value in self.records.items())
        self._receipts = {
            key: msgspec.msgpack.decode(value, type=_Receipts) for key, value in records.items() if key[0] == _RECEIPTS
        }
        self._receipts_bytes = sum(map(_size_bytes, self._receipts.values()))
        self._dropped_epoch = int(records.get(_DROPPED, b"0"))
        #: Key -> the value before the current turn.
        self._undo: dict[str, bytes | None] = {}
        self._changes: dict[str, bytes | None] = {}
        #: Changed receipts need no commit of their own, and join the next.
        self._changed_receipts: dict[str, None] = {}
        #: (commit, output), oldest first.
        self._held: deque[tuple[int, Callable[[], None]]] = deque()

    @property
    def is_clean(self) -> bool:
        """Whether all finished turns are committed."""
        return not self._changes and not self.in_flight

    @property
    def held(self) -> int:
        """The number of outputs that wait for a commit."""
        return len(self._held)

    # -- turns --------------------------------------------------------------------------------------------------------

    def read(self, key: str) -> StoredValue | None:
        """Return the value under `key`, with the changes of the current turn."""
        data = self.records.get(_VALUE + key)
        if data is None:
            return None
        return StoredValue(data, self.records.get(_LAYOUT + key))

    def keys(self, prefix: str) -> list[str]:
        """Return the keys that start with `prefix`, sorted."""
        return sorted(key.removeprefix(_VALUE) for key in self.records if key.startswith(_VALUE + prefix))

    def write(self, key: str, value: StoredValue | None) -> None:
        """Change a value in the current turn. Raises InvalidInput, and changes nothing, above a limit."""
        if not 0 < len(key) <= MAX_KEY_CHARS or not key.isprintable():
            raise InvalidInput(f"persist: the key {key[:40]!r} must have 1 to {MAX_KEY_CHARS} printable characters")

        changes: dict[str, bytes | None] = {_VALUE + key: None}
        if _LAYOUT + key in self.records:
            changes[_LAYOUT + key] = None
        if value is not None:
            changes[_VALUE + key] = value.data
            if value.layout is not None:
                changes[_LAYOUT + key] = value.layout

        size_bytes = self._size_bytes
        for name, data in changes.items():
            size_bytes += record_bytes(name, data) - record_bytes(name, self.records.get(name))
        if size_bytes > MAX_STATE_BYTES:
            text = f"with {key!r} the state has {size_bytes} bytes, and at most {MAX_STATE_BYTES} are allowed"
            raise InvalidInput(f"persist: {text}; delete keys, or keep bulk data in a database")

        for name, data in changes.items():
            self._undo.setdefault(name, self.records.get(name))
            self._set(name, data)

    def keep_turn(self) -> bool:
        """Add the current turn's writes to the next commit. Returns whether there were any."""
        if not self._undo:
            return False
        for key in self._undo:
            self._changes[key] = self.records.get(key)
        self._undo = {}
        return True

    def discard_turn(self) -> None:
        """Undo the current turn's writes."""
        for key, value in self._undo.items():
            self._set(key, value)
        self._undo = {}

    def _set(self, key: str, value: bytes | None) -> None:
        self._size_bytes += record_bytes(key, value) - record_bytes(key, self.records.pop(key, None))
        if value is not None:
            self.records[key] = value

    # -- commits ------------------------------------------------------------------------------------------------------

    def after_commit(self, output: Callable[[], None]) -> None:
        """Call `output` once all finished turns are committed, and after the earlier outputs."""
        if self.is_clean and not self._held:
            output()
        else:
            self._held.append((self.committed + bool(self.in_flight) + bool(self._changes), output))

    def begin_commit(self) -> bool:
        """Move the changes to `in_flight`, unless there are none or a commit is in flight. Returns whether it did."""
        if self.in_flight or not self._changes:
            return False
        for key in self._changed_receipts:
            self._changes[key] = encode(self._receipts[key]) if key in self._receipts else None
        self.in_flight = self._changes
        self._changes = {}
        self._changed_receipts = {}
        return True

    def on_committed(self, commit: int) -> None:
        """Release the outputs that waited for `commit`."""
        if self.in_flight and commit == self.committed + 1:
            self.committed = commit
            self.in_flight = {}
            while self._held and self._held[0][0] <= commit:
                self._held.popleft()[1]()

    # -- receipts -----------------------------------------------------------------------------------------------------

    def receipt(self, channel: str, number: int, first_epoch: int) -> tuple[Outcome, bytes] | None:
        """Return the answer to a retryable call that must not run again, or None."""
        receipts = self._receipts.get(_key(channel))
        if receipts is not None and number in receipts.results:
            return receipts.results[number]
        dropped_epoch = self._dropped_epoch if receipts is None else receipts.dropped_epoch
        if first_epoch < self._epoch and first_epoch <= dropped_epoch:
            return Outcome.UNKNOWN, b"the call may have run: the actor had to drop the receipts of its retries"
        return None

    def put_receipt(self, channel: str, number: int, outcome: Outcome, data: bytes) -> None:
        """Keep the result of a call, with the next commit."""
        if len(data) > MAX_RECEIPT_BYTES:
            outcome = Outcome.UNKNOWN
            data = b"the call has run, but its result was too large to keep for a retry"
        key = _key(channel)
        receipts = self._receipts.pop(key, None)
        if receipts is None:
            receipts = _Receipts(self._dropped_epoch)
            self._receipts_bytes += RECORD_OVERHEAD_BYTES
        if (old := receipts.results.get(number)) is not None:
            self._receipts_bytes -= len(old[1]) + RECEIPT_OVERHEAD_BYTES
        receipts.results[number] = (outcome, data)
        self._receipts[key] = receipts
        self._changed_receipts[key] = None
        self._receipts_bytes += len(data) + RECEIPT_OVERHEAD_BYTES
        while self._receipts_bytes > MAX_RECEIPTS_BYTES:
            self._delete(next(iter(self._receipts)))
            self._dropped_epoch = self._epoch
            self._changes[_DROPPED] = b"%d" % self._epoch

    def settle(self, channel: str, below: int) -> None:
        """Delete the receipts of calls that their caller will not retry."""
        if self._receipts and (receipts := self._receipts.get(key := _key(channel))) is not None:
            for number in [number for number in receipts.results if number < below]:
                self._receipts_bytes -= len(receipts.results.pop(number)[1]) + RECEIPT_OVERHEAD_BYTES
                self._changed_receipts[key] = None
            if not receipts.results:
                self._delete(key)

    def _delete(self, key: str) -> None:
        self._receipts_bytes -= _size_bytes(self._receipts.pop(key))
        self._changed_receipts[key] = None


def _key(channel: str) -> str:
    return _RECEIPTS + hashlib.blake2b(channel.encode(), digest_size=12).hexdigest()


def _size_bytes(receipts: _Receipts) -> int:
    return RECORD_OVERHEAD_BYTES + sum(len(data) + RECEIPT_OVERHEAD_BYTES for _, data in receipts.results.values())
