"""Packs a folder as git sees it: with changed and new files, without ignored ones. Equal files give equal archives."""

from __future__ import annotations

import gzip
import hashlib
import os
import stat
import subprocess
import tarfile
import tempfile
from collections.abc import Mapping
from io import BufferedRandom
from itertools import islice
from pathlib import Path

from mesos_actor.isolation.pipeline.paths import TEMPORARY
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.text import size_text
from mesos_actor.protocol.validation.workdirs import MAX_WORKDIR_BYTES, WorkdirName
from mesos_actor.runtime.progress import activity

MAX_FILES = 100_000
"""The most files in a workdir."""
MAX_NAMED = 5
"""The most paths that a message about a workdir names."""
MAX_MEASURED_FILES = 5_000
"""The most files that are measured in each ignored directory. A data set may have millions."""
MAX_MEASURED_PATHS = 1_000
"""The most ignored paths whose sizes are measured."""
RESERVED_NAMES = ("stdin", "stdout", "stderr")
"""The file names that the sandbox itself uses, and that are therefore reserved in a workdir."""
_GIT = ("git", "-c", "safe.bareRepository=explicit")
"""A folder that merely looks like a repository may be a task's result, so git must not read settings from it."""
_ADVICE = "list what the job does not need in .gitignore (and `git rm --cached` it), and keep data on the hosts"


class Folder:
    """A local folder that is to be packed as a workdir: the files of the directory `path`. Raises InvalidInput if they
    cannot be listed, or are too many or too large.
    """

    def __init__(self, path: str) -> None:
        self._top = Path(path)
        self._where = f"workdir {path!r}"
        self.sizes_bytes: dict[str, int] = {}
        """The files and links to send, by their relative paths."""
        self._ignored: list[str] = []
        try:
            if not self._top.is_dir():
                raise InvalidInput(
                    f"{self._where}: is no directory of this host; for a directory on the task's host, use cwd"
                )
            with activity(f"listing the files of {path}"):
                self._add_repository(Path())
        except OSError as error:
            raise self._explain(error) from None
        self._check()

    def _explain(self, error: OSError) -> InvalidInput:
        if error.filename == "git":
            return InvalidInput(f"{self._where}: git decides what is sent, and cannot be run here; install git")
        if error.errno is None:
            return InvalidInput(f"{self._where}: a file has changed while it was packed ({error}); try again")
        return InvalidInput(f"{self._where}: {error.strerror}: {error.filename or tempfile.gettempdir()}")

    def _git(self, directory: Path, *arguments: str) -> list[str]:
        ended = subprocess.run(
            [*_GIT, *arguments], cwd=directory, stdin=subprocess.DEVNULL, capture_output=True, check=False
        )
        if ended.returncode:
            raise InvalidInput(f"{self._where}: git cannot list it: {ended.stderr.decode(errors='replace').strip()}")
        return [os.fsdecode(name) for name in ended.stdout.split(b"\0") if name]

    def _add_repository(self, below: Path) -> None:
        directory = (self._top / below).resolve()
        with tempfile.TemporaryDirectory() as empty:
            listing = ["ls-files", "-z", "--others", "--exclude-standard"]
            if not any((parent / ".git").exists() for parent in (directory, *directory.parents)):
                # With an empty repository elsewhere, git reads the .gitignore files of a plain folder too.
                self._git(directory, f"--git-dir={empty}", "init", "--quiet", "--bare")
                listing = [f"--git-dir={empty}", "--work-tree=.", *listing]

            names = self._git(directory, *listing, "--cached")
            if names:
                ignored = self._git(directory, *listing, "--ignored", "--directory")
                self._ignored += [str(below / name) for name in ignored]

        # git still lists the tracked files of a folder that a link has replaced, but takes them for deleted.
        folders = {Path(name).parent for name in names}
        linked = {folder for folder in folders if os.path.realpath(directory / folder) != str(directory / folder)}
        for name in names:
            if Path(name).parent not in linked:
                self._add(below / name)

    def _add(self, name: Path) -> None:
        try:
            found = (self._top / name).lstat()
        except (FileNotFoundError, NotADirectoryError):
            return  # it is tracked, but was deleted

        if stat.S_ISREG(found.st_mode) or stat.S_ISLNK(found.st_mode):
            self.sizes_bytes[str(name)] = found.st_size
        elif name.parts and (self._top / name / ".git").exists():  # a submodule, or another repository
            self._add_repository(name)

    def _check(self) -> None:
        if not self.sizes_bytes:
            raise InvalidInput(f"{self._where}: has no files that git does not ignore; see: git status --ignored")
        if len(self.sizes_bytes) > MAX_FILES or sum(self.sizes_bytes.values()) > MAX_WORKDIR_BYTES:
            texts = {name: size_text(size_bytes) for name, size_bytes in self.sizes_bytes.items()}
            raise InvalidInput(
                f"{self._where}: has {self._total_text()}, and at most {size_text(MAX_WORKDIR_BYTES)} in "
                f"{MAX_FILES:,} files can be sent. The largest are {_name_largest(self.sizes_bytes, texts)}; {_ADVICE}"
            )

        for name in self.sizes_bytes:
            top_name = name.partition("/")[0]
            if top_name in TEMPORARY.values():
                raise InvalidInput(f"{self._where}: {top_name!r} is the task's temporary folder; rename or ignore it")
            if top_name in RESERVED_NAMES:
                raise InvalidInput(f"{self._where}: {name!r} would replace the task's own stream; rename or ignore it")

    def _total_text(self) -> str:
        noun = "file" if len(self.sizes_bytes) == 1 else "files"
        return f"{size_text(sum(self.sizes_bytes.values()))} in {len(self.sizes_bytes):,} {noun}"

    def describe(self) -> str:
        """Return a line with the size, and the largest things that are left out."""
        sizes_bytes: dict[str, int] = {}
        texts: dict[str, str] = {}
        ignored = set(self._ignored)
        outermost = [name for name in self._ignored if ignored.isdisjoint(map(str, Path(name).parents))]
        outermost.sort(key=lambda name: name.count("/"))
        for name in outermost[:MAX_MEASURED_PATHS]:
            sizes_bytes[name], is_exact = _measure(self._top / name)
            texts[name] = ("" if is_exact else "over ") + size_text(sizes_bytes[name])

        line = f"{self._where}: {self._total_text()}"
        if outermost:
            line += f"; left out, because git ignores them: {_name_largest(sizes_bytes, texts)}"
        if len(outermost) > MAX_NAMED:
            line += f" and {len(outermost) - MAX_NAMED:,} more"
        return line

    def pack(self, file: BufferedRandom) -> WorkdirName:
        """Write the archive to the empty `file`, and return its name, without a team. Raises InvalidInput."""
        try:
            with (
                activity(f"packing {self._top}") as progress,
                gzip.GzipFile("", "wb", compresslevel=1, fileobj=file, mtime=0) as packed,
                tarfile.open(fileobj=packed, mode="w") as archive,
            ):
                for number, name in enumerate(sorted(self.sizes_bytes)):
                    progress.fraction = number / len(self.sizes_bytes)
                    self._pack_file(archive, name)
            size_bytes = file.tell()
            file.seek(0)
        except OSError as error:
            raise self._explain(error) from None
        return WorkdirName(hashlib.file_digest(file, "sha256").hexdigest(), size_bytes)

    def _pack_file(self, archive: tarfile.TarFile, name: str) -> None:
        """Add a file to the archive. As in git, a link stays a link, and the only attribute kept is whether the file is
        executable.
        """
        path = self._top / name
        entry = tarfile.TarInfo(name)
        if path.is_symlink():
            entry.type = tarfile.SYMTYPE
            entry.linkname = str(path.readlink())
            archive.addfile(entry)
            return

        with path.open("rb") as content:
            found = os.fstat(content.fileno())
            entry.size = found.st_size
            entry.mode = 0o755 if found.st_mode & stat.S_IXUSR else 0o644
            archive.addfile(entry, content)


