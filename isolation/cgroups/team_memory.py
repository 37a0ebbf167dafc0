"""Among several teams, keeps the memory that a team holds beyond its requests from being given out twice.

A page stays charged to the cgroup that made it, also if another container has got its file, pipe or socket. So an ended
container's cgroup is kept while it has such pages. A custom executor likewise keeps its limit when its task ends. A
launch that needs this memory waits (memory_ledger.py), an executor whose new task needs it is frozen, and after GRACE_S
the holder is terminated. If a team holds more than all its limits, that happens even if nobody waits.
Kernel document: Documentation/admin-guide/cgroup-v2.rst, "Memory Ownership".
"""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from operator import methodcaller

from ...protocol.ids import ContainerId
from ...protocol.messages.containers import LaunchContainer
from ..pipeline.isolator import (
    Contribution,
    Ending,
    IsolatorContext,
    IsolatorError,
    Limitation,
    Wait,
)
from ..pipeline.periodic import Action, PeriodicIsolator
from .cgroup import Cgroup, CgroupError
from .limits import MEM_MIN_BYTES, Write
from .memory_ledger import FREE_BYTES, Account, MemoryLedger
from .reclaim import lower_limit, make_room
from .tree import CgroupTree, team_key
from .usage import held_bytes, pinned_bytes

GRACE_S = 2.0
"""The time for the kernel or an executor to free an ended task's memory. It is short, because a new task may wait."""
MAX_WAIT_S = 10.0
"""After this long, a request is granted beside memory that the kernel has not freed."""
POLL_S = 0.02
"""The pause between looks while a request waits."""
MIN_LEFTOVER_BYTES = 256 << 10
"""A cgroup with less is removed. The kernel updates its counters in batches of this size."""
MAX_KEPT = 2_000
"""Limit on a team's kept cgroups. Reaching it counts as too much memory, because each costs the kernel some too."""
_FRAMEWORK = "user.mesos-actor.framework"
"""The cgroup's extended attribute that names its framework, for an agent that has restarted."""
_FREEZE, _THAW = Write("cgroup", "cgroup.freeze", "1"), Write("cgroup", "cgroup.freeze", "0")


@dataclass
class _Container:
    """A team's container. The one whose name is `_rest_of(team)` stands for the team's removed cgroups."""

    team: str
    framework_id: str = ""
    is_started: bool = False
    ended_s: float | None = None
    is_kept: bool = False
    """Whether the cgroup has survived its cleanup, so that this isolator must remove it."""
    has_accused: bool = False
    """Whether its framework's containers have been terminated for its memory."""
    waiting_since_s: float | None = None
    is_paused: bool = False
    """Whether it is an executor whose higher limit is postponed."""
    is_shrinking: bool = False
    """Whether it is an executor whose cached pages are being dropped."""


