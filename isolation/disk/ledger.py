"""Keeps the requested `disk` of teams' containers and volumes free, by setting the containers' project quotas.

claims.py has the rule. A limit is raised only out of what no other limit covers, so no write can take another
container's room. If that is not enough for a launch, the launch waits, and the `disk` port reports a DiskShortage. It
never starts without its room, unless the shortage is tolerated.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from ...protocol.messages.containers import DiskShortage, LaunchContainer
from ..pipeline.isolator import IsolatorError, Wait
from .claims import Claim, cushions, divided, margins, shortage, unlent
from .fullness import Space
from .limit import BYTES_PER_INODE, FIRST_VOLUME_PROJECT, HEADROOM_BYTES, shown_size
from .quota import UNIT_BYTES, ProjectQuotas

MAX_WAIT_S = 50.0
"""After this long, a launch that lacks its room is dropped. An executor's default time to register is longer."""
MAX_LOAN_WAIT_S = 10.0
"""How long a launch without a request waits for the end of a shortage."""
LEAST_REQUEST = (128 << 10, 32)
"""The bytes and files that every container has, for its own directories and output."""
CLOSED = (2 * UNIT_BYTES, 1)
"""The least limits, since 0 is none. They differ from a leftover's (leftovers.py)."""
UNLIMITED_BYTES = 1 << 60
_CANCEL_POLL_S = 0.1

Amounts = tuple[int, int]
"""Bytes and inodes."""


def space_of(path: Path) -> Space:
    """The space of the file system that holds `path`. Raises OSError."""
    found = os.statvfs(path)
    unit = found.f_frsize
    return Space(found.f_blocks * unit, found.f_bavail * unit, found.f_files, found.f_favail)


@dataclass(eq=False)
class _Account:
    team: str
    requested_bytes: int
    ceiling_bytes: int
    limits: list[int]
    sandbox: Path | None = None


