"""Lets an open web page go on at another master when its own has failed.

The browser keeps the page and its session, and only sends its requests elsewhere (see `stream.js`). Those are
cross-origin requests, which CORS must allow. It does so only for the page of another master, only on the page's routes,
and only with a session. A browser never adds a session by itself, as it does a password, and no rule of `--http-trust`
applies beside one. So no page gains a right that it does not hold already.
"""

from collections.abc import Callable, Mapping, Sequence

from msgspec.structs import replace

from mesos_actor.features.page.sign_in import session_in
from mesos_actor.protocol.messages.http import Headers, HttpRequest

PATHS = ("/page/stream", "/page/view", "/page/read", "/page/action", "/page/sign-out")
"""The routes that another master's page may use."""
PREFLIGHT = (("Access-Control-Allow-Headers", "Authorization, Content-Type"), ("Access-Control-Max-Age", "600"))
"""The headers of the response to a CORS preflight, beside those of `Failover.headers_for`."""

Origins = Callable[[], Sequence[str]]
"""Returns the origins at which the masters serve the page, such as `https://10.0.0.1:5050`."""


def origin_of(scheme: str, master: str) -> str:
    """Return the origin of the master at `host:port`, spelled as a browser does."""
    default_port = ":443" if scheme == "https" else ":80"
    return f"{scheme}://{master.lower().removesuffix(default_port)}"


class Failover:
    """The CORS rules of a master's gateway."""

    def __init__(self, origins: Origins) -> None:
        self._origins = origins

    def _allows(self, method: str, path: str, headers: Mapping[str, str]) -> bool:
        if path not in PATHS or "origin" not in headers:
            return False
        return headers["origin"] in self._origins() and (method == "OPTIONS" or bool(session_in(headers)))

    def is_preflight(self, request: HttpRequest) -> bool:
        """Whether a browser asks if another master's page may send a request."""
        return request.method == "OPTIONS" and self._allows(request.method, request.path, request.headers)

    def adopt(self, request: HttpRequest) -> HttpRequest:
        """Mark an allowed request as one of this master's own page, which `routes.dispatch` lets through."""
        if not self._allows(request.method, request.path, request.headers):
            return request
        return replace(request, headers={**request.headers, "sec-fetch-site": "same-origin"})

    def headers_for(self, method: str, path: str, headers: Mapping[str, str]) -> Headers:
        """Return the headers that let another master's page read the response to this request, also a refusal."""
        return (("Access-Control-Allow-Origin", headers["origin"]),) if self._allows(method, path, headers) else ()
