"""Chooses between JSON and protobuf by a request's headers, with the errors of Apache Mesos 1.11.0."""

from __future__ import annotations

from ....protocol.messages.http import HttpRequest
from ...gateway.answers import JSON, WrongMethod, only_reading
from ...gateway.errors import CallError
from .codec import read_json, read_protobuf, write_json, write_protobuf

PROTOBUF = "application/x-protobuf"
READERS = {JSON: only_reading()(read_json), PROTOBUF: only_reading()(read_protobuf)}
WRITERS = {JSON: write_json, PROTOBUF: write_protobuf}
"""Decoders and encoders of Mesos' messages, by media type."""


def check_post(request: HttpRequest) -> None:
    """Raise CallError unless the request is a POST with a supported content type. Checks run in Mesos' order."""
    if request.method != "POST":
        raise WrongMethod(request.method, "POST")
    kind = request.headers.get("content-type")
    if kind is None:
        raise CallError(400, "Expecting 'Content-Type' to be present")
    if kind not in READERS:
        raise CallError(415, f"Expecting 'Content-Type' of {JSON} or {PROTOBUF}")


def accepted_kind(request: HttpRequest) -> str:
    """Return the response's media type: JSON if `Accept` allows it, else protobuf. Raises CallError for neither."""
    wanted = [part.partition(";")[0].strip() for part in request.headers.get("accept", "*/*").split(",")]
    if any(one in ("*/*", "application/*", JSON) for one in wanted):
        return JSON
    if PROTOBUF in wanted:
        return PROTOBUF
    raise CallError(406, f"Expecting 'Accept' to allow '{PROTOBUF}' or '{JSON}'")