class DiskLedger:
    """The accounts of the projects on the file system of `work_dir`. Thread-safe. Methods raise OSError."""

    def __init__(self, work_dir: Path, low_bytes: int, space: Callable[[Path], Space] = space_of) -> None:
        self._work_dir = work_dir.absolute()
        self.low_bytes = low_bytes
        """The agent's `disk_low_bytes`."""
        self._space = space
        self.is_used = False
        """Whether there has been an account. `balance` must then be called regularly."""
        self.is_tolerated = False
        """Whether the agent cannot end the present shortage (TolerateShortage)."""
        #: Guards all below, and is notified after each balance.
        self._changed = threading.Condition()
        self._balancing = threading.Lock()
        self._accounts: dict[int, _Account] = {}
        #: The accounts that were closed during the running balance. They may have written since it has measured.
        self._closed: dict[int, _Account] = {}
        self._unlent = [0, 0]
        self._inode_bytes = BYTES_PER_INODE
        self._balances_begun = self._balances_done = 0
        self._is_short = False

    def use(self, quotas: ProjectQuotas) -> None:
        """Start with the file system's quotas."""
        self._quotas = quotas

    # -- accounts ---------------------------------------------------------------------------------------------------

    def restore(self, project: int, team: str, requested_bytes: int, limit_bytes: int | None, root_bytes: int) -> None:
        """Take up an account of the agent's former run, with its present quota."""
        with self._changed:
            limits = [limit or UNLIMITED_BYTES for limit in self._quotas.both_limits(project)]
            self._accounts[project] = _Account(team, *_sizes(requested_bytes, limit_bytes, root_bytes), limits)
            self.is_used = True

    def open(self, project: int, launch: LaunchContainer, sandbox: str) -> Wait | None:
        """Add a new project. Returns what its launch must wait for, unless it has got its whole limit at once."""
        with self._changed:
            sizes = _sizes(launch.requested_disk_bytes, launch.resources.disk_bytes() or None, 0)
            account = self._accounts[project] = _Account(launch.team_name, *sizes, [0, 0], Path(sandbox))
            self.is_used = True
            ceilings = _ceilings(account)
            fits = all(most <= left for most, left in zip(ceilings, self._unlent, strict=True))
            if self.is_tolerated or (fits and not launch.volumes):  # a new volume is not counted yet
                self._raise(project, account, ceilings)
                return None
            self._quotas.set_limit(project, *LEAST_REQUEST)  # the launch needs that in any case
            account.limits = list(LEAST_REQUEST)
            return partial(self._wait, project, launch, self._balances_begun + 1, time.monotonic())

    def resize(self, project: int, requested_bytes: int, limit_bytes: int | None, root_bytes: int) -> None:
        """Change an account. It gets at once what is not lent, and the rest as room is made."""
        with self._changed:
            if (account := self._accounts.get(project)) is not None:
                account.requested_bytes, account.ceiling_bytes = _sizes(requested_bytes, limit_bytes, root_bytes)
                self._lower(project, account, _ceilings(account))
                self._raise(project, account, _ceilings(account))

    def add_existing(self, project: int, size_bytes: int, inodes: int) -> None:
        """Raise the project's limits for files that are already on the disk, and are about to be charged to it."""
        with self._changed:
            if (account := self._accounts.get(project)) is not None:
                account.requested_bytes += size_bytes
                account.ceiling_bytes += size_bytes
                limit_bytes, limit_inodes = account.limits
                self._set(project, account, (limit_bytes + size_bytes, limit_inodes + inodes))

    def close(self, project: int) -> None:
        """Remove the account. Nothing more can be written in its project."""
        with self._changed:
            if (account := self._accounts.pop(project, None)) is not None:
                if self._balancing.locked():
                    self._closed[project] = account
                self._quotas.set_limit(project, *CLOSED)

    def has_account(self, sandbox: Path) -> bool:
        """Whether this run of the agent has opened an account for `sandbox`, and not closed it."""
        with self._changed:
            return any(account.sandbox == sandbox for account in self._accounts.values())

    def take_over(self, descriptor: int) -> bool:
        """Take a complete file out of its project, if what is not lent covers the room that the project gets back.
        Returns whether it did. Call it on a thread."""
        with self._balancing:  # a running balance has measured the file in its project
            size_bytes = os.fstat(descriptor).st_blocks * 512
            with self._changed:
                if size_bytes > self._unlent[0] and not self.is_tolerated:
                    return False
                self._unlent[0] -= size_bytes
            self._quotas.assign(descriptor, 0)
            return True

    def _set(self, project: int, account: _Account, limits: Amounts) -> bool:
        """Set the quota of an open account. Returns whether that has changed it."""
        wanted = list(map(max, (limits[0] // UNIT_BYTES * UNIT_BYTES, limits[1]), CLOSED))
        if wanted == account.limits or self._accounts.get(project) is not account:
            return False
        self._quotas.set_limit(project, *wanted)
        account.limits = wanted
        return True

    def _lower(self, project: int, account: _Account, goals: Amounts) -> bool:
        return self._set(project, account, (min(goals[0], account.limits[0]), min(goals[1], account.limits[1])))

    def _raise(self, project: int, account: _Account, goals: Amounts, used: Amounts = (0, 0)) -> None:
        """Raise the limits towards `goals`, as far as something is not lent."""
        limits = list(account.limits)
        for kind, goal in enumerate(goals):
            if goal > limits[kind]:
                start = min(goal, max(limits[kind], used[kind]))
                added = goal - start if self.is_tolerated else min(goal - start, max(0, self._unlent[kind]))
                self._unlent[kind] -= added
                limits[kind] = start + added
        self._set(project, account, (limits[0], limits[1]))

    def _requests(self, account: _Account) -> Amounts:
        least_bytes, least_inodes = LEAST_REQUEST
        size_bytes = account.requested_bytes // UNIT_BYTES * UNIT_BYTES
        return max(least_bytes, size_bytes), max(least_inodes, size_bytes // self._inode_bytes)

    def _has_room(self, account: _Account, has_volumes: bool) -> bool:
        """Whether the account has its request. A volume has its quota from the start, so that must be covered too."""
        has_request = all(limit >= least for limit, least in zip(account.limits, self._requests(account), strict=True))
        return has_request and (self.is_tolerated or not has_volumes or min(self._unlent) >= 0)

    def _wait(
        self, project: int, launch: LaunchContainer, balance: int, began_s: float, cancelled: threading.Event
    ) -> None:
        """Block until the launch has its room. Raises IsolatorError after MAX_WAIT_S."""
        with contextlib.suppress(OSError):  # the `disk` port repeats it, and reports the error
            self.balance(unless_done=balance)
        with self._changed:
            while (account := self._accounts.get(project)) is not None and not cancelled.is_set():
                waited_s = time.monotonic() - began_s
                if self._has_room(account, bool(launch.volumes)):
                    if launch.requested_disk_bytes or not self._is_short or waited_s >= MAX_LOAN_WAIT_S:
                        return
                elif waited_s >= MAX_WAIT_S:
                    what = shown_size(launch.requested_disk_bytes) + (" and its volumes" if launch.volumes else "")
                    text = f"disk: this agent could not make room for {what} in {MAX_WAIT_S:g} s; launch it again"
                    raise IsolatorError("full", text)
                self._changed.wait(_CANCEL_POLL_S)

    # -- balancing --------------------------------------------------------------------------------------------------

    def balance(self, unless_done: int = 0) -> DiskShortage | None:
        """Measure, and divide the free space again. Call it on a thread. Returns the state of the disk, or None if the
        balance with the number `unless_done` has been made."""
        with self._balancing:
            if 0 < unless_done <= self._balances_done:
                return None
            with self._changed:
                self._balances_begun += 1
            report, plan = self._plan()
            has_lowered = False
            for project, account, goals, _ in plan:
                with self._changed:
                    floors = map(min, account.limits, self._requests(account))  # it may have grown meanwhile
                    goal_bytes, goal_inodes = map(max, goals, floors)
                    has_lowered |= self._lower(project, account, (goal_bytes, goal_inodes))
            if has_lowered:  # a container may have used a loan just before that was taken back
                report, plan = self._plan()
            for project, account, goals, used in plan:
                with self._changed:
                    goal_bytes, goal_inodes = map(min, goals, _ceilings(account))
                    self._raise(project, account, (goal_bytes, goal_inodes), used)
            with self._changed:
                self.is_tolerated &= report.free < report.needed
                self._is_short = report.free < report.needed and not self.is_tolerated
                self._balances_done = self._balances_begun
                self._changed.notify_all()
                return replace(report, is_tolerated=self.is_tolerated)

    def _plan(self) -> tuple[DiskShortage, list[tuple[int, _Account, Amounts, Amounts]]]:
        """Measure, and set what is not lent. Returns the state, and each account's next limits and its usage."""
        with self._changed:
            self._closed.clear()
            accounts = dict(self._accounts)
        volumes = {project: self._volume(project) for project in self._volume_projects()}
        accounts |= volumes
        # Tasks write and delete meanwhile. The lower usage is safe for lending, the higher one for making room.
        before = {project: self._quotas.usage(project) for project in accounts}
        space = self._space(self._work_dir)
        usages = {project: (before[project], self._quotas.usage(project)) for project in accounts}
        with self._changed:
            self._inode_bytes = max(BYTES_PER_INODE, space.inodes and space.size_bytes // space.inodes)
            accounts = volumes | self._closed | self._accounts
            low, high = ([self._claims(accounts, usages, kind, pick) for kind in (0, 1)] for pick in (min, max))
            margin_bytes, margin_inodes = margins(space, self.low_bytes)
            free = (
                space.free_bytes - margin_bytes,
                space.free_inodes - margin_inodes if space.inodes else UNLIMITED_BYTES,
            )
            self._unlent = list(map(unlent, free, low))
        divide = partial(divided, is_overcommitted=self.is_tolerated)
        goals = zip(*map(divide, free, cushions(space, self.low_bytes), low), strict=True)
        used = ((of_bytes.used, of_inodes.used) for of_bytes, of_inodes in zip(*low, strict=True))
        plan = [one for one in zip(accounts, accounts.values(), goals, used, strict=True) if one[0] not in volumes]
        return shortage(space, self.low_bytes, *high), plan

    def _claims(
        self,
        accounts: dict[int, _Account],
        usages: dict[int, tuple[Amounts, Amounts]],
        kind: int,
        pick: Callable[[int, int], int],
    ) -> list[Claim]:
        claims = []
        for project, one in accounts.items():
            first, second = usages.get(project, ((0, 0), (0, 0)))
            requested = 0 if project in self._closed else self._requests(one)[kind]
            limit, ceiling = one.limits[kind], _ceilings(one)[kind]
            claims.append(Claim(one.team, min(requested, ceiling), ceiling, limit, pick(first[kind], second[kind])))
        return claims

    def _volume_projects(self) -> Iterator[int]:
        for path in self._work_dir.glob("volumes/roles/*/*"):
            with contextlib.suppress(FileNotFoundError):  # it was just destroyed
                yield FIRST_VOLUME_PROJECT + path.lstat().st_ino

    def _volume(self, project: int) -> _Account:
        size_bytes = self._quotas.limit_bytes(project)
        return _Account("", size_bytes, size_bytes, [size_bytes, size_bytes // self._inode_bytes])


def _sizes(requested_bytes: int, limit_bytes: int | None, root_bytes: int) -> tuple[int, int]:
    """A container's request and its ceiling, as its project counts them."""
    ceiling_bytes = UNLIMITED_BYTES if limit_bytes is None else limit_bytes + root_bytes + HEADROOM_BYTES
    return requested_bytes + root_bytes, ceiling_bytes


def _ceilings(account: _Account) -> Amounts:
    return account.ceiling_bytes, account.ceiling_bytes // BYTES_PER_INODE
