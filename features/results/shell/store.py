"""One master's saved results, in SQLite. Paths are only keys here, so a task's names never reach a file system.

Declared files stay until they are fetched or deleted, and leftovers for their whole time. When there is no space,
sandboxes with only logs go, and then new files are refused, which keeps them on their host. A sandbox announces its
size, and is refused before its first byte. A team may take half of the space. Leftovers leave a part of the space to
declared files, and those leave a part to workdirs.

A workdir is stored as a sandbox with one file. It counts as declared, and never expires, until the leader releases it.
"""

import hashlib
import sqlite3
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from typing import NamedTuple

from msgspec import msgpack
from msgspec.structs import replace

from mesos_actor.features.results.shell.absence import explain_absence, explain_ending
from mesos_actor.features.results.shell.changes import IS_NAMED, Change, Changes, Name
from mesos_actor.features.results.upload import LOGS, MESSAGE_BYTES, normalize
from mesos_actor.features.results.workdirs import INCOMPLETE, WORKDIRS
from mesos_actor.protocol.flow import PIECE_BYTES
from mesos_actor.protocol.ids import AgentId, ContainerId, FrameworkId, OperationId
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.containers import STREAMS, FileData, FileList, ListFiles, ReadFile
from mesos_actor.protocol.messages.results import (
    CollectWorkdirs,
    Ending,
    JobResults,
    PiecesRead,
    ReadPieces,
    ReadWorkdir,
    ResultPiece,
    SavedSandbox,
    SendWorkdir,
)
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.shared_reads import with_others
from mesos_actor.protocol.space import UNLIMITED_BYTES, fit_error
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
DISK_FULL = "a master's disk has no space for the files"
"""The refusal for files that `results_max_bytes` allows, but the disk does not."""
TEAM_FULL = "the job's team has no space left in its half of the masters' results_max_bytes"
"""The refusal for files of a team that has used up its half of the store."""
DECLARED_PERCENT = 90
"""How full the store may be with declared files. The rest is for workdirs, without which no work could start."""
LEFTOVERS_PERCENT = 75
"""How full the store may be with leftovers."""
RESERVED_US = 60_000_000
"""How long the space that a sandbox has announced stays reserved after the sandbox's last piece."""
MAX_OLD_JOBS = 1_000
"""The most jobs with old unfetched files that are listed."""
UNCLAIMED_US = 1_800_000_000
"""The least time for which a workdir that no job names is kept. Its job may be about to be submitted."""
MAX_CHANGES = 100
"""The most sandboxes in one page of changes."""
_NO_JOB = FrameworkId("")
_SCHEMA = """
CREATE TABLE IF NOT EXISTS sandboxes (
    id INTEGER PRIMARY KEY, agent, framework, container, owner, team, has_declared, saved_us, size_bytes,
    UNIQUE (agent, framework, container));
CREATE INDEX IF NOT EXISTS by_age ON sandboxes (has_declared, saved_us);
CREATE INDEX IF NOT EXISTS by_team ON sandboxes (has_declared, team, saved_us);
CREATE TABLE IF NOT EXISTS pieces (sandbox, path, is_data, position, answer, UNIQUE (sandbox, path, is_data, position));
CREATE INDEX IF NOT EXISTS by_job ON sandboxes (framework, container);
CREATE TABLE IF NOT EXISTS expiring (framework, container, PRIMARY KEY (framework, container)) WITHOUT ROWID;
"""
"""`expiring` has those sandboxes with `has_declared` whose files wait for no fetch, also after their end."""
_IS_RESULT = f"has_declared = 1 AND agent != '{WORKDIRS}'"
_IS_EXPIRING = (
    "EXISTS (SELECT 1 FROM expiring WHERE (framework, container) = (sandboxes.framework, sandboxes.container))"
)
_SANDBOX = "SELECT id, owner, team, has_declared FROM sandboxes WHERE agent = ? AND framework = ? AND container = ?"
_MARK = "INSERT OR IGNORE INTO expiring VALUES (?, ?)"
_UNMARK = "DELETE FROM expiring WHERE framework = ? AND container = ?"
_PIECES = "FROM pieces WHERE sandbox = ? AND path = ? AND is_data = ?"


