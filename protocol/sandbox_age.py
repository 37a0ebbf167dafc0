"""The age at which the sandbox of an ended container is removed."""

from __future__ import annotations

HEADROOM_PERMILLE = 100
"""Below this free space, sandboxes of exited containers are deleted immediately (Mesos: --gc_disk_headroom, 0.1)."""


def allowed_age_ms(max_age_ms: int, free_permille: int) -> int:
    """The maximum sandbox age for the given free space: `max_age_ms` on an empty disk, 0 within the headroom.

    After Mesos, docs/agent-recovery and --gc_delay: the age shrinks in proportion to the space that is left.
    """
    return max_age_ms * max(0, free_permille - HEADROOM_PERMILLE) // (1_000 - HEADROOM_PERMILLE)
