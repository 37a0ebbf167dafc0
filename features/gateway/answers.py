"""HTTP responses with the statuses, headers and texts of Apache Mesos 1.11.0."""

from collections.abc import Iterator
from contextlib import contextmanager

from mesos_actor.actors.actor import Context
from mesos_actor.protocol.errors import PeerError
from mesos_actor.protocol.ids import local
from mesos_actor.protocol.messages.http import Headers, HttpRequest, HttpResponse

# -- refusals ----------------------------------------------------------------------------------------------------------

MAX_TEXT_CHARS = 64 << 10
"""Limit on an error text. Mesos echoes the whole rest of an unparsable line."""


STATUS_TEXTS = {
    401: "401 Unauthorized.",
    403: "403 Forbidden.",
    404: "404 Not Found.",
    405: "405 Method Not Allowed.",
    501: "501 Not Implemented.",
    503: "503 Service Unavailable.",
}
"""Mesos' default body for each HTTP error status."""


class CallError(PeerError):
    """A refused HTTP request. `status` and `text` are the response's status and body; `text` defaults to Mesos' own."""

    def __init__(self, status: int, text: str | None = None) -> None:
        self.status = status
        self.text = STATUS_TEXTS[status] if text is None else text[:MAX_TEXT_CHARS]
        super().__init__(status, self.text)

    def __str__(self) -> str:
        return self.text


# -- responses ---------------------------------------------------------------------------------------------------------

HTTP = local("http")
"""Address of the HTTP server's port."""
JSON = "application/json"
"""The media type of JSON."""
MAX_LOGGED_CHARS = 1_000
"""Limit on the error text that is logged for a failed HTTP request."""


class Defect(CallError):
    """The error for an HTTP request that has failed because of a bug of ours (500). The cause is for the log, because
    it may describe other teams.
    """

    def __init__(self) -> None:
        super().__init__(500, "This request has met a bug of mesos-actor; the server's log has it as `request_failed`")


@contextmanager
def only_reading() -> Iterator[None]:
    """Raises Defect for any other error than CallError. For code that changes nothing but the record of its own
    request, so that the process can go on: its exit would disconnect every client."""
    try:
        yield
    except CallError:
        raise
    except Exception as error:
        raise Defect from error


def log_defect(ctx: Context, error: Defect) -> None:
    """Log the cause of `error`, with the place where it was raised."""
    cause = error.__cause__
    place = ""
    step = cause and cause.__traceback__
    while step:
        place = f"{step.tb_frame.f_code.co_filename}:{step.tb_lineno}"
        step = step.tb_next
    ctx.warn("request_failed", kind=type(cause).__name__, text=str(cause)[:MAX_LOGGED_CHARS], place=place)


TEXT = (("Content-Type", "text/plain; charset=utf-8"),)
"""The headers of a plain-text response."""


def answer(ctx: Context, request: HttpRequest, status: int, text: str | None = None, headers: Headers = ()) -> None:
    """Send a plain-text response. `text` defaults to Mesos' text for the status, or to an empty body."""
    words = STATUS_TEXTS.get(status, "") if text is None else text
    kind = TEXT if words or status >= 400 else ()
    ctx.send(HTTP, HttpResponse(request.exchange, status, (*headers, *kind), words.encode()))


def answer_data(ctx: Context, request: HttpRequest, data: bytes, kind: str = JSON) -> None:
    """Answer with `data` of the media type `kind`."""
    ctx.send(HTTP, HttpResponse(request.exchange, 200, (("Content-Type", kind),), data))


class WrongMethod(CallError):
    """The error for an HTTP request whose method the endpoint does not allow (405)."""

    def __init__(self, method: str, *allowed: str) -> None:
        names = ", ".join(f"'{name}'" for name in allowed)
        super().__init__(405, f"{STATUS_TEXTS[405]} Expecting one of {{ {names} }}, but received '{method}'.")
        self.allowed = allowed


def check_method(request: HttpRequest, *allowed: str) -> None:
    """Raise WrongMethod unless the request's method is allowed."""
    if request.method not in allowed:
        raise WrongMethod(request.method, *allowed)


def refuse(ctx: Context, request: HttpRequest, error: CallError) -> None:
    """Send the response for `error`."""
    if isinstance(error, Defect):
        log_defect(ctx, error)
    allow = (("Allow", ", ".join(error.allowed)),) if isinstance(error, WrongMethod) else ()
    answer(ctx, request, error.status, str(error), allow)
