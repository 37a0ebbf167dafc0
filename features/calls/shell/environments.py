"""Turns a program's `packages=`, `python=` and image into the environment of its workers."""

from __future__ import annotations

import gzip
import hashlib
import json
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from ....protocol.errors import InvalidInput
from ...job_client.shell.requirements import requirements_of
from ..environment import REQUIREMENTS_FILE, Environment
from .caches import DESCRIPTION_FILE, VERSION, fingerprint
from .modules import target_records

if TYPE_CHECKING:
    from ...jobs.specs.jobs import TaskSpec

MAX_REQUIREMENTS_BYTES = 900_000
"""When compressed. They must fit into one record of the actors' supervisor."""


def describe_environment(
    packages: Sequence[str] | None, python: str | Path | None = None, image: str = ""
) -> Environment:
    """Return the workers' environment; by default the program's own. Raises InvalidInput."""
    is_list = isinstance(packages, list) and all(isinstance(item, str) for item in packages)
    if packages is not None and not is_list:
        raise InvalidInput(f"packages: needs a list of texts, as in job files; write packages=[{str(packages)!r}]")
    if image:
        if packages is not None:
            raise InvalidInput("packages: cannot be added to an image; install them in the image")
        return Environment(str(python or "python3"), image)
    if packages is not None:
        text = requirements_of(packages).encode()
        packed = gzip.compress(text, mtime=0)
        if len(packed) > MAX_REQUIREMENTS_BYTES:
            raise InvalidInput(f"packages: over {MAX_REQUIREMENTS_BYTES} bytes when compressed; lock fewer platforms")
        wanted = {"python": str(python or VERSION), "digest": hashlib.sha256(text).hexdigest()}
        return Environment(json.dumps(wanted), requirements=packed)
    if python is not None:
        return Environment(json.dumps({"python": str(python)}))
    if (built := Path(sys.prefix, DESCRIPTION_FILE)).exists():  # other hosts can build this environment too
        return Environment(built.read_text(), requirements=built.with_name(REQUIREMENTS_FILE).read_bytes())
    files = {path: fingerprint(path) for path in (sys.executable, __file__)}
    records = {str(path): fingerprint(str(path)) for path in target_records()}
    return Environment(json.dumps({"python": sys.executable, "files": files, "records": records}))


def working_directory(task: TaskSpec) -> bytes:
    """Return where the user's code runs: in `cwd`, beside the files that were sent, or else where the program does."""
    if task.cwd or task.workdir or task.uris or task.files:
        return os.fsencode(task.cwd or ".")
    return bytes(Path.cwd())