class TeamMemoryIsolator(PeriodicIsolator):
    """`capacity_bytes` is the agent's `mem`. It has no thread until the first team's container. CgroupIsolator must ask
    `resize` and `keeps`. Containers without a team count with their requests, and never wait."""

    name = "team-memory"

    def __init__(self, tree: CgroupTree, capacity_bytes: int | None) -> None:
        super().__init__(self.look, "team_memory_not_measured", GRACE_S / 4)
        self._tree = tree
        #: Guards the rest.
        self._changed = threading.Condition()
        self._ledger = MemoryLedger(capacity_bytes)
        self._containers: dict[ContainerId, _Container] = {}
        #: Since when each team has been a debtor at every look. Used only on the thread.
        self._debtors_since_s: dict[str, float] = {}

    def start(self, watch: IsolatorContext) -> None:
        """Raises CgroupError or OSError if the tree cannot be read."""
        self._watch = watch
        for name in map(ContainerId, self._tree.names()):
            cgroup, team = self._tree.of(name), self._tree.team_of(name)
            request_bytes = ceiling_bytes = cgroup.node.memory.low or 0
            if team:
                ceiling_bytes = cgroup.node.memory.max or request_bytes
                marks = os.listxattr(cgroup.directory)
                framework_id = os.getxattr(cgroup.directory, _FRAMEWORK).decode() if _FRAMEWORK in marks else ""
                self._containers[name] = _Container(team, framework_id, is_paused=ceiling_bytes < request_bytes)
            self._ledger.set(name, Account(team, request_bytes, ceiling_bytes))
        self._loop = asyncio.get_running_loop()
        if self._containers:
            super().start(watch)
        self._give_up_paused()

    def close(self) -> None:
        super().close()
        self._give_up_paused()

    def _give_up_paused(self) -> None:
        """A frozen executor could not register with a restarted agent in time, and would be terminated."""
        with self._changed:
            for name in [name for name, one in self._containers.items() if one.is_paused]:
                self._give_up(name, self._containers[name].waiting_since_s)

    # -- requests ---------------------------------------------------------------------------------------------------

    def admit(self, launch: LaunchContainer, sandbox: str) -> Wait | None:
        name, team = launch.container_id, team_key(launch.team_name)
        if self._threads is None:
            super().start(self._watch)
        with self._changed:
            self._containers[name] = _Container(team, launch.framework_id)
            return None if self._request(name, Account(team, _request_of(launch), 0)) else partial(self._wait, name)

    def _wait(self, name: ContainerId, cancelled: threading.Event) -> None:
        with self._changed:
            while name in self._ledger.waiting and not cancelled.is_set():
                self._changed.wait(GRACE_S / 4)

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        if not launch.has_rivals:
            self.resize(launch)
            return Contribution()
        try:
            os.setxattr(self._tree.of(launch.container_id).directory, _FRAMEWORK, launch.framework_id.encode())
        except OSError as error:
            raise IsolatorError("spawn", f"limits: cannot mark {error.filename}: {error.strerror}") from None
        return Contribution()

    def started(self, container_id: ContainerId, pid: int) -> None:
        with self._changed:
            if (container := self._containers.get(container_id)) is not None:
                container.is_started = True
                if container.is_paused:
                    self._write(container_id, _FREEZE)

    def resize(self, launch: LaunchContainer) -> bool:
        """Note a container's new request. Returns False if its memory limit must stay as it is: the container is
        being killed, or is frozen until this isolator has raised the limit."""
        name, request_bytes = launch.container_id, _request_of(launch)
        with self._changed:
            if (container := self._containers.get(name)) is None:
                self._ledger.set(name, Account("", launch.resources.mem_bytes(), launch.resources.mem_bytes()))
                return True
            if not (account := self._ledger.accounts[name]).request_bytes:  # it is being killed
                return False
            if self._request(name, account._replace(request_bytes=request_bytes)):
                return True
            container.is_paused = True
            if container.is_started:  # the launcher would wait for a frozen child
                self._write(name, _FREEZE)
            return False

    def is_paused(self, name: ContainerId) -> bool:
        """Whether the container must stay frozen, because its higher limit is postponed."""
        return (container := self._containers.get(name)) is not None and container.is_paused

    def _request(self, name: ContainerId, account: Account) -> bool:
        """Return whether the account's request is granted."""
        self._ledger.set(name, account)
        self._grant()
        if name not in self._ledger.waiting:
            self._end_wait(name)
            return True
        if self._containers[name].waiting_since_s is None:
            since_s = self._containers[name].waiting_since_s = time.monotonic()
            self._loop.call_later(MAX_WAIT_S, self._give_up, name, since_s)
            self._hurry()
        return False

    def _give_up(self, name: ContainerId, since_s: float | None) -> None:
        with self._changed:
            if name in self._ledger.waiting and self._containers[name].waiting_since_s == since_s:
                self._watch.log("memory_overcommitted", level="warning", container=name, teams=self._ledger.debtors())
                self._ledger.raise_ceiling(name)
                self._end_wait(name)

    def _grant(self) -> None:
        for name in self._ledger.grant():
            self._end_wait(ContainerId(name))

    def _end_wait(self, name: ContainerId) -> None:
        container = self._containers[name]
        container.waiting_since_s = None
        if container.is_paused:
            container.is_paused = False
            self._write(name, Write("memory", "memory.max", str(self._ledger.accounts[name].ceiling_bytes)))
            self._write(name, _THAW)
        self._changed.notify_all()

    def _write(self, name: ContainerId, write: Write) -> None:
        """Terminates the container after a failure. Call it on any thread."""
        try:
            self._tree.of(name).apply((write,))
        except CgroupError as error:
            self._loop.call_soon_threadsafe(self._watch.limit, name, Limitation("update", str(error)))

    # -- ends -------------------------------------------------------------------------------------------------------

    def killing(self, container_id: ContainerId, grace_ms: int) -> None:
        """A removed framework's container is killed for a launch that has its memory already, and so must wait."""
        with self._changed:
            if not grace_ms and (container := self._containers.get(container_id)) is not None and container.is_started:
                self._request(container_id, self._ledger.accounts[container_id]._replace(request_bytes=0))

    def ended(self, container_id: ContainerId) -> Ending:
        with self._changed:
            if (container := self._containers.get(container_id)) is None:
                self._ledger.set(container_id, None)
            elif container.ended_s is None:
                container.ended_s, container.is_paused = time.monotonic(), False
                self._ledger.set(container_id, self._ledger.accounts[container_id]._replace(request_bytes=0))
                self._end_wait(container_id)
            self._grant()
        return Ending()

    def keeps(self, name: ContainerId) -> bool:
        """Whether the cgroup of a container that is being cleaned up must stay. For any thread. Raises OSError."""
        self.ended(name)
        if (container := self._containers.get(name)) is None:
            return False
        container.is_kept = self._measure_leftover(name) >= MIN_LEFTOVER_BYTES
        if not container.is_kept:
            self._forget(name)
        return container.is_kept

    def _measure_leftover(self, name: ContainerId) -> int:
        size_bytes = held_bytes(_stat_of(self._tree.of(name)))
        self._set_ceiling(name, size_bytes)
        return size_bytes

    def _set_ceiling(self, name: ContainerId, size_bytes: int) -> None:
        with self._changed:
            if (account := self._ledger.accounts.get(name)) is not None:
                self._ledger.set(name, account._replace(ceiling_bytes=max(size_bytes, account.request_bytes)))
                self._grant()

    def _forget(self, name: ContainerId) -> None:
        with self._changed:
            self._containers.pop(name, None)
            self._ledger.set(name, None)
            self._grant()

    # -- taking memory back -----------------------------------------------------------------------------------------

    def _pause_s(self) -> float:
        return POLL_S if self._ledger.waiting else self._interval_s

    def look(self) -> list[Action]:
        """Measure the excesses, and return terminations and log lines. Blocks. Raises OSError."""
        teams: dict[str, dict[ContainerId, _Container]] = {}
        with self._changed:
            for name, one in self._containers.items():
                teams.setdefault(one.team, {})[name] = one
        self._debtors_since_s = {team: since_s for team, since_s in self._debtors_since_s.items() if team in teams}
        return [action for team, members in teams.items() for action in self._look_at(team, members)]

    def _look_at(self, team: str, members: dict[ContainerId, _Container]) -> Iterator[Action]:
        rest, due_s = _rest_of(team), time.monotonic() - GRACE_S
        ended = {name: one for name, one in members.items() if one.ended_s is not None and name != rest}
        live = {name: one for name, one in members.items() if one.ended_s is None and one.is_started}
        sizes_bytes = {name: self._measure_leftover(name) for name in ended}
        executors = [name for name, one in members.items() if one.ended_s is None and self._measure_limit(name)]
        sizes_bytes[rest], unused_bytes = self._measure_rest(team, bool(live))
        if (container := self._containers.get(rest)) is not None:
            ended[rest] = container
        due = {name: one for name, one in ended.items() if one.ended_s is not None and one.ended_s <= due_s}
        large = {name: one for name, one in due.items() if live and sizes_bytes[name] >= MIN_LEFTOVER_BYTES}
        for name in due.keys() - large.keys():
            yield from self._remove(name, due[name])
        needed_since_s = self._needed_since_s(team)
        size_bytes = sum(sizes_bytes[name] for name in large)
        is_needed = needed_since_s is not None or unused_bytes < -FREE_BYTES
        if len(large) >= MAX_KEPT or (is_needed and size_bytes > FREE_BYTES):
            yield from _terminations(large, live, size_bytes)
        if needed_since_s is not None:
            yield from (partial(self._shrink, name, members[name], needed_since_s <= due_s) for name in executors)

    def _needed_since_s(self, team: str) -> float | None:
        """Since when the oldest waiting request has needed the team's excess; None if that is not needed. The time is
        the team's, because its executors could take turns in having an excess."""
        with self._changed:
            if team not in self._ledger.debtors():
                self._debtors_since_s.pop(team, None)
                return None
            since_s = self._debtors_since_s.setdefault(team, time.monotonic())
            oldest = next(iter(self._ledger.waiting), None)
            return max(since_s, (oldest and self._containers[ContainerId(oldest)].waiting_since_s) or 0.0)

    def _measure_limit(self, name: ContainerId) -> bool:
        """Return whether a starting or running container's limit is above its request."""
        if name not in self._ledger.exceeding:
            return False
        with self._changed, suppress(FileNotFoundError):  # it has just been removed
            if name in self._ledger.exceeding and self._containers[name].ended_s is None:
                self._set_ceiling(name, self._tree.of(name).node.memory.max or 0)
                return name in self._ledger.exceeding
        return False

    def _measure_rest(self, team: str, has_holders: bool) -> tuple[int, int]:
        """Return what the team holds beyond all its ceilings, which is in removed cgroups; and what it does not use of
        its running containers' ceilings, or the negative excess."""
        rest, before_bytes = _rest_of(team), self._ledger.ceilings_bytes[team]
        used_bytes = pinned_bytes(_stat_of(self._tree.of_team(team))) if has_holders else 0
        with self._changed:
            ceilings_bytes = max(before_bytes, self._ledger.ceilings_bytes[team])
            ended_bytes = {
                name: self._ledger.accounts[name].ceiling_bytes
                for name in map(ContainerId, self._ledger.exceeding)
                if (one := self._containers[name]).team == team and one.ended_s is not None
            }
            size_bytes = max(0, used_bytes - ceilings_bytes + ended_bytes.get(rest, 0))
            if size_bytes < MIN_LEFTOVER_BYTES:
                self._forget(rest)
            else:
                self._containers.setdefault(rest, _Container(team, ended_s=time.monotonic()))
                self._request(rest, Account(team, 0, size_bytes))
        return size_bytes, ceilings_bytes - sum(ended_bytes.values()) - used_bytes

    def _remove(self, name: ContainerId, container: _Container) -> Iterator[Action]:
        """Remove a kept cgroup. Yields a log line after a failure, and then tries again at the next look."""
        if container.is_kept:
            try:
                self._tree.destroy(self._tree.of(name), 0)
            except CgroupError as error:
                container.ended_s = time.monotonic()
                yield methodcaller("log", "not_cleaned_up", "warning", container=name, text=str(error))
            else:
                self._forget(name)

    def _shrink(self, name: ContainerId, container: _Container, is_due: bool, watch: IsolatorContext) -> None:
        """Lower an executor's limit to its request if it fits. If it does not and `is_due`, terminate it."""
        account, cgroup = self._ledger.accounts.get(name), self._tree.of(name)
        if account is None or container.ended_s is not None or container.is_shrinking or self._threads is None:
            return

        def lower(fits: bool) -> None:
            container.is_shrinking = False
            now = self._ledger.accounts.get(name)
            if now is not None and now.request_bytes and now.excess_bytes and ((fits and now == account) or is_due):
                lower_limit(cgroup, now.request_bytes, watch)
                self._measure_limit(name)

        container.is_shrinking = True
        self._threads.run(partial(make_room, cgroup, account.request_bytes), lower, container.team)