def read_commit(path: str) -> str:
    """Return the git commit of a folder, with `+changes` if the folder differs from it; empty if it has none."""
    options = ["--porcelain=v2", "--branch", "--no-ahead-behind", "--untracked-files=normal"]
    command = [*_GIT, "--no-optional-locks", "-C", path, "status", *options, "--", "."]
    lines = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False).stdout.splitlines()
    commits = [line.split()[-1].decode() for line in lines if line.startswith(b"# branch.oid ")]
    if commits in ([], ["(initial)"]):
        return ""
    return commits[0] if all(line.startswith(b"#") for line in lines) else f"{commits[0]}+changes"


def _measure(path: Path) -> tuple[int, bool]:
    """Return the bytes of a file or a directory, and whether that is all of them."""
    files = [path]
    if not path.is_symlink() and path.is_dir():
        below = (Path(directory, name) for directory, _, names in os.walk(path) for name in names)
        files = list(islice(below, MAX_MEASURED_FILES))

    size_bytes = 0
    is_exact = len(files) < MAX_MEASURED_FILES
    for file in files:
        try:
            size_bytes += file.lstat().st_size
        except OSError:
            is_exact = False
    return size_bytes, is_exact


def _name_largest(sizes_bytes: Mapping[str, int], texts: Mapping[str, str]) -> str:
    largest = sorted(sizes_bytes, key=sizes_bytes.__getitem__, reverse=True)[:MAX_NAMED]
    return ", ".join(f"{name!r} ({texts[name]})" for name in largest)
