"""An isolator that frees a team's killed container from the kernel locks that the team's other containers hold.

A process that waits for such a lock survives SIGKILL, so a team could prevent the preemption of its tasks. Freezing a
cgroup interrupts its processes' system calls as a signal does, which releases their locks. The calls are restarted
after the thaw. Kernel document: Documentation/admin-guide/cgroup-v2.rst, "cgroup.freeze".
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Collection
from pathlib import Path

from ...protocol.ids import ContainerId
from ..pipeline.isolator import BaseIsolator, Ending, IsolatorContext

WAITS_S = (3.0, 5.0, 10.0, 20.0)
"""From SIGKILL to the first freeze, and between the later ones. A process that waits for a device never gets free."""
FROZEN_S = 1.0
STOP_WAIT_S = 2.0
"""How long a thread of a stopping agent may wait in the kernel, before all teams are frozen."""
_POLL_S = 0.05
MAX_THREADS = 100
"""Threads of a killed container that are examined. All that are left then wait."""


class LockHoldersIsolator(BaseIsolator):
    """Acts only on the containers of one of several teams. `cgroup_of` returns a container's cgroup directory, and
    `team_of` its team, or an empty string. A container that `is_paused` is left frozen."""

    name = "lock-holders"

    def __init__(
        self,
        cgroup_of: Callable[[ContainerId], str],
        team_of: Callable[[ContainerId], str],
        is_paused: Callable[[ContainerId], bool],
    ) -> None:
        self._is_paused = is_paused
        self._cgroup_of = cgroup_of
        self._team_of = team_of
        #: The teams of the started containers. The launcher would wait for a frozen child.
        self._teams: dict[ContainerId, str] = {}
        self._timers: dict[ContainerId, asyncio.TimerHandle] = {}
        self._frozen: dict[str, list[ContainerId]] = {}

    def start(self, watch: IsolatorContext) -> None:
        self._watch = watch
        self._loop = asyncio.get_running_loop()

    def started(self, container_id: ContainerId, pid: int) -> None:
        if team := self._team_of(container_id):
            self._teams[container_id] = team

    def killing(self, container_id: ContainerId, grace_ms: int) -> None:
        due_s, earlier = self._loop.time() + grace_ms / 1_000 + WAITS_S[0], self._timers.get(container_id)
        if container_id in self._teams and (earlier is None or due_s < earlier.when()):
            if earlier is not None:
                earlier.cancel()
            self._timers[container_id] = self._loop.call_at(due_s, self._examine, container_id, 1)

    def _examine(self, container_id: ContainerId, attempt: int) -> None:
        if (team := self._teams.get(container_id)) is None:
            return
        if team not in self._frozen and _is_waiting(self._cgroup_of(container_id)):
            others = self._frozen[team] = [one for one, its in self._teams.copy().items() if its == team]
            self._watch.log("team_frozen", level="warning", team=team, container=container_id, seconds=FROZEN_S)
            self._set_frozen(others, True)
            self._loop.call_later(FROZEN_S, self._thaw, team)
        if attempt < len(WAITS_S):
            self._timers[container_id] = self._loop.call_later(
                WAITS_S[attempt], self._examine, container_id, attempt + 1
            )

    def _thaw(self, team: str) -> None:
        self._set_frozen([name for name in self._frozen.pop(team, ()) if not self._is_paused(name)], False)

    def _set_frozen(self, names: Collection[ContainerId], is_frozen: bool) -> None:
        for name in names:
            try:
                Path(self._cgroup_of(name), "cgroup.freeze").write_text(str(int(is_frozen)))
            except OSError as error:
                if Path(self._cgroup_of(name)).exists():  # else it has ended
                    self._watch.log("freeze_not_set", level="error", container=name, text=str(error))

    def ended(self, container_id: ContainerId) -> Ending:
        if (timer := self._timers.pop(container_id, None)) is not None:
            timer.cancel()
        self._teams.pop(container_id, None)
        return Ending()

    def cleanup(self, container_id: ContainerId) -> None:
        self._teams.pop(container_id, None)

    def recover(self, kept: Collection[ContainerId]) -> Collection[ContainerId]:
        """Read the teams, and thaw what an agent that died has left frozen."""
        self._teams.update((name, team) for name in kept if (team := self._team_of(name)))
        self._set_frozen(tuple(self._teams), False)
        return ()

    def close(self) -> None:
        for timer in self._timers.values():
            timer.cancel()
        for team in tuple(self._frozen):
            self._thaw(team)
        if self._teams and _waits_for(STOP_WAIT_S):
            self._free_own_threads()

    def _free_own_threads(self) -> None:
        """A thread that waits for a task's lock would keep this process from ending. The team is unknown."""
        self._watch.log("teams_frozen", level="warning", seconds=FROZEN_S)
        self._set_frozen(names := tuple(self._teams), True)
        try:
            time.sleep(FROZEN_S)
        finally:
            self._set_frozen(names, False)


def _waits_for(duration_s: float) -> bool:
    """Whether a thread of this process stays in uninterruptible sleep for that long. Returns once none does."""
    until_s = time.monotonic() + duration_s
    threads = [thread.native_id for thread in threading.enumerate() if thread.native_id]
    while True:
        time.sleep(_POLL_S)  # also before the first look, so that the threads have begun their last work
        if not (threads := list(filter(_is_asleep, threads))) or time.monotonic() >= until_s:
            return bool(threads)


def _is_asleep(thread: int) -> bool:
    try:
        return _state_of(thread) == "D"
    except OSError:
        return False  # it has ended


def _is_waiting(cgroup: str) -> bool:
    """Whether a thread of the cgroup is in uninterruptible sleep."""
    with contextlib.suppress(OSError), Path(cgroup, "cgroup.threads").open() as threads:  # it may have just ended
        for thread in itertools.islice(threads, MAX_THREADS):
            if _is_asleep(int(thread)):
                return True
    return False


def _state_of(thread: int) -> str:
    """From `status`, because reading `stat` waits for a lock of the process."""
    return Path(f"/proc/{thread}/status").read_text(errors="replace").partition("\nState:\t")[2][:1]
