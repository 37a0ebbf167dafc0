"""A program that serves SFTP version 3 on its standard streams, for tasks that lack OpenSSH's sftp-server.

It runs in the task, on an image's own Python, which has no asyncssh. Standard library of Python 3.8 only.
The protocol is draft-ietf-secsh-filexfer-02, with the differences that OpenSSH's file PROTOCOL lists.
"""

# Paths are bytes, which pathlib does not take.
# ruff: noqa: PTH101, PTH102, PTH104, PTH105, PTH106, PTH107, PTH116, PTH208, PTH211
from __future__ import annotations  # noqa: TID251 - Python 3.8

import contextlib
import errno
import io
import os
import stat
import struct
import sys
import time
from collections.abc import Callable
from typing import NamedTuple

INIT, VERSION = range(1, 3)
"""The SFTP packet types of the handshake."""
STATUS, HANDLE, DATA, NAME, ATTRS = range(101, 106)
"""The SFTP packet types of replies."""
OK, EOF, NO_SUCH_FILE, PERMISSION_DENIED, FAILURE = range(5)
"""The SFTP status codes."""
UNSUPPORTED = 8
"""The SFTP status code of an operation that the server lacks."""
HAS_SIZE = 1
"""The flag of attributes that include a file's size."""
HAS_OWNER = 2
"""The flag of attributes that include a file's user and group."""
HAS_MODE = 4
"""The flag of attributes that include a file's permissions."""
HAS_TIMES = 8
"""The flag of attributes that include a file's times."""
ACCESS_MODES = (os.O_RDONLY, os.O_RDONLY, os.O_WRONLY, os.O_RDWR)
"""The access mode of `os.open` for each value of the two lowest flags of an OPEN."""
OPEN_FLAGS = {4: os.O_APPEND, 8: os.O_CREAT, 16: os.O_TRUNC, 32: os.O_EXCL}
"""The flag of `os.open` for each further flag of an OPEN."""
STATUS_OF_ERROR: dict[int | None, int] = {
    errno.ENOENT: NO_SUCH_FILE,
    errno.ENOTDIR: NO_SUCH_FILE,
    errno.EACCES: PERMISSION_DENIED,
    errno.EPERM: PERMISSION_DENIED,
}
"""The SFTP status code for each errno; any other is FAILURE."""
MAX_READ_BYTES = 255 << 10
"""The most bytes that one READ returns."""
NAMES_PER_REPLY = 100
"""The most directory entries in one reply."""


class Attributes(NamedTuple):
    """The file attributes that an SFTP client wants to set; None leaves a value as it is."""

    size_bytes: int | None
    owner: tuple[int, int] | None
    mode: int | None
    times_s: tuple[int, int] | None

    def apply(self, file: bytes | int) -> None:
        if self.size_bytes is not None:
            os.truncate(file, self.size_bytes)
        if self.mode is not None:
            os.chmod(file, self.mode)
        if self.times_s is not None:
            os.utime(file, self.times_s)
        if self.owner is not None:
            os.chown(file, *self.owner)


class SftpPacket(io.BytesIO):
    """A reader of one SFTP packet. Each method takes the packet's next field."""

    def number(self, size_bytes: int = 4) -> int:
        return int.from_bytes(self.read(size_bytes), "big")

    def string(self) -> bytes:
        return self.read(self.number())

    def attributes(self) -> Attributes:
        flags = self.number()
        return Attributes(
            self.number(8) if flags & HAS_SIZE else None,
            (self.number(), self.number()) if flags & HAS_OWNER else None,
            stat.S_IMODE(self.number()) if flags & HAS_MODE else None,
            (self.number(), self.number()) if flags & HAS_TIMES else None,
        )


class Reply(NamedTuple):
    """An SFTP reply packet, without the id of its request."""

    kind: int
    body: bytes


def _number(value: int) -> bytes:
    return struct.pack("!I", value & 0xFFFFFFFF)


def _string(data: bytes) -> bytes:
    return _number(len(data)) + data


def _status(code: int, text: str = "") -> Reply:
    return Reply(STATUS, _number(code) + _string(text.encode()) + _string(b""))


def _attributes(found: os.stat_result) -> bytes:
    head = struct.pack("!IQ", HAS_SIZE | HAS_OWNER | HAS_MODE | HAS_TIMES, found.st_size)
    rest = (found.st_uid, found.st_gid, found.st_mode, int(found.st_atime), int(found.st_mtime))
    return head + b"".join(map(_number, rest))


def _name(path: bytes) -> Reply:
    return Reply(NAME, _number(1) + _string(path) + _string(path) + _number(0))


def _entry(name: bytes, found: os.stat_result) -> bytes:
    changed = time.strftime("%b %d %H:%M", time.localtime(found.st_mtime))
    owner = f"{found.st_uid:<8} {found.st_gid:<8}"
    columns = f"{stat.filemode(found.st_mode)} {found.st_nlink:3} {owner} {found.st_size:8} {changed} "
    return _string(name) + _string(columns.encode() + name) + _attributes(found)


