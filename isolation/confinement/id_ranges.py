"""Gives each Unix user a range of subordinate ids, for the users and groups of its images.

The ranges lie above 2**31, where neither useradd, SSSD, FreeIPA nor systemd allocate ids by default. A range follows
from the user's id, so files on a shared file system have the same owners on every host. If that range is another
user's, or the host uses an id in it, the user gets the next free one. The choice is stored, because the files in
volumes depend on it: `<directory>/<first id>` is a symbolic link whose text is the user's id.
"""

import contextlib
import threading
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from mesos_actor.isolation.host_paths.processes import helper_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.store import sync_directory

FIRST_ID = 1 << 31
"""The first id of the lowest subordinate range."""
RANGE_SIZE = 1 << 16
"""The number of ids in one user's subordinate range."""
RANGE_COUNT = (1 << 15) - 1
"""The number of subordinate ranges. The last 65,536 ids stay free: they include -1, and NFS's anonymous user."""


def ids_of_host() -> Iterator[range]:
    """The ids that the host has given to accounts, or to other container engines (subuid(5)). Raises OSError."""
    with helper_of(None) as helper:
        numbers = helper.call("list_ids")
    yield from (range(number, number + 1) for number in numbers)

    for path in (Path("/etc/subuid"), Path("/etc/subgid")):
        with contextlib.suppress(FileNotFoundError):
            for line in path.read_text(errors="replace").splitlines():
                first, _, count = line.partition(":")[2].partition(":")
                if first.isdecimal() and count.isdecimal():
                    yield range(int(first), int(first) + int(count))


class IdRanges:
    """Allocates and stores the subordinate id ranges of Unix users on one agent. Thread-safe."""

    def __init__(self, directory: Path, reserved: Callable[[], Iterable[range]] = ids_of_host) -> None:
        self._directory = directory
        self._reserved = reserved
        self._lock = threading.Lock()
        #: User id -> the first id of its range. At most RANGE_COUNT entries.
        self._first_ids: dict[int, int] = {}

    def allocated(self) -> dict[int, int]:
        """Read the first id of each user's range. Raises OSError."""
        links = self._directory.iterdir() if self._directory.exists() else ()
        return {int(link.readlink().name): int(link.name) for link in links}

    def first_id_of(self, user_id: int) -> int:
        """The first id of the user's range, which is allocated if needed. Raises InvalidInput, OSError."""
        with self._lock:
            if user_id not in self._first_ids:
                self._directory.mkdir(mode=0o700, exist_ok=True)
                self._first_ids = self.allocated()
            if user_id in self._first_ids:
                return self._first_ids[user_id]

        reserved = list(self._reserved())  # without the lock: a name service that hangs must not hold up other users
        with self._lock:
            while user_id not in self._first_ids:
                first_id = self._find_free_range(user_id, reserved)
                try:
                    (self._directory / str(first_id)).symlink_to(str(user_id))
                except FileExistsError:
                    # Launches and each transfer have an IdRanges of their own, which may just have taken this range.
                    if first_id not in self.allocated().values():
                        raise
                sync_directory(self._directory)
                sync_directory(self._directory.parent)
                self._first_ids = self.allocated()
            return self._first_ids[user_id]

    def _find_free_range(self, user_id: int, reserved: Iterable[range]) -> int:
        taken = set(self._first_ids.values())
        if user_id - user_id % RANGE_SIZE in taken:
            raise InvalidInput(f"user: the id {user_id} belongs to another user's images; use one below {FIRST_ID}")

        # A directory service may not list its users.
        taken.update(known - known % RANGE_SIZE for known in (user_id, *self._first_ids))
        for ids in reserved:
            taken.update(range(ids.start - ids.start % RANGE_SIZE, min(ids.stop, 1 << 32), RANGE_SIZE))

        for attempt in range(RANGE_COUNT):
            first_id = FIRST_ID + (user_id + attempt) % RANGE_COUNT * RANGE_SIZE
            if first_id not in taken:
                return first_id
        raise InvalidInput(f"user: no ids from {FIRST_ID} up are free for images; see /etc/subuid and /etc/subgid")
