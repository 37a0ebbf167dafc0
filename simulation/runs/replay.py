"""Replay files: a failing run as JSON that a person can read and a program can play again."""

from __future__ import annotations

import hashlib
import re
from pathlib import Path

import msgspec

from mesos_actor._version import __version__

from ...protocol.errors import InvalidInput, StorageError
from ..world.faults import AnyFault
from .trial import Broken, Trial

FORMAT = 1
DIRECTORY = ".sim-failures"
"""Where failing runs are written, below the working directory."""
MAX_BYTES = 16 << 20
"""Longer files are refused."""
_INNERMOST = re.compile(r"(?<=[\[{])\n((?:.*[^\[{\n]\n)*?.*[^\[{\n])\n *(?=[\]}])")
"""The lines of an object or array that contains no other."""


class Replay(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """A failing run: either a self-contained `trial`, or a `test` with its faults."""

    format: int = FORMAT
    version: str = __version__
    broken: Broken
    trial: Trial | None = None
    test: str = ""
    """The node id of a pytest test, which builds the cluster and drives it."""
    seed: int = 0
    faults: tuple[AnyFault, ...] = ()
    """The faults of `test`; a trial has its own."""
    work: tuple[object, ...] = ()
    """What `workloads()` drew for `test`."""
    digest: str = ""
    """The run's digest under the code version that found the failure."""
    bug: str = ""
    """The planted bug that must be switched on for this to break (tests/simulation/regressions)."""
    note: str = ""
    """For people: what was wrong, and what was done about it."""

    def to_json(self) -> str:
        """Return the file's text: indented, one fault per line."""
        text = msgspec.json.format(msgspec.json.encode(self), indent=1).decode()
        return _INNERMOST.sub(lambda found: " ".join(map(str.strip, found[1].split("\n"))), text) + "\n"

    def write(self, directory: Path) -> Path:
        """Write the file under a name derived from its content, and return the path. Raises StorageError."""
        text = self.to_json()
        path = directory / f"{hashlib.blake2b(text.encode(), digest_size=4).hexdigest()}.json"
        try:
            directory.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        except OSError as error:
            raise StorageError(f"{path}: cannot be written: {error.strerror}; choose another directory") from error
        return path


def read_replay(path: Path) -> Replay:
    """The content of a replay file. Raises InvalidInput, naming the file and the field."""
    try:
        if path.stat().st_size > MAX_BYTES:
            raise InvalidInput(f"{path}: is longer than {MAX_BYTES >> 20} MiB; that is no replay file")
        data = path.read_bytes()
    except OSError as error:
        raise InvalidInput(f"{path}: cannot be read: {error.strerror}; name a replay file") from error
    try:
        found = msgspec.json.decode(data, type=Replay)
    except msgspec.MsgspecError as error:
        raise InvalidInput(f"{path}: is not a replay file: {error}") from error
    if found.format != FORMAT:
        raise InvalidInput(f"{path}: format {found.format} is of another version; this one reads {FORMAT}")
    if found.trial is None and not found.test:
        raise InvalidInput(f"{path}: names neither a trial nor a test; one of them says what to play")
    return found
