"""Sign-in to the web page: `POST /page/session` exchanges the link of `mesos-actor page --link` for a session, and
`POST /page/sign-out` ends the session.

The header `Page-Link` has the link's secret, and `Page-Session` a secret that the browser has made. The browser then
sends the latter as a bearer token. There is no cookie, since a cookie would also go to the tasks on the host's other
ports, and with HTTP requests that other sites cause.
"""

import re
from collections.abc import Mapping

from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.features.gateway.answers import CallError, check_method
from mesos_actor.features.gateway.change_requests import ChangeRequests, status_of
from mesos_actor.features.gateway.mirroring.mirror import Mirror
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.keys import SPENT_LINK, secret_digest
from mesos_actor.protocol.messages.access import SignIn
from mesos_actor.protocol.messages.http import HttpRequest

SESSION_PREFIX = "session~"
"""The start of the secret of a browser's session."""
SESSION = re.compile(f"{SESSION_PREFIX}[0-9a-f]{{64}}")
"""The pattern of a valid secret of a session."""


def session_in(headers: Mapping[str, str]) -> str:
    """Return the secret of the session that a request claims to have; empty if it has other credentials, or none."""
    scheme, _, secret = headers.get("authorization", "").partition(" ")
    return secret if scheme == "Bearer" and secret.startswith(SESSION_PREFIX) else ""


class Sessions:
    """The handler of sign-ins and sign-outs. It passes on only the links that the mirror knows, so that
    unauthenticated clients cause the leader no work.
    """

    def __init__(self, mirror: Mirror, change_requests: ChangeRequests) -> None:
        self._mirror = mirror
        self._change_requests = change_requests

    def on_sign_in(self, ctx: Context, request: HttpRequest) -> None:
        """Send the change request; `ChangeRequests` responds with the leader's answer. Raises CallError."""
        check_method(request, "POST")
        session = request.headers.get("page-session", "")
        if not SESSION.fullmatch(session):
            raise CallError(400, f"Page-Session: give {SESSION_PREFIX} and 64 random hex digits")
        if not self._mirror.whole:
            raise CallError(503, "No leading master answers; open the link again in a moment")

        digest = secret_digest(request.headers.get("page-link", ""))
        link = next((secret for secret in self._mirror.http_secrets() or () if secret.digest == digest), None)
        if link is None or link.kind != "link":
            raise CallError(403, SPENT_LINK)

        sign_in = SignIn(OperationId(""), secret_digest(session), digest)
        self._change_requests.submit(ctx, replace(request, principal=link.user), [sign_in], status_of=_status_of)

    def on_sign_out(self, ctx: Context, request: HttpRequest) -> None:
        """Have the leader end the request's own session. Raises CallError."""
        check_method(request, "POST")
        session = session_in(request.headers)
        if not session:
            raise CallError(400, "Authorization: only a session can be signed out")
        sign_out = SignIn(OperationId(""), "", signs_out=secret_digest(session))
        self._change_requests.submit(ctx, request, [sign_out])


def _status_of(reason: str) -> int:
    return 403 if reason == "invalid" else status_of(reason)
