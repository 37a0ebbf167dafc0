"""The endpoints that masters and agents have in common: health, version, flags and metrics."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Any

from msgspec.json import encode

from ....actors.actor import Context
from ....actors.metrics.series import Metrics, mesos_named
from ....protocol.messages.http import HttpRequest
from ...gateway.answers import answer, answer_data
from ...gateway.errors import CallError
from ...gateway.routes import Route, query_of
from ..conversion.terms import MESOS_VERSION
from ..conversion.translation import Json
from .metrics import Family, exposition
from .verbosity import DURATION

VERSION: Json = {
    "version": MESOS_VERSION,
    "build_date": "1970-01-01 00:00:00",
    "build_time": 0.0,
    "build_user": "mesos-actor",
}
"""The mesos.v1.VersionInfo. Clients select features by the version; the build time is not recorded."""
CALLBACK = re.compile(r"[\w.$\[\]]{0,100}")
"""Valid JSONP callbacks: a function name only, so that no code can be injected."""
NO_CALLBACK = "'jsonp' is not the name of a function"
JSONP = "text/javascript"
OPEN_METRICS = "application/openmetrics-text"

Measure = Callable[[Context, int, Callable[[Context, Metrics], None]], None]
"""`(ctx, exchange, then)`: calls `then` with the current metrics."""


def answer_json(ctx: Context, request: HttpRequest, data: bytes) -> None:
    """Respond with JSON, or JSONP if the query asks for it. An invalid callback gets 400."""
    name = query_of(request).get("jsonp")
    if name is None:
        answer_data(ctx, request, data)
    elif CALLBACK.fullmatch(name):
        answer_data(ctx, request, b"%b(%b)" % (name.encode(), data), JSONP)
    else:
        answer(ctx, request, 400, NO_CALLBACK)  # not raised: some callers answer later


class ProcessEndpoints:
    """`prefix` is `master` or `slave`, as in the names of the metrics; `families` are those for Prometheus."""

    def __init__(
        self, flags: Callable[[HttpRequest], dict[str, str]], measure: Measure, prefix: str, families: Sequence[Family]
    ) -> None:
        self._flags_of = flags
        self._measure = measure
        self._prefix = prefix
        self._families = families

    def routes(self, readonly: str) -> dict[str, Route]:
        """Return the routes by path, with `readonly` as their authentication realm."""
        return {
            "/health": Route(lambda ctx, request: answer(ctx, request, 200, ""), realm=""),
            "/version": Route(self._version, realm="", of_master=False),
            "/flags": Route(self._flags, readonly),
            "/metrics/snapshot": Route(self._snapshot, readonly, of_master=False),
            "/metrics": Route(self._metrics, readonly, of_master=False),
            "/system/stats.json": Route(self._system, readonly, of_master=False),
        }

    def _version(self, ctx: Context, request: HttpRequest) -> None:
        answer_json(ctx, request, encode(dict(sorted(VERSION.items()))))

    def _flags(self, ctx: Context, request: HttpRequest) -> None:
        answer_json(ctx, request, encode({"flags": self._flags_of(request)}))

    def _snapshot(self, ctx: Context, request: HttpRequest) -> None:
        timeout = query_of(request).get("timeout")
        if timeout is not None and not DURATION.fullmatch(timeout):
            raise CallError(400, f"Invalid timeout '{timeout}': Failed to convert '' to number.\n")
        self._measure(ctx, request.exchange, lambda ctx, found: answer_json(ctx, request, encode(mesos_named(found))))

    def _metrics(self, ctx: Context, request: HttpRequest) -> None:
        open_metrics = OPEN_METRICS in request.headers.get("accept", "")
        kind = f"{OPEN_METRICS}; version=1.0.0" if open_metrics else "text/plain; version=0.0.4"

        def tell(ctx: Context, metrics: Metrics) -> None:
            answer_data(
                ctx,
                request,
                exposition(metrics, open_metrics, self._prefix, self._families).encode(),
                f"{kind}; charset=utf-8",
            )

        self._measure(ctx, request.exchange, tell)

    def _system(self, ctx: Context, request: HttpRequest) -> None:
        def tell(ctx: Context, metrics: Metrics) -> None:
            found: dict[str, Any] = {
                f"avg_load_{minutes}min": metrics[f"system/load_{minutes}min"] for minutes in (15, 1, 5)
            }
            for name in ("cpus_total", "mem_free_bytes", "mem_total_bytes"):
                found[name] = int(metrics[f"system/{name}"])
            answer_json(ctx, request, encode(found))

        self._measure(ctx, request.exchange, tell)
