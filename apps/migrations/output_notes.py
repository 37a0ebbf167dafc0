"""Converts the sentences with which 0.4 and 0.5 said that a task's output went to a file outside its sandbox.

Those releases wrote the sentence into the stream itself. Today the stream is empty, and a note names the file.
"""

import contextlib
import errno
import os
import re
import sqlite3
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec
from msgspec.structs import replace

from mesos_actor.isolation.launcher.output_note import NOTE_NAMES
from mesos_actor.protocol.direct_output import MAX_NOTE_BYTES
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.values import DirectOutput

_SENTENCE = re.compile(
    rb"(?:mesos-actor: .*\n)?(?:mesos-actor: this output|the output of job \d+) is in (/[^\0\n]{,4000})\n"
)
_NOT_A_STREAM = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EISDIR, errno.ENXIO, errno.EACCES, errno.EPERM)
"""Errors for what a task has made of its sandbox, which the agent cannot read as a stream either."""


def _named_files(streams: Mapping[str, bytes]) -> dict[str, bytes]:
    """For each stream that holds only a sentence, return the path that its note must name; empty if it needs none.

    Standard error comes first: only the sentence in standard output shows that both went to one file.
    """
    matches = {name: _SENTENCE.fullmatch(streams.get(name, b"")) for name in ("stderr", "stdout")}
    paths = {name: found[1] for name, found in matches.items() if found}
    if "stderr" in paths and paths["stderr"] == paths.get("stdout"):
        paths["stderr"] = b""
    return {name: b"" if path == b"/dev/null" else path for name, path in paths.items()}


def migrate_sandboxes(sandboxes: Path) -> None:
    """Convert the streams in all of an agent's sandboxes. Raises OSError."""
    for sandbox in sandboxes.glob("*/*"):
        with _opened(sandbox, os.O_RDONLY | os.O_DIRECTORY) as directory:
            if directory is not None:
                _migrate_sandbox(directory)


def _migrate_sandbox(directory: int) -> None:
    """The sandbox belongs to its task's user. So no link is followed, and only the files that were read are changed."""
    with contextlib.ExitStack() as stack:
        opened = {name: stack.enter_context(_opened(name, os.O_RDWR, directory)) for name in NOTE_NAMES}
        streams = {name: file for name, file in opened.items() if file is not None and _is_own_file(file)}
        contents = {name: os.read(file, MAX_NOTE_BYTES + 1) for name, file in streams.items()}

        for name, path in _named_files(contents).items():
            if path and not _write_note(directory, NOTE_NAMES[name], path):
                continue
            os.ftruncate(streams[name], 0)
            os.fsync(streams[name])


def _write_note(directory: int, name: str, path: bytes) -> bool:
    """Durably write a note that names only the path. Returns False if the task has left no way to do so."""
    with _opened(name, os.O_WRONLY | os.O_CREAT, directory) as note:
        if note is None or not _is_own_file(note):
            return False
        with open(note, "wb", closefd=False) as file:
            file.write(b"  0 0 " + path)  # neither inode is known
            file.truncate()
        os.fsync(note)
    os.fsync(directory)
    return True


def _is_own_file(descriptor: int) -> bool:
    found = os.fstat(descriptor)
    return stat.S_ISREG(found.st_mode) and found.st_nlink == 1


@contextlib.contextmanager
def _opened(path: Path | str, flags: int, directory: int | None = None) -> Iterator[int | None]:
    try:
        descriptor = os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, 0o644, dir_fd=directory)
    except OSError as error:
        if error.errno not in _NOT_A_STREAM:
            raise
        yield None
        return
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def migrate_saved_results(path: Path) -> None:
    """Convert the streams in a master's file of saved results, in one transaction. Raises sqlite3.Error."""
    is_start = "path IN ('stdout', 'stderr') AND is_data AND position = 0"
    with contextlib.closing(sqlite3.connect(path)) as database, database:
        if not database.execute("PRAGMA table_info(pieces)").fetchall():
            return

        starts: dict[int, dict[str, FileData]] = {}
        query = f"SELECT sandbox, path, answer FROM pieces WHERE {is_start} AND instr(answer, CAST(' is in /' AS BLOB))"
        for sandbox, stream, answer in database.execute(f"{query} AND length(answer) < ?", (2 * MAX_NOTE_BYTES,)):
            starts.setdefault(sandbox, {})[stream] = msgspec.msgpack.decode(answer, type=FileData)

        for sandbox, pieces in starts.items():
            whole = {stream: piece.data for stream, piece in pieces.items() if len(piece.data) == piece.size_bytes}
            for stream, named in _named_files(whole).items():
                direct = DirectOutput(named.decode(errors="replace")) if named else None
                answer = msgspec.msgpack.encode(replace(pieces[stream], size_bytes=0, data=b"", direct=direct))
                update = f"UPDATE pieces SET answer = ? WHERE {is_start} AND sandbox = ? AND path = ?"
                database.execute(update, (answer, sandbox, stream))
