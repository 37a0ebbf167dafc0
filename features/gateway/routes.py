"""Routes: the handler and the authentication realm of each path."""

from collections.abc import Callable, Mapping
from contextlib import nullcontext
from typing import NamedTuple
from urllib.parse import parse_qsl

from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.features.gateway.answers import STATUS_TEXTS, CallError, answer, only_reading, refuse
from mesos_actor.protocol.messages.http import HttpRequest

Handler = Callable[[Context, HttpRequest], None]

READONLY = "mesos-master-readonly"
"""Mesos' HTTP authentication realm for the master's endpoints that only read."""
READWRITE = "mesos-master-readwrite"
"""Mesos' HTTP authentication realm for the master's endpoints that can change the cluster."""
SCHEDULER = "mesos-master-scheduler"
"""Mesos' HTTP authentication realm for the scheduler API."""


class Route(NamedTuple):
    """One HTTP endpoint: its handler, its authentication realm, and how its path is matched."""

    do: Handler
    realm: str = READONLY
    """Empty: no authentication is required."""
    of_master: bool = True
    """Whether the route also matches with the prefix (`/master`, `/slave(1)`), and matches longer paths."""
    exact: bool = False
    """Whether longer paths are excluded from matching."""
    reads_body: bool = True
    """Whether the handler needs the body. Otherwise it gets none, so that a waiting request holds little memory."""
    reads_cluster: bool = True
    """Whether a master's gateway must bring its copy of the leader's state up to date first."""


def find(routes: Mapping[str, Route], path: str, prefix: str) -> Route | None:
    """Return the route with the longest matching prefix, as Mesos does. One trailing slash is ignored."""
    if path.startswith("//"):
        return None
    name = path.removesuffix("/")
    below = name.startswith(f"{prefix}/")
    if below:
        name = name.removeprefix(prefix)
    found = routes.get(name)
    if found is not None:
        return found if found.of_master or not below else None
    while name := name.rpartition("/")[0]:
        found = routes.get(name)
        if found is not None:
            return found if found.of_master and not found.exact else None
    return None


def dispatch(ctx: Context, routes: Mapping[str, Route], request: HttpRequest, prefix: str) -> None:
    """Pass a request to its route, or refuse it. `prefix` is the process's optional path prefix."""
    route = find(routes, request.path, prefix)
    if route is None:
        answer(ctx, request, 404)
    elif route.realm and not request.principal:
        answer(ctx, request, 401, headers=(("WWW-Authenticate", f'Basic realm="{route.realm}"'),))
    elif is_foreign(request):
        answer(ctx, request, 403, f"{STATUS_TEXTS[403]} Pages of other origins may not ask")
    else:
        try:
            with only_reading() if request.method == "GET" else nullcontext():
                route.do(ctx, request if route.reads_body else replace(request, body=b""))
        except CallError as error:
            refuse(ctx, request, error)


def query_of(request: HttpRequest) -> dict[str, str]:
    """Return the request's query parameters."""
    return dict(parse_qsl(request.query, keep_blank_values=True)) if request.query else {}


def is_foreign(request: HttpRequest) -> bool:
    """Return whether a browser sent the request for a page of another origin. Following a link is allowed, because the
    linking page cannot read the response."""
    headers = request.headers
    site = headers.get("sec-fetch-site", "none")
    if site == "same-origin":  # no page can forge this, and unlike Host it survives a proxy
        return False
    if site != "none":
        return request.method != "GET" or headers.get("sec-fetch-mode") != "navigate"
    source = headers.get("origin", "")
    if not source and "jsonp" in query_of(request) and headers.get("user-agent", "").startswith("Mozilla/"):
        # Any page can read JSONP with a script tag. Over plain HTTP that sends neither Origin nor Sec-Fetch-Site, and
        # the page can suppress Referer, so a browser must prove that the page is ours.
        source = headers.get("referer") or "null"
    return bool(source) and source.split("/")[2:3] != [headers.get("host", "")]
