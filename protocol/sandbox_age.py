"""The age at which the sandbox of an ended container is removed."""

from __future__ import annotations

HEADROOM_PERMILLE = 100
"""The free space at which the age would have shrunk to nothing (Mesos: --gc_disk_headroom, 0.1)."""
MAX_SHRINK_FACTOR = 7
"""A week shrinks at most to a day."""


def allowed_age_ms(max_age_ms: int, free_permille: int) -> int:
    """The maximum sandbox age for the given free space: `max_age_ms` on an empty disk.

    After Mesos, docs/agent-recovery and --gc_delay: the age shrinks in proportion to the space that is left. Unlike
    there it never reaches 0, or results would go before anybody could fetch them, with a tenth of the disk still free.
    A disk that is really full is left to actors/agent_parts/disk_pressure.py.
    """
    shrunk_ms = max_age_ms * (free_permille - HEADROOM_PERMILLE) // (1_000 - HEADROOM_PERMILLE)
    return max(shrunk_ms, max_age_ms // MAX_SHRINK_FACTOR)