class _Limits(NamedTuple):
    """The bounds for one request."""

    max_bytes: int
    """The setting."""
    capacity_bytes: int
    """The setting, or less if the disk has less."""


class _State(NamedTuple):
    """The row of a stored sandbox."""

    sandbox: int
    has_declared: bool
    size_bytes: int
    saved_us: int


class _Reservation(NamedTuple):
    """The announced bytes of a sandbox that have not arrived yet."""

    team: str
    size_bytes: int
    until_us: int


class ResultStore:
    """One master's SQLite store of saved results and workdirs. Use it on one thread. All methods raise sqlite3.Error,
    after which the object must be replaced.
    """

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        name_format(db, FORMAT_VERSION)
        db.executescript(_SCHEMA)
        self._changes = Changes(db)
        self._reserved: dict[Name, _Reservation] = {}
        #: (team, has_declared) -> bytes
        self._used: Counter[tuple[str, bool]] = Counter()
        for team, has_declared, size_bytes in db.execute(
            "SELECT team, has_declared, sum(size_bytes) FROM sandboxes GROUP BY team, has_declared"
        ):
            self._used[team, has_declared] = size_bytes

    def save(
        self,
        agent_id: AgentId,
        pieces: Sequence[ResultPiece],
        now_us: int,
        max_bytes: int,
        spare_bytes: int = UNLIMITED_BYTES,
    ) -> dict[ContainerId, str]:
        """Store the pieces in one transaction. `spare_bytes` is by how much the file may still grow on its disk.
        Returns why sandboxes were refused, from some piece on."""
        (reusable_bytes,) = self._db.execute(
            "SELECT freelist_count * page_size FROM pragma_freelist_count, pragma_page_size"
        ).fetchone()
        limits = _Limits(max_bytes, min(max_bytes, self._used.total() + reusable_bytes + spare_bytes))
        self._reserved = {name: rest for name, rest in self._reserved.items() if rest.until_us > now_us}

        refused: dict[ContainerId, str] = {}
        with self._db:
            self._db.execute("BEGIN")
            names = dict.fromkeys((agent_id, piece.framework_id, piece.container_id) for piece in pieces)
            before = {name: self._state_of(name) for name in names if not self._changes.is_deleted(name)}
            for piece in pieces:
                if piece.container_id not in refused and (agent_id, piece.framework_id, piece.container_id) in before:
                    problem = self._put(agent_id, piece, now_us, limits)
                    if problem:
                        refused[piece.container_id] = problem
            for name, state in before.items():
                if self._state_of(name) not in (state, None):
                    self._changes.note(name)
            for job, container in dict.fromkeys((p.framework_id, p.container_id) for p in pieces if p.may_expire):
                self._let_expire(IS_NAMED, agent_id, job, container)
        return refused

    def _state_of(self, name: Name) -> _State | None:
        query = f"SELECT id, has_declared, size_bytes, saved_us FROM sandboxes WHERE {IS_NAMED}"
        row = self._db.execute(query, name).fetchone()
        return None if row is None else _State(*row)

    def _put(self, agent_id: AgentId, piece: ResultPiece, now_us: int, limits: _Limits) -> str:
        name = (agent_id, piece.framework_id, piece.container_id)
        sandbox, has_declared, stored_bytes, _ = self._state_of(name) or (None, False, 0, 0)
        if has_declared and not piece.has_declared:
            return ""  # the end of a shortened log would hide the middle of the whole one

        encoded = msgpack.encode(piece.answer)
        is_new = sandbox is None or self._adds_something(sandbox, piece, len(encoded))
        size_bytes = ROW_BYTES + len(piece.path) + len(encoded) if is_new else 0
        reservation = self._reserved.pop(name, None)
        awaited_bytes = reservation.size_bytes if reservation else 0
        if piece.announced_bytes is not None:
            awaited_bytes = piece.announced_bytes - stored_bytes

        # What cannot fit is refused at its first piece, and takes no space from others.
        needed_bytes = max(size_bytes + _rest_of_file_bytes(piece) if is_new else 0, awaited_bytes)
        if needed_bytes > 0 and (problem := self._make_space(agent_id, piece, needed_bytes, limits)):
            return problem
        if awaited_bytes > size_bytes:
            self._reserved[name] = _Reservation(piece.team, awaited_bytes - size_bytes, now_us + RESERVED_US)

        row = (*name, msgpack.encode(piece.owner), piece.team, piece.has_declared, now_us)
        self._db.execute("INSERT OR IGNORE INTO sandboxes VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, 0)", row)
        sandbox = self._db.execute(_SANDBOX, name).fetchone()[0]
        if is_new:
            size_bytes -= self._replace_pieces(sandbox, piece, encoded)
        self._note_growth(sandbox, size_bytes, piece.has_declared, now_us)
        return ""

    def _adds_something(self, sandbox: int, piece: ResultPiece, encoded_bytes: int) -> bool:
        """Whether a piece is new, or longer than the stored one, as when a whole log follows a shortened one."""
        is_data = isinstance(piece.answer, FileData)
        if is_data and piece.path in LOGS and 0 < piece.position < PIECE_BYTES:
            first = self._piece_before(sandbox, piece.path, 0)
            if first is not None and piece.position < len(first.data):
                return False  # a shortened log's end would hide the middle of the whole one

        key = (sandbox, piece.path, is_data, min(piece.position, MAX_POSITION))
        stored = self._db.execute(f"SELECT length(answer) {_PIECES} AND position = ?", key).fetchone()
        return stored is None or stored[0] < encoded_bytes

    def _replace_pieces(self, sandbox: int, piece: ResultPiece, encoded: bytes) -> int:
        """Store a piece in place of those that it covers, and return their size."""
        answer = piece.answer
        key = (sandbox, piece.path, isinstance(answer, FileData))
        first = min(piece.position, MAX_POSITION)
        last = first + max(0, len(answer.data) - 1) if isinstance(answer, FileData) else first
        covered = self._db.execute(
            f"DELETE {_PIECES} AND position BETWEEN ? AND ? RETURNING length(answer)", (*key, first, last)
        ).fetchall()
        self._db.execute("INSERT INTO pieces VALUES (?, ?, ?, ?, ?)", (*key, first, encoded))
        return sum(ROW_BYTES + len(piece.path) + length for (length,) in covered)

    def _note_growth(self, sandbox: int, added_bytes: int, has_declared: bool, now_us: int) -> None:
        """Count a piece. The sandbox's time begins anew, also if it had the piece from an earlier drain."""
        query = "SELECT team, has_declared, size_bytes FROM sandboxes WHERE id = ?"
        team, had_declared, size_bytes = self._db.execute(query, (sandbox,)).fetchone()
        self._db.execute(
            "UPDATE sandboxes SET size_bytes = ?, has_declared = ?, saved_us = ? WHERE id = ?",
            (size_bytes + added_bytes, has_declared, now_us, sandbox),
        )
        self._used[team, had_declared] -= size_bytes
        self._used[team, has_declared] += size_bytes + added_bytes

    def _make_space(self, agent_id: AgentId, piece: ResultPiece, needed_bytes: int, limits: _Limits) -> str:
        taken = Counter({team: used for (team, has_declared), used in self._used.items() if has_declared})
        for reservation in self._reserved.values():
            taken[reservation.team] += reservation.size_bytes

        percent = 100
        if agent_id != WORKDIRS and piece.has_declared:
            percent = LEFTOVERS_PERCENT if piece.is_leftover else DECLARED_PERCENT
        if error := fit_error(needed_bytes, limits.capacity_bytes * percent // 100 - taken.total()):
            return f"{DISK_FULL if limits.capacity_bytes < limits.max_bytes else FULL}: {error}"
        team_bytes = limits.max_bytes // 2
        if piece.is_leftover:  # scratch files must not crowd out the team's own output files and workdirs
            team_bytes = team_bytes * percent // 100
        if piece.team and (error := fit_error(needed_bytes, team_bytes - taken[piece.team])):
            return f"{TEAM_FULL}: {error}"

        while self._used.total() + needed_bytes > limits.capacity_bytes:
            _, largest = max((used, name) for (name, has_declared), used in self._used.items() if not has_declared)
            self._delete("has_declared = 0 AND team = ? ORDER BY saved_us LIMIT 1", (largest,))
        return ""

    def prune(self, before_us: int, now_us: int) -> None:
        """Delete what was saved before `before_us`, apart from unfetched files and needed workdirs."""
        with self._db:
            self._db.execute("BEGIN")
            self._delete("has_declared = 0 AND saved_us < ?", (before_us,), "expired", now_us)
            self._delete(f"{_IS_RESULT} AND saved_us < ? AND {_IS_EXPIRING}", (before_us,), "expired", now_us)
            self._db.executemany(_UNMARK, self._changes.trim())

    def _delete(self, condition: str, values: Sequence[str | int], ending: Ending = "", now_us: int = 0) -> None:
        """Without an `ending` the sandboxes only make space here, which concerns no other master."""
        query = "SELECT id, agent, framework, container, team, has_declared, size_bytes FROM sandboxes"
        rows = self._db.execute(f"{query} WHERE {condition}", values).fetchall()
        for sandbox, agent, framework, container, team, has_declared, size_bytes in rows:
            self._db.execute("DELETE FROM pieces WHERE sandbox = ?", (sandbox,))
            self._db.execute("DELETE FROM sandboxes WHERE id = ?", (sandbox,))
            self._used[team, has_declared] -= size_bytes
            if ending and agent != WORKDIRS:  # the same workdir may be sent again
                self._changes.note((agent, framework, container), ending, now_us)
            else:
                self._changes.forget((agent, framework, container))
                self._db.execute(_UNMARK, (framework, container))

    # -- whole jobs

    def _let_expire(self, condition: str, *values: str) -> None:
        query = f"SELECT agent, framework, container FROM sandboxes WHERE {condition} AND NOT {_IS_EXPIRING}"
        for name in self._db.execute(query, values).fetchall():
            self._db.execute(_MARK, name[1:])
            self._changes.note(name)

    def mark_fetched(self, framework_id: FrameworkId, containers: Sequence[ContainerId]) -> None:
        """Let these sandboxes expire."""
        with self._db:
            self._db.execute("BEGIN")
            for name in containers:
                self._let_expire("framework = ? AND container = ?", framework_id, name)

    def delete_job(self, framework_id: FrameworkId, now_us: int) -> None:
        with self._db:
            self._db.execute("BEGIN")
            self._delete(f"framework = ? AND agent != '{WORKDIRS}'", (framework_id,), "deleted", now_us)
            self._changes.note(_whole_job(framework_id), "deleted", now_us)

    def find_job(self, framework_id: FrameworkId) -> list[JobResults]:
        """Return the job, if anything of it is saved."""
        return self._count_jobs(f"framework = ? AND agent != '{WORKDIRS}'", framework_id)

    def find_old_jobs(self, before_us: int) -> list[JobResults]:
        """Return the jobs with unfetched files that were saved before this time."""
        return self._count_jobs(f"{_IS_RESULT} AND saved_us < ? AND NOT {_IS_EXPIRING}", before_us)

    def _count_jobs(self, condition: str, value: str | int) -> list[JobResults]:
        # SQLite takes `owner` from the row that has the maximum, and a job's owner can change.
        query = f"SELECT framework, owner, count(*), max(saved_us) FROM sandboxes WHERE {condition} GROUP BY framework"
        rows = self._db.execute(f"{query} LIMIT {MAX_OLD_JOBS}", (value,))
        return [JobResults(job, msgpack.decode(owner, type=FrameworkInfo), tasks) for job, owner, tasks, _ in rows]

    # -- copies between masters

    def list_changes(self, after: int) -> tuple[SavedSandbox, ...]:
        return tuple(map(self._describe, self._changes.after(after, MAX_CHANGES)))

    def _describe(self, change: Change) -> SavedSandbox:
        name = (change.agent_id, change.framework_id, change.container_id)
        state = self._state_of(name) or _State(0, has_declared=False, size_bytes=0, saved_us=change.ended_us)
        return SavedSandbox(
            change.number,
            *name,
            change.ending,
            state.saved_us,
            self._may_expire(name),
            bool(state.has_declared),
            state.size_bytes,
            self._digest_of(state.sandbox),
        )

    def _may_expire(self, name: Name) -> bool:
        query = "SELECT 1 FROM expiring WHERE framework = ? AND container = ?"
        return self._db.execute(query, name[1:]).fetchone() is not None

    def _digest_of(self, sandbox: int) -> str:
        query = "SELECT path, is_data, position, length(answer) FROM pieces WHERE sandbox = ? ORDER BY 1, 2, 3"
        return hashlib.sha256(msgpack.encode(self._db.execute(query, (sandbox,)).fetchall())).hexdigest()

    def compare(self, others: Sequence[SavedSandbox], before_us: int) -> list[SavedSandbox]:
        """Take over another master's fetches and ends, and return its sandboxes of which this one may lack pieces.
        `before_us` is as in `prune`."""
        with self._db:
            self._db.execute("BEGIN")
            return [other for other in others if self._compare(other, before_us)]

    def _compare(self, other: SavedSandbox, before_us: int) -> bool:
        name = (other.agent_id, other.framework_id, other.container_id)
        if self._changes.is_deleted(name):
            return False
        if other.ending == "deleted":
            self._delete(IS_NAMED, name)
            self._changes.note(name, other.ending, other.time_us)
            return False

        # A copy here expires by its own time, since a later drain may have saved it again.
        if other.ending and self._changes.find(name) is None:
            self._changes.note(name, other.ending, other.time_us)
        if other.may_expire and self._changes.find(name) is not None:
            self._let_expire(IS_NAMED, *name)
            self._db.execute(_MARK, name[1:])

        if other.agent_id == WORKDIRS:
            is_wanted = other.has_declared
        else:
            is_unfetched = other.has_declared and not (other.may_expire or self._may_expire(name))
            is_wanted = not other.ending and (is_unfetched or other.time_us >= before_us)
        own = self._state_of(name)
        if is_wanted and own is not None and self._digest_of(own.sandbox) == other.digest:
            query = "UPDATE sandboxes SET saved_us = ?1 WHERE id = ?2 AND saved_us < ?1"
            self._db.execute(query, (other.time_us, own.sandbox))
            return False
        return is_wanted

    def read_pieces(self, request: ReadPieces) -> PiecesRead:
        job = request.sandbox.framework_id
        container = request.sandbox.container_id
        known = self._db.execute(_SANDBOX, (request.sandbox.agent_id, job, container)).fetchone()
        if known is None:
            return PiecesRead(request.operation_id, (), is_last=True)

        sandbox, encoded_owner, team, has_declared = known
        owner = msgpack.decode(encoded_owner, type=FrameworkInfo)
        query = (
            "SELECT path, position, answer FROM pieces WHERE sandbox = ? AND (path, is_data, position) > (?, ?, ?) "
            "ORDER BY path, is_data, position"
        )
        pieces: list[ResultPiece] = []
        size_bytes = 0
        with closing(self._db.execute(query, (sandbox, *request.after))) as rows:
            for path, position, encoded in rows:
                answer = msgpack.decode(encoded, type=FileData | FileList)
                pieces.append(ResultPiece(job, container, path, position, answer, owner, bool(has_declared), team))
                size_bytes += ROW_BYTES + len(path) + len(encoded)
                if size_bytes >= MESSAGE_BYTES or len(pieces) == MAX_FEW:
                    return PiecesRead(request.operation_id, tuple(pieces), is_last=False)
        return PiecesRead(request.operation_id, tuple(pieces), is_last=True)

    def copy(self, other: SavedSandbox, pieces: Sequence[ResultPiece], max_bytes: int, spare_bytes: int) -> str:
        """Store pieces of another master's sandbox, which keeps its age. Returns why they were refused."""
        name = (other.agent_id, other.framework_id, other.container_id)
        if not other.has_declared and other.size_bytes > min(max_bytes - self._used.total(), spare_bytes):
            return FULL  # or two full masters would go on trading their logs

        own = self._state_of(name)
        saved_us = max(other.time_us, own.saved_us if own else 0)
        pieces = [replace(piece, announced_bytes=other.size_bytes, may_expire=other.may_expire) for piece in pieces]
        refused = self.save(other.agent_id, pieces, saved_us, max_bytes, spare_bytes)
        self._reserved.pop(name, None)
        return refused.get(other.container_id, "")

    # -- reads

    def explain_absence(self, request: ReadFile | ListFiles) -> str:
        """Return why `find` has nothing for a request; empty if that is not known."""
        name = (request.agent_id, request.framework_id, request.container_id)
        if request.agent_id != WORKDIRS and (state := self._state_of(name)):
            return explain_absence(partial(self._list, state.sandbox), normalize(request.path))
        change = self._changes.find(name) or self._changes.find(_whole_job(request.framework_id))
        return explain_ending(change) if change and change.ending else ""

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

    def save_workdir(
        self, request: SendWorkdir, now_us: int, max_bytes: int, spare_bytes: int = UNLIMITED_BYTES
    ) -> str:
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
        return self.save(WORKDIRS, pieces, now_us, max_bytes, spare_bytes).get(container_id, "")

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
            if team and (error := fit_error(size_bytes, max_bytes // 2 - self._used[team, True])):
                return f"{TEAM_FULL}: {error}"
            self._used[team, False] -= size_bytes
            self._used[team, True] += size_bytes
            self._changes.note((WORKDIRS, _NO_JOB, ContainerId(workdir)))
        self._db.execute("UPDATE sandboxes SET has_declared = 1, saved_us = ? WHERE id = ?", (now_us, sandbox))
        return ""

    def _release_workdirs(self, before_us: int) -> None:
        query = "SELECT id, team, size_bytes FROM sandboxes WHERE agent = ? AND has_declared AND saved_us < ?"
        for sandbox, team, size_bytes in self._db.execute(query, (WORKDIRS, before_us)).fetchall():
            self._db.execute("UPDATE sandboxes SET has_declared = 0 WHERE id = ?", (sandbox,))
            self._used[team, True] -= size_bytes
            self._used[team, False] += size_bytes


def _whole_job(framework_id: FrameworkId) -> Name:
    """Return the name under which a job's deletion is noted, for readers of its sandboxes that were never saved."""
    return AgentId(""), framework_id, ContainerId("")


def _rest_of_file_bytes(piece: ResultPiece) -> int:
    """Return how much of its file follows a piece."""
    answer = piece.answer
    if not isinstance(answer, FileData) or (piece.path in STREAMS and answer.offset_bytes == 0):
        return 0  # a gap may follow a log's head, so only the second piece tells how much is to come
    return max(0, answer.size_bytes - answer.offset_bytes - len(answer.data))
