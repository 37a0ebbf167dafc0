"""Writes the result of a call of `keep` into the host's store, from the call's own process. That is its only copy."""

import contextlib
import os
import time
from collections.abc import Generator
from functools import cache
from pathlib import Path
from typing import Any

import msgspec

from mesos_actor.features.calls import wire
from mesos_actor.features.workers.inbox import LOOK_AGAIN_S, no_space_text
from mesos_actor.features.workers.shell.namespace import adopted, own_script
from mesos_actor.features.workers.shell.parcels import Pickling, pickled_in_parts
from mesos_actor.features.workers.shell.store import HostStore
from mesos_actor.features.workers.values import MAX_PARTS, Block, Keeping, Part, size_of
from mesos_actor.protocol import environment
from mesos_actor.protocol.errors import InvalidInput

MAX_INLINE_BYTES = 4 << 10
"""The largest encoded value that is sent to the program with its handle, which saves a file."""
MAX_ALL_INLINE_BYTES = 256 << 10
"""Limit on the total size of one generator's items that are sent to the program with their handles."""
MEASURE_EVERY_BYTES = 8 << 20
"""How much is written between two checks of the home directory's size limit. Each check visits all parts on
the host.
"""


@cache
def _own_store(sandbox: Path) -> HostStore:
    """The process holds unfinished parts itself, so that its death frees them."""
    return HostStore(sandbox, cache=(sandbox / wire.VALUES).resolve().parents[1])


class _PartWriter:
    """Takes the place of the outbox while a result is pickled."""

    def __init__(self, store: HostStore, keeping: Keeping) -> None:
        self.parts: list[Part] = []
        self._store = store
        self._keeping = keeping
        self._unmeasured_bytes = MEASURE_EVERY_BYTES

    def intern(self, data: bytes | memoryview) -> Block:
        if len(self.parts) >= MAX_PARTS:
            raise InvalidInput(f"keep: the call's values have more than {MAX_PARTS:,} large parts; split the call")
        part = self._keeping.name(len(self.parts), data)
        self.parts.append(part)

        # A value that is computed again may be on this host already, or on its way here.
        while not self._store.hold(part):
            if self._store.claim(part):
                self._write(part, data)
                break
            time.sleep(LOOK_AGAIN_S)
        return Block(part, b"")

    def _write(self, part: Part, data: bytes | memoryview) -> None:
        self._unmeasured_bytes += part.size_bytes
        if environment.HOME_QUOTA_BYTES in os.environ and self._unmeasured_bytes >= MEASURE_EVERY_BYTES:
            self._unmeasured_bytes = 0
            space_bytes = self._store.free_bytes(self.parts)
            if size_of(self.parts) > space_bytes:
                raise OSError(no_space_text(size_of(self.parts), space_bytes, self._store))

        try:
            self._store.write(part, 0, data)
        except OSError as error:
            text = f"the call's value cannot be kept in {self._store.describe()}: {error.strerror}"
            raise OSError(error.errno, f"{text}; drop handles that you no longer need, or free space there") from None
        self._store.finish(part)


def keep(value: Any, keeping: Keeping, sandbox: Path) -> bytes:
    """Store a value, or each item of a generator, for the worker in `sandbox`. Returns the call's result, which names
    the parts. Raises pickling errors, InvalidInput, OSError, and whatever the generator raises."""
    store = _own_store(sandbox)
    writer = _PartWriter(store, keeping)
    namespace = adopted()
    how = Pickling(namespace.script if namespace else own_script(), is_snapshot=True)
    is_list = isinstance(value, Generator)
    values: list[wire.KeptValue] = []
    inline_bytes = 0
    try:
        for item in value if is_list else (value,):
            if len(values) >= MAX_PARTS:
                raise InvalidInput(f"keep: the generator has more than {MAX_PARTS:,} items; split the call")
            parcel = pickled_in_parts(item, how, writer, min(MAX_INLINE_BYTES, MAX_ALL_INLINE_BYTES - inline_bytes))
            inline_bytes += len(parcel.manifest.inline)
            values.append(wire.KeptValue(parcel.manifest, parcel.needs_credential, parcel.names))

        for part in writer.parts:
            with contextlib.suppress(FileExistsError):
                os.link(store.path_of(part), sandbox / wire.VALUES / part.digest.hex())
    finally:
        for part in writer.parts:
            store.release(part)
    return wire.KEPT + msgspec.msgpack.encode(wire.Kept(tuple(values), is_list))
