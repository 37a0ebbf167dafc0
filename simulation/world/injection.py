"""Injects faults into hosts and links, immediately or at a given time, and undoes them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ...protocol.errors import StorageError
from .faults import (
    BitRot,
    Break,
    Clock,
    Copy,
    Crash,
    Cut,
    FullDisk,
    Isolate,
    Pause,
    Stall,
    Stop,
    Stuck,
    Timed,
    hosts_of,
)
from .host import Host
from .kernel import Kernel
from .schedule import START_US

SNAPSHOT = "snapshot-"


class FaultInjector:
    """Injects faults into a world. Every fault that occurs is recorded in the trace."""

    def __init__(self, kernel: Kernel, hosts: Mapping[str, Host]) -> None:
        self._kernel = kernel
        self._hosts = hosts

    # -- lines between hosts --------------------------------------------------------------------------------------

    def cut(self, one: str, other: str, *, one_way: bool = False) -> None:
        """Drop messages from host `one` to `other`, and in the reverse direction unless `one_way`."""
        self._kernel.trace.happened("cut", one, detail=f"{'to' if one_way else 'and'} {other}")
        self._kernel.network.cut(one, other, one_way=one_way)

    def heal(self, one: str | None = None, other: str | None = None) -> None:
        """Undo the cuts between two hosts; or all of them, and all stalls."""
        self._kernel.trace.happened("heal", one or "", detail=other or "all")
        self._kernel.network.heal(one, other)

    def stall(self, source: str, destination: str, lasts_us: int | None = None) -> None:
        """Hold messages from one host to another for `lasts_us`, or until all links are healed."""
        self._kernel.trace.happened("stall", source, detail=f"to {destination}")
        self._kernel.network.stall(source, destination, lasts_us)

    def break_links(self, one: str, other: str) -> None:
        """Reset the connections between two hosts; both sides are notified, and may open new ones at once."""
        self._kernel.trace.happened("break", one, detail=f"and {other}")
        self._kernel.network.break_links(one, other)

    # -- faults of a plan that have a time ------------------------------------------------------------------------

    def arrange(self, faults: Iterable[Timed]) -> None:
        """Schedule timed faults. Those already due are injected next."""
        for fault in faults:
            self._kernel.schedule.at(max(self._kernel.schedule.now_us, START_US + fault.at_us), self._begin, fault)

    def _begin(self, fault: Timed) -> None:
        """Inject the fault, unless faults have ended or its hosts do not exist yet."""
        names = hosts_of(fault)
        if self._kernel.plan.calm or any(name not in self._hosts for name in names):
            return
        if not self._strike(fault, self._hosts[names[0]]):
            return
        self._kernel.plan.met[fault] = None
        self._kernel.trace.happened("fault", names[0], detail=fault.text())
        lasts_us = getattr(fault, "lasts_us", None)
        if lasts_us is None and isinstance(fault, Crash | Stop | BitRot):
            lasts_us = fault.restart_after_us
        if lasts_us is not None:
            self._kernel.schedule.after(lasts_us, self._undo, fault)

    def _strike(self, fault: Timed, host: Host) -> bool:
        """Apply the fault and return whether it had an effect."""
        match fault:
            case Cut(one, other):
                self.cut(one, other, one_way=fault.one_way)
            case Isolate():
                for other in self._others(host):
                    self.cut(other, host.name, one_way=fault.one_way)
            case Stall(source, destination):
                self.stall(source, destination, fault.lasts_us)
            case Break(one, other):
                self.break_links(one, other)
            case Crash() if host.up and host.restartable:
                host.gone = fault.restart_after_us is None
                host.crash(keep_unsynced=fault.keep_unsynced, machine=fault.machine)
            case Stop() if host.up and host.restartable:
                host.stop()
            case Pause() if host.up:
                host.hang() if fault.lasts_us is None else host.pause(fault.lasts_us)
            case FullDisk() if host.restartable:
                host.fill_disk(True)
            case BitRot() if host.up and host.restartable and host.files.names():
                host.crash()
                host.files.rot(fault.place)
            case Clock():
                host.set_clock(fault.offset_us, fault.drift_ppm)
            case Copy() if host.when_copied is not None and host.incarnation:
                host.when_copied()
            case Stuck() if host.when_stuck is not None and host.incarnation:
                host.when_stuck(True)
            case _:
                return False
        return True

    def _undo(self, fault: Timed) -> None:
        host = self._hosts[hosts_of(fault)[0]]
        match fault:
            case Cut(one, other):
                self.heal(one, other)
            case Isolate():
                for other in self._others(host):
                    self.heal(host.name, other)
            case Crash() | Stop():
                if not host.retired:
                    host.start()
            case BitRot():
                host.start()
                refused = not host.up and isinstance(host.failure, StorageError)
                if refused or (host.files.rotten or ("",))[0].startswith(SNAPSHOT):
                    host.files.heal()  # as an operator would; a skipped snapshot may be needed later
                if refused:
                    host.start()
            case FullDisk():
                host.fill_disk(False)
            case Stuck() if host.when_stuck is not None:
                host.when_stuck(False)
            case _:
                return

    def _others(self, host: Host) -> list[str]:
        return [name for name in self._hosts if name != host.name]
