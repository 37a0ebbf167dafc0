"""Reads the resources in the row of a query, for the command line and the web page."""

from collections.abc import Mapping
from typing import Any


def scalars(resources: Mapping[str, Any] | None) -> dict[str, float]:
    """Return the scalar resources of a row's field by name, with reserved ones such as `cpus(web)` added in.
    Revocable ones are kept apart, as `cpus_revocable`."""
    found: dict[str, float] = {}
    for key, value in (resources or {}).items():
        if not isinstance(value, str):
            name = key.partition("(")[0]
            if key.endswith("(/revocable)"):
                name += "_revocable"
            found[name] = found.get(name, 0) + value
    return found
