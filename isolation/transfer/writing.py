"""Writes the records of another agent into new volumes. Neither that agent nor the files' owner is trusted.

Each entry is created anew, by a plain name, in a directory that this writer has made and holds open. A directory
belongs to the agent alone until all below it is written. So no link, and no other process, can lead the writer outside.
"""

import hashlib
import os
import stat
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from mesos_actor.isolation.inside import closed_after, open_inside
from mesos_actor.isolation.transfer.owners import Owners
from mesos_actor.isolation.transfer.records import MAX_DEPTH, Begin, Data, Finish, HardLink, Record, digested_parts
from mesos_actor.protocol.errors import InvalidInput

_SAFELY = os.O_NOFOLLOW | os.O_CLOEXEC
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | _SAFELY
_ACLS = (b"system.posix_acl_access", b"system.posix_acl_default")
_HOSTS_LABEL = b"security.selinux"


class _Open(NamedTuple):
    """An entry between its `Begin` and its `Finish`. A link, and what is left out, has no descriptor."""

    begin: Begin
    descriptor: int | None


class VolumeWriter:
    """Fills empty `volumes`, one after the other, from the records that another agent sends. Methods raise
    InvalidInput, OSError, and for absurd numbers or names OverflowError, ValueError or struct.error.
    """

    def __init__(self, volumes: Sequence[Path], owners: Owners) -> None:
        self._volumes = list(volumes)
        self._owners = owners
        self._open: list[_Open] = []
        self._digest = hashlib.sha256()
        self.left_out: Counter[str] = Counter()

    def write(self, record: Record) -> None:
        """Carry out the next record."""
        if isinstance(record, Begin):
            self._open.append(_Open(record, self._create(record)))
        elif isinstance(record, Data):
            file = self._innermost(stat.S_IFREG)
            os.pwrite(file, record.content, record.offset_bytes)
            record = Data(record.offset_bytes, os.pread(file, len(record.content), record.offset_bytes))
        elif isinstance(record, HardLink):
            self._link(record)
        else:
            self._finish(record)

        for part in digested_parts(record):
            self._digest.update(part)

    def digest(self) -> str:
        """Return the digest of the complete volumes, with the files' contents as they were read back."""
        if self._open or self._volumes:
            raise InvalidInput("the old host has sent only a part of the volumes")
        return self._digest.hexdigest()

    def close(self) -> None:
        """Close the entries that were never finished."""
        while self._open:
            self._close_innermost()

    def _close_innermost(self) -> None:
        descriptor = self._open.pop().descriptor
        if descriptor is not None:
            os.close(descriptor)

    def _innermost(self, kind: int) -> int:
        if self._open:
            begin, descriptor = self._open[-1]
            if begin.kind == kind and descriptor is not None:
                return descriptor
        raise InvalidInput("the old host has sent its files out of order")

    def _create(self, begin: Begin) -> int | None:
        if not self._open and self._volumes and begin == Begin(b"", stat.S_IFDIR):
            return os.open(self._volumes.pop(0), _DIRECTORY)
        if len(self._open) > MAX_DEPTH:
            raise InvalidInput("the old host has sent a path that is too deep")

        parent = self._innermost(stat.S_IFDIR)
        name = _plain(begin.name)
        match begin.kind:
            case stat.S_IFREG:
                return os.open(name, os.O_RDWR | os.O_CREAT | os.O_EXCL | _SAFELY, 0o600, dir_fd=parent)
            case stat.S_IFDIR:
                os.mkdir(name, 0o700, dir_fd=parent)
                return os.open(name, _DIRECTORY, dir_fd=parent)
            case stat.S_IFIFO:
                os.mkfifo(name, 0o600, dir_fd=parent)
                return os.open(name, os.O_RDONLY | os.O_NONBLOCK | _SAFELY, dir_fd=parent)
            case stat.S_IFLNK:
                os.symlink(begin.link_text, name, dir_fd=parent)
            case _:
                self.left_out["devices and sockets"] += 1
        return None

    def _link(self, link: HardLink) -> None:
        parent = self._innermost(stat.S_IFDIR)
        top = self._open[0].descriptor
        assert top is not None
        directory, _, name = link.first_path.rpartition(b"/")
        with closed_after(open_inside(top, os.fsdecode(directory), os.O_PATH | os.O_DIRECTORY)) as holder:
            os.link(_plain(name), _plain(link.name), src_dir_fd=holder, dst_dir_fd=parent, follow_symlinks=False)

    def _finish(self, finish: Finish) -> None:
        if not self._open:
            raise InvalidInput("the old host has finished a file that it has not begun")
        begin, descriptor = self._open[-1]
        user_id = self._owners.user_id(finish.user_id)
        group_id = self._owners.group_id(finish.group_id)
        times_ns = (finish.modified_ns, finish.modified_ns)

        if descriptor is not None:
            if begin.kind == stat.S_IFREG and os.fstat(descriptor).st_size != begin.size_bytes:
                os.ftruncate(descriptor, begin.size_bytes)
            self._set_xattrs(descriptor, finish.xattrs)
            os.fchown(descriptor, user_id, group_id)
            os.fchmod(descriptor, self._safe_mode(begin.kind, finish.mode, user_id, group_id))
            os.utime(descriptor, ns=times_ns)
        elif begin.kind == stat.S_IFLNK:
            parent = self._open[-2].descriptor
            os.chown(begin.name, user_id, group_id, dir_fd=parent, follow_symlinks=False)
            os.utime(begin.name, ns=times_ns, dir_fd=parent, follow_symlinks=False)
        self._close_innermost()

    def _set_xattrs(self, descriptor: int, xattrs: dict[bytes, bytes]) -> None:
        # The lists come last, because they may take away the right to write the others.
        for name in sorted(xattrs, key=_ACLS.__contains__):
            if name in _ACLS:
                os.setxattr(descriptor, name, self._owners.translate_acl(xattrs[name]))
            elif name.startswith(b"user."):
                os.setxattr(descriptor, name, xattrs[name])
            elif name != _HOSTS_LABEL:
                self.left_out["privileged attributes"] += 1

    def _safe_mode(self, kind: int, mode: int, user_id: int, group_id: int) -> int:
        """Return the mode without unsafe set-user-ID and set-group-ID bits. A program may lend only the rights that the
        team has on this host anyway.
        """
        safe = mode
        if kind == stat.S_IFREG and not self._owners.is_teams_user(user_id):
            safe &= ~stat.S_ISUID
        if kind == stat.S_IFREG and not self._owners.is_teams_group(group_id):
            safe &= ~stat.S_ISGID
        if safe != mode:
            self.left_out["setuid and setgid bits"] += 1
        return stat.S_IMODE(safe)


def _plain(name: bytes) -> bytes:
    if b"/" in name or name in (b"", b".", b".."):
        raise InvalidInput(f"the old host has sent the invalid name {name!r:.80}")
    return name
