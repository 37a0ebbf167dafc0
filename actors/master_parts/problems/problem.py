"""The row of one problem, and the helpers that word it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Literal

import msgspec

Severity = Literal["critical", "warning"]
MAX_NAMED = 3
"""Names listed in one sentence; the others are counted."""
MAX_QUOTED_CHARS = 300
"""How much of a client's text a problem repeats. `status` has many problems in one row."""
_PLAIN = re.compile(r"[\w@%+=:,./][\w@%+=:,./-]*", re.ASCII)


class Problem(msgspec.Struct, frozen=True, kw_only=True):
    """Something that needs a person. docs/operate/monitoring.md lists the kinds."""

    kind: str
    severity: Severity
    """`critical`: work fails or does not run now. `warning`: the cluster copes, but has less reserve."""
    title: str
    """What is wrong, in a few words."""
    text: str
    """The cause or the consequence, in sentences."""
    remedy: str
    command: str = ""
    """The next command to run, quoted for a shell."""
    since_us: int = 0
    """When it began, as far as this leader knows; 0: unknown."""
    count: int = 1
    """How many agents or instances it concerns."""
    agent_id: str = ""
    """The agent that it concerns, or the first of several."""
    framework_id: str = ""
    task_id: str = ""
    role: str = ""
    """The role of the job whose owner can mend it. Empty: it is the operators' problem."""


def command(*words: str) -> str:
    """Return the command line `mesos-actor WORDS`. Names come from clients, so each word is quoted where needed."""
    return " ".join(("mesos-actor", *map(_quoted, words)))


def _quoted(word: str) -> str:
    if _PLAIN.fullmatch(word.lstrip("-")):
        return word
    return "'" + "".join(c if c.isprintable() else "?" for c in word).replace("'", "'\\''") + "'"


def quoted(text: str) -> str:
    """Return a client's text, or its start if it is long."""
    return text if len(text) <= MAX_QUOTED_CHARS else f"{text[:MAX_QUOTED_CHARS]}..."


def named(names: Sequence[str], most: int = MAX_NAMED) -> str:
    """`a, b, c and 7 more`."""
    more = f" and {len(names) - most:,} more" if len(names) > most else ""
    return ", ".join(names[:most]) + more


def counted(count: int, singular: str, many: str = "") -> str:
    """`1 instance`, `2 instances`. `many` defaults to `one` with an s."""
    return f"{count:,} {singular if count == 1 else many or singular + 's'}"


def sentence(text: str) -> str:
    """Return `text` with a capital letter and a full stop; an empty text stays empty."""
    return text and text[0].upper() + text[1:].rstrip(".") + "."
