"""Validates per-process resource limits (rlimits). Pure; used by both master and agent.

Source: Mesos include/mesos/mesos.proto `RLimitInfo`, src/slave/containerizer/mesos/isolators/posix/rlimits.cpp; Linux,
getrlimit(2).
"""

from collections.abc import Sequence
from typing import Final

from mesos_actor.protocol.messages.values import UNLIMITED, RLimit

KINDS: Final = frozenset(
    (
        *("as", "core", "cpu", "data", "fsize", "memlock", "msgqueue", "nice", "nofile", "nproc", "rss", "rtprio"),
        *("rttime", "sigpending", "stack"),
    )
)
"""The kinds of rlimits, as in Mesos' RLimitInfo. Linux no longer implements `locks`."""

MAX_VALUE: Final = (1 << 63) - 1
"""The largest value that can be passed to setrlimit(2): Python and our own system call take signed numbers."""


def rlimits_error(rlimits: Sequence[RLimit]) -> str | None:
    """Validate `rlimits`. Returns an error naming the kind, the value and the fix, or None."""
    seen: set[str] = set()
    for limit in rlimits:
        kind = limit.kind
        soft = limit.soft
        hard = limit.hard
        if kind not in KINDS:
            return f"there is no resource limit {kind!r:.80}; name one of {', '.join(sorted(KINDS))}"
        if kind in seen:
            return f"'{kind}' is given twice; give it once"
        seen.add(kind)
        for which, value in (("soft", soft), ("hard", hard)):
            if value != UNLIMITED and not 0 <= value <= MAX_VALUE:
                return (
                    f"'{kind}' has a {which} limit of {value}; give one from 0 to {MAX_VALUE}, or {UNLIMITED} for none"
                )
        if hard != UNLIMITED and (soft == UNLIMITED or soft > hard):
            above = "none" if soft == UNLIMITED else str(soft)
            return (
                f"'{kind}' has a soft limit of {above} above its hard limit of {hard}; lower the soft limit or raise "
                "the hard limit"
            )
    return None
