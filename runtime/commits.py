"""Group commit: makes the Persists of many handlers durable with one sync, and holds dependent Sends until then.

With `commit_thread`, one group is synced on a thread while the loop fills the next group. A Send belongs to the newest
group in which its actor has a Persist. Groups are released in order, so each actor's Sends stay in order. A group that
holds no Send waits up to LINGER_S for one, so that its sync does not delay a commit that a peer is waiting for.

**If the disk is full, dependent messages wait.** Actors keep handling messages. Their Sends are held, as during any
sync, and the commit is retried every SPACE_RETRY_S until there is space. Only messages that free space are sent
immediately (Context.send_at_once).

**Any other disk failure stops the process.** The actors' state no longer matches the disk, so nothing more may be sent:
the turn's Sends are dropped, no `on_stop` runs, and `wait` raises the StorageError. For an agent this is safe and
simple: its tasks keep running under the launcher, and the restarted agent recovers from the committed records and the
launcher. For a master it causes a failover. Continuing without the disk would be neither safe nor simple.
"""

import time
from abc import abstractmethod
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait

from msgspec import Struct

from mesos_actor.protocol.errors import DiskFull, StorageError
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.runtime.actor_system import Cell, Write
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.store import SqliteStore, Store, Transaction
from mesos_actor.runtime.supervisor import Supervisor
from mesos_actor.runtime.turns import MessageLoop, RuntimeSettings

SPACE_RETRY_S = 0.2
"""The retry interval for a commit that failed on a full disk."""
LINGER_S = 0.01
"""The longest delay of a commit that no Send waits for."""
QUICK_SYNC_S = 0.002
"""The duration below which a sync counts as quick. If the last sync was quicker and no message is queued, the loop
waits for the thread, which is faster than being woken again (benchmarks/cluster/latency.py).
"""
FEW_WRITES = 8
"""The most writes that are left wholly to the commit thread, because on a frozen file system even BEGIN hangs."""
QUICK_WAIT_S = 0.05
"""The longest that the loop waits for a quick sync. The loop must go on, to report a disk that hangs."""


class CommitGroup(Struct, eq=False):
    """The actors whose Persists share one commit, and the Sends that wait for that commit."""

    cells: set[Cell] = set()
    held: list[tuple[Cell, str, Address, Message]] = []
    due_s: float = 0.0
    """When lingering ends, on the monotonic clock; 0 before it has begun."""


class CommittingLoop(MessageLoop):
    """A message loop that persists its actors' records by group commit. See the module docstring."""

    def __init__(self, store: Store | None, log: Log, supervisor: Supervisor, settings: RuntimeSettings) -> None:
        super().__init__(log, supervisor, settings)
        self._store = store
        self._open = CommitGroup()
        self._syncing = CommitGroup()
        threaded = settings.commit_thread and isinstance(store, SqliteStore)
        self._thread = ThreadPoolExecutor(1, "commit") if threaded else None
        #: the commit of `_syncing` on the thread
        self._sync: tuple[Transaction, Future[None]] | None = None
        self._last_sync_s = 0.0
        #: when the disk was found full, and when the next commit is tried; 0 while there is space
        self._full_since_s = self._try_again_s = 0.0

    @abstractmethod
    def _schedule_later(self, delay_s: float) -> None:
        """Schedule a turn after `delay_s`."""

    @abstractmethod
    def _schedule_threadsafe(self) -> None:
        """Schedule a turn from the commit thread."""

    def _load(self, name: str) -> Mapping[str, Record]:
        if self._store is None:
            raise StorageError(f"actor {name!r}: is durable, but this process was given no store")
        if self._sync is not None:
            self._complete()
            self._schedule()
        return self._store.load(name)

    def _persist(self, cell: Cell, writes: list[Write]) -> None:
        assert self._store is not None, "_load has refused durable actors without a store"
        self._store.apply(writes)
        cell.holding = True
        self._open.cells.add(cell)

    def _hold(self, cell: Cell, cause: str, to: Address, message: Message) -> None:
        group = self._open if cell in self._open.cells else self._syncing
        group.held.append((cell, cause, to, message))

    def _commit(self) -> bool:
        try:
            if self._sync is not None:
                crowded = len(self._open.held) + len(self._syncing.held) > self.settings.max_held
                if not (self._sync[1].done() or self._stopping or crowded):
                    return True
                self._complete()
            if self._open.cells and self._is_due():
                self._begin()
        except StorageError as error:
            self._fail(error)
            return False
        return True

    def _is_due(self) -> bool:
        """Whether to commit the open group now. If not, a later turn is scheduled."""
        if isinstance(self._failure, StorageError):
            return False
        if self._full_since_s:
            return time.monotonic() >= self._try_again_s
        if self._open.held or self._thread is None or self._stopping or not self.settings.commit_lingers:
            return True
        if not self._open.due_s:
            self._open.due_s = time.monotonic() + LINGER_S
            self._schedule_later(LINGER_S)
        return time.monotonic() >= self._open.due_s

    def _begin(self) -> None:
        self._syncing = self._open
        self._open = CommitGroup()
        if self._thread is None or self._stopping:
            self._complete()
            return
        assert isinstance(self._store, SqliteStore)
        is_idle = self._last_sync_s < QUICK_SYNC_S and not self._inbox
        transaction = self._store.stage()
        if len(transaction.writes) > FEW_WRITES:
            transaction.begin()
        future = self._thread.submit(self._timed, transaction.sync)
        self._sync = transaction, future
        if is_idle and wait([future], QUICK_WAIT_S).done:
            self._complete()
        else:
            future.add_done_callback(lambda _: self._schedule_threadsafe())

    def _timed(self, sync: Callable[[], None]) -> None:
        started_s = time.monotonic()
        sync()
        self._last_sync_s = time.monotonic() - started_s

    def _complete(self) -> None:
        """Wait until `_syncing` is durable and release its Sends. Raises StorageError; the Sends are then dropped."""
        assert self._store is not None
        sync, self._sync = self._sync, None
        group, self._syncing = self._syncing, CommitGroup()
        try:
            if sync is None:
                self._timed(self._store.commit)
            else:
                assert isinstance(self._store, SqliteStore)
                if (error := sync[1].exception()) is not None:
                    raise StorageError(f"{self._store.path}: a commit failed: {error!r}; start again") from error
                self._store.settle(sync[0])
        except DiskFull as full:
            self._wait_for_space(group, full)
            return
        if self._full_since_s:
            full_s = round(time.monotonic() - self._full_since_s, 1)
            self._full_since_s = 0.0
            self._log("info", "records_kept_again", {"after_s": full_s, "held": len(group.held)}, "", "")
        for cell in group.cells:
            cell.holding = cell in self._open.cells
        for cell, cause, to, message in group.held:
            self._route(cell, cause, to, message)

    def _wait_for_space(self, group: CommitGroup, error: DiskFull) -> None:
        """Reopen a group that the disk refused, and schedule a retry. Raises `error` above `max_held`."""
        group.cells |= self._open.cells
        group.held += self._open.held
        self._open = group
        if len(group.held) > self.settings.max_held:
            raise error
        if not self._full_since_s:
            self._full_since_s = time.monotonic()
            self._log("error", "records_wait_for_disk", {"text": str(error)}, "", "")
        self._try_again_s = time.monotonic() + SPACE_RETRY_S
        self._schedule_later(SPACE_RETRY_S)

    def _close_store(self) -> None:
        if self._thread is not None:
            self._thread.shutdown()
        if self._store is not None:
            self._guarded("store", self._store.close)
