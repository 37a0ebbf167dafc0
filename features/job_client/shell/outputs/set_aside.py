"""Moves what is in a result's way to a hidden name, for every command that fetches files.

A result never destroys a file. What it replaces is set aside, as `.replaced.model.pt` and then `.replaced.2.model.pt`.
A fetched folder `out` holds only its job's files, so whatever else was in there goes to `.replaced.out`. A file that
has the result's content already is left alone, so that an old result, which a failed task has only carried along, does
not look new to `make`.
"""

import contextlib
import filecmp
import fnmatch
import glob
import os
import shutil
import stat
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import count
from pathlib import Path

from mesos_actor.features.job_client.shell.outputs.partial_copies import PREFIX
from mesos_actor.features.jobs.batch.output_names import MAX_NAME_BYTES, REPLACED, item_placeholders, with_wildcards
from mesos_actor.protocol.direct_output import MAX_NOTE_BYTES, parse_note
from mesos_actor.runtime.progress import tell

_NO_RESULTS = (PREFIX, REPLACED, ".git")
"""The beginnings of the names that stay in a fetched folder: our own files, and git's, such as `.gitkeep`."""


class SetAside:
    """The files that one command has moved out of its results' way. `patterns` name all the
    job's output files, of which one may lie in another's folder.

    A `result` is the path of a fetched file or folder. The methods raise OSError.
    """

    def __init__(self, patterns: Collection[str] = ()) -> None:
        self._patterns = patterns
        #: The path of a result -> where the files are that it has replaced.
        self._kept: dict[Path, Path] = {}

    def put(self, result: Path, new: Path, target: Path) -> None:
        """Give the copy `new` the name `target`, which is `result` or lies below it."""
        if is_same_file(target, new):
            new.unlink()
            return
        if target.is_file():
            self.move(result, target)
        new.replace(target)

    def clear(self, result: Path, folder: Path, modes: Mapping[str, int]) -> None:
        """Set aside what is in `folder`, and is no part of the result. `modes` has the entries that belong there."""
        for path in list(self.find_strays(result, folder, modes)):
            self.move(result, path)

    def find_strays(self, result: Path, folder: Path, modes: Mapping[str, int]) -> Iterator[Path]:
        """Yield what `clear` sets aside."""
        if folder == result and is_shared_folder(folder):
            return
        others = [pattern for pattern in self._patterns if not may_be_named_by(pattern, str(result))]
        spared = _written_directly(folder)
        yield from (path for path in _find_strays(folder, modes, others) if path.name not in spared)

    def move(self, result: Path, path: Path) -> None:
        """Set aside `path`, which is `result` or lies below it."""
        if path != result and is_shared_folder(result):
            result /= path.relative_to(result).parts[0]  # the folder above may be somebody else's
        below = path.relative_to(result)
        if result.name == ".." or (result != path and result.is_symlink()):
            result = result.resolve()  # what is set aside stays on the folder's own disk

        kept = self._kept.get(result)
        if kept is None or os.path.lexists(kept / below):
            kept = self._kept[result] = _free_name(result)
        (kept / below).parent.mkdir(parents=True, exist_ok=True)
        with contextlib.suppress(FileNotFoundError):  # another `wait` was first
            shutil.move(path, kept / below)  # the folder may be a mount point

    def report(self, subject: str) -> None:
        """Tell the user what `subject` has replaced, and where that is now."""
        texts = [
            f"files in {result}, which are kept in {kept.name}"
            if kept.is_dir()
            else f"{result}, which is kept as {kept.name}"
            for result, kept in sorted(self._kept.items())
        ]
        if texts:
            tell(f"{subject} has replaced {first_of(texts)}")


def first_of(texts: Sequence[str]) -> str:
    """Return the first text, and how many follow."""
    return texts[0] + (f" (and {len(texts) - 1} more)" if len(texts) > 1 else "")


def is_same_file(path: Path, new: Path) -> bool:
    """Whether `path` is a file with the content of `new`."""
    filecmp.clear_cache()  # its key is the size and time, in which two results may be alike
    return path.is_file() and filecmp.cmp(path, new, shallow=False)


def is_shared_folder(folder: Path) -> bool:
    """Whether the folder is a place to work in, such as `.`, the home or /tmp, and so cannot be one job's folder. Each
    entry that is fetched into such a folder is a result of its own."""
    real = os.path.realpath(folder)
    places = [os.path.realpath(os.path.expanduser("~"))]  # noqa: PTH111 - never raises
    with contextlib.suppress(FileNotFoundError):  # the working directory was removed
        places.append(str(Path.cwd()))
    return any(Path(place).is_relative_to(real) for place in places) or bool(folder.stat().st_mode & stat.S_ISVTX)


def _written_directly(folder: Path) -> set[str]:
    """Return the names in a folder that are or hold the files which another job's tasks write there. Their receipts
    stay in that job's marker until its `wait` has seen them."""
    names = set()
    for receipt in folder.glob(f"{PREFIX}*/*"):
        with contextlib.suppress(OSError, ValueError, IndexError):  # it is no receipt of a file in this folder
            with open(os.open(receipt, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
                direct = parse_note(os.pread(file.fileno(), MAX_NOTE_BYTES, 0))
            if direct is not None:
                names.add(Path(direct.path).resolve().relative_to(folder.resolve()).parts[0])
    return names


def _find_strays(folder: Path, modes: Mapping[str, int], patterns: Sequence[str]) -> Iterator[Path]:
    # A Mac lists a file under the spelling that it was created with, which may differ from the result's.
    present = {path.name: path for path in folder.iterdir()}
    unlisted = [folder / name for name in modes if name not in present] if present else []
    respelled = {path.lstat().st_ino for path in unlisted if os.path.lexists(path)}

    for name, path in present.items():
        if name.startswith(_NO_RESULTS) or any(may_be_named_by(pattern, str(path)) for pattern in patterns):
            continue
        about = path.lstat()
        if name in modes:
            # A link in the way is refused by the copy, which leaves out the task's own links.
            if not stat.S_ISLNK(about.st_mode) and stat.S_IFMT(about.st_mode) != stat.S_IFMT(modes[name]):
                yield path
        elif about.st_ino in respelled:
            continue
        elif stat.S_ISDIR(about.st_mode) and patterns and (inner := list(path.iterdir())):
            strays = list(_find_strays(path, {}, patterns))
            yield from [path] if set(strays) == set(inner) else strays
        else:
            yield path


def may_be_named_by(pattern: str, path: str) -> bool:
    """Whether the pattern of an output file may give this path for some task."""
    pattern = os.path.normpath(pattern)
    path = os.path.normpath(path)
    if pattern.count("/") != path.count("/") and not item_placeholders(pattern):  # only an item can have a slash
        return False
    return fnmatch.fnmatchcase(path, with_wildcards(glob.escape(pattern)))


def _free_name(result: Path) -> Path:
    # The name keeps its ending, so that a pattern such as `*.pt` in .gitignore still covers the file.
    names = (f"{REPLACED}{number}.{result.name}" if number > 1 else REPLACED + result.name for number in count(1))
    paths = (result.with_name(os.fsdecode(os.fsencode(name)[:MAX_NAME_BYTES])) for name in names)
    return next(path for path in paths if not os.path.lexists(path))
