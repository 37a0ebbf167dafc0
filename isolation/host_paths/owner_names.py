"""Looks up the names of files' owners for directory listings. If the name service does not answer, only the names are
missing.
"""

import contextlib
import functools
import grp
import pwd
import threading
import time
from collections.abc import Callable, Sequence

MAX_AGE_S = 60
"""The longest time that a name is cached."""
PATIENCE_S = 1.0
"""How long a listing waits for the name service at each step."""

_asking = threading.Lock()
"""The lock of the one thread that queries the name service. These two lookups release CPython's global lock."""
_is_overdue = threading.Event()


def owner_names(user_id: int, group_id: int) -> tuple[str, str]:
    """Return the names of a user and a group, or else their numbers. Blocks for a few times PATIENCE_S at most."""
    period = int(time.monotonic()) // MAX_AGE_S
    return _name(pwd.getpwuid, user_id, period), _name(grp.getgrgid, group_id, period)


@functools.lru_cache(maxsize=1_000)
def _name(look_up: Callable[[int], Sequence[object]], number: int, _period: int) -> str:
    names = [str(number)]

    def ask() -> None:
        try:
            with contextlib.suppress(KeyError):
                names.append(str(look_up(number)[0]))
        finally:
            _asking.release()

    if _asking.acquire(timeout=0 if _is_overdue.is_set() else PATIENCE_S):
        _is_overdue.clear()
        thread = threading.Thread(target=ask, name="owner-name", daemon=True)
        thread.start()
        thread.join(PATIENCE_S)
        if thread.is_alive():
            _is_overdue.set()
    return names[-1]
