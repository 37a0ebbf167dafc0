"""The mailbox `history` of a master: stores its master's rows, pulls those of the other masters, and answers queries.

A write is confirmed when a majority has pulled it. A query waits until this store has caught up with a majority, so it
sees every confirmed row, whichever master confirmed it. A failure of the store never stops the master: it is reported
as a condition, and agents keep their rows until they are confirmed.

Idle masters pull rarely. One that has news says so in its own pulls, and the others then pull at each tick again.
"""

import sqlite3
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple, Protocol

from msgspec import Struct
from msgspec.structs import replace

from mesos_actor.features.history.job_rows import to_row
from mesos_actor.features.history.shell import queries
from mesos_actor.features.history.shell.ended_jobs import find_jobs
from mesos_actor.features.history.shell.store import HistoryStore, ReplicationCursor
from mesos_actor.features.history.usage import MAX_MESSAGE_CHARS
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, AgentId, Node, OperationId, Principal, local, node_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.ended_jobs import CancelReads, FindJobs, JobsFound, StoreJobs
from mesos_actor.protocol.messages.history import (
    ExportedHistory,
    ExportHistory,
    HistoryRead,
    HistoryReplicated,
    HistoryRows,
    PulledHistory,
    PullHistory,
    ReadHistory,
    StoreHistory,
    TaskHistory,
)
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.ports import BasePort, Outlet
from mesos_actor.protocol.senders import Sender, may_send

ACCEPTS: dict[type[Message], Sender] = {
    StoreHistory: Sender.PORT,
    StoreJobs: Sender.PORT,
    ReadHistory: Sender.PORT,
    FindJobs: Sender.PORT,
    CancelReads: Sender.PORT,
    ExportHistory: Sender.KEY_HOLDER,
    PullHistory: Sender.KEY_HOLDER,
    PulledHistory: Sender.KEY_HOLDER,
}
"""The messages that the port accepts, and who may send each."""
MASTER = local("master")
"""The address of the master actor in this process."""
TICK_US = 1_000_000
"""The interval of the port's timer, at which it pulls from the other masters."""
PRUNE_US = 60 * TICK_US
"""The interval at which old rows are deleted."""
BUSY_TICKS = 3
"""The ticks without news or queries after which the port counts as idle."""
IDLE_TICKS = 10
"""The ticks between two pulls from the other masters while the port is idle."""
CATCH_UP_US = 4 * TICK_US
"""How long a query waits for the other masters."""
MAX_QUEUED_ROWS = 50_000
"""Limit on rows that wait for a write. Further reports are dropped, and their agents repeat them."""
MAX_PROBLEM_CHARS = 200
"""The most characters that are reported of a store's error."""
MAX_EXPORTS = 32
"""The most export requests that are served at one time."""
MAX_QUERIES = 1_024
"""The most open queries of all principals."""
MAX_QUERIES_PER_PRINCIPAL = 64
"""The most open queries of one principal. Principals take turns, so one with many queries delays another by
one query.
"""


class Database(Protocol):
    """The interface of the history's database: its connections, and the threads on which they are used."""

    def connect(self, reading: bool) -> sqlite3.Connection:
        """Return the connection for queries, or the one for everything else. Called only in `work`."""
        ...

    def check_space(self) -> None:
        """Raise OSError if the disk has no space for more rows. Called only in `work`."""

    def run[T](self, reading: bool, work: Callable[[], T], then: Callable[[T], None]) -> None:
        """Call `work`, which does not raise, after earlier work with the same `reading`; then `then` on the loop."""

    def interrupt(self) -> None:
        """Make the reading work that was last given to `run` fail soon."""

    def close(self) -> None:
        """Stop the work and close the connections."""


class Retention(NamedTuple):
    """The limits on the age of rows and on the size of a history store."""

    max_age_us: int
    max_bytes: int


class _Peer:
    """Another master."""

    def __init__(self, name: str, cursor: ReplicationCursor) -> None:
        self.name = name
        self.address = Address(f"tcp://{name}/history")
        self.cursor = cursor
        #: It has stored our changes up to this position.
        self.has = 0
        self.problem = ""
        #: We have all that it had when we sent the pull with this number.
        self.caught_up = 0
        #: Whether one of its pages is being written, and whether a page is being read for it.
        self.is_merging = self.is_served = False


