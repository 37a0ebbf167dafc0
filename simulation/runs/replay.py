"""Replay files: a failing run as JSON that a person can read and a program can play again."""

import hashlib
import os
import re
from collections.abc import Iterable
from pathlib import Path

import msgspec

from mesos_actor._version import __version__
from mesos_actor.protocol.errors import InvalidInput, StorageError
from mesos_actor.simulation.runs.trial import Broken, Trial
from mesos_actor.simulation.world.faults import AnyFault

FORMAT = 1
"""The version of the format of replay files."""
DIRECTORY = ".sim-failures"
"""Where failing runs are written, below the working directory."""
MAX_BYTES = 16 << 20
"""The size of the largest replay file that is read."""
_INNERMOST = re.compile(r"(?<=[\[{])\n((?:.*[^\[{\n]\n)*?.*[^\[{\n])\n *(?=[\]}])")
"""The lines of an object or array that contains no other."""


class Origin(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A fingerprint of what a simulated test depends on besides its seed and its faults: Python's string hashes, and
    the source files.
    """

    string_hash: int
    """The hash of a fixed string. Python orders a set of strings by their hashes, which differ between processes."""
    hash_seed: str
    """The value of PYTHONHASHSEED; empty if Python chose one."""
    sources: dict[str, str]
    """The file of the test or of one of its schedulers, relative to the root of the tests -> a digest of that file."""

    @classmethod
    def of_process(cls, root: Path, files: Iterable[Path]) -> Origin:
        """Describe this process, and these files as they are now."""
        hash_seed = os.environ.get("PYTHONHASHSEED", "")
        sources = {os.path.relpath(file, root): _digest_of(file) for file in files}
        return cls(string_hash=hash("origin"), hash_seed=hash_seed if hash_seed.isdecimal() else "", sources=sources)

    def differences(self, root: Path) -> list[str]:
        """Return a sentence for each way in which this process differs from the one that was described."""
        now = Origin.of_process(root, (root / name for name in self.sources))
        changed = [name for name, digest in self.sources.items() if now.sources.get(name) != digest]
        sentences = [f"{name} has changed since." for name in changed]
        if now.string_hash != self.string_hash:
            cause = "Strings have other hashes in this process, so a set of strings has another order."
            sentences.append(f"{cause} {self._advise_on_sets()}")
        return sentences

    def _advise_on_sets(self) -> str:
        """Return a sentence that says how to get this process's order of sets again."""
        hashes = f"PYTHONHASHSEED={self.hash_seed}" if self.hash_seed else "several values of PYTHONHASHSEED"
        return f"If your code loops over a set or pops from one, replay with {hashes}, and then sort that set."


def _digest_of(file: Path) -> str:
    try:
        return hashlib.blake2b(file.read_bytes(), digest_size=8).hexdigest()
    except OSError:
        return "unreadable"


class Replay(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The content of a replay file, which repeats a failing simulation: either a self-contained `trial`, or a `test`
    with its faults.
    """

    format: int = FORMAT
    version: str = __version__
    broken: Broken
    trial: Trial | None = None
    test: str = ""
    """The node id of a pytest test, which builds the cluster and drives it."""
    machine: str = ""
    """The state machine that `test` ran. The file then holds no steps, and only explains why a later run passes."""
    seed: int = 0
    faults: tuple[AnyFault, ...] = ()
    """The faults of `test`; a trial has its own."""
    work: tuple[object, ...] = ()
    """What `workloads()` drew for `test`."""
    digest: str = ""
    """The run's digest under the code version that found the failure."""
    origin: Origin | None = None
    """The fingerprint of the process and the sources that ran `test`. A trial depends on nothing but mesos-actor."""
    bug: str = ""
    """The planted bug that must be switched on for this to break (tests/simulation/regressions)."""
    note: str = ""
    """For people: what was wrong, and what was done about it."""

    def explain_pass(self, digest: str, root: Path) -> list[str]:
        """Return sentences that say why a run with this digest may have passed. `root` is that of the tests."""
        if digest and digest == self.digest:
            return ["The cluster did exactly the same as in the failed run, so the checks differ.", *self._causes(root)]
        course = ["The run took another course than the failed one."] if self.digest else []
        return [*course, *self._causes(root)]

    def _causes(self, root: Path) -> list[str]:
        if self.trial is not None:
            return ["So the program has changed since."] if self.digest else []
        differences = self.origin.differences(root) if self.origin is not None else []
        return [*differences, "The simulator, other code that the test uses, or its inputs may have changed."]

    def to_json(self) -> str:
        """Return the file's text: indented, one fault per line."""
        text = msgspec.json.format(msgspec.json.encode(self), indent=1).decode()
        return _INNERMOST.sub(lambda found: " ".join(map(str.strip, found[1].split("\n"))), text) + "\n"

    def write(self, directory: Path) -> Path:
        """Write the file under a name derived from its machine or content, and return the path. Raises StorageError."""
        text = self.to_json()
        path = path_for(self.machine or text, directory)
        try:
            directory.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        except OSError as error:
            raise StorageError(f"{path}: cannot be written: {error.strerror}; choose another directory") from error
        return path


def path_for(key: str, directory: Path) -> Path:
    """Return the path of the file with this content, or of the latest failure of the state machine with this name."""
    return directory / f"{hashlib.blake2b(key.encode(), digest_size=4).hexdigest()}.json"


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
