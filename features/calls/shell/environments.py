"""Turns a program's `packages=`, `python=` and `image=` into the environment of its workers."""

from __future__ import annotations

import gzip
import hashlib
import json
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from ....protocol.errors import InvalidInput
from ....protocol.messages.values import ContainerSpec
from ....protocol.validation.container import container_error
from ..environment import REQUIREMENTS_FILE, Environment
from .caches import DESCRIPTION_FILE, PYLOCK, VERSION, fingerprint
from .modules import target_records
from .requirements import OURS, bundle_requirements, is_bundle

Packages = Sequence[str] | Path | None
MAX_REQUIREMENTS_BYTES = 900_000
"""When compressed. They must fit into one record of the actors' supervisor."""


def describe_environment(packages: Packages, python: str | Path | None = None, image: str = "") -> Environment:
    """Return the workers' environment; by default the program's own. Raises InvalidInput."""
    if image:
        if packages is not None:
            raise InvalidInput("packages: cannot be added to an image; install them in the image")
        if problem := container_error(ContainerSpec(image)):
            raise InvalidInput(problem)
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


def names_file(item: str) -> bool:
    """Whether an item of `packages` is a requirements or lock file. Some packages have names like `jaraco.lock`."""
    return bool(re.fullmatch(r"(?!-)(.*\.(txt|in)|(.*/)?(uv\.lock|pylock.*\.toml|pyproject\.toml))", item))


def requirements_of(packages: Sequence[str] | Path) -> str:
    """Return a bundle of requirements files, or PYLOCK and a pylock.toml. Raises InvalidInput."""
    if isinstance(packages, str | Path):
        items = ["same" if packages == "same" else f"-r {packages}"]
    else:
        items = [f"-r {item}" if names_file(str(item)) else item for item in packages]
    try:
        if len(items) == 1 and (lock := re.fullmatch(r"-r (.*\.(lock|toml))", items[0])):
            return PYLOCK + _pylock(Path(lock[1]).absolute())
        if len(items) == 1 and (file := re.fullmatch(r"-r ([^:$]*)", items[0])) and is_bundle(Path(file[1])):
            return Path(file[1]).read_text(encoding="utf-8")
        return bundle_requirements(["\n".join(_installed()) if item == "same" else item for item in items])
    except (OSError, ValueError) as error:
        choices = "a list such as ['numpy'], a requirements file, uv.lock, pylock.toml or 'same'"
        raise InvalidInput(f"packages: {error}; give {choices}") from None


def _installed() -> list[str]:
    """Return a pin for each package that this interpreter has from an index."""
    from importlib.metadata import distributions

    found = {
        distribution.name: distribution
        for distribution in reversed(list(distributions()))
        if distribution.read_text("INSTALLER")
    }
    from_index = (distribution for distribution in found.values() if not distribution.read_text("direct_url.json"))
    return sorted(
        f"{distribution.name}=={distribution.version}"
        for distribution in from_index
        if not OURS.match(distribution.name)
    )


def _pylock(path: Path) -> str:
    """Return a lock file as a pylock.toml, without the project itself, whose modules travel as code."""
    import tomllib

    import tomli_w

    text = path.read_text()
    if path.name == "uv.lock":
        export = [sys.executable, "-P", "-m", "uv", "export", "--frozen", "--offline", "--format=pylock.toml"]
        done = subprocess.run(export, cwd=path.parent, text=True, capture_output=True, check=False)
        if done.returncode:
            raise InvalidInput(f"packages: uv cannot export {path}: {' '.join(done.stderr.split())}")
        text = done.stdout
    lock = tomllib.loads(text)
    if "lock-version" not in lock:
        raise ValueError(f"{path} is no lock file of a known kind")
    others = (package for package in lock.get("packages", ()) if not OURS.match(package.get("name", "")))
    lock["packages"] = [package for package in others if not package.get("directory", {}).get("editable")]
    for package in lock["packages"]:
        for source in (
            *package.get("wheels", ()),
            *(package.get(kind, {}) for kind in ("sdist", "archive", "directory")),
        ):
            if "path" in source:
                source["path"] = str(path.parent / source["path"])
    return tomli_w.dumps(lock)