class _Query(Struct, eq=False):
    """A query that waits for a majority's answers to the pull `number`, or is running."""

    request: ReadHistory | FindJobs
    number: int
    since_us: int


class NoHistoryPort(BasePort):
    """The history port of a master that keeps no history. It says so to a backup, which would take silence for a
    failure.
    """

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, ExportHistory) and may_send(ACCEPTS, principal, message):
            self._outlet.send(sender, ExportedHistory(message.operation_id))
        else:
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)


class HistoryPort:
    """The master's port that stores, replicates and queries the history. `members()` returns this master's `host:port`,
    and those of the others. `make_database` is called at the start. `on_ended`, if given, is called on the writing
    thread with the tasks whose end an agent has newly reported to this master.
    """

    def __init__(
        self,
        members: Callable[[], tuple[str, Sequence[str]]],
        make_database: Callable[[Outlet], Database],
        retention: Retention,
        on_ended: Callable[[Sequence[TaskHistory]], None] | None = None,
    ) -> None:
        self._members = members
        self._own = ""
        self._peers: dict[str, _Peer] = {}
        self._make_database = make_database
        self.retention = retention
        self._on_ended = on_ended
        self.store: HistoryStore | None = None
        """None until it is open."""
        self.problem = ""
        """Why the last use of the store failed; empty after a write that succeeded."""
        self._queued: list[StoreHistory] = []
        self._queued_jobs: StoreJobs | None = None
        self._queued_rows = 0
        #: author -> the position that a majority must reach, and the number of its request
        self.unreplicated: dict[AgentId, tuple[int, int]] = {}
        self._queries: dict[tuple[Address, OperationId], _Query] = {}
        self._exports = 0
        self._running: _Query | None = None
        self._is_opening = self._is_writing = self._is_pruning = self._is_closed = False
        self._pulls = self._prune_at_us = self._quiet_ticks = 0

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._database = self._make_database(outlet)
        self._pulls = outlet.now_us()  # so that answers to an earlier process count as old
        self._tick()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, Refused):
            return  # our master no longer leads, or another keeps no history
        self._follow_members()
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, ReadHistory | FindJobs):
            self._on_read(message)
        elif isinstance(message, CancelReads):
            self._cancel_reads(message.node)
        elif isinstance(message, ExportHistory):
            self._on_export(sender, message)
        elif self.store is None and not self._is_opening:
            return
        elif isinstance(message, StoreJobs):
            self._queued_jobs = message
        elif isinstance(message, StoreHistory) and self._queued_rows < MAX_QUEUED_ROWS:
            self._queued.append(message)
            self._queued_rows += len(message.rows)
        elif isinstance(message, PullHistory) and self.store and (peer := self._peers.get(message.member)):
            self._on_pull(self.store, peer, message)
        elif isinstance(message, PulledHistory) and self.store and (peer := self._peers.get(message.member)):
            self._on_pulled(self.store, peer, message)

    def on_flush(self) -> None:
        self._write()

    def close(self) -> None:
        self._is_closed = True
        self._database.close()

    # -- the store ----------------------------------------------------------------------------------------------------

    def _run[T](self, work: Callable[[], T], then: Callable[[T | None], None]) -> None:
        """Use the store. After a failure, which is reported, `then` gets None."""

        def guarded() -> tuple[T | None, str]:
            try:
                return work(), ""
            except Exception as error:  # noqa: BLE001 - a thread has nobody to raise to
                return None, f"{type(error).__name__}: {error}"[:MAX_PROBLEM_CHARS]

        def done(outcome: tuple[T | None, str]) -> None:
            if outcome[1]:
                self._set_problem(outcome[1])
            then(outcome[0])

        self._database.run(reading=False, work=guarded, then=done)

    def _set_problem(self, problem: str) -> None:
        if problem != self.problem:
            self.problem = problem
            self._outlet.log(
                "history_failed" if problem else "history_works", "error" if problem else "info", text=problem
            )
            self._report_problem(self._own, self.problem)

    def _report_problem(self, member: str, problem: str) -> None:
        """Set or clear a master's condition. Only a leader takes it."""
        text = (
            f"the history cannot be written ({problem}); free space on the disk, or if the file is damaged, stop that "
            "master and delete its history directory: it is copied again from the other masters"
        )
        self._outlet.send(MASTER, ReportCondition(f"history of {member}", problem and text))

    def _tick(self) -> None:
        if self._is_closed:
            return
        self._outlet.call_later(TICK_US, self._tick)
        self._follow_members()
        now_us = self._outlet.now_us()
        if self.problem:
            self._report_problem(self._own, self.problem)  # again: a new term begins without conditions
        self._quiet_ticks = 0 if self.problem or self.unreplicated or self._queries else self._quiet_ticks + 1
        if self._quiet_ticks < BUSY_TICKS or not self._quiet_ticks % IDLE_TICKS:
            self._pull_all()
        if self.store is not None and now_us >= self._prune_at_us:
            self._prune(self.store)
        elif self.store is None and not self._is_opening:
            self._is_opening = True
            new_id = f"{self._outlet.rng.getrandbits(64):016x}"
            self._run(lambda: HistoryStore(self._database.connect(reading=False), new_id, now_us), self._opened)
        self._serve_queries()

    def _opened(self, store: HistoryStore | None) -> None:
        self._is_opening = False
        self.store = store
        if store is not None:
            self._set_problem("")
            for name, peer in self._peers.items():
                peer.cursor = store.cursors.get(name, ReplicationCursor())
            self._pull_all()
            self._write()
            self._serve_queries()

    def _write(self) -> None:
        """Write all queued rows in one transaction, unless a write is in progress."""
        store = self.store
        if self._is_writing or not (self._queued or self._queued_jobs) or store is None:
            return
        requests = self._queued
        jobs = self._queued_jobs
        self._queued = []
        self._queued_jobs = None
        self._queued_rows = 0
        self._is_writing = True

        def work() -> int:
            before = store.position
            self._database.check_space()
            if jobs is not None:
                requests.append(StoreHistory(AgentId(""), jobs.number, _new_rows(store, jobs)))
            store.merge([request.rows for request in requests])
            if self._on_ended is not None:
                self._on_ended(store.ended_tasks(before))
            return store.position

        def written(position: int | None) -> None:
            self._is_writing = False
            if position is not None:
                self.unreplicated |= {request.author: (position, request.number) for request in requests}
                self._confirm()
                self._after_merge(store)
                if self._quiet_ticks >= BUSY_TICKS:
                    self._pull_all()
                self._quiet_ticks = 0
            self._write()

        self._run(work, written)

    def _after_merge(self, store: HistoryStore) -> None:
        self._set_problem("")
        if store.size_bytes > self.retention.max_bytes:
            self._prune(store)

    def _prune(self, store: HistoryStore) -> None:
        """Delete rows in small transactions until the store is within its limits."""
        if self._is_pruning:
            return
        now_us = self._outlet.now_us()
        (max_age_us, max_bytes) = self.retention
        self._is_pruning = True
        self._prune_at_us = now_us + PRUNE_US

        def pruned(rows: int | None) -> None:
            self._is_pruning = False
            if rows:
                self._prune(store)

        self._run(lambda: store.prune(now_us - max_age_us, max_bytes), pruned)

    # -- replication --------------------------------------------------------------------------------------------------

    @property
    def _needed_peers(self) -> int:
        return (len(self._peers) + 1) // 2

    def _follow_members(self) -> None:
        self._own, others = self._members()
        for name in [name for name in self._peers if name not in others]:
            if self._peers.pop(name).problem:
                self._report_problem(name, "")
        for name in others:
            if name not in self._peers:
                cursors = self.store.cursors if self.store else {}
                self._peers[name] = _Peer(name, cursors.get(name, ReplicationCursor()))

    def begin_copy_check(self) -> Callable[[Sequence[str]], bool]:
        """Return a function that says whether a majority of the given masters has all rows that are confirmed by now.
        Masters that were replaced faster than they copy would take rows with them."""
        self._follow_members()
        number = self._pulls + 1
        position = -1
        self._pull_all()

        def is_copied(names: Sequence[str]) -> bool:
            nonlocal position
            self._quiet_ticks = 0
            self._follow_members()
            if position < 0 and self.store is not None and self._has_caught_up(number):
                position = self.store.position
            copies = sum(name == self._own or self._peers[name].has >= position for name in names)
            return position >= 0 and 2 * copies > len(names)

        return is_copied

    def _has_caught_up(self, number: int) -> bool:
        """Whether we have all that a majority had when we sent the pull with this number."""
        return sum(peer.caught_up >= number for peer in self._peers.values()) >= self._needed_peers

    def _confirm(self) -> None:
        """Confirm the writes that a majority has stored."""
        self._follow_members()
        positions = sorted((peer.has for peer in self._peers.values()), reverse=True)
        for author, (position, number) in list(self.unreplicated.items()):
            if not positions or position <= positions[self._needed_peers - 1]:
                del self.unreplicated[author]
                self._outlet.send(MASTER, HistoryReplicated(author, number))

    def _pull_all(self) -> None:
        for peer in self._peers.values():
            self._pull(peer)

    def _pull(self, peer: _Peer) -> None:
        if (self.store is not None or self.problem) and not peer.is_merging:
            self._pulls += 1
            own_store = "" if self.store is None else self.store.id
            is_settled = self.store is None or peer.has == self.store.position
            pull = PullHistory(self._own, own_store, *peer.cursor, self._pulls, self.problem, is_settled)
            self._outlet.send(peer.address, pull)

    def _on_pull(self, store: HistoryStore, peer: _Peer, message: PullHistory) -> None:
        peer.has = after = message.after if message.store == store.id else 0
        self._confirm()
        if not message.is_settled:
            self._quiet_ticks = 0
        if message.problem or peer.problem:
            peer.problem = message.problem
            self._report_problem(peer.name, peer.problem)
        if peer.is_served or not message.own_store:
            return

        def read() -> PulledHistory:
            rows, position = (
                (HistoryRows(), after) if after == store.position else store.changes(after, message.own_store)
            )
            return PulledHistory(self._own, store.id, after, position, message.number, rows, position < store.position)

        def send(page: PulledHistory | None) -> None:
            peer.is_served = False
            if page is not None:
                self._outlet.send(peer.address, page)

        peer.is_served = True
        self._run(read, send)

    def _on_pulled(self, store: HistoryStore, peer: _Peer, page: PulledHistory) -> None:
        if peer.is_merging or page.after != (peer.cursor.position if page.store == peer.cursor.store else 0):
            return  # an answer to an earlier request
        cursor = ReplicationCursor(page.store, page.position)

        def work() -> bool:
            self._database.check_space()
            store.merge([page.rows], peer.name, cursor)
            return True

        def merged(is_stored: bool | None) -> None:
            peer.is_merging = False
            if is_stored:
                has_moved = cursor != peer.cursor
                peer.cursor = cursor
                peer.caught_up = peer.caught_up if page.more else max(peer.caught_up, page.number)
                if has_moved:
                    self._pull(peer)
                if page.rows:
                    self._after_merge(store)
                self._serve_queries()

        if page.rows:
            peer.is_merging = True
            self._run(work, merged)
        else:
            merged(is_stored=True)

    # -- backups ------------------------------------------------------------------------------------------------------

    def _on_export(self, client: Address, request: ExportHistory) -> None:
        def refuse() -> None:
            self._outlet.send(client, Refused("unavailable", self.problem, operation_id=request.operation_id))

        store = self.store
        if store is None and self.problem:
            refuse()
        if store is None or self._exports >= MAX_EXPORTS:
            return  # the client asks again

        pull = request.pull or self._pulls + 1
        has_caught_up = self._has_caught_up(pull)
        if not has_caught_up:
            self._pull_all()

        def read() -> ExportedHistory:
            rows, position = store.changes(request.after)
            more = position < store.position
            return ExportedHistory(request.operation_id, store.id, position, pull, rows, more, has_caught_up)

        def send(page: ExportedHistory | None) -> None:
            self._exports -= 1
            if page is None:
                refuse()
            else:
                self._outlet.send(client, page)

        self._exports += 1
        self._run(read, send)

    # -- queries ------------------------------------------------------------------------------------------------------

    def _on_read(self, request: ReadHistory | FindJobs) -> None:
        key = (request.client, request.query.operation_id)
        if key in self._queries:
            return  # a client has repeated its query
        query = _Query(request, self._pulls + 1, self._outlet.now_us())
        own = sum(query.request.principal == request.principal for query in self._queries.values())
        if own >= MAX_QUERIES_PER_PRINCIPAL or len(self._queries) >= MAX_QUERIES:
            text = f"{len(self._queries)} history queries are in progress, {own} of them yours; ask again later"
            self._outlet.send(MASTER, HistoryRead(*key, reason="full", text=text))
            return
        self._queries[key] = query
        self._pull_all()
        self._serve_queries()

    def _cancel_reads(self, node: Node) -> None:
        for key, query in list(self._queries.items()):
            if node_of(query.request.client) == node:
                del self._queries[key]
                if query is self._running:
                    self._database.interrupt()

    def _serve_queries(self) -> None:
        """Start the next query for which this store has caught up, and refuse those that have waited too long."""
        now_us = self._outlet.now_us()
        ready = list[_Query]()
        for key, query in list(self._queries.items()):
            if query is self._running or (self.store is not None and self._has_caught_up(query.number)):
                ready.append(query)
            elif now_us - query.since_us >= CATCH_UP_US:
                why = (
                    self.problem
                    or "this master has not caught up with a majority of the masters; see `mesos-actor masters`"
                )
                del self._queries[key]
                text = f"The history may be incomplete: {why}"
                self._outlet.send(MASTER, HistoryRead(*key, reason="unavailable", text=text))
        if ready and self._running is None:
            self._running = query = ready[0]
            work = partial(self._read, query.request, now_us)
            self._database.run(reading=True, work=work, then=partial(self._on_answer, query))

    def _on_answer(self, query: _Query, result: HistoryRead | JobsFound) -> None:
        self._running = None
        request = query.request
        key = (request.client, request.query.operation_id)
        if self._queries.get(key) is query:  # else its client has left
            del self._queries[key]
            # A list of ended jobs is whole in any case, because the leader adds those that are not stored yet.
            self._outlet.send(MASTER, replace(result, gap=self._gap()) if isinstance(result, HistoryRead) else result)

        # The same principal's other queries go to the back.
        for own in [key for key, other in self._queries.items() if other.request.principal == request.principal]:
            self._queries[own] = self._queries.pop(own)
        self._serve_queries()

    def _gap(self) -> str:
        """Say why this store lacks new rows, or return "". Agents send no more until a majority has stored the last."""
        problems = [peer.problem for peer in self._peers.values() if peer.problem]
        lacks_majority = len(self._peers) - len(problems) < self._needed_peers
        problem = self.problem or (problems[0] if lacks_majority else "")
        return problem and f"the history is behind, because it cannot be written ({problem}); new rows are missing"

    def _read(self, request: ReadHistory | FindJobs, now_us: int) -> HistoryRead | JobsFound:
        key = (request.client, request.query.operation_id)
        try:
            db = self._database.connect(reading=True)
            if isinstance(request, FindJobs):
                return find_jobs(db, request)
            return HistoryRead(*key, *queries.answer(db, request, now_us + request.ahead_us))
        except InvalidInput as error:
            return HistoryRead(*key, reason="invalid", text=str(error))
        except Exception as error:  # noqa: BLE001 - a thread has nobody to raise to
            fix = "; the query took too long, so narrow it" if str(error) == "interrupted" else ""
            return HistoryRead(*key, reason="unavailable", text=f"The history cannot be read: {error}{fix}")


def _new_rows(store: HistoryStore, jobs: StoreJobs) -> HistoryRows:
    """Return the jobs' rows, without the ends that a new leader merely repeats: packing 10,000 would take seconds."""
    stored = store.find_stored_ends([record.framework_id for record in jobs.records if not record.awaits_history])
    new = (record for record in jobs.records if stored.get(record.framework_id) != record.outcome[:MAX_MESSAGE_CHARS])
    return HistoryRows(frameworks=tuple(map(to_row, new)))
