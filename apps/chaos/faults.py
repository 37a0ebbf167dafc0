"""Injects and repairs the faults of a chaos run, chosen at random from a seed.

At most a minority of the masters is unavailable at once, except that occasionally all are killed together. Any number
of agents and frameworks may be unavailable. A process that restarts with a flipped bit may exit with a StorageError
that names the file; it is restarted once the bit is restored. No other unplanned exit is allowed, even on a full disk.
"""

from __future__ import annotations

import asyncio
import random
import shutil
import signal
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from ...protocol.errors import InvalidInput, Unavailable
from ...protocol.messages.clients import Order
from ...protocol.messages.hosts import (
    ChangeMaintenance,
    CordonAgent,
    Drain,
    MachineId,
    MaintenanceWindow,
    UncordonAgent,
)
from ...protocol.messages.values import Unavailability
from ...runtime.client import Client, new_id
from ...runtime.local_processes import LOOK_AGAIN_S
from . import hosts
from .processes import Kind, Leads, ManagedProcess, Trouble

if TYPE_CHECKING:
    from ...protocol.rows.hosts import HostRow


# -- the operator: cordons, drains and schedules one host after another while the faults go on -------------------------

HOLD_S = (0.5, 5.0)
RETRY_S = 0.2
LIMIT_S = 120.0
"""Timeout for a request to be answered, and for a drain to complete."""
DRAINS = (Drain(), Drain(deadline_ms=1_000), Drain(force=True, max_grace_ms=100))


class HostOperator:
    """Changes hosts until `over` is set, and undoes each change. `done` counts the changes."""

    def __init__(self, rng: random.Random, done: Counter[str]) -> None:
        self.rng = rng
        self.done = done
        self.over = False
        self.drained: set[str] = set()
        """Ids of the agents on which a drain may have killed tasks."""

    async def run(self, client: Client) -> None:
        """Raises Trouble if a request is refused or never answered, or a drain is forgotten or never completes."""
        while not self.over:
            if not (agents := await self._agents(client, {})):
                continue
            agent = self.rng.choice(agents)
            what = self.rng.choice(("cordon", "schedule", "drain", "drain"))
            self.done[f"{what} agent"] += 1
            if what == "schedule":
                window = MaintenanceWindow((MachineId(agent["hostname"]),), Unavailability(time.time_ns()))
                await self._order(client, ChangeMaintenance(new_id(), "replace", (window,)))
                continue
            agent_id = agent["agent_id"]
            drain = self.rng.choice(DRAINS) if what == "drain" else None
            if drain is not None:
                self.drained.add(agent_id)
            await self._order(client, CordonAgent(new_id(), agent_id, "chaos", drain))
            if drain is not None and self.rng.random() < 0.5:
                await self._until_drained(client, agent_id)
            else:
                await asyncio.sleep(self.rng.uniform(*HOLD_S))
            await self._order(client, UncordonAgent(new_id(), agent_id))
            await asyncio.sleep(self.rng.uniform(*HOLD_S))
        await self._order(client, ChangeMaintenance(new_id(), "replace"))

    async def _agents(self, client: Client, match: dict[str, str]) -> list[HostRow]:
        """Return the matching agents after a pause; none while no master leads."""
        await asyncio.sleep(RETRY_S)
        try:
            return await client.query("agents", match)
        except Unavailable:
            return []

    async def _until_drained(self, client: Client, agent_id: str) -> None:
        deadline = time.monotonic() + LIMIT_S
        while not await self._agents(client, {"agent_id": agent_id, "mode": "drained"}):
            if time.monotonic() > deadline:
                raise Trouble(f"{agent_id} is not drained after {LIMIT_S:g} s")

    async def _order(self, client: Client, message: Order) -> None:
        deadline = time.monotonic() + LIMIT_S
        while True:
            try:
                await client.order(message)
            except (Unavailable, InvalidInput) as error:
                if isinstance(error, InvalidInput) or time.monotonic() > deadline:
                    raise Trouble(f"{message} has failed: {error}") from None
                await asyncio.sleep(RETRY_S)
            else:
                return


