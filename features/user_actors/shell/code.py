"""Loads an actor's class in a worker. The pickle comes from a program that may run commands as this principal."""

from __future__ import annotations

import hashlib
import io
import pickle
import sys
import zipfile
from pathlib import Path
from types import FunctionType, ModuleType

import msgspec

from ....protocol.errors import ConfigError
from ..api import Actor


class Code(msgspec.Struct, frozen=True):
    """An actor's code, as `packing.pack` makes it."""

    python: tuple[int, int]
    archive: bytes
    """A zip file of the program's own modules; may be empty."""
    pickles: bytes
    """The class, then lists of (function or class, the names in its annotations), ending with an empty list."""


def load(data: bytes, sandbox: Path) -> type[Actor]:
    """Return the class. Raises ConfigError for another version of Python, and whatever an import raises."""
    code = msgspec.msgpack.decode(data, type=Code)
    if code.python != sys.version_info[:2]:
        theirs, ours = (".".join(map(str, version)) for version in (code.python, sys.version_info[:2]))
        raise ConfigError(f"the actor was spawned by Python {theirs}, and this agent runs {ours}; spawn it with {ours}")
    directory = sandbox / "modules" / hashlib.sha256(code.archive).hexdigest()[:16]
    if code.archive and str(directory) not in sys.path:
        with zipfile.ZipFile(io.BytesIO(code.archive)) as archive:
            archive.extractall(directory)
        sys.path.insert(0, str(directory))
    unpickler = pickle.Unpickler(io.BytesIO(code.pickles))  # noqa: S301 - the code that the task is to run
    kind: type[Actor] = unpickler.load()
    while annotated := unpickler.load():
        for owner, names in annotated:
            if isinstance(owner, FunctionType):
                owner.__globals__.update(names)
            else:
                vars(sys.modules.setdefault(owner.__module__, ModuleType(owner.__module__))).update(names)
    return kind
