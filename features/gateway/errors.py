"""CallError: the refusal of an HTTP request, with Apache Mesos' status and text."""

from __future__ import annotations

from ...protocol.errors import PeerError

MAX_TEXT_CHARS = 64 << 10
"""Limit on an error text. Mesos echoes the whole rest of an unparsable line."""


class CallError(PeerError):
    """A refused request. `status` and `text` are the response's status and body."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(status, text[:MAX_TEXT_CHARS])
        self.status = status
        self.text = text[:MAX_TEXT_CHARS]

    def __str__(self) -> str:
        return self.text
