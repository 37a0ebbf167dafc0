"""A backup's file: the JSON document of raft/backup.py, with two more keys if there is a history.

    {"format": "mesos-actor registry", ..., "records": [
    ...
    ],"history":[
    {"tasks": [...], "usage": [...], "frameworks": [...]},
    ...
    ],"history_digest":"..."}

The history may be larger than memory, so each line has one page of its rows, and is written and read by itself.
"""

import contextlib
import hashlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

import msgspec

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.history import HistoryRows
from mesos_actor.protocol.messages.raft import MAX_BACKUP_BYTES
from mesos_actor.raft.backup import Backup, decode_backup

_END_OF_REGISTRY = b"]}\n"
_START_OF_HISTORY = b'],"history":[\n'
_END_OF_HISTORY = b'],"history_digest":"%b"}\n'
_DAMAGED = "backup: history: the file is damaged, cut short or was reformatted; use it as exported, or use another"


class _HistoryMark(msgspec.Struct):
    history_digest: str = ""


class BackupWriter:
    """The writer of a backup file: first the registry's text, and then pages of the history. All methods
    raise OSError.
    """

    def __init__(self, file: BinaryIO, registry: bytes) -> None:
        self._file = file
        self._hash = hashlib.sha256()
        self._has_history = False
        file.write(registry.removesuffix(_END_OF_REGISTRY))

    def add(self, rows: HistoryRows) -> None:
        if rows:
            line = msgspec.json.encode(rows)
            self._hash.update(line)
            self._file.write(b",\n" if self._has_history else _START_OF_HISTORY)
            self._file.write(line)
            self._has_history = True

    def finish(self) -> None:
        """Write the end, without which no import accepts the file."""
        if self._has_history:
            self._file.write(b"\n" + _END_OF_HISTORY % self._hash.hexdigest().encode())
        else:
            self._file.write(_END_OF_REGISTRY)
        self._file.flush()


def read_backup(file: BinaryIO) -> tuple[Backup, Iterator[HistoryRows]]:
    """Return the registry, and an iterator that reads the history. Raises InvalidInput and OSError. So does the
    iterator, whose pages are known to be intact only when it has ended."""
    text = bytearray()
    while line := file.readline(MAX_BACKUP_BYTES + 1 - len(text)):
        if line == _START_OF_HISTORY:
            return decode_backup(bytes(text + _END_OF_REGISTRY)), _read_history(file)
        text += line

    backup = decode_backup(bytes(text))
    if msgspec.json.decode(text, type=_HistoryMark).history_digest:
        raise InvalidInput(_DAMAGED)
    return backup, iter(())


def _read_history(file: BinaryIO) -> Iterator[HistoryRows]:
    state = hashlib.sha256()
    while (line := file.readline(MAX_BACKUP_BYTES)).startswith(b"{"):
        page = line.rstrip(b",\n")
        state.update(page)
        try:
            yield msgspec.json.decode(page, type=HistoryRows)
        except msgspec.DecodeError, RecursionError, UnicodeDecodeError:
            raise InvalidInput(_DAMAGED) from None

    if line != _END_OF_HISTORY % state.hexdigest().encode():
        raise InvalidInput(_DAMAGED)


@contextlib.contextmanager
def replacing(path: Path) -> Iterator[BinaryIO]:
    """Yield a hidden file that only its owner reads, and that becomes `path` if the block succeeds. Raises OSError."""
    descriptor, draft = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with open(descriptor, "wb") as file:
            yield file
            file.flush()
            os.fsync(descriptor)
        Path(draft).replace(path)
    finally:
        Path(draft).unlink(missing_ok=True)
