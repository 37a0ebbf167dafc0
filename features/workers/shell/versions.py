"""Keeps a call from running on another version of a library than the program has."""

import os
import re
import sys
from collections.abc import Sequence
from importlib.machinery import PathFinder
from pathlib import Path
lazy from importlib.metadata import PathDistribution

_METADATA = re.compile(r"([^-]+)-([^-]+?)(\+[^-]*)?(-py[\d.]+)?\.(dist|egg)-info").fullmatch
_PINS = re.compile(r"^\s*([\w.-]+)(?:\[[^\]]*\])?\s*(?:==|@|<)", re.MULTILINE).findall
OF_THE_WORKER = frozenset({"mesos_actor", "pyzmq", "msgspec", "msgpack", "cloudpickle", "cryptography", "cffi"})
"""The distributions that a worker brings along, and whose versions need not be the program's."""


class OtherVersion(RuntimeError):
    """The error of a call that imports another version of a library than the program has."""


def _normal(name: str) -> str:
    return re.sub(r"[-_.]+", "_", name).lower()


def _installed() -> dict[str, tuple[str, Path]]:
    """Return the version and the metadata of each distribution. Their names tell that far sooner than
    `importlib.metadata` does. A build's label, as in `2.5.0+cpu`, is left out."""
    found: dict[str, tuple[str, Path]] = {}
    for entry in sys.path:
        is_readable = os.path.isabs(entry) and os.path.isdir(entry) and os.access(entry, os.R_OK)  # noqa: PTH112, PTH117
        for name in os.listdir(entry) if is_readable else ():  # noqa: PTH208
            if match := _METADATA(name):
                found.setdefault(_normal(match[1]), (match[2], Path(entry, name)))
    return found


def describe_versions(requirements: str) -> dict[str, str]:
    """Return the program's versions, except where its `requirements` for the workers ask for a certain one."""
    chosen = OF_THE_WORKER.union(map(_normal, _PINS(requirements)))
    return {name: version for name, (version, _) in _installed().items() if name not in chosen}


class VersionCheck:
    """A worker's finder of modules, which refuses a library whose version is not among the program's `versions`."""

    def __init__(self, versions: dict[str, str]) -> None:
        #: module -> the folder of its other version, and the error's text
        self._others: dict[str, tuple[Path, str]] = {}
        self.refusal = ""
        """The text of the last refusal, which the user's code may have caught."""
        for name, (version, metadata) in _installed().items() if versions else ():
            if versions.get(name, version) != version:
                text = (
                    f"{os.uname().nodename} has {name} {version}, and your program has {versions[name]}. Give "
                    'packages=["same"] for your versions; or choose others, by == in packages=[...] or by python='
                )
                self._others |= dict.fromkeys(_modules_of(metadata), (metadata.parent, text))
        if self._others:
            sys.meta_path.insert(0, self)

    def find_spec(self, name: str, path: Sequence[str] | None, _target: object = None) -> None:
        """Raise OtherVersion, or leave the module to the other finders."""
        if name in self._others:
            folder, text = self._others[name]
            spec = PathFinder.find_spec(name, path)
            if spec and spec.origin and Path(spec.origin).is_relative_to(folder):  # the program may have sent its own
                self.refusal = text
                raise OtherVersion(text)

    def check(self) -> None:
        """Raise OtherVersion if an import was refused since the last check."""
        if refusal := self.refusal:
            self.refusal = ""
            raise OtherVersion(refusal)


def _modules_of(metadata: Path) -> set[str]:
    """A package that several distributions share, such as `google`, has no file, and so is named with its child."""
    distribution = PathDistribution(metadata)
    files = [path.parts for path in distribution.files or () if path.suffix in (".py", ".so")]
    modules = {parts[0].partition(".")[0] for parts in files} | {".".join(parts[:2]) for parts in files if parts[2:]}
    return modules | set((distribution.read_text("top_level.txt") or "").split())
