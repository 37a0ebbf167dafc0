"""A job's definition as the text of a job file, for people to read."""

from __future__ import annotations

from typing import Any

import msgspec

from ....protocol.resources.text import SIZED_NAMES, amount_text
from .cron import cron_spec
from .jobs import batch_spec
from .services import service_spec
from .workers import worker_specs

MAX_ITEMS = 50
"""A longer list is cut."""


def definition_text(kind: str, spec: Any) -> str:
    """Return the spec of a `batch`, a `service` or a `cron` job as TOML, without defaults and the contents of files.
    Raises InvalidInput."""
    parsed = {"batch": batch_spec, "service": service_spec, "cron": cron_spec}[kind](spec)
    written = _written(parsed)
    written.pop("output_marker", None)  # `submit` has set it
    if "scale" in written or "every_host" in written:  # the service has set it, and `apply` would refuse it
        written.pop("instances", None)
    return msgspec.toml.encode(written).decode()


def secrets_of(kind: str, spec: Any) -> set[str]:
    """Return the secrets that a job of this kind and spec names. Raises InvalidInput."""
    if kind == "service":
        return set(service_spec(spec).secret_names())
    if kind == "cron":
        spec = cron_spec(spec).batch({})

    batch = batch_spec(spec)
    return {name for shape in (*batch.task, *worker_specs(batch)) for name in shape.secret_names()}


def _written(value: Any) -> Any:
    if isinstance(value, msgspec.Struct):
        fields = sorted(msgspec.structs.fields(value), key=lambda field: field.name != "name")
        given = [(field, getattr(value, field.name)) for field in fields]
        value = {field.encode_name: item for field, item in given if not _is_default(item, field)}
        for name in SIZED_NAMES:
            if isinstance(value.get(name), int):
                value[name] = amount_text(name, value[name] * 1_000)
    if isinstance(value, dict):
        written = {key: _written(item) for key, item in value.items() if item is not None}
        written.pop("item_files", None)
        files = value.get("files")
        if isinstance(files, list | tuple):
            written["files"] = [{"name": file["name"]} for file in msgspec.to_builtins(files[:MAX_ITEMS])]
        return written

    if isinstance(value, list | tuple):
        items = [_written(item) for item in value[:MAX_ITEMS]]
        if len(value) > MAX_ITEMS:
            items.append(f"... and {len(value) - MAX_ITEMS:,} more")
        return items
    return value


def _is_default(value: Any, field: msgspec.structs.FieldInfo) -> bool:
    default = field.default
    if callable(field.default_factory):
        default = field.default_factory()
    return value in (default, f"{default}", f"{default}s")  # the command line gives its defaults as texts
