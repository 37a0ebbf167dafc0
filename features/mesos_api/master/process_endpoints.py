"""The HTTP endpoints that masters and agents both serve: health, version, flags, metrics and the logging level."""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec.json import encode

from mesos_actor.actors.actor import Context
from mesos_actor.actors.metrics.series import Metrics, mesos_named
from mesos_actor.features.gateway.answers import STATUS_TEXTS, CallError, answer, answer_data
from mesos_actor.features.gateway.headers import read_weights, weight_of
from mesos_actor.features.gateway.routes import Route, query_of
from mesos_actor.features.mesos_api.conversion.mesos_names import MESOS_VERSION
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.encoding.codec import WRITERS, accepted_kind
from mesos_actor.features.mesos_api.master.metrics import Family
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.ownership import TRUSTED
lazy from mesos_actor.features.mesos_api.master.prometheus import Scrape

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
"""The media type of a JSONP response."""
OPEN_METRICS = "application/openmetrics-text"
"""The media type of OpenMetrics."""

type Measure = Callable[[Context, int, Callable[[Context, Metrics], None]], None]
"""`(ctx, exchange, then)`: calls `then` with the current metrics."""


type Reply = Callable[[Context, Json | None], None]
"""Sends the payload of an operator call's Response; None: a response without one."""


def answer_json(ctx: Context, request: HttpRequest, value: object) -> None:
    """Respond with `value` as JSON, or JSONP if the query asks for it. An invalid callback gets 400."""
    name = query_of(request).get("jsonp")
    if name is None:
        answer_data(ctx, request, encode(value))
    elif CALLBACK.fullmatch(name):
        answer_data(ctx, request, b"%b(%b)" % (name.encode(), encode(value)), JSONP)
    else:
        answer(ctx, request, 400, NO_CALLBACK)  # not raised: some callers answer later


def reply_to(request: HttpRequest, response: str, kind: str) -> Reply:
    """Return what answers the call `kind` with a message of type `response`. Raises CallError for a bad `Accept`."""
    media_type = accepted_kind(request)

    def reply(ctx: Context, result: Json | None) -> None:
        message = {"type": kind} if result is None else {"type": kind, kind.lower(): result}
        answer_data(ctx, request, WRITERS[media_type](response, message), media_type)

    return reply


class ProcessEndpoints:
    """The handlers of the HTTP endpoints for a master's or agent's health, version, flags, metrics and logging level.
    `prefix` is `master` or `slave`, as in the names of the metrics; `families` are those for Prometheus.
    """

    def __init__(
        self, flags: Callable[[HttpRequest], dict[str, str]], measure: Measure, prefix: str, families: Sequence[Family]
    ) -> None:
        self.verbosity = Verbosity()
        self._flags = flags
        self._measure = measure
        self._prefix = prefix
        self._families = families
        #: The operator API's calls that describe the process, by type.
        self.reads: dict[str, Callable[[HttpRequest], Json]] = {
            "GET_HEALTH": lambda _: {"healthy": True},
            "GET_VERSION": lambda _: {"version_info": VERSION},
            "GET_FLAGS": lambda request: {"flags": _pairs(flags(request))},
            "GET_LOGGING_LEVEL": lambda _: {"level": self.verbosity.level},
        }

    def routes(self, readonly: str, readwrite: str) -> dict[str, Route]:
        """Return the routes by path, given the authentication realms."""
        version = dict(sorted(VERSION.items()))
        return {
            "/health": Route(lambda ctx, request: answer(ctx, request, 200, ""), realm="", reads_cluster=False),
            "/version": Route(
                lambda ctx, request: answer_json(ctx, request, version), realm="", of_master=False, reads_cluster=False
            ),
            "/flags": Route(
                lambda ctx, request: answer_json(ctx, request, {"flags": self._flags(request)}),
                readonly,
                reads_cluster=False,
            ),
            "/metrics/snapshot": Route(self._snapshot, readonly, of_master=False),
            "/metrics": Route(self._metrics, readonly, of_master=False),
            "/system/stats.json": Route(self._system, readonly, of_master=False, reads_cluster=False),
            "/logging/toggle": Route(self.verbosity.toggle, readwrite, of_master=False),
        }

    def get_metrics(self, ctx: Context, request: HttpRequest, reply: Reply) -> None:
        """Answer GET_METRICS. Raises CallError."""
        self._measure(ctx, request.exchange, lambda ctx, found: reply(ctx, {"metrics": _pairs(mesos_named(found))}))

    def _snapshot(self, ctx: Context, request: HttpRequest) -> None:
        timeout = query_of(request).get("timeout")
        if timeout is not None and not DURATION.fullmatch(timeout):
            raise CallError(400, f"Invalid timeout '{timeout}': Failed to convert '' to number.\n")
        self._measure(ctx, request.exchange, lambda ctx, found: answer_json(ctx, request, mesos_named(found)))

    def _metrics(self, ctx: Context, request: HttpRequest) -> None:
        # Only a scraper that names OpenMetrics gets it.
        weights = read_weights(request.headers.get("accept", ""))
        open_metrics = bool(weights.get(OPEN_METRICS)) and weights[OPEN_METRICS] >= weight_of("text/plain", weights)
        kind = f"{OPEN_METRICS}; version=1.0.0" if open_metrics else "text/plain; version=0.0.4"

        def tell(ctx: Context, metrics: Metrics) -> None:
            scrape = Scrape(metrics, self._prefix, self._families)
            answer_data(ctx, request, scrape.encode(open_metrics=open_metrics), f"{kind}; charset=utf-8")

        self._measure(ctx, request.exchange, tell)

    def _system(self, ctx: Context, request: HttpRequest) -> None:
        def tell(ctx: Context, metrics: Metrics) -> None:
            found: dict[str, Any] = {
                f"avg_load_{minutes}min": metrics[f"system/load_{minutes}min"] for minutes in (15, 1, 5)
            }
            for name in ("cpus_total", "mem_free_bytes", "mem_total_bytes"):
                found[name] = int(metrics[f"system/{name}"])
            answer_json(ctx, request, found)

        self._measure(ctx, request.exchange, tell)


def _pairs(values: Mapping[str, object]) -> list[Json]:
    return [{"name": name, "value": value} for name, value in values.items()]


# -- the logging level: above 0, every request is logged ---------------------------------------------------------------

UNITS_US = {"ns": 1e-3, "us": 1, "ms": 1e3, "secs": 1e6, "mins": 60e6, "hrs": 3600e6, "days": 864e8, "weeks": 6048e8}
"""The microseconds in each of Mesos' units of time."""
DURATION = re.compile(rf"(\d+(?:\.\d+)?)({'|'.join(UNITS_US)})")
"""The pattern of a duration as Mesos writes it, such as `15mins`."""


class Verbosity:
    """The logging level of one gateway or agent, which an operator can raise for a limited time."""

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
        self.level = level
        self._until_us = ctx.now_us + duration_us
        answer(ctx, request, 200, "")
