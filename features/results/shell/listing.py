"""Decides what the copy of a local folder holds: for a workdir, a folder of `uris`, and a Python program's packages.

    what is found                                 in the copy
    a file or a directory, even an empty one      itself
    a key (private_files.py)                      nothing
    a private file that git does not track        nothing
    a socket, a pipe or a device                  nothing
    a link to a place in the folder               a relative link
    another relative link                         its target, since the link would lead nowhere
    another absolute link                         the link: it means storage that the hosts share

No file is opened, so a folder that is too large is refused before anything is read.
"""

import enum
import os
import stat
from collections import defaultdict
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

from mesos_actor.features.jobs.batch.output_names import REPLACED
from mesos_actor.features.results.shell.git_view import GitView
from mesos_actor.features.results.shell.private_files import has_private_name, is_closed, is_key
from mesos_actor.protocol.errors import InvalidInput

MAX_DEPTH = 100
"""The most levels of directories in a folder."""


class Omission(enum.Enum):
    """Why something is left out, in the words that the user reads."""

    PRIVATE = "because they are private and untracked"
    KEY = "because keys are never sent"
    SPECIAL = "because they are sockets, pipes or devices"
    IGNORED = "because git ignores them"


class Entry(NamedTuple):
    """A file, a directory or a link of the copy."""

    name: str
    """Its relative path in the copy."""
    path: str
    """Its absolute path here."""
    found: os.stat_result
    link: str = ""


class _Root(NamedTuple):
    """A local directory, and its place in the copy. Both are empty or end in a slash."""

    path: str
    prefix: str


class _Directory(NamedTuple):
    """A directory that is still to be read, with the rules that apply in it."""

    path: str
    prefix: str
    root: _Root
    """The folder, or the target of the link that has led here."""
    git: GitView
    git_prefix: str
    """This directory, as `git` calls it."""
    obeys_git: bool
    is_private: bool = False


