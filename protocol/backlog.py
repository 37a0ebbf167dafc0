"""The users' messages that wait for a process. The transport measures this, and actors report it."""

from __future__ import annotations

from typing import NamedTuple


class UserBacklog(NamedTuple):
    """The waiting messages of all who are no daemons. The default means that none waits."""

    lasting_us: int = 0
    """For how long some have been waiting without a break."""
    longest_wait_us: int = 0
    messages: int = 0
    heaviest: str = ""
    """The principal with the most of these messages."""
    heaviest_messages: int = 0
