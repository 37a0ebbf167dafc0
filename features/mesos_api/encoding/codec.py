"""The codec between the wire formats of Apache Mesos' APIs and dicts.

A message is a dict of the fields that are set or have a default. Field names are those of v1, also for the native
driver's messages. Values are `list`, `bytes`, `int`, `float`, `bool` or `str`; an enum is its name. `kind` is the
type's name in Apache's .proto files without `mesos.v1.`: "scheduler.Call", "master.Response", "TaskInfo". The native
driver's types have their full name: "mesos.scheduler.Call".
"""

import re
from json.encoder import encode_basestring_ascii
from typing import Any

import msgspec

from mesos_actor.features.gateway.answers import JSON, CallError, check_method, only_reading
from mesos_actor.features.gateway.headers import choose_media_type
from mesos_actor.features.mesos_api.encoding import json_reader, wire
from mesos_actor.features.mesos_api.encoding.recordio import record
from mesos_actor.features.mesos_api.encoding.schema import MAX_VALUES, message, struct
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.messages.http import HttpRequest

MAX_BODY_BYTES = 16 << 20
"""Limit on the size of a body that is decoded, which equals the limit on this cluster's own messages. A call that
launches 10,000 tasks has 5 MB.
"""


def read_json(kind: str, body: bytes) -> dict[str, Any]:
    """Decode a JSON message of type `kind`. A call is also validated by `check_call`.

    Raises CallError, with Mesos' text where Mesos has one.
    """
    _check_size(body)
    if body.count(b"{") + body.count(b",") > MAX_VALUES:
        raise CallError(413, f"The body has more than {MAX_VALUES} values")
    try:
        value = json_reader.read(kind, body)
    except json_reader.NoJson as error:
        raise CallError(400, f"Failed to parse body into JSON: {error}") from None
    except json_reader.Unfit as error:
        # Only the agent's operator API omits this prefix.
        doing = "" if kind == "agent.Call" else f"Failed to convert JSON into {_last(kind)} protobuf: "
        raise CallError(400, f"{doing}{error}") from None
    return _checked(kind, value)


def read_protobuf(kind: str, body: bytes) -> dict[str, Any]:
    """Decode a protobuf message; otherwise like `read_json`."""
    _check_size(body)
    try:
        value = wire.read(kind, body)
    except wire.MalformedMessage:
        raise CallError(400, f"Failed to parse body into {_last(kind)} protobuf") from None
    return _checked(kind, value)


def write_json(kind: str, value: dict[str, Any]) -> bytes:
    """Encode `value` as Mesos does: compact, ASCII, fields in .proto order, and unset fields with their defaults.
    Raises LocalError if it is not a valid `kind`."""
    try:
        written = msgspec.json.encode(msgspec.convert(value, struct(kind, is_output=True)))
    except msgspec.ValidationError as error:
        raise LocalError(f"this is no {kind}: {error}") from None
    if written.isascii():
        return written
    # Some clients count a record's length in characters.
    return re.sub(r"[^\x00-\x7f]+", lambda match: encode_basestring_ascii(match[0])[1:-1], written.decode()).encode()


def write_protobuf(kind: str, value: dict[str, Any]) -> bytes:
    """Encode `value` as protobuf. Raises LocalError if it is not a valid `kind`."""
    try:
        return wire.write(kind, value)
    except msgspec.ValidationError as error:
        raise LocalError(f"this is no {kind}: {error}") from None


def records(kind: str, value: dict[str, Any], json: bool) -> bytes:
    """Encode `value` as one RecordIO record of JSON or protobuf."""
    return record(write_json(kind, value) if json else write_protobuf(kind, value))


def _check_size(body: bytes) -> None:
    if len(body) > MAX_BODY_BYTES:
        raise CallError(413, f"The body has {len(body)} bytes, more than {MAX_BODY_BYTES}")


def _checked(kind: str, value: dict[str, Any]) -> dict[str, Any]:
    if kind in NAMES:
        check_call(kind, value)
    return value


def _last(kind: str) -> str:
    return kind.rpartition(".")[2]


# -- media types -------------------------------------------------------------------------------------------------------

PROTOBUF = "application/x-protobuf"
"""The media type of protobuf."""
READERS = {JSON: only_reading()(read_json), PROTOBUF: only_reading()(read_protobuf)}
"""The decoders of Mesos' messages, by media type."""
WRITERS = {JSON: write_json, PROTOBUF: write_protobuf}
"""The encoders of Mesos' messages, by media type."""


def check_post(request: HttpRequest) -> None:
    """Raise CallError unless the request is a POST with a supported content type. Checks run in Mesos' order."""
    check_method(request, "POST")
    kind = request.headers.get("content-type")
    if kind is None:
        raise CallError(400, "Expecting 'Content-Type' to be present")
    if kind not in READERS:
        raise CallError(415, f"Expecting 'Content-Type' of {JSON} or {PROTOBUF}")


def accepted_kind(request: HttpRequest) -> str:
    """Return the response's media type: JSON, unless `Accept` prefers protobuf. Raises CallError for neither."""
    media_type = choose_media_type(request.headers.get("accept", ""), (JSON, PROTOBUF))
    if media_type is None:
        raise CallError(406, f"Expecting 'Accept' to allow '{PROTOBUF}' or '{JSON}'")
    return media_type


# -- calls -------------------------------------------------------------------------------------------------------------

NAMES = {
    "scheduler.Call": "scheduler::Call",
    "executor.Call": "Executor::Call",
    "master.Call": "master::Call",
    "agent.Call": "agent::Call",
}
"""The call message types, each with its name in Mesos' errors."""

WITHOUT_PAYLOAD = {
    ("scheduler.Call", "REVIVE"),
    ("scheduler.Call", "SUPPRESS"),
    ("agent.Call", "GET_CONTAINERS"),
    ("agent.Call", "PRUNE_IMAGES"),
}
"""Types whose payload may be absent."""


def check_call(kind: str, call: dict[str, Any]) -> None:
    """Raises CallError where `call` lacks its type, the type's payload, or a scheduler's id."""
    if "type" not in call:
        raise _absent(kind, "type")
    payload = call["type"].lower()
    if kind == "scheduler.Call" and call["type"] != "SUBSCRIBE" and "framework_id" not in call:
        raise _absent(kind, "framework_id")
    if payload in message(kind).by_name and payload not in call and (kind, call["type"]) not in WITHOUT_PAYLOAD:
        raise _absent(kind, payload)


def _absent(kind: str, field: str) -> CallError:
    return CallError(400, f"Failed to validate {NAMES[kind]}: Expecting '{field}' to be present")