class Listing:
    """The entries of the copy of the directory `path`. It stops early once it has more than `max_entries`.

    Args:
        where: The beginning of an error's text.
        obeys_git: Leave out `.git`, and what git ignores.
        skips: Says whether the caller has no use for a file, a directory or a link.
        keeps_links: False if the copy can hold no links, so that each is replaced by its target.

    Raises InvalidInput, OSError.
    """

    def __init__(
        self,
        path: str,
        where: str,
        max_entries: int,
        *,
        obeys_git: bool = False,
        skips: Callable[[os.DirEntry[str]], bool] | None = None,
        keeps_links: bool = True,
    ) -> None:
        self.entries: list[Entry] = []
        """Sorted by name, so a directory comes before what it holds."""
        self.left_out: dict[Omission, list[str]] = defaultdict(list)
        self.added: list[str] = []
        """The paths outside the folder that have taken the place of links."""
        self.broken_links: list[str] = []
        """The links to what is left out. They stay links, because `uris` may add their targets."""
        self._where = where
        self._obeys_git = obeys_git
        self._skips = skips
        self._keeps_links = keeps_links
        # Links may lead to one directory thousands of times, so what is slow is done once for each path.
        self._git_of = cache(partial(GitView, where=where))
        self._real_path = cache(os.path.realpath)
        self._is_behind_private = cache(self._passes_private)

        top = os.path.realpath(path).rstrip("/") + "/"
        self._top = _Root(top, "")
        self._top_mode = Path(top).stat().st_mode
        self.git = GitView(top, where)
        self._unread = [_Directory(top, "", self._top, self.git, "", obeys_git)]
        while self._unread and len(self.entries) <= max_entries:
            self._read(self._unread.pop(), max_entries)
        self.entries.sort()
        if self.left_out:
            self._find_broken_links()

    def _find_broken_links(self) -> None:
        paths = {entry.path for entry in self.entries}
        for number, entry in enumerate(self.entries):
            if not entry.link or entry.link.startswith("/"):
                continue
            target = os.path.realpath(entry.path)
            if target in paths or not target.startswith(self._top.path) or not os.path.lexists(target):
                continue

            text = os.readlink(entry.path)  # noqa: PTH115 - as below
            if text.startswith("/"):  # the folder may be on storage that the hosts share
                self.entries[number] = entry._replace(link=text)
            else:
                self.broken_links.append(entry.name)

    def _read(self, directory: _Directory, max_entries: int) -> None:
        if directory.prefix.count("/") > MAX_DEPTH:
            top_name = directory.prefix.partition("/")[0]
            raise InvalidInput(f"{self._where}: {top_name!r} has more than {MAX_DEPTH} levels of folders")

        with os.scandir(directory.path) as children:
            for child in children:
                if len(self.entries) > max_entries:
                    return
                if (self._obeys_git and child.name == ".git") or (self._skips and self._skips(child)):
                    continue
                if directory.obeys_git and (child.name.startswith(REPLACED) or _is_ignored(directory, child)):
                    self.left_out[Omission.IGNORED].append(directory.prefix + child.name)
                    continue

                try:
                    found = child.stat(follow_symlinks=False)
                except FileNotFoundError:
                    continue  # an editor has just removed its temporary file
                self._add(directory, child.name, Entry(directory.prefix + child.name, child.path, found))

    def _add(self, directory: _Directory, base_name: str, entry: Entry) -> None:
        mode = entry.found.st_mode
        is_private = directory.is_private or has_private_name(base_name) or is_closed(mode, self._top_mode)
        if is_private and not directory.git.tracks(directory.git_prefix + base_name):
            self.left_out[Omission.PRIVATE].append(entry.name)
        elif stat.S_ISLNK(mode):
            self._add_link(directory, entry)
        elif stat.S_ISDIR(mode):
            self._add_directory(directory, base_name, entry, is_private)
        else:
            self._add_file(entry)

    def _add_file(self, entry: Entry) -> None:
        if not stat.S_ISREG(entry.found.st_mode):
            self.left_out[Omission.SPECIAL].append(entry.name)
        elif is_key(entry.path, entry.found):
            self.left_out[Omission.KEY].append(entry.name)
        else:
            self.entries.append(entry)

    def _add_directory(self, parent: _Directory, base_name: str, entry: Entry, is_private: bool) -> None:
        git = parent.git
        git_prefix = f"{parent.git_prefix}{base_name}/"

        # Git lists a submodule or another repository as a whole, but not a directory whose `.git` is damaged.
        may_be_repository = not parent.obeys_git or git.wants(parent.git_prefix + base_name)
        if may_be_repository and os.path.lexists(f"{entry.path}/.git"):
            git = self._git_of(entry.path)
            git_prefix = ""

        self.entries.append(entry)
        self._unread.append(
            _Directory(f"{entry.path}/", f"{entry.name}/", parent.root, git, git_prefix, parent.obeys_git, is_private)
        )

    def _add_link(self, directory: _Directory, entry: Entry) -> None:
        text = os.readlink(entry.path)  # noqa: PTH115 - Path would drop a slash at the end
        target = self._real_path(entry.path)  # it tolerates loops
        link = self._link_in_copy(directory, text, target) if self._keeps_links else ""
        if link:
            self.entries.append(entry._replace(link=link))
        elif os.path.exists(target):  # noqa: PTH110 - never raises
            self._add_target(directory, entry.name, target)
        elif self._keeps_links:
            self.entries.append(entry._replace(link=text))  # it leads nowhere here either

    def _link_in_copy(self, directory: _Directory, text: str, target: str) -> str:
        """Return what a link says in the copy; empty if it cannot stay a link."""
        depth = directory.prefix.count("/") - directory.root.prefix.count("/")
        if not text.startswith("/") and text.split("/").count("..") <= depth and _climbs_first(text):
            return text

        for root in (directory.root, self._top):
            if f"{target}/".startswith(root.path):
                return os.path.relpath(f"/{root.prefix}{target[len(root.path) :]}", f"/{directory.prefix}")
        return text if text.startswith("/") else ""

    def _add_target(self, directory: _Directory, name: str, target: str) -> None:
        """Put a link's target in its place, like rsync's --copy-unsafe-links."""
        if directory.path.startswith(target.rstrip("/") + "/"):
            raise InvalidInput(f"{self._where}: the link {name!r} leads to a directory that it is in; remove the link")

        if self._is_behind_private(directory.path, target):
            self.left_out[Omission.PRIVATE].append(name)
            return

        entry = Entry(name, target, Path(target).stat())
        if stat.S_ISDIR(entry.found.st_mode):
            root = _Root(f"{target}/", f"{name}/")
            git = self._git_of(target)
            obeys_git = self._obeys_git and not git.is_empty  # a link to an ignored directory asks for that directory
            self.entries.append(entry)
            self._unread.append(_Directory(root.path, root.prefix, root, git, "", obeys_git))
        else:
            self._add_file(entry)
        if self.entries[-1:] == [entry]:
            self.added.append(target)

    def _passes_private(self, start: str, target: str) -> bool:
        """A link may come from somebody else's repository, so it opens nothing that is private on its way."""
        way = Path(os.path.commonpath([target, start]))
        for part in Path(target).relative_to(way).parts:
            way /= part
            if has_private_name(part) or is_closed(way.stat().st_mode, self._top_mode):
                return True
        return False


def _is_ignored(directory: _Directory, child: os.DirEntry[str]) -> bool:
    name = directory.git_prefix + child.name
    if child.is_dir(follow_symlinks=False):
        return directory.git.ignores_directory(name) and not _is_empty(child.path)
    return not directory.git.wants(name) and (child.is_file() or child.is_symlink())  # git lists no other kinds


def _is_empty(path: str) -> bool:
    """An ignored directory that is empty is sent: a program expects to save its results there."""
    if not os.access(path, os.R_OK | os.X_OK):
        return False
    with os.scandir(path) as children:
        return next(children, None) is None


def _climbs_first(text: str) -> bool:
    """Whether all `..` of a path are at its beginning. After a name, which may be a link, one can lead anywhere."""
    parts = [part for part in text.split("/") if part not in ("", ".")]
    return ".." not in parts[parts.count("..") :]
