"""The machine of a simulated host: the clock, disk and files that outlive its processes."""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterable

from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.base import Record
from mesos_actor.raft.memory_files import MemoryFiles
from mesos_actor.runtime.actor_system import Write
from mesos_actor.runtime.store import decode_rows, encode_writes
from mesos_actor.simulation.world.faults import DISK, Fate, Slow
from mesos_actor.simulation.world.kernel import Kernel
from mesos_actor.simulation.world.plan import FAILED, NORMAL

type Rows = dict[tuple[str, str], bytes]
Batch = dict[tuple[str, str], bytes | None]


# A host's disk: what is written is seen at once by the process that wrote it, and survives a crash once it is synced.
#
# The unit is the batch: all Persists of one handler, as the SQLite store commits them in one transaction. A crash loses
# whole batches from the end, never a part of one.


class Disk:
    """A simulated disk that holds actors' records, and loses unsynced writes in a crash. Batches are numbered from 1 in
    the order in which they were written.
    """

    def __init__(self, rows: Rows | None = None) -> None:
        self.rows: Rows = {} if rows is None else rows
        """Synced data: (actor, key) -> the encoded record."""
        self.synced = 0
        """The number of the last synced batch."""
        self.written = 0
        self.free_at_us = 0
        """When the last requested sync completes. Syncs run one at a time."""
        #: as `rows`, with what is not synced yet
        self._cache: Rows = dict(self.rows)
        #: the batches from `synced` + 1 on
        self._unsynced: deque[Batch] = deque()

    def write(self, writes: Iterable[Write]) -> int:
        """Write a batch and return its number. Raises LocalError and writes nothing if a record cannot be stored."""
        batch = encode_writes(writes)
        _apply(batch, self._cache)
        self._unsynced.append(batch)
        self.written += 1
        return self.written

    def load(self, actor: str) -> dict[str, Record]:
        """Return an actor's records, including unsynced ones."""
        return decode_rows({key: data for (owner, key), data in self._cache.items() if owner == actor})

    def sync(self, batch: int) -> None:
        """Make all batches up to `batch` durable."""
        while self.synced < batch:
            _apply(self._unsynced.popleft(), self.rows)
            self.synced += 1

    def crash(self, keep_unsynced: int = 0) -> int:
        """Discard the unsynced batches except the first `keep_unsynced`. Returns the number lost."""
        self.sync(min(self.synced + keep_unsynced, self.written))
        lost = len(self._unsynced)
        self._unsynced.clear()
        self.written = self.synced
        self.free_at_us = 0
        self._cache = dict(self.rows)
        return lost


def _apply(batch: Batch, rows: Rows) -> None:
    for where, data in batch.items():
        if data is None:
            rows.pop(where, None)
        else:
            rows[where] = data


class Machine(ABC):
    """The part of a simulated host that its process sees, and that outlives the process: clock, disk and files."""

    def __init__(self, kernel: Kernel, name: str, principal: Principal) -> None:
        self.kernel = kernel
        self.name = name
        self.principal = principal
        """The identity that its peers see."""
        self.disk = Disk()
        self.files = MemoryFiles()
        """The directory of its registry's replica, if it has one."""
        self.disk_full = False
        self.reserve = 0
        """Number of actor syncs that still succeed while the disk is full."""
        self.skew_us = 0
        """Clock offset. Never reduce it while the process runs, because its clock must not go back."""
        self.clock_was_set = False
        self.drift_ppm = 0
        """How fast its clock gains, in parts per million."""
        self.paused_until_us = 0
        self.slowness: list[Slow] = []
        """The faults that slow it down at present."""
        self.busy_until_us = 0
        """The end of the last pause that slowness has caused."""
        self.incarnation = 0
        """How many processes it has had."""
        self.failure: MesosActorError | None = None
        """The error that ended the last process, if any."""
        self.restartable = True
        """Whether its process can restart. A plan terminates only processes that can."""
        #: since when the clock has drifted
        self._drift_since_us = 0

    @abstractmethod
    def process_over(self, kind: str, *, again: bool = False) -> None:
        """Handle the end of the process: `exit`, `failed` (see `failure`) or `crash`. With `again`, restart it soon.

        Args:
            kind: How the process has ended.
            again: Whether a new one starts.
        """

    @abstractmethod
    def begin_again_later(self) -> None:
        """Schedule a restart after a disk fault ended the process."""

    def clock_us(self) -> int:
        """Return the time on this machine's clock."""
        now_us = self.kernel.schedule.now_us
        if not self.drift_ppm:
            return now_us + self.skew_us
        return now_us + self.skew_us + (now_us - self._drift_since_us) * self.drift_ppm // 1_000_000

    def true_us(self, delay_us: int) -> int:
        """Convert a delay on this machine's clock to true time.

        Args:
            delay_us: The delay in microseconds.
        """
        return -(-delay_us * 1_000_000 // (1_000_000 + self.drift_ppm)) if self.drift_ppm else delay_us

    @property
    def slow_sync_us(self) -> int:
        """How many microseconds longer each sync takes at present."""
        return sum(fault.sync_us for fault in self.slowness)

    @property
    def slow_handler_us(self) -> int:
        """For how many microseconds each message keeps the process busy at present."""
        return sum(fault.handler_us for fault in self.slowness)

    def keep_busy(self, duration_us: int) -> None:
        """Let the process handle nothing for so much longer, because its host is slow.

        Args:
            duration_us: The time in microseconds.
        """
        if duration_us:
            self.paused_until_us = max(self.kernel.schedule.now_us, self.paused_until_us) + duration_us
            self.busy_until_us = self.paused_until_us

    def next_sync(self) -> Fate:
        """Return the fate of the sync that starts now (see `Plan.fate`)."""
        plan = self.kernel.plan
        fate = plan.fate(DISK, self.name)
        if fate == NORMAL:
            return fate
        if not self.restartable and (not fate or fate == FAILED):
            plan.met.pop(plan.last(DISK, self.name), None)
            return NORMAL
        self.kernel.trace.happened("fault", self.name, detail=plan.fault_at(plan.last(DISK, self.name)).text())
        return fate
