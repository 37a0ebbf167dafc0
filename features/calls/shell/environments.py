"""Turns a program's `packages=` and `python=` into the argument that its workers' `bootstrap` reads."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Sequence
from pathlib import Path

from ....protocol.errors import InvalidInput
from .bootstrap import VERSION, fingerprint

Packages = Sequence[str] | Path | None
MAX_DESCRIPTION_BYTES = 16_384


def describe_environment(packages: Packages, python: str | Path | None) -> str:
    """Return the description of the workers' environment; by default the program's own. Raises InvalidInput."""
    if packages is None:
        if python is not None:
            return json.dumps({"python": str(python)})
        files = {path: fingerprint(path) for path in (sys.executable, __file__)}
        return json.dumps({"python": sys.executable, "files": files})
    lines = _requirements(packages)
    for line in lines:
        if re.match(r"\s*(-[rce]|--(requirement|constraint|editable)|\.)", line):
            raise InvalidInput(f"packages: {line!r} names files that do not travel; list the packages themselves")
    description = json.dumps({"python": str(python or VERSION), "requirements": "\n".join(lines)})
    if len(description) > MAX_DESCRIPTION_BYTES:
        raise InvalidInput(f"packages: the list is longer than {MAX_DESCRIPTION_BYTES} bytes; shorten it")
    return description


def _requirements(packages: Sequence[str] | Path) -> list[str]:
    if packages == "same":
        from importlib.metadata import distributions

        found = {one.name: one for one in reversed(list(distributions()))}
        from_index = [
            one for one in found.values() if one.read_text("INSTALLER") and not one.read_text("direct_url.json")
        ]
        return sorted(f"{one.name}=={one.version}" for one in from_index)
    if not isinstance(packages, str | Path):
        return list(packages)
    try:
        lines = Path(packages).read_text().replace("\\\n", " ").splitlines()
    except (OSError, UnicodeError) as error:
        raise InvalidInput(f"packages: {error}; give a list such as ['numpy'], a requirements file or 'same'") from None
    return [line for line in lines if not line.lstrip().startswith("#")]
