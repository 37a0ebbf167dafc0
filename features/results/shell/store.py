"""One master's saved results, in SQLite. Paths are only keys here, so a task's names never reach a file system.

Declared files stay for their whole time: when there is no room, sandboxes with only logs go, and then new files are
refused, which keeps them on their host. A team may take half of the room.
"""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Sequence

from msgspec import msgpack
from msgspec.structs import replace

from ....actors.file_cursor import PIECE_BYTES
from ....protocol.ids import AgentId, ContainerId
from ....protocol.messages.containers import FileData, FileList, ListFiles, ReadFile, ResultPiece
from ....protocol.messages.values import FrameworkInfo
from ..upload import normalize

ROW_BYTES = 200
"""What a piece counts besides its path and content."""
MAX_POSITION = 1 << 62
FULL = "the masters have no room for them (results_max_bytes)"
TEAM_FULL = "their team has no room left in its half of the masters' results_max_bytes"
_SCHEMA = """
CREATE TABLE IF NOT EXISTS sandboxes (
    id INTEGER PRIMARY KEY, agent, framework, container, owner, team, has_declared, saved_us, size_bytes,
    UNIQUE (agent, framework, container));
CREATE INDEX IF NOT EXISTS by_age ON sandboxes (has_declared, saved_us);
CREATE INDEX IF NOT EXISTS by_team ON sandboxes (has_declared, team, saved_us);
CREATE TABLE IF NOT EXISTS pieces (sandbox, path, is_data, position, answer, UNIQUE (sandbox, path, is_data, position));
"""
_SANDBOX = "SELECT id, owner, team, has_declared FROM sandboxes WHERE agent = ? AND framework = ? AND container = ?"
_PIECES = "FROM pieces WHERE sandbox = ? AND path = ? AND is_data = ?"


