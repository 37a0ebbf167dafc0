"""A process's deduplicated store of the large values (values.py) that it sends, and its answers to the workers that
fetch them.
"""

import contextlib
import hashlib
import os
import stat
import threading
import weakref
from functools import cache
from typing import BinaryIO
from weakref import WeakKeyDictionary, WeakValueDictionary

lazy from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from mesos_actor.features.workers.shell.unpickling import HUGE_BYTES, allocate, has_ample_space, map_file
from mesos_actor.features.workers.values import (
    DIGEST_BYTES,
    DIRECT_BYTES,
    Answer,
    Block,
    Data,
    Missing,
    Part,
    Place,
    Poll,
    Question,
    Released,
    Written,
)
from mesos_actor.protocol.flow import PIECE_BYTES
lazy from mesos_actor.features.workers.shell.caches import cache_directory  # only Linux has what it imports
lazy from mesos_actor.isolation.launcher.process_tree import boot_id

SAMPLES = 64
"""About how many bytes of a buffer are sampled to find a block that may be equal."""
COMPARED_BYTES = 64 << 10
"""The size of the slices in which two buffers are compared."""
MAX_SNAPSHOT_FILES = 64
"""The most snapshots that are kept in files, each of which takes a descriptor. Further snapshots are in memory."""
KEYED_BYTES = 16 << 20
"""From this size on, a part's name is keyed, and so differs between programs. Loading the cipher then pays."""
_KEY = os.urandom(16)


@cache
def own_boot_id() -> str:
    """Return this host's boot id; empty on another system than Linux, where no worker runs."""
    if not hasattr(os, "O_PATH"):
        return ""
    return boot_id()


def unfinished_name(part: Part) -> str:
    """Return the name of a part's file while the part is fetched."""
    return f"{part.digest.hex()}.part"


