"""Asks git about a local folder: which files it ignores, which it tracks, and at which commit the folder is."""

import os
import shutil
import subprocess
import tempfile
import unicodedata
from collections.abc import Iterable
from functools import cached_property
from pathlib import Path

from mesos_actor.protocol.errors import InvalidInput

_GIT = ("git", "-c", "safe.bareRepository=explicit")
"""A folder that merely looks like a repository may be a task's result, so git must not read settings from it."""


class GitView:
    """What git says about the files below `directory`, which need not be in a repository. Git runs only when a question
    needs it. A name is relative to `directory`. Methods raise InvalidInput, whose text begins with `where`.
    """

    def __init__(self, directory: str, where: str) -> None:
        self._directory = Path(directory)
        self._where = where
        self.is_in_repository = any((up / ".git").exists() for up in (self._directory, *self._directory.parents))

    @property
    def is_empty(self) -> bool:
        """Whether the folder has no file that git does not ignore."""
        return not self._wanted

    def wants(self, name: str) -> bool:
        """Whether a file, a link or an inner repository is tracked, or is new and not ignored."""
        return _comparable(name) in self._wanted

    def ignores_directory(self, name: str) -> bool:
        name = _comparable(name)
        return name not in self._wanted and name not in self._wanted_directories and name in self._ignored_directories

    def tracks(self, name: str) -> bool:
        """Whether a file is tracked, or a directory has a tracked file."""
        return _comparable(name) in self._tracked

    @cached_property
    def _wanted(self) -> set[str]:
        return {name.removesuffix("/") for name in self._list("--cached", "--others", "--exclude-standard")}

    @cached_property
    def _wanted_directories(self) -> set[str]:
        return _directories_of(self._wanted)

    @cached_property
    def _ignored_directories(self) -> set[str]:
        if self.is_empty:
            return set()  # git fails if it is asked this inside an ignored directory
        names = self._list("--others", "--exclude-standard", "--ignored", "--directory")

        # Git also lists a directory that no pattern matches, if all its files are ignored, and then lists those too.
        # Such a directory is a part of the folder, unless it ignores itself, as a virtual environment does.
        unmatched = {name.removesuffix("/").rpartition("/")[0] for name in names}
        unmatched -= {name.removesuffix("/.gitignore") for name in names}
        return {name[:-1] for name in names if name.endswith("/")} - unmatched

    @cached_property
    def _tracked(self) -> set[str]:
        files = self._list("--cached") if self.is_in_repository else []
        return {*files, *_directories_of(files)}

    def _list(self, *options: str) -> list[str]:
        listing = ("ls-files", "-z", *options)
        if self.is_in_repository:
            return self._run(*listing)

        # With an empty repository elsewhere, git reads the .gitignore files of a plain folder too.
        with tempfile.TemporaryDirectory() as empty:
            self._run(f"--git-dir={empty}", "init", "--quiet", "--bare", "--template=")
            return self._run(f"--git-dir={empty}", "--work-tree=.", *listing)

    def _run(self, *arguments: str) -> list[str]:
        command = [*_GIT, *arguments]
        try:
            ended = subprocess.run(
                command, cwd=self._directory, stdin=subprocess.DEVNULL, capture_output=True, check=False
            )
        except OSError as error:
            if error.filename != "git":
                raise
            raise InvalidInput(
                f"{self._where}: git decides what is sent, and cannot be run here; install git"
            ) from None
        if ended.returncode:
            raise InvalidInput(f"{self._where}: git cannot list it: {ended.stderr.decode(errors='replace').strip()}")
        return _comparable(os.fsdecode(ended.stdout)).split("\0")[:-1]


def _directories_of(names: Iterable[str]) -> set[str]:
    """Return all directories above these files."""
    directories: set[str] = set()
    parents = set(names)
    while parents := {name.rpartition("/")[0] for name in parents} - {""}:
        directories |= parents
    return directories


def _comparable(name: str) -> str:
    """On macOS, git and the file system spell an accent in different ways."""
    return unicodedata.normalize("NFC", name)


def read_origin(folder: Path) -> tuple[str, str]:
    """Return the address of the remote `origin` of a folder's repository, and the folder's path in that repository.
    Both are empty if there is no such remote. Raises InvalidInput if git cannot tell."""
    if not GitView(str(folder), "").is_in_repository:
        return "", ""
    if not shutil.which("git"):
        raise InvalidInput("git is not installed")

    def ask(*arguments: str) -> str:
        # In a hook, git's own variables would make the folder the top of the repository.
        env = {name: value for name, value in os.environ.items() if name not in ("GIT_DIR", "GIT_WORK_TREE")}
        command = [*_GIT, "-C", str(folder), *arguments]
        ended = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False, env=env)
        if ended.returncode > 1:  # 1 says that a setting is absent
            raise InvalidInput(ended.stderr.decode(errors="replace").strip())
        return _comparable(os.fsdecode(ended.stdout)).removesuffix("\n")

    address = ask("config", "--local", "--get", "remote.origin.url")
    return address, ask("rev-parse", "--show-prefix") if address else ""


def read_commit(path: str) -> str:
    """Return the git commit of a folder, with `+changes` if the folder differs from it; empty if it has none."""
    options = ["--porcelain=v2", "--branch", "--no-ahead-behind", "--untracked-files=normal"]
    command = [*_GIT, "--no-optional-locks", "-C", path, "status", *options, "--", "."]
    lines = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False).stdout.splitlines()
    commits = [line.split()[-1].decode() for line in lines if line.startswith(b"# branch.oid ")]
    if commits in ([], ["(initial)"]):
        return ""
    return commits[0] if all(line.startswith(b"#") for line in lines) else f"{commits[0]}+changes"
