"""Lends an idle lease on the submitter's own host to the submitting threads. Pure.

A thread that submits a call while no other is unfinished sends it straight to the lent lease's process, over the local
channel (local_channel.py). The scheduler hears of that call only if it does not end with a short result.
"""

from __future__ import annotations

from typing import NamedTuple, Protocol

from .state import Call
from .wire import LaneAddress

UNREAD = b"U"
"""The result of a call that the process has not read, and never will."""


class Returned(NamedTuple):
    """Posted: the borrower has given the lease back. Its `call`, if any, is not settled yet, and has the `result`
    UNREAD, ENDED or a FILE."""

    call: Call | None = None
    result: bytes = b""


class Borrower(Protocol):
    """Runs calls on at most one lease at a time."""

    calls: int
    """How many calls it has sent so far."""

    def is_near(self, address: LaneAddress) -> bool:
        """Whether the worker at `address` is on this host."""
        ...

    def lend(self, task_id: str, address: LaneAddress, modules_name: str) -> bool:
        """Take a lease for calls with these modules. Returns False if its process cannot be reached."""
        ...

    def recall(self, has_ended: bool) -> bool:
        """Send no more calls. Returns True if the lease is back; otherwise `Returned` is or will be posted, once.
        If the lease `has_ended`, its process's answer is no longer waited for."""
        ...