def _request_of(launch: LaunchContainer) -> int:
    return max(launch.resources.mem_bytes(), MEM_MIN_BYTES)


def _rest_of(team: str) -> ContainerId:
    return ContainerId(f"{team}/")  # no container's id has a slash


def _terminations(
    leftovers: Mapping[ContainerId, _Container], live: Mapping[ContainerId, _Container], size_bytes: int
) -> list[Action]:
    """Choose among the `live` containers: first those of the leftovers' frameworks, then all, because the kernel does
    not say which has the pages. Gives the leftovers another grace period."""
    frameworks = {one.framework_id for one in leftovers.values()}
    is_first = not any(one.has_accused for one in leftovers.values())
    chosen = [name for name, one in live.items() if is_first and one.framework_id in frameworks] or [*live]
    for one in leftovers.values():
        one.has_accused, one.ended_s = True, time.monotonic()
    text = (
        f"its team's containers on this host keep {size_bytes >> 20} MiB of shared memory, pipes or sockets of tasks "
        "that have ended, which no request covers any more; release them, or keep those tasks running"
    )
    return [methodcaller("limit", name, Limitation("memory", text)) for name in chosen]


def _stat_of(cgroup: Cgroup) -> Mapping[str, int]:
    """Its `memory.stat`; empty if it is gone. Raises OSError."""
    try:
        return cgroup.node.memory.stat
    except OSError:
        if cgroup.exists():
            raise
        return {}