class ResultStore:
    """Use it on one thread. All methods raise sqlite3.Error, after which the object must be replaced."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        db.executescript(_SCHEMA)
        #: (team, has_declared) -> bytes
        self._used: Counter[tuple[str, bool]] = Counter()
        for team, has_declared, size_bytes in db.execute(
            "SELECT team, has_declared, sum(size_bytes) FROM sandboxes GROUP BY team, has_declared"
        ):
            self._used[team, has_declared] = size_bytes

    def save(
        self, agent_id: AgentId, pieces: Sequence[ResultPiece], now_us: int, max_bytes: int
    ) -> dict[ContainerId, str]:
        """Store the pieces in one transaction. Returns why sandboxes were refused, from some piece on."""
        refused: dict[ContainerId, str] = {}
        with self._db:
            self._db.execute("BEGIN")
            for piece in pieces:
                if piece.container_id not in refused:
                    problem = self._put(agent_id, piece, now_us, max_bytes)
                    if problem:
                        refused[piece.container_id] = problem
        return refused

    def _put(self, agent_id: AgentId, piece: ResultPiece, now_us: int, max_bytes: int) -> str:
        name = (agent_id, piece.framework_id, piece.container_id)
        answer = piece.answer
        key = (piece.path, isinstance(answer, FileData), min(piece.position, MAX_POSITION))
        known = self._db.execute(_SANDBOX, name).fetchone()
        if known and self._db.execute(f"SELECT 1 {_PIECES} AND position = ?", (known[0], *key)).fetchone():
            return ""

        encoded = msgpack.encode(answer)
        size_bytes = ROW_BYTES + len(piece.path) + len(encoded)
        # A file that cannot fit is refused at its first piece, and takes no room from others.
        rest_bytes = answer.size_bytes - answer.offset_bytes - len(answer.data) if isinstance(answer, FileData) else 0
        problem = self._make_room(piece.team, size_bytes + max(0, rest_bytes), max_bytes)
        if problem:
            return problem

        row = (*name, msgpack.encode(piece.owner), piece.team, piece.has_declared, now_us)
        self._db.execute("INSERT OR IGNORE INTO sandboxes VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, 0)", row)
        sandbox, _, team, has_declared = self._db.execute(_SANDBOX, name).fetchone()
        self._db.execute("INSERT INTO pieces VALUES (?, ?, ?, ?, ?)", (sandbox, *key, encoded))
        self._db.execute(
            "UPDATE sandboxes SET size_bytes = size_bytes + ?, saved_us = ? WHERE id = ?", (size_bytes, now_us, sandbox)
        )
        self._used[team, has_declared] += size_bytes
        return ""

    def _make_room(self, team: str, needed_bytes: int, max_bytes: int) -> str:
        if sum(used for (_, has_declared), used in self._used.items() if has_declared) + needed_bytes > max_bytes:
            return FULL
        if team and self._used[team, True] + needed_bytes > max_bytes // 2:
            return TEAM_FULL

        while self._used.total() + needed_bytes > max_bytes:
            _, largest = max((used, name) for (name, has_declared), used in self._used.items() if not has_declared)
            self._delete("has_declared = 0 AND team = ? ORDER BY saved_us LIMIT 1", largest)
        return ""

    def prune(self, before_us: int) -> None:
        """Delete what was saved before this time."""
        with self._db:
            self._db.execute("BEGIN")
            self._delete("has_declared IN (0, 1) AND saved_us < ?", before_us)

    def _delete(self, condition: str, value: str | int) -> None:
        rows = self._db.execute(f"SELECT id, team, has_declared, size_bytes FROM sandboxes WHERE {condition}", (value,))
        for sandbox, team, has_declared, size_bytes in rows.fetchall():
            self._db.execute("DELETE FROM pieces WHERE sandbox = ?", (sandbox,))
            self._db.execute("DELETE FROM sandboxes WHERE id = ?", (sandbox,))
            self._used[team, has_declared] -= size_bytes

    def find(self, request: ReadFile | ListFiles) -> tuple[FileData | FileList, FrameworkInfo] | None:
        """Return the answer and the sandbox's owner; None if this master lacks the piece."""
        known = self._db.execute(_SANDBOX, (request.agent_id, request.framework_id, request.container_id)).fetchone()
        if known is None:
            return None

        sandbox, owner, _, _ = known
        path = normalize(request.path)
        answer: FileData | FileList | None
        if isinstance(request, ListFiles):
            answer = self._list(sandbox, path, request.after or "0")
        else:
            answer = self._read(sandbox, path, request)
        if answer is None:
            return None
        return replace(answer, operation_id=request.operation_id), msgpack.decode(owner, type=FrameworkInfo)

    def _list(self, sandbox: int, path: str, after: str) -> FileList | None:
        query = f"SELECT answer {_PIECES} AND position = CAST(? AS INTEGER)"
        row = self._db.execute(query, (sandbox, path, False, after)).fetchone()
        return None if row is None else msgpack.decode(row[0], type=FileList)

    def _piece_before(self, sandbox: int, path: str, offset_bytes: int) -> FileData | None:
        query = f"SELECT answer {_PIECES} AND position <= ? ORDER BY position DESC LIMIT 1"
        row = self._db.execute(query, (sandbox, path, True, min(offset_bytes, MAX_POSITION))).fetchone()
        return None if row is None else msgpack.decode(row[0], type=FileData)

    def _read(self, sandbox: int, path: str, request: ReadFile) -> FileData | None:
        last = self._piece_before(sandbox, path, MAX_POSITION)
        if last is None:
            listing = self._list(sandbox, path, "0")
            if listing is None or not (listing.error or listing.is_directory):
                return None
            return FileData(request.operation_id, 0, 0, error=listing.error or f"path: {path!r} is not a regular file")

        begin = request.offset_bytes
        if begin < 0:
            begin = max(0, last.size_bytes + begin)
        if begin >= last.size_bytes:
            return replace(last, offset_bytes=begin, data=b"")

        piece = self._piece_before(sandbox, path, begin)
        if piece is None or begin >= piece.offset_bytes + len(piece.data):
            return None

        begin = max(begin, piece.offset_bytes)  # of a log, only the end is here
        data = piece.data[begin - piece.offset_bytes :]
        following = self._piece_before(sandbox, path, begin + len(data))
        if following is not None and following.offset_bytes == begin + len(data):
            data += following.data
        return replace(piece, offset_bytes=begin, data=data[: max(0, min(request.length_bytes, PIECE_BYTES))])
