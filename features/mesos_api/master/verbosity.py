"""Mesos' logging level, which an operator raises for a time. Above 0, every HTTP request is logged."""

from __future__ import annotations

import re

from ....actors.actor import Context
from ....protocol.messages.http import HttpRequest
from ....protocol.ownership import TRUSTED
from ...gateway.answers import STATUS_TEXTS, answer
from ...gateway.errors import CallError
from ...gateway.routes import query_of
from ..conversion.translation import Json

UNITS_US = {"ns": 1e-3, "us": 1, "ms": 1e3, "secs": 1e6, "mins": 60e6, "hrs": 3600e6, "days": 864e8, "weeks": 6048e8}
DURATION = re.compile(rf"(\d+(?:\.\d+)?)({'|'.join(UNITS_US)})")


class Verbosity:
    """The level of one gateway or agent."""

    def __init__(self) -> None:
        self.level = 0
        self._until_us = 0.0

    def note(self, ctx: Context, request: HttpRequest) -> None:
        """Log a request, or reset an expired level. Call it before the request is handled."""
        if ctx.now_us >= self._until_us:
            self.level = 0
        elif self.level:
            ctx.log("http_request", method=request.method, path=request.path, peer=request.peer, by=request.principal)

    def on_call(self, ctx: Context, request: HttpRequest, call: Json) -> None:
        """Carry out SET_LOGGING_LEVEL. Raises CallError unless the client is an operator."""
        self._set(ctx, request, call["level"], call["duration"]["nanoseconds"] / 1_000)

    def toggle(self, ctx: Context, request: HttpRequest) -> None:
        """Answer `/logging/toggle`, which reports or sets the level. Raises CallError."""
        query = query_of(request)
        missing = [name for name in ("level", "duration") if name not in query]
        if len(missing) == 1:
            raise CallError(400, f"Expecting '{missing[0]}=value' in query.\n")
        if missing:
            answer(ctx, request, 200, f"{self.level}\n")
        elif not re.fullmatch("[0-9]{1,9}", query["level"]):
            raise CallError(400, f"Invalid level '{query['level']}'.\n")
        elif duration := DURATION.fullmatch(query["duration"]):
            self._set(ctx, request, int(query["level"]), float(duration[1]) * UNITS_US[duration[2]])
        else:
            raise CallError(400, f"Invalid duration '{query['duration']}'; write one like 5mins.\n")

    def _set(self, ctx: Context, request: HttpRequest, level: int, duration_us: float) -> None:
        # A GET changes the level, so a link or an image on another site could make an operator's browser do it.
        if request.principal not in TRUSTED or request.headers.get("user-agent", "").startswith("Mozilla/"):
            raise CallError(403, f"{STATUS_TEXTS[403]} Only operators may set the level, and not from a browser")
        self.level, self._until_us = level, ctx.now_us + duration_us
        answer(ctx, request, 200, "")
