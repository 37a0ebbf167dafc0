"""Among several teams, terminates containers whose own network holds more uncounted socket memory than their `mem`.

This is a race and not a bound: a container keeps what it takes until the next look. Teams take turns on one thread, so
a team with very many sockets or containers delays mainly the look at its own.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Collection, Generator, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import accumulate
from operator import methodcaller
from pathlib import Path

import msgspec

from ...protocol.ids import ContainerId
from ...protocol.messages.containers import LaunchContainer
from ...protocol.resources import ranges
from ..cgroups.cgroup import Cgroup, CgroupError
from ..pipeline.isolator import Contribution, IsolatorContext, IsolatorError, Limitation
from ..pipeline.periodic import Action, PeriodicIsolator
from ..pipeline.records import ContainerRecords
from .isolator import NetworkIsolator
from .socket_memory import uncounted_bytes

INTERVAL_S = 0.2
TURN_S, MAX_TURN_S = 0.01, 0.2
"""The processor time that the look at one team gets in each interval; it goes on in the next. A turn is longer by
TURN_S for each GROWTH_BYTES that the kernel has taken meanwhile."""
GROWTH_BYTES = 16 << 20
"""A look begins when the kernel has taken this much more of the host's memory, or else after MAX_PAUSE_S."""
MAX_PAUSE_S = 30.0
MEASUREMENTS = 2
"""So many in a row must exceed the limit, because the sockets change while they are listed."""
FAILURE_EVENT = "socket_memory_not_measured"

_Look = Generator[Action | None, None, None]


class Watched(msgspec.Struct, frozen=True):
    """Records a container of one of several teams that is off the host's network."""

    container_id: ContainerId
    team: str


@dataclass
class _Team:
    look: _Look | None = None
    next_s: float = 0.0
    most_spare_bytes: int = 0
    """The highest `spare_bytes` since its last look began."""


def spare_bytes() -> int:
    """The host's memory that is available or that programs use. It falls when the kernel takes some. Raises OSError."""
    lines = Path("/proc/meminfo").read_bytes().splitlines()
    names = (b"MemAvailable:", b"AnonPages:", b"Shmem:")
    return sum(int(one.split()[1]) << 10 for one in lines if one.startswith(names))


