"""A job's definition as the text of a job file, for people to read."""

from __future__ import annotations

from typing import Any

import msgspec

from .cron import cron_spec
from .jobs import batch_spec, service_spec

MAX_ITEMS = 50
"""A longer list is cut."""


def definition_text(kind: str, spec: Any) -> str:
    """Return the spec of a `batch`, a `service` or a `cron` job as TOML, without defaults and the contents of files.
    Raises InvalidInput."""
    parsed = {"batch": batch_spec, "service": service_spec, "cron": cron_spec}[kind](spec)
    return msgspec.toml.encode(_written(parsed)).decode()


def _written(value: Any) -> Any:
    if isinstance(value, msgspec.Struct):
        fields = sorted(msgspec.structs.fields(value), key=lambda field: field.name != "name")
        defaults = {one.name: one.default_factory() if callable(one.default_factory) else one.default for one in fields}
        value = {one.encode_name: given for one in fields if (given := getattr(value, one.name)) != defaults[one.name]}
    if isinstance(value, dict):
        written = {key: _written(one) for key, one in value.items() if one is not None}
        if isinstance(files := value.get("files"), list | tuple):
            written["files"] = [{"name": file["name"]} for file in msgspec.to_builtins(files[:MAX_ITEMS])]
        return written
    if isinstance(value, list | tuple):
        more = [f"... and {len(value) - MAX_ITEMS:,} more"] if len(value) > MAX_ITEMS else []
        return [*map(_written, value[:MAX_ITEMS]), *more]
    return value
