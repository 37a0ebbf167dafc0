"""Moves the modules of the actors that 0.4 has spawned to the masters' store of workdirs, where workers look for them.

0.4 kept the zip file of a program's own modules inside each actor's code, in the registry.
"""

import hashlib
import sqlite3
import time
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec

from mesos_actor.features.results.shell.store import ResultStore
from mesos_actor.protocol.flow import PIECE_BYTES
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.records import USER_KEY
from mesos_actor.protocol.messages.results import SendWorkdir
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.validation.workdirs import WorkdirName

_CODE = f"{USER_KEY}c/"
_ENTRY = f"{USER_KEY}e/"
_NO_LIMIT_BYTES = 1 << 62


class _Code(msgspec.Struct):
    archive: bytes = b""


class ActorModules:
    """The archives in the code of one namespace of actors. Pass its transactions to `convert` in order."""

    def __init__(self, info: FrameworkInfo) -> None:
        self.archives: dict[WorkdirName, bytes] = {}
        #: the key of a code's record -> its archive
        self._workdirs: dict[str, WorkdirName] = {}
        role = next(iter(info.roles), "*")
        self._team = "" if role == "*" else role.partition("/")[0]

    def convert(self, transaction: dict[str, bytes | None]) -> dict[str, bytes | None]:
        """Return the actors' entries that now name their archive. Raises msgspec.DecodeError."""
        for key, data in transaction.items():
            if data and key.startswith(_CODE):
                self._note_code(key, data)

        changes: dict[str, bytes | None] = {}
        for key, data in transaction.items():
            if data and key.startswith(_ENTRY) and self._workdirs:
                match entry := msgspec.msgpack.decode(data, type=dict[str, Any]):
                    case {"code": str(code), "spec": dict(spec)} if _CODE + code in self._workdirs:
                        spec["workdir"] = str(self._workdirs[_CODE + code])
                        changes[key] = msgspec.msgpack.encode(entry)
        return changes

    def _note_code(self, key: str, data: bytes) -> None:
        try:
            archive = msgspec.msgpack.decode(data, type=_Code).archive
        except msgspec.DecodeError:
            return  # an environment's requirements are stored under the same prefix, as text

        if archive:
            name = WorkdirName(hashlib.sha256(archive).hexdigest(), len(archive), self._team)
            self._workdirs[key] = name
            self.archives[name] = archive


def save_archives(results: Path, archives: Mapping[WorkdirName, bytes]) -> None:
    """Durably add the archives to a master's file of saved results. Raises sqlite3.Error, OSError."""
    if not archives:
        return

    results.parent.mkdir(mode=0o700, exist_ok=True)
    with closing(sqlite3.connect(results, isolation_level=None)) as database:
        store = ResultStore(database)
        for name, archive in archives.items():
            pieces = tuple(archive[start : start + PIECE_BYTES] for start in range(0, len(archive), PIECE_BYTES))
            request = SendWorkdir(OperationId("migration"), "", str(name), chunks=pieces)
            store.save_workdir(request, time.time_ns() // 1_000, _NO_LIMIT_BYTES)
