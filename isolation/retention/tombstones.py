"""Small records about sandboxes that no longer exist, which take no inode each.

Records are appended to BUCKETS files, so a look-up reads little. They outlive a power cut only after `sync`.
"""

import contextlib
import hashlib
import os
import struct
from collections.abc import Iterable
from pathlib import Path

from mesos_actor.isolation.disk.sync import sync_tree
from mesos_actor.isolation.inside import closed_after

BUCKETS = 64
"""The number of files over which the records of one kind are spread by their hash."""
MAX_BUCKET_BYTES = 512 << 10
"""The size at which a file of records is full. A full file replaces its predecessor. So at least the last million
records of a kind are kept, in at most 64 MiB.
"""
_KEY_BYTES = 16


class TombstoneFiles:
    """The files in `folder` of the work directory that hold small records about removed sandboxes. Each holds numbers
    in the `layout` of the module `struct`.
    """

    def __init__(self, folder: str, layout: str) -> None:
        self._folder = folder
        self._fields = struct.Struct(layout)

    def find(self, sandbox: str) -> tuple[int, ...] | None:
        """Return the latest record of the sandbox at this path."""
        bucket, key = self._locate(sandbox)
        for path in (bucket, f"{bucket}.old"):
            with contextlib.suppress(OSError, struct.error):  # no such file, or a record that a crash has cut short
                records = Path(path).read_bytes()
                offset = records.rfind(key)
                if offset >= 0:
                    return self._fields.unpack_from(records, offset + _KEY_BYTES)
        return None

    def write(self, sandbox: str, numbers: Iterable[int]) -> None:
        """Add a record. Use one thread. Raises OSError."""
        bucket, key = self._locate(sandbox)
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT
        try:
            descriptor = os.open(bucket, flags, 0o600)
        except FileNotFoundError:
            Path(bucket).parent.mkdir(0o700)
            descriptor = os.open(bucket, flags, 0o600)

        with closed_after(descriptor):
            os.write(descriptor, key + self._fields.pack(*numbers))
            if os.lseek(descriptor, 0, os.SEEK_CUR) >= MAX_BUCKET_BYTES:
                Path(bucket).replace(f"{bucket}.old")

    def sync(self, sandbox: str) -> None:
        """Write all records of this sandbox's agent to disk. Raises OSError."""
        bucket, _ = self._locate(sandbox)
        sync_tree(Path(bucket).parent, changed_since_s=0, parents=1)

    def _locate(self, sandbox: str) -> tuple[str, bytes]:
        """Return the file for a sandbox's record, and its key there."""
        work_dir, _, framework, container = sandbox.rsplit("/", 3)
        key = hashlib.blake2b(f"{framework}/{container}".encode(), digest_size=_KEY_BYTES).digest()
        return f"{work_dir}/{self._folder}/{key[0] % BUCKETS}", key
