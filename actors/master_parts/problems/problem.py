"""The record of one problem in the cluster, and helpers that format its text."""

from collections.abc import Sequence
from typing import Literal

import msgspec

from mesos_actor.protocol.suggestions import command as command

Severity = Literal["critical", "warning"]
MAX_NAMED = 3
"""The most names that one sentence of a problem lists; the others are counted."""
MAX_QUOTED_CHARS = 300
"""The most characters of a client's text that a problem repeats. `status` has many problems in one row."""


class Problem(msgspec.Struct, frozen=True, kw_only=True):
    """A report of one fault in the cluster that needs a person's attention."""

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
    """When the problem began, as far as this leader knows; 0: unknown."""
    count: int = 1
    """The number of agents or instances that the problem concerns."""
    agent_id: str = ""
    """The agent that the problem concerns, or the first of several."""
    framework_id: str = ""
    task_id: str = ""
    role: str = ""
    """The role of the job whose owner can mend it. Empty: it is the operators' problem."""


def quoted(text: str) -> str:
    """Return a client's text, or its start if it is long."""
    return text if len(text) <= MAX_QUOTED_CHARS else f"{text[:MAX_QUOTED_CHARS]}..."


def named(names: Sequence[str], most: int = MAX_NAMED) -> str:
    """Format a list of names as `a, b, c and 7 more`."""
    more = f" and {len(names) - most:,} more" if len(names) > most else ""
    return ", ".join(names[:most]) + more


def counted(count: int, singular: str, many: str = "") -> str:
    """Format a count with its noun: `1 instance`, `2 instances`. `many` defaults to `singular` with an s."""
    return f"{count:,} {singular if count == 1 else many or singular + 's'}"


def sentence(text: str) -> str:
    """Return `text` with a capital letter and a full stop; an empty text stays empty."""
    return text and text[0].upper() + text[1:].rstrip(".") + "."