COPY_SUFFIX = "-copy"


def copy_of(part: ManagedProcess, work_dir: Path) -> ManagedProcess:
    """An agent like `part`, not started yet, in a copy of `work_dir`. Sandboxes are left out, because tasks write
    there. Raises OSError."""
    name = part.name + COPY_SUFFIX
    directory = work_dir.with_name(name)
    shutil.copytree(work_dir, directory, symlinks=True, ignore=_not_copied, dirs_exist_ok=True)
    other = {str(work_dir): str(directory), str(part.ready): str(part.directory / f"{name}.ready")}
    return ManagedProcess(part.kind, name, part.directory, [other.get(word, word) for word in part.command], part.env)


def _not_copied(directory: str, names: list[str]) -> list[str]:
    return [name for name in names if name == "sandboxes" or Path(directory, name).is_socket()]


NOT_KEPT = ("sandboxes", "empty-sandboxes", "launcher", "images", "history")
"""Subdirectories of a work directory that belong to tasks or to a process that was not killed."""
MADE_ANEW = ("lock", "-shm", ".tmp", ".new")
"""Suffixes of files that a process always writes before it reads them."""


@dataclass(frozen=True)
class FlippedBit:
    """The bit that was flipped."""

    path: Path
    at_bytes: int
    mask: int

    def flip(self) -> None:
        """Flip the bit; a second call restores it. Raises OSError."""
        with self.path.open("r+b") as file:
            file.seek(self.at_bytes)
            (byte,) = file.read(1)
            file.seek(self.at_bytes)
            file.write(bytes([byte ^ self.mask]))

    def heal(self) -> None:
        """Repair a snapshot after the process started despite the damage. A skipped snapshot is never rewritten, and is
        needed if the next one is damaged. Other files are rewritten, or the bit is unused."""
        if self.path.name.startswith("snapshot-") and self.path.exists():
            self.flip()

    def is_named_in(self, text: str) -> bool:
        """Whether `text` names the file, or the main file that it belongs to."""
        return self.path.name.partition("-wal")[0] in text


def pick_bit(work_dir: Path, rng: random.Random) -> FlippedBit | None:
    """Pick a random bit in a file under `work_dir` that the process will read. Returns None if there is no file."""
    files = [path for path in sorted(work_dir.rglob("*")) if _is_kept(path, work_dir)]
    if not files:
        return None
    path = rng.choice(files)
    return FlippedBit(path, rng.randrange(path.stat().st_size), 1 << rng.randrange(8))


def _is_kept(path: Path, work_dir: Path) -> bool:
    inside = path.relative_to(work_dir)
    if not set(NOT_KEPT).isdisjoint(inside.parts) or path.name.endswith(MADE_ANEW):
        return False
    return path.is_file() and path.stat().st_size > 0


AWAY_S = (0.2, 3.0)
"""Between kill -9 and the next start."""
STOPPED_S = (0.5, 4.0)
"""How long a process is paused, partitioned, or out of disk space."""
BETWEEN_S = (0.1, 1.2)
TRY_LIMIT_S = 0.5
"""If a fault cannot be injected within this time because too many processes are down, another is chosen."""

Fault = Literal["kill", "kill-all-masters", "pause", "cut", "disk-full", "bit-rot", "clone"]
WEIGHTS: dict[tuple[Fault, Kind], int] = {
    ("kill", "master"): 35,
    ("kill", "agent"): 20,
    ("kill", "framework"): 15,
    ("kill-all-masters", "master"): 2,
    ("pause", "master"): 15,
    ("pause", "agent"): 8,
    ("pause", "framework"): 5,
    ("cut", "master"): 20,
    ("cut", "agent"): 12,
    ("cut", "framework"): 6,
    ("disk-full", "master"): 6,
    ("disk-full", "agent"): 6,
    ("bit-rot", "master"): 12,
    ("bit-rot", "agent"): 12,
    ("clone", "agent"): 6,
}
"""Relative frequency of each (fault, kind of process), among those enabled."""


