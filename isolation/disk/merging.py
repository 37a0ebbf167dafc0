"""Merges the parts of a checkpoint, or handed-on folders, on one disk by hard links: nothing is copied, and the parts
stay as they are.

Tasks have filled all these directories. So each step names one entry of an open directory, and follows no link.
"""

import contextlib
import os
import secrets
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path

from mesos_actor.isolation.disk.deletions import LIST_NAME, apply_deletions, find_deletions, write_list
from mesos_actor.isolation.disk.sync import sync_tree
from mesos_actor.isolation.inside import closed_after, remove_all
from mesos_actor.isolation.transfer.records import MAX_DEPTH

_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_ACCESS_LIST = "system.posix_acl_access"


def merge_directories(target: Path, sources: Sequence[Path], *, has_peers: bool = False) -> None:
    """Add the entries of `sources` to `target`, and write that to disk. Of two entries with one name, the newer stays,
    unless both are directories. `has_peers` is as in MergeDirectories. After an interruption, the merge can be
    repeated. Raises OSError."""
    with closed_after(os.open(target, _DIRECTORY)) as into:
        deletions = find_deletions(into) if sources else set()
        for source in sources:
            with closed_after(os.open(source, _DIRECTORY)) as above:
                deletions |= find_deletions(above)
                _merge(above, into, is_new=not os.listdir(into), depth=0)  # noqa: PTH208 - a descriptor
        apply_deletions(into, deletions)

        if sources or has_peers:
            sync_tree(target, changed_since_s=0)
        write_list(into, is_wanted=has_peers)  # only now, or a file that a power cut has taken would count as deleted


def link_folders(target: Path, folders: Mapping[str, Path], *, protects_files: bool) -> None:
    """Give each folder's entries a place `GROUP/INDEX` in the new directory `target`. With `protects_files`, the files
    lose their rights to write, in the folders too, because they are the same files. Raises OSError."""
    for path, folder in folders.items():
        (target / path).mkdir(parents=True, exist_ok=True)
        with (
            closed_after(os.open(folder, _DIRECTORY)) as source,
            closed_after(os.open(target / path, _DIRECTORY)) as into,
        ):
            _merge(source, into, is_new=True, depth=0)
            # The top of a folder is closed to other users. Here that is left to `target`, since the reader's image may
            # have another user than the writer's.
            if _ACCESS_LIST in os.listxattr(into):
                os.removexattr(into, _ACCESS_LIST)
            os.fchmod(into, 0o755)
    for group in {path.partition("/")[0] for path in folders}:
        (target / group).chmod(0o755)

    for _, _, names, directory in os.fwalk(target) if protects_files else ():
        for name in names:
            about = os.lstat(name, dir_fd=directory)
            if stat.S_ISREG(about.st_mode):
                os.chmod(name, stat.S_IMODE(about.st_mode) & ~0o222, dir_fd=directory, follow_symlinks=False)


def _merge(source: int, target: int, *, is_new: bool, depth: int) -> None:
    if depth > MAX_DEPTH:
        raise OSError(f"its folders are nested more than {MAX_DEPTH} deep")
    about = os.fstat(source)
    modified_ns = about.st_mtime_ns if is_new else max(about.st_mtime_ns, os.fstat(target).st_mtime_ns)

    for name in os.listdir(source):
        if depth or name != LIST_NAME:
            _merge_entry(source, target, name, depth)

    if is_new:
        os.fchown(target, about.st_uid, about.st_gid)
        os.fchmod(target, stat.S_IMODE(about.st_mode))
        for attribute in os.listxattr(source):
            if attribute.startswith(("user.", "system.posix_acl_")):
                os.setxattr(target, attribute, os.getxattr(source, attribute))
    os.utime(target, ns=(modified_ns, modified_ns))


def _merge_entry(source: int, target: int, name: str, depth: int) -> None:
    theirs = os.lstat(name, dir_fd=source)
    ours = None
    with contextlib.suppress(FileNotFoundError):
        ours = os.lstat(name, dir_fd=target)

    is_directory = stat.S_ISDIR(theirs.st_mode)
    if ours is not None and not (is_directory and stat.S_ISDIR(ours.st_mode)):
        if ours.st_mtime_ns >= theirs.st_mtime_ns:
            return
        if is_directory or stat.S_ISDIR(ours.st_mode):
            remove_all(Path(f"/proc/self/fd/{target}", name))
            ours = None

    if not is_directory:
        temporary = f".merging-{secrets.token_hex(8)}"
        os.link(name, temporary, src_dir_fd=source, dst_dir_fd=target, follow_symlinks=False)
        os.rename(temporary, name, src_dir_fd=target, dst_dir_fd=target)
        return

    if ours is None:
        os.mkdir(name, 0o700, dir_fd=target)
    with (
        closed_after(os.open(name, _DIRECTORY, dir_fd=source)) as inner_source,
        closed_after(os.open(name, _DIRECTORY, dir_fd=target)) as inner_target,
    ):
        # A directory that an interrupted merge has made still belongs to the agent.
        is_new = ours is None or ours.st_uid == os.geteuid() != theirs.st_uid
        _merge(inner_source, inner_target, is_new=is_new, depth=depth + 1)
