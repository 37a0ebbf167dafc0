"""Home directories for the members of teams whose Unix user has none on this host (host_paths/home_states.py).

A home is `<work_dir>/homes/<principal>-<uid>`, and lasts until an operator removes it. privacy/plan.py hides it from
the tasks of all other principals.

A project quota limits a home where the disk has those. Homes in use are also measured, and one that has grown beyond
the limit ends its tasks. Tasks still start in it, or nobody could make space. Since short ones may end before they are
measured, none starts at REFUSAL_FACTOR times the limit.
"""

import os
import shutil
import threading
from collections.abc import Callable, Collection
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from mesos_actor.isolation.disk.limit import disk_limitation, shown_size
from mesos_actor.isolation.disk.usage import DiskUsage, Look, Round, ScanTarget, Schedule
from mesos_actor.isolation.disk.volumes import limit_directory
from mesos_actor.isolation.host_paths.accounts import Owner
from mesos_actor.isolation.pipeline.isolator import IsolatorContext, IsolatorError, Limitation
from mesos_actor.isolation.pipeline.paths import directory_name
from mesos_actor.isolation.pipeline.records import ExecContexts
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.errors import StorageError
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.ports import TimerHandle

DEFAULT_MAX_BYTES = 20 << 30
"""The default size limit of a home on a large disk."""
DEFAULT_HOMES_PER_DISK = 10
"""The divisor that gives a home's default size limit from the size of a small disk."""
REFUSAL_FACTOR = 2
"""The multiple of its limit above which a home starts no more tasks."""
PAUSE_FACTOR = 20
"""The least pause after a round of measurements, as a multiple of the round's duration."""


class _Excess(NamedTuple):
    """The last measurement of a home that is over the limit."""

    usage: DiskUsage
    text: str


class Homes:
    """Creates the home directories that one agent provides to users, and limits their size. `containers` returns the
    ids of its containers.
    """

    def __init__(
        self, work_dir: Path, settings: ContainerSettings, containers: Callable[[], Collection[ContainerId]]
    ) -> None:
        self._work_dir = work_dir
        self._directory = work_dir / "homes"
        self.limit_bytes = settings.home_max_bytes
        self._interval_s = settings.disk_watch_interval_ms / 1_000
        self._containers = containers
        self._lock = threading.Lock()
        #: The homes that were given to a task since the last round began.
        self._given: set[str] = set()
        #: The HOME of each container at that time; empty if it is none of ours.
        self._home_of: dict[ContainerId, str] = {}
        self._excesses: dict[str, _Excess] = {}
        self._timer: TimerHandle | None = None
        self._round = Round(())

    def start(self, watch: IsolatorContext, schedule: Schedule) -> None:
        """Begin to measure. Raises OSError."""
        self._watch = watch
        self._schedule = schedule
        self._directory.mkdir(mode=0o711, exist_ok=True)
        if not self.limit_bytes:
            share_bytes = shutil.disk_usage(self._directory).total // DEFAULT_HOMES_PER_DISK
            self.limit_bytes = min(share_bytes or DEFAULT_MAX_BYTES, DEFAULT_MAX_BYTES)
        self._timer = schedule.call_later(self._interval_s, self._start_round)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._schedule.close()
        self._round.close()

    def provide(self, launch: LaunchContainer, owner: Owner) -> str:
        """Return the home of a team's launch as `owner`, who has none of their own. May be called on any thread. Raises
        IsolatorError, OSError."""
        path = self._directory / directory_name("principal", f"{quote(launch.principal, safe='@')}-{owner.user_id}")
        home = str(path)
        with self._lock:
            if not path.exists():
                path.mkdir(mode=0o700)
                self._given.discard(home)
                self._excesses.pop(home, None)
            if home not in self._given:
                os.chown(path, owner.user_id, owner.group_id)
                limit_directory(path, self.limit_bytes)
                self._given.add(home)
            excess = self._excesses.get(home)

        if excess is not None and excess.usage.used_bytes > REFUSAL_FACTOR * self.limit_bytes:
            most = shown_size(REFUSAL_FACTOR * self.limit_bytes)
            raise IsolatorError("spawn", f"{excess.text}; no task starts above {most}, so ask an operator to clear it")
        return home

    def _start_round(self) -> None:
        with self._lock:
            given = self._given
            self._given = set()

        # A task that has ended may have written since the last round.
        used_before = set(self._home_of.values())
        self._home_of = {container_id: self._read_home(container_id) for container_id in self._containers()}
        homes = sorted({*given, *used_before, *self._home_of.values()} - {""})

        self._began_s = self._schedule.now_s()
        if homes:
            self._round = Round(ScanTarget(ContainerId(home), home, self.limit_bytes) for home in homes)
            self._round.run(self._schedule, self._check, self._end_round)
        else:
            self._end_round()

    def _read_home(self, container_id: ContainerId) -> str:
        """The stored context also tells the home of a container from before the agent's restart."""
        if self._home_of.get(container_id):
            return self._home_of[container_id]

        try:
            context = ExecContexts(self._work_dir).read(container_id)
        except (OSError, StorageError) as error:
            self._watch.log("home_not_measured", "warning", container=container_id, error=str(error))
            return ""

        home = context.defaults.get("HOME", "")
        has_image = bool(context.sandbox)  # which may name any HOME
        if has_image or not home.startswith(f"{self._directory}/"):
            return ""
        return home

    def _check(self, look: Look) -> None:
        home, usage = look
        limitation = disk_limitation(self.limit_bytes, usage)
        with self._lock:
            before = self._excesses.pop(home, None)
            if limitation is None:
                return
            text = f"home directory {home}: {limitation.text}"
            self._excesses[home] = _Excess(usage, text)

        if before is None or usage.used_bytes > before.usage.used_bytes or usage.incomplete:
            self._watch.log("home_full", "warning", text=text)
            advised = Limitation("disk", f"{text}; run a task on this host that deletes files there")
            for container_id, own_home in self._home_of.items():
                if own_home == home:
                    self._watch.limit(container_id, advised)

    def _end_round(self) -> None:
        took_s = self._schedule.now_s() - self._began_s
        self._timer = self._schedule.call_later(max(self._interval_s, PAUSE_FACTOR * took_s), self._start_round)