@dataclass
class Hit:
    """A fault injected into the leading master, and its time."""

    fault: Fault
    at_s: float


def has_history(framework: ManagedProcess) -> bool:
    """Whether a framework has finished and written its history."""
    return (framework.directory / f"{framework.name}.history").exists()


class Faults:
    """Injects faults until stopped. `done` counts them by fault and target."""

    def __init__(
        self,
        parts: Sequence[ManagedProcess],
        leads: Leads,
        rng: random.Random,
        chosen: Sequence[tuple[Fault, Kind]],
        host_of: dict[str, int],
        disk_of: dict[str, Path],
    ) -> None:
        self.parts = list(parts)
        self.leads = leads
        self.rng = rng
        self.chosen = list(chosen)
        #: By process name: its host number, if it can be partitioned, and the directory of its disk.
        self.host_of = host_of
        self.disk_of = disk_of
        self.masters = [part for part in parts if part.kind == "master"]
        self.done: Counter[str] = Counter()
        self.killed = 0
        #: Processes that refused, as they should, to start from a file with a flipped bit.
        self.refused_rot = 0
        self.hits: list[Hit] = []
        #: Agents started from cloned work directories. They keep running.
        self.copies: list[ManagedProcess] = []
        self.repairs: set[asyncio.Task[None]] = set()
        self.troubles: list[str] = []

    async def one(self) -> None:
        """Inject one random fault. Raises Trouble if a process has exited unexpectedly."""
        fault, kind = self.rng.choices(self.chosen, [WEIGHTS[victim] for victim in self.chosen])[0]
        deadline = time.monotonic() + TRY_LIMIT_S
        while not self._do(fault, kind) and time.monotonic() < deadline:
            await asyncio.sleep(LOOK_AGAIN_S)
            self.check_processes()
        await asyncio.sleep(self.rng.uniform(*BETWEEN_S))
        self.check_processes()

    async def repaired(self) -> None:
        """Wait until all faults are repaired."""
        while self.repairs:
            await asyncio.wait(self.repairs)
        self.check_processes()

    def check_processes(self) -> None:
        """Raise Trouble if a process has exited by itself, unless it is a framework that wrote its history."""
        dead = [p for p in self.parts if not p.away and not p.is_alive() and not has_history(p)]
        self.troubles += [f"{part.name} ended by itself:\n{part.tail()}" for part in dead]
        if self.troubles:
            raise Trouble("\n".join(self.troubles))

    # -- one fault ----------------------------------------------------------------------------------------------------

    def _do(self, fault: Fault, kind: Kind) -> bool:
        """Inject the fault if that is possible now."""
        if fault == "kill-all-masters":
            return self._kill_all_masters()
        part = self._pick(kind)
        if part is None or (fault == "disk-full" and any(self._is_full(part) for part in self.parts)):
            return False
        if fault == "clone" and any(copy.name in (part.name + COPY_SUFFIX, part.name) for copy in self.copies):
            return False
        if part.kind == "master" and part.name == self.leads.leader():
            self.hits.append(Hit(fault, time.time()))
        self.done[f"{fault} {kind}"] += 1
        part.away = True
        if fault == "kill":
            self._kill(part, self._start_again)
        elif fault == "pause":
            self._repair(self._pause(part))
        elif fault == "cut":
            self._repair(self._cut(part))
        elif fault == "bit-rot":
            self._kill(part, self._rot)
        elif fault == "clone":
            self._kill(part, self._clone)
        else:
            self._repair(self._fill_disk(part))
        return True

    def _pick(self, kind: Kind) -> ManagedProcess | None:
        """Pick an available process. For masters, pick the leader half the time, and none if too many are down."""
        here = [part for part in self.parts if part.kind == kind and not part.away]
        if not here:
            return None
        if kind != "master":
            return self.rng.choice(here)
        if len(self.masters) - len(here) >= max(1, (len(self.masters) - 1) // 2):  # a sole master may go down too
            return None
        leader = self.leads.leader()
        leading = [part for part in here if part.name == leader]
        return leading[0] if leading and self.rng.random() < 0.5 else self.rng.choice(here)

    def _kill_all_masters(self) -> bool:
        if any(master.away for master in self.masters):
            return False
        self.hits.append(Hit("kill-all-masters", time.time()))
        self.done["kill-all-masters"] += 1
        for master in self.masters:
            master.away = True
            self._kill(master, self._start_again)
        return True

    def _kill(self, part: ManagedProcess, repair: Callable[[ManagedProcess], Coroutine[None, None, None]]) -> None:
        self.killed += 1
        part.kill()
        self._repair(repair(part))

    def _is_full(self, part: ManagedProcess) -> bool:
        return part.name in self.disk_of and (self.disk_of[part.name] / hosts.FILLER).exists()

    # -- and its repair -----------------------------------------------------------------------------------------------

    def _repair(self, work: Coroutine[None, None, None]) -> None:
        task = asyncio.ensure_future(work)
        self.repairs.add(task)
        task.add_done_callback(self._repaired)

    def _repaired(self, task: asyncio.Task[None]) -> None:
        self.repairs.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self.troubles.append(str(error) if isinstance(error, Trouble) else repr(error))

    async def _start_again(self, part: ManagedProcess) -> None:
        await asyncio.sleep(self.rng.uniform(*AWAY_S))
        part.start()
        await part.until_ready()

    async def _pause(self, part: ManagedProcess) -> None:
        part.signal(signal.SIGSTOP)
        await asyncio.sleep(self.rng.uniform(*STOPPED_S))
        part.signal(signal.SIGCONT)
        part.away = False

    async def _cut(self, part: ManagedProcess) -> None:
        hosts.cut(self.host_of[part.name])
        await asyncio.sleep(self.rng.uniform(*STOPPED_S))
        hosts.heal(self.host_of[part.name])
        part.away = False

    async def _fill_disk(self, part: ManagedProcess) -> None:
        disk = self.disk_of[part.name]
        from_bytes = part.log_bytes()
        hosts.fill(disk)
        await asyncio.sleep(self.rng.uniform(*STOPPED_S))
        hosts.make_room(disk)
        if not part.is_alive():
            raise Trouble(f"{part.name}: it ended because its disk was full:\n{part.tail(from_bytes)}")
        part.away = False

    async def _clone(self, part: ManagedProcess) -> None:
        """Start a second agent from a copy of this agent's disk, before or after the original restarts."""
        work_dir = self.disk_of.get(part.name, part.directory / part.name)
        if part.name in self.disk_of:  # the copy's disk may be filled too
            name = part.name + COPY_SUFFIX
            self.disk_of[name] = work_dir.with_name(name)
            hosts.make_disk(self.disk_of[name])
        copy = copy_of(part, work_dir)
        if part.name in self.host_of:
            self.host_of[copy.name] = self.host_of[part.name]
        self.copies.append(copy)
        self.parts.append(copy)
        first, second = (part, copy) if self.rng.random() < 0.5 else (copy, part)
        first.start()
        await asyncio.sleep(self.rng.uniform(*AWAY_S))
        second.start()
        await part.until_ready()
        await copy.until_ready()

    async def _rot(self, part: ManagedProcess) -> None:
        """Restart the process with one bit flipped. It must run unharmed, or exit and name the file."""
        await asyncio.sleep(self.rng.uniform(*AWAY_S))
        rotten = pick_bit(self.disk_of.get(part.name, part.directory / part.name), self.rng)
        if rotten is not None:
            rotten.flip()
        from_bytes = part.log_bytes()
        part.start()
        try:
            await part.until_ready()
        except Trouble:
            if rotten is None or part.is_alive() or not rotten.is_named_in(part.tail(from_bytes)):
                what = f"{part.name}: does not start, and does not name the file with a flipped bit: {rotten}"
                raise Trouble(f"{what}\n{part.tail(from_bytes)}") from None
            self.refused_rot += 1
            rotten.flip()
            part.start()
            await part.until_ready()
        else:
            if rotten is not None:
                rotten.heal()
