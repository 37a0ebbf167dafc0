"""Makes a root agent's own writes to a team's sandbox count against its project quota.

On ext4, a thread with CAP_SYS_RESOURCE passes every quota. Source: fs/quota/dquot.c `ignore_hardlimit`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from ..confinement.syscalls import set_capabilities

_SYS_RESOURCE = 1 << 24


@contextlib.contextmanager
def within_quotas() -> Iterator[None]:
    """Subject the calling thread's writes to quotas. Raises OSError."""
    status = Path("/proc/thread-self/status").read_text(errors="replace")
    effective, *others = (int(status.partition(f"\nCap{kind}:")[2].split()[0], 16) for kind in ("Eff", "Prm", "Inh"))
    if not effective & _SYS_RESOURCE:
        yield
        return
    set_capabilities(effective & ~_SYS_RESOURCE, *others)
    try:
        yield
    finally:
        set_capabilities(effective, *others)