class SocketMemoryWatch(PeriodicIsolator):
    """Has neither a thread nor a timer until the first such container. `cgroup_of` returns a container's cgroup."""

    name = "socket-memory"

    def __init__(self, work_dir: Path, network: NetworkIsolator, cgroup_of: Callable[[ContainerId], Cgroup]) -> None:
        super().__init__(self.take_turns, FAILURE_EVENT, INTERVAL_S)
        self._records = ContainerRecords(work_dir / "watched-networks", Watched)
        self._network = network
        self._cgroup_of = cgroup_of
        self._team_of: dict[ContainerId, str] = {}
        # The rest is used only on the thread.
        self._teams: dict[str, _Team] = {}
        self._logged = ""

    def start(self, watch: IsolatorContext) -> None:
        """Raises OSError if the records directory is unusable."""
        self._watch = watch
        self._records.start()
        self._team_of = {one.container_id: one.team for one in self._records.read()}
        if self._team_of:
            super().start(watch)

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        if launch.avoids_loopback:
            self._team_of[launch.container_id] = launch.team
            try:
                self._records.write(launch.container_id, Watched(launch.container_id, launch.team))
            except OSError as error:
                raise IsolatorError("spawn", f"network: cannot write {error.filename}: {error.strerror}") from None
        return Contribution()

    def started(self, container_id: ContainerId, pid: int) -> None:
        if self._threads is None and container_id in self._team_of:
            super().start(self._watch)

    def cleanup(self, container_id: ContainerId) -> None:
        if container_id in self._team_of:
            try:
                self._records.remove(container_id)
            except OSError as error:
                raise IsolatorError("spawn", f"network: cannot remove {error.filename}: {error.strerror}") from None
            del self._team_of[container_id]

    def recover(self, kept: Collection[ContainerId]) -> Collection[ContainerId]:
        return self._team_of.copy().keys() - set(kept)

    def take_turns(self) -> list[Action]:
        """Begin or continue each team's look. Returns terminations and log lines. Blocks. Raises OSError."""
        self._teams = {name: self._teams.get(name) or _Team() for name in set(self._team_of.copy().values())}
        spare, now_s = spare_bytes(), time.monotonic()
        actions: list[Action] = []
        for name, team in self._teams.items():
            team.most_spare_bytes = max(team.most_spare_bytes, spare)
            growth = (team.most_spare_bytes - spare) // GROWTH_BYTES
            if team.look is None and (growth or now_s >= team.next_s):
                team.look, team.most_spare_bytes, team.next_s = self._look_at(name), spare, now_s + MAX_PAUSE_S
            until_s = time.thread_time() + min(TURN_S * (1 + growth), MAX_TURN_S)
            for action in team.look or ():
                if action is not None:
                    actions.append(action)
                elif time.thread_time() >= until_s:
                    break
            else:
                team.look = None
        return actions

    def _look_at(self, team: str) -> _Look:
        #: The containers of a task group share a namespace, and so their `mem`.
        sharing: dict[int, list[ContainerId]] = {}
        for container_id in [one for one, its_team in self._team_of.copy().items() if its_team == team]:
            try:
                if (namespace := self._open_namespace(container_id)) is not None:
                    sharing.setdefault(os.fstat(namespace).st_ino, []).append(container_id)
                    os.close(namespace)
            except (CgroupError, OSError) as error:
                yield self._log_line(error)
            yield None
        for containers in sharing.values():
            try:
                yield from self._judge(containers)
            except (CgroupError, OSError) as error:
                if all(self._cgroup_of(one).exists() for one in containers):
                    yield self._log_line(error)
            yield None

    def _judge(self, containers: Sequence[ContainerId]) -> _Look:
        limits = [self._cgroup_of(one).node.memory.max for one in containers]
        if None in limits:
            return
        limit_bytes = sum(one or 0 for one in limits)
        namespace = next((one for one in map(self._open_namespace, containers) if one is not None), None)
        if namespace is None:
            return
        try:
            for _ in range(MEASUREMENTS):
                for used_bytes in accumulate(uncounted_bytes(namespace, self._published(containers))):
                    if used_bytes > limit_bytes:
                        break
                    yield None
                else:
                    return
        finally:
            os.close(namespace)
        text = (
            f"memory limit of {limit_bytes >> 20} MiB exceeded by TCP connections that were not accepted, or by "
            "unread netlink messages; accept or read them sooner, or request more mem"
        )
        for one in containers:
            yield methodcaller("limit", one, Limitation("memory", text))

    def _published(self, containers: Sequence[ContainerId]) -> ranges.Ranges:
        """The ports inside the containers that others can reach."""
        endpoints = [one for one in self._network.endpoints() if one.container_id in containers]
        mapped = ((port.container_port, port.container_port) for one in endpoints for port in one.ports)
        return ranges.canonical((*mapped, *(pair for one in endpoints for pair in one.port_ranges)))

    def _open_namespace(self, container_id: ContainerId) -> int | None:
        """A descriptor of the container's network namespace; None if it has none yet, or no more."""
        host = Path("/proc/self/ns/net").stat()
        for path in self._namespace_paths(container_id):
            with suppress(FileNotFoundError, ProcessLookupError):
                if not os.path.samestat(os.fstat(namespace := os.open(path, os.O_RDONLY)), host):
                    return namespace
                os.close(namespace)
        return None

    def _namespace_paths(self, container_id: ContainerId) -> Iterator[Path]:
        if (joined := self._network.joined(container_id)) is not None:
            yield Path(joined.namespace)
            return
        for pid in self._cgroup_of(container_id).pids():
            # Each thread, because a process whose first thread has ended shows no namespace.
            with suppress(FileNotFoundError, ProcessLookupError):
                yield from (thread / "ns/net" for thread in Path(f"/proc/{pid}/task").iterdir())

    def _log_line(self, error: Exception) -> Action | None:
        """None if the last line had the same text."""
        previous, self._logged = self._logged, str(error)
        return None if self._logged == previous else methodcaller("log", FAILURE_EVENT, "warning", text=self._logged)