class BlockTable:
    """A table of the parts of large values that this process can send; it implements `Outbox` of values.py. It keeps no
    block alive. Thread-safe.
    """

    def __init__(self) -> None:
        self._by_digest: WeakValueDictionary[bytes, Block] = WeakValueDictionary()
        self._by_sample: WeakValueDictionary[tuple[int, bytes], Block] = WeakValueDictionary()
        self._lock = threading.RLock()
        self._files: WeakKeyDictionary[Block, BinaryIO] = WeakKeyDictionary()
        self._has_near_workers = False

    def note_worker(self, boot_id: str) -> None:
        """Once a worker has run on this host, a large snapshot is an unnamed file, which such a worker can share."""
        self._has_near_workers |= boot_id == own_boot_id() != ""

    def intern(self, data: bytes | memoryview) -> Block:
        # A comparison with a likely block is far cheaper than a copy and a digest.
        sample = (len(data), bytes(data[:: len(data) // SAMPLES + 1]))
        block = self._by_sample.get(sample)
        if block is not None and _is_equal(block.data, data):
            return block

        wants_file = self._has_near_workers and len(self._files) < MAX_SNAPSHOT_FILES
        file, snapshot = (wants_file and _snapshot_in_file(data)) or (None, _snapshot(data))
        fresh = Block(Part(_digest(snapshot), len(snapshot)), snapshot)
        if file is not None:
            self._files[fresh] = file
            weakref.finalize(fresh, file.close)
        with self._lock:
            block = self._by_digest.setdefault(fresh.part.digest, fresh)
        self._by_sample[sample] = block
        return block

    def answer(self, question: Question) -> Answer:
        if isinstance(question, Poll):
            return Released(tuple(digest for digest in question.digests if digest not in self._by_digest))

        block = self._by_digest.get(question.digest)
        if block is None:
            return Missing(question.digest, question.transfer)

        begin = question.begin_bytes
        if question.place is None:
            data = bytes(block.data[begin : min(question.end_bytes, begin + PIECE_BYTES)])
            return Data(question.digest, question.transfer, begin, data)

        end = min(question.end_bytes, begin + DIRECT_BYTES)
        is_written = _write_directly(question.place, block, self._files.get(block), begin, end)
        return Written(question.digest, question.transfer, end if is_written else 0)


def _digest(data: bytes | memoryview) -> bytes:
    """GMAC is five times as fast as SHA-256. Nobody can make it collide, since neither its key nor its tags leave
    this process."""
    if len(data) >= KEYED_BYTES:
        with contextlib.suppress(ImportError):  # a worker's environment may lack the package
            cipher = Cipher(algorithms.AES(_KEY), modes.GCM(bytes(12))).encryptor()
            cipher.authenticate_additional_data(data)
            cipher.finalize()
            data = _KEY + cipher.tag
    return hashlib.sha256(data).digest()[:DIGEST_BYTES]


def _snapshot_in_file(data: bytes | memoryview) -> tuple[BinaryIO, memoryview] | None:
    """Copy the data into an unnamed file beside this user's store, and map that. None: memory is the better place."""
    if isinstance(data, bytes) or len(data) < HUGE_BYTES:
        return None

    with contextlib.suppress(OSError), contextlib.ExitStack() as on_error:
        directory = cache_directory("values")
        if directory.stat().st_uid != os.geteuid() or not has_ample_space(directory, len(data)):
            return None
        file = on_error.enter_context(open(os.open(directory, os.O_TMPFILE | os.O_RDWR, 0o600), "wb"))
        file.write(data)
        file.flush()
        snapshot = map_file(file.fileno(), len(data))
        on_error.pop_all()
        return file, snapshot
    return None


def _snapshot(data: bytes | memoryview) -> bytes | memoryview:
    if isinstance(data, bytes) or len(data) < HUGE_BYTES:
        return bytes(data)
    copy = allocate(len(data))
    copy[:] = data
    return copy


def _is_equal(first: bytes | memoryview, second: bytes | memoryview) -> bool:
    """Compare data of equal length. `==` would go through a memoryview item by item, some twenty times slower."""
    if isinstance(first, bytes):
        return first is second or first.startswith(second)
    stretches = (slice(begin, begin + COMPARED_BYTES) for begin in range(0, len(first), COMPARED_BYTES))
    return all(first[stretch].tobytes().startswith(second[stretch]) for stretch in stretches)


def _write_directly(place: Place, block: Block, snapshot: BinaryIO | None, begin_bytes: int, end_bytes: int) -> bool:
    """Write a range of a block into a worker's file. Returns False if the bytes must go by message instead.

    The worker names only the directory. The file must exist there with the block's own name and size, and be no
    symbolic link, so a worker cannot have another file of this user overwritten. If the file is this user's
    own, the block's `snapshot` takes its place. So root never links into another user's directory.
    """
    if not own_boot_id() or place.boot_id != own_boot_id():
        return False

    name = unfinished_name(block.part)
    try:
        with contextlib.ExitStack() as opened:
            directory = os.open(place.directory, os.O_PATH | os.O_DIRECTORY)
            opened.callback(os.close, directory)
            if snapshot is not None and _link_snapshot(snapshot.fileno(), directory, name):
                return True

            flags = os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK
            file = opened.enter_context(open(os.open(name, flags, dir_fd=directory), "wb"))
            found = os.fstat(file.fileno())
            if not stat.S_ISREG(found.st_mode) or found.st_size != len(block.data):
                return False
            file.seek(begin_bytes)
            file.write(memoryview(block.data)[begin_bytes:end_bytes])
    except OSError, ValueError:  # such as another user's directory; a full disk is reported by the worker's own write
        return False
    return True


def _link_snapshot(snapshot: int, directory: int, name: str) -> bool:
    """Put a snapshot in the place of a part's file, unless it is there already. Returns whether it is there now."""
    own = os.fstat(snapshot)
    found = os.stat(name, dir_fd=directory, follow_symlinks=False)
    if os.path.samestat(found, own):
        return True
    if not found.st_uid == os.fstat(directory).st_uid == own.st_uid or found.st_size != own.st_size:
        return False

    try:
        os.link(f"/proc/self/fd/{snapshot}", f"{name}.new", dst_dir_fd=directory, follow_symlinks=True)
    except OSError:  # another file system, or the file has had a name and has lost it
        return False
    os.unlink(name, dir_fd=directory)  # ext4 would write the whole snapshot to disk if it replaced a file
    os.rename(f"{name}.new", name, src_dir_fd=directory, dst_dir_fd=directory)
    return True


OUTBOX = BlockTable()
"""The table of large values that all executors and clusters of this process share, so that a handle works with each of
them.
"""
