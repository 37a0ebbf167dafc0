"""One master's saved results, in SQLite. Paths are only keys here, so a task's names never reach a file system.

Declared files stay for their whole time: when there is no space, sandboxes with only logs go, and then new files are
refused, which keeps them on their host. A team may take half of the space.

A workdir is stored as a sandbox with one file. It counts as declared, and never expires, until the leader releases it.
"""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Sequence

from msgspec import msgpack
from msgspec.structs import replace

from mesos_actor.features.results.upload import normalize
from mesos_actor.features.results.workdirs import INCOMPLETE, WORKDIRS
from mesos_actor.protocol.flow import PIECE_BYTES
from mesos_actor.protocol.ids import AgentId, ContainerId, FrameworkId, OperationId
from mesos_actor.protocol.messages.containers import STREAMS, FileData, FileList, ListFiles, ReadFile
from mesos_actor.protocol.messages.results import CollectWorkdirs, ReadWorkdir, ResultPiece, SendWorkdir
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.shared_reads import with_others
from mesos_actor.protocol.validation.workdirs import WorkdirName
from mesos_actor.runtime.storage.sqlite_format import name_format

FORMAT_VERSION = 1
"""The format of the file of saved results."""
ROW_BYTES = 200
"""The size that a stored piece counts besides its path and content."""
MAX_POSITION = 1 << 62
"""The largest position of a piece in a file, so that it fits an SQLite integer."""
FULL = "the masters have no space for the files (results_max_bytes)"
"""The refusal for files for which the store has no space."""
TEAM_FULL = "the job's team has no space left in its half of the masters' results_max_bytes"
"""The refusal for files of a team that has used up its half of the store."""
UNCLAIMED_US = 1_800_000_000
"""The least time for which a workdir that no job names is kept. Its job may be about to be submitted."""
_NO_JOB = FrameworkId("")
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
    """One master's SQLite store of saved results and workdirs. Use it on one thread. All methods raise sqlite3.Error,
    after which the object must be replaced.
    """

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        name_format(db, FORMAT_VERSION)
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
        if known:
            sandbox, _, _, has_declared = known
            if has_declared and not piece.has_declared:
                return ""  # the end of a shortened log would hide the middle of the whole one
            if self._db.execute(f"SELECT 1 {_PIECES} AND position = ?", (sandbox, *key)).fetchone():
                return ""

        encoded = msgpack.encode(answer)
        size_bytes = ROW_BYTES + len(piece.path) + len(encoded)
        # A file that cannot fit is refused at its first piece, and takes no space from others.
        rest_bytes = answer.size_bytes - answer.offset_bytes - len(answer.data) if isinstance(answer, FileData) else 0
        if piece.path in STREAMS and isinstance(answer, FileData) and answer.offset_bytes == 0:
            rest_bytes = 0  # a gap may follow a log's head, so only the second piece tells how much is to come
        problem = self._make_space(piece.team, size_bytes + max(0, rest_bytes), max_bytes)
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

    def _make_space(self, team: str, needed_bytes: int, max_bytes: int) -> str:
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
            is_kept = f"has_declared AND agent = '{WORKDIRS}'"
            self._delete(f"has_declared IN (0, 1) AND saved_us < ? AND NOT ({is_kept})", before_us)

    def _delete(self, condition: str, value: str | int) -> None:
        rows = self._db.execute(f"SELECT id, team, has_declared, size_bytes FROM sandboxes WHERE {condition}", (value,))
        for sandbox, team, has_declared, size_bytes in rows.fetchall():
            self._db.execute("DELETE FROM pieces WHERE sandbox = ?", (sandbox,))
            self._db.execute("DELETE FROM sandboxes WHERE id = ?", (sandbox,))
            self._used[team, has_declared] -= size_bytes

    def find(self, request: ReadFile | ListFiles) -> tuple[FileData | FileList, FrameworkInfo] | None:
        """Return the answer and the sandbox's owner; None if this master lacks the piece."""
        known = self._db.execute(_SANDBOX, (request.agent_id, request.framework_id, request.container_id)).fetchone()
        if known is None or request.agent_id == WORKDIRS:
            return None

        sandbox, owner, _, _ = known
        path = normalize(request.path)
        answer: FileData | FileList | None
        if isinstance(request, ListFiles):
            answer = self._list(sandbox, path, request.after or "0")
        else:
            answer = self._read(sandbox, path, request)
            if answer is not None:
                answer = with_others(request, answer, lambda other: self._read(sandbox, normalize(other.path), other))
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
            error = listing.error or f"path: {path!r} is not a regular file"
            return FileData(request.operation_id, 0, 0, error=error, problem="path")

        begin = request.offset_bytes
        if begin < 0:
            begin = max(0, last.size_bytes + begin)
        if begin >= last.size_bytes:
            return replace(last, offset_bytes=begin, data=b"")

        piece = self._piece_before(sandbox, path, begin)
        if piece is None or begin >= piece.offset_bytes + len(piece.data):
            return None

        begin = max(begin, piece.offset_bytes)  # a log's middle may be missing
        data = piece.data[begin - piece.offset_bytes :]
        following = self._piece_before(sandbox, path, begin + len(data))
        if following is not None and following.offset_bytes == begin + len(data):
            data += following.data
        return replace(piece, offset_bytes=begin, data=data[: max(0, min(request.length_bytes, PIECE_BYTES))])

    # -- workdirs

    def save_workdir(self, request: SendWorkdir, now_us: int, max_bytes: int) -> str:
        """Keep the workdir, and add the request's pieces. Returns why they were refused; without pieces, INCOMPLETE
        if any is missing."""
        name = WorkdirName.parse(request.workdir)
        if name is None:
            return "its name is malformed"

        with self._db:
            self._db.execute("BEGIN")
            problem = self._keep_workdir(request.workdir, now_us, max_bytes)
        if problem:
            return problem
        if not request.chunks:
            return INCOMPLETE if self._lacks_pieces(name) else ""

        container_id = ContainerId(request.workdir)
        team = f"@{name.team}" if name.team else ""
        pieces = []
        for number, chunk in enumerate(request.chunks):
            offset_bytes = request.offset_bytes + number * PIECE_BYTES
            data = FileData(OperationId(""), offset_bytes=offset_bytes, size_bytes=name.size_bytes, data=chunk)
            pieces.append(
                ResultPiece(
                    _NO_JOB, container_id, "", offset_bytes, data, FrameworkInfo(""), has_declared=True, team=team
                )
            )
        return self.save(WORKDIRS, pieces, now_us, max_bytes).get(container_id, "")

    def read_workdir(self, request: ReadWorkdir) -> FileData | None:
        """Return the piece; None if this master lacks it."""
        sandbox = self._sandbox_of(request.workdir)
        piece = None if sandbox is None else self._piece_before(sandbox, "", request.offset_bytes)
        if piece is None or piece.offset_bytes != request.offset_bytes:
            return None
        return replace(piece, operation_id=request.operation_id)

    def collect_workdirs(self, request: CollectWorkdirs, now_us: int, max_bytes: int) -> list[WorkdirName]:
        """Keep the needed workdirs, and release the others. Returns the needed ones of which pieces are missing."""
        with self._db:
            self._db.execute("BEGIN")
            for workdir in request.needed:
                self._keep_workdir(workdir, now_us, max_bytes)  # one that its team has no space for stays released
            if request.is_complete:
                self._release_workdirs(now_us - UNCLAIMED_US)
        return [name for name in map(WorkdirName.parse, request.needed) if name and self._lacks_pieces(name)]

    def _sandbox_of(self, workdir: str) -> int | None:
        known = self._db.execute(_SANDBOX, (WORKDIRS, _NO_JOB, workdir)).fetchone()
        return None if known is None else int(known[0])

    def _lacks_pieces(self, name: WorkdirName) -> bool:
        (stored,) = self._db.execute(f"SELECT count(*) {_PIECES}", (self._sandbox_of(str(name)), "", True)).fetchone()
        return bool(stored * PIECE_BYTES < name.size_bytes)

    def _keep_workdir(self, workdir: str, now_us: int, max_bytes: int) -> str:
        """Mark a workdir as needed. Returns why a released workdir cannot be kept again."""
        sandbox = self._sandbox_of(workdir)
        if sandbox is None:
            return ""

        query = "SELECT team, has_declared, size_bytes FROM sandboxes WHERE id = ?"
        team, is_kept, size_bytes = self._db.execute(query, (sandbox,)).fetchone()
        if not is_kept:
            if team and self._used[team, True] + size_bytes > max_bytes // 2:
                return TEAM_FULL
            self._used[team, False] -= size_bytes
            self._used[team, True] += size_bytes
        self._db.execute("UPDATE sandboxes SET has_declared = 1, saved_us = ? WHERE id = ?", (now_us, sandbox))
        return ""

    def _release_workdirs(self, before_us: int) -> None:
        query = "SELECT id, team, size_bytes FROM sandboxes WHERE agent = ? AND has_declared AND saved_us < ?"
        for sandbox, team, size_bytes in self._db.execute(query, (WORKDIRS, before_us)).fetchall():
            self._db.execute("UPDATE sandboxes SET has_declared = 0 WHERE id = ?", (sandbox,))
            self._used[team, True] -= size_bytes
            self._used[team, False] += size_bytes