class Server:
    """An SFTP server, with one handler for each type of request. A handler returns its reply, or None for success, and
    raises OSError.
    """

    def __init__(self) -> None:
        #: Handle -> descriptor.
        self._open: dict[bytes, int] = {}
        #: The descriptor of a directory -> the names that the client has not got yet.
        self._unlisted: dict[int, list[str]] = {}
        #: By the number of a request, or by the name of an extension.
        self._handlers: dict[int | bytes, Callable[[SftpPacket], Reply | None]] = {
            3: self._open_file,
            4: self._close,
            5: self._read,
            6: self._write,
            7: lambda request: Reply(ATTRS, _attributes(os.lstat(request.string()))),
            8: lambda request: Reply(ATTRS, _attributes(os.fstat(self._descriptor(request)))),
            9: lambda request: self._set_attributes(request.string(), request),
            10: lambda request: self._set_attributes(self._descriptor(request), request),
            11: self._open_directory,
            12: self._read_directory,
            13: lambda request: os.remove(request.string()),
            14: self._make_directory,
            15: lambda request: os.rmdir(request.string()),
            16: lambda request: _name(os.path.realpath(request.string())),
            17: lambda request: Reply(ATTRS, _attributes(os.stat(request.string()))),
            18: self._rename,
            19: lambda request: _name(os.readlink(request.string())),
            20: lambda request: os.symlink(request.string(), request.string()),
            200: lambda request: self._handle(request.string(), request),
            b"posix-rename@openssh.com": lambda request: os.replace(request.string(), request.string()),
            b"hardlink@openssh.com": lambda request: os.link(request.string(), request.string()),
            b"fsync@openssh.com": lambda request: os.fsync(self._descriptor(request)),
        }

    def answer(self, request: SftpPacket) -> bytes:
        """Return the packet that answers a request."""
        kind = request.number(1)
        if kind == INIT:
            extensions = (_string(name) + _string(b"1") for name in self._handlers if isinstance(name, bytes))
            return bytes([VERSION]) + _number(3) + b"".join(extensions)

        request_id = request.number()
        reply = self._handle(kind, request)
        return bytes([reply.kind]) + _number(request_id) + reply.body

    def _handle(self, kind: int | bytes, request: SftpPacket) -> Reply:
        if kind not in self._handlers:
            return _status(UNSUPPORTED, "Operation unsupported")
        try:
            return self._handlers[kind](request) or _status(OK)
        except OSError as error:
            return _status(STATUS_OF_ERROR.get(error.errno, FAILURE), error.strerror or "")

    def _descriptor(self, request: SftpPacket) -> int:
        handle = request.string()
        if handle not in self._open:
            raise OSError(errno.EBADF, "No such handle")
        return self._open[handle]

    def _give_handle(self, descriptor: int) -> Reply:
        handle = _number(descriptor)
        self._open[handle] = descriptor
        return Reply(HANDLE, _string(handle))

    def _open_file(self, request: SftpPacket) -> Reply:
        path = request.string()
        asked = request.number()
        mode = request.attributes().mode
        flags = ACCESS_MODES[asked & 3] | sum(flag for bit, flag in OPEN_FLAGS.items() if asked & bit)
        return self._give_handle(os.open(path, flags, 0o666 if mode is None else mode))

    def _close(self, request: SftpPacket) -> None:
        descriptor = self._descriptor(request)
        del self._open[_number(descriptor)]
        self._unlisted.pop(descriptor, None)
        os.close(descriptor)

    def _read(self, request: SftpPacket) -> Reply:
        descriptor = self._descriptor(request)
        offset_bytes = request.number(8)
        data = os.pread(descriptor, min(request.number(), MAX_READ_BYTES), offset_bytes)
        return Reply(DATA, _string(data)) if data else _status(EOF)

    def _write(self, request: SftpPacket) -> None:
        descriptor = self._descriptor(request)
        os.lseek(descriptor, request.number(8), os.SEEK_SET)
        data = request.string()
        while data:
            data = data[os.write(descriptor, data) :]

    def _set_attributes(self, file: bytes | int, request: SftpPacket) -> None:
        request.attributes().apply(file)

    def _open_directory(self, request: SftpPacket) -> Reply:
        descriptor = os.open(request.string(), os.O_RDONLY | os.O_DIRECTORY)
        self._unlisted[descriptor] = os.listdir(descriptor)
        return self._give_handle(descriptor)

    def _read_directory(self, request: SftpPacket) -> Reply:
        descriptor = self._descriptor(request)
        names = self._unlisted.get(descriptor)
        entries: list[bytes] = []
        while names and len(entries) < NAMES_PER_REPLY:
            name = os.fsencode(names.pop())
            with contextlib.suppress(FileNotFoundError):  # removed since the listing
                entries.append(_entry(name, os.lstat(name, dir_fd=descriptor)))
        return Reply(NAME, _number(len(entries)) + b"".join(entries)) if entries else _status(EOF)

    def _make_directory(self, request: SftpPacket) -> None:
        path = request.string()
        mode = request.attributes().mode
        os.mkdir(path, 0o777 if mode is None else mode)

    def _rename(self, request: SftpPacket) -> None:
        old = request.string()
        new = request.string()
        if os.path.lexists(new):
            raise OSError(errno.EEXIST, "File exists")
        os.rename(old, new)


def main() -> None:
    """Serve until the input ends."""
    server = Server()
    while size_bytes := int.from_bytes(sys.stdin.buffer.read(4), "big"):
        packet = sys.stdin.buffer.read(size_bytes)
        if len(packet) < size_bytes:
            sys.exit("the connection ended within a request")
        sys.stdout.buffer.write(_string(server.answer(SftpPacket(packet))))
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
