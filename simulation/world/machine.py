"""The machine of a simulated host: the clock, disk and files that outlive its processes."""

from __future__ import annotations

from abc import ABC, abstractmethod

from ...protocol.errors import MesosActorError
from ...protocol.ids import Principal
from ...raft.files import MemoryFiles
from .disk import Disk
from .faults import DISK, Fate
from .kernel import Kernel
from .plan import FAILED, NORMAL


class Machine(ABC):
    """A process's view of its host."""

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
        """Handle the end of the process: `exit`, `failed` (see `failure`) or `crash`. With `again`, restart it soon."""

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
        """Convert a delay on this machine's clock to true time."""
        return -(-delay_us * 1_000_000 // (1_000_000 + self.drift_ppm)) if self.drift_ppm else delay_us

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
