"""The codec between the wire formats of Apache Mesos' APIs and dicts.

A message is a dict of the fields that are set or have a default. Field names are those of v1, also for the native
driver's messages. Values are `list`, `bytes`, `int`, `float`, `bool` or `str`; an enum is its name. `kind` is the
type's name in Apache's .proto files without `mesos.v1.`: "scheduler.Call", "master.Response", "TaskInfo". The native
driver's types have their full name: "mesos.scheduler.Call".
"""

from __future__ import annotations

from typing import Any

import msgspec

from ....protocol.errors import LocalError
from ...gateway.errors import CallError
from . import json_reader, json_writer, wire
from .calls import NAMES, check_call
from .recordio import record
from .structs import MAX_VALUES

__all__ = [
    "CallError",
    "read_json",
    "read_protobuf",
    "record",
    "records",
    "write_json",
    "write_protobuf",
]

MAX_BODY_BYTES = 16 << 20
"""Equals the limit on this cluster's own messages. A call that launches 10,000 tasks has 5 MB."""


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
    except wire.Broken:
        raise CallError(400, f"Failed to parse body into {_last(kind)} protobuf") from None
    return _checked(kind, value)


def write_json(kind: str, value: dict[str, Any]) -> bytes:
    """Encode `value` as compact ASCII JSON. Raises LocalError if it is not a valid `kind`."""
    try:
        return json_writer.write(kind, value)
    except msgspec.ValidationError as error:
        raise LocalError(f"this is no {kind}: {error}") from None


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
