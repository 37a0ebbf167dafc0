"""Converts between mesos.v1.DiscoveryInfo and `Discovery`."""

from __future__ import annotations

from typing import Any

import msgspec

from ....protocol.errors import InvalidInput
from ....protocol.messages.discovery import Discovery, NamedPort
from ....protocol.validation.discovery import discovery_error

Json = dict[str, Any]


def discovery_of(info: Json) -> Discovery:
    """Convert a mesos.v1.DiscoveryInfo. Raises InvalidInput."""
    ports = tuple(NamedPort(**_fields(port)) for port in info.get("ports", {}).get("ports", ()))
    discovery = Discovery(**_fields(info | {"ports": ports}))
    if problem := discovery_error(discovery):
        raise InvalidInput(problem)
    return discovery


def discovery_json(discovery: Discovery) -> Json:
    """Return a mesos.v1.DiscoveryInfo."""
    ports = {"ports": {"ports": [_message(port) for port in discovery.ports]}} if discovery.ports else {}
    return _message(discovery) | ports


def _fields(message: Json) -> Json:
    labels = message.get("labels", {}).get("labels", ())
    return message | {"labels": tuple((one["key"], one.get("value", "")) for one in labels)}


def _message(value: Discovery | NamedPort) -> Json:
    found = {name: field for name, field in msgspec.structs.asdict(value).items() if field not in ("", ())}
    if value.labels:
        found["labels"] = {"labels": [{"key": key, "value": text} for key, text in value.labels]}
    return found
