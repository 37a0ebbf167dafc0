"""Disk pressure: while the disk of its work directory is full, the agent frees space and accepts no new tasks.

It first removes old sandboxes, oldest first. If that is not enough, it terminates the container that exceeds its disk
request the most and removes its sandbox, then the next one. Orders to the ports do not wait for the agent's pending
writes, because those writes need the space that the orders free.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence

from msgspec.structs import replace

from ...protocol.ids import Address, ContainerId, FrameworkId, local
from ...protocol.messages.containers import (
    CollectGarbage,
    DiskSpace,
    GarbageCollected,
    KillContainer,
    LookAtDisk,
    MeasureSandboxes,
    SandboxSize,
    SandboxSizes,
)
from ...protocol.senders import Sender
from ..actor import SECOND_US, Context, handles
from ..conditions import Conditions
from .client_requests import SANDBOX
from .launches import CONTAINERIZER
from .workload import Executor, Workload

DISK = local("disk")
CONDITION = "disk-full"
MEASURE_AGAIN_US = 10_000_000
"""Delay before sandboxes are measured again, when no container was worth terminating."""
MAX_LATE_US = 6 * SECOND_US
"""How long a lack of space takes nothing else while a team's sandboxes are being removed. A launch waits longer."""
WORTH = 10
"""A container is terminated only if that frees at least 1/WORTH of the missing space."""
UNMEASURED = 1 << 62
"""The excess of a sandbox that cannot be measured: more than any disk has."""


class DiskPressure:
    """Tracks whether the disk is full, and the pending requests to free space."""

    def __init__(self, workload: Workload, conditions: Conditions) -> None:
        #: The latest report. An empty `lacking` means that there is enough space.
        self.space = DiskSpace(0, 0)
        #: The teams whose sandboxes the latest collection has left unfinished.
        self.late_teams: tuple[str, ...] = ()
        #: Called with every measurement.
        self.size_listeners: list[Callable[[Context, SandboxSizes], None]] = []
        self._workload = workload
        self._conditions = conditions
        #: The container that is being terminated to free space.
        self._ending = ContainerId("")
        self._collecting = self._measuring = False
        #: Whether the last collection has found something to remove.
        self._collected = True
        self._not_before_us = self._patient_until_us = 0
        #: Whether the latest collection has begun before that time.
        self._is_patient = False

    @property
    def full(self) -> bool:
        return bool(self.space.lacking)

    @handles(DiskSpace, sender=Sender.PORT)
    def on_space(self, ctx: Context, _sender: Address, message: DiskSpace) -> None:
        """Record the free space, and take the next step if the disk is full."""
        changed = bool(message.lacking) != self.full
        self.space = message
        if changed and message.lacking:
            self._collecting = self._measuring = False
            self._collected = True
            self._not_before_us, self._patient_until_us = 0, ctx.now_us + MAX_LATE_US
            self._conditions.report(ctx, CONDITION, f"{message.text}; the agent makes room", blocks_launches=True)
        elif not message.lacking:
            self._conditions.clear(ctx, CONDITION)
        if message.lacking:
            self._make_room(ctx)

    def on_refused(self, ctx: Context, text: str) -> None:
        """A launch ran out of space. Assume a full disk until it is measured: further launches would fail too.
        Not among several teams, where a team can cause that with its own quota."""
        if not self.full:
            if not self._workload.access.has_rivals:
                self._conditions.report(ctx, CONDITION, text, blocks_launches=True)
            ctx.send_at_once(DISK, LookAtDisk())

    def _make_room(self, ctx: Context) -> None:
        if self._ending in self._workload.containers or self._collecting or self._measuring:
            return
        if self._collected or self._ending:
            self._ending = ContainerId("")
            self._collecting = True
            self._is_patient = self._workload.access.has_rivals and ctx.now_us < self._patient_until_us
            wanted_bytes = self.space.free_bytes + self.space.missing_bytes
            order = replace(self.collection(), until_free_bytes=wanted_bytes, is_patient=self._is_patient)
            ctx.send_at_once(SANDBOX, order)
        elif ctx.now_us >= self._not_before_us and self._workload.containers:
            self._measuring = True
            ctx.send_at_once(DISK, MeasureSandboxes(self.sandboxes()))

    def collection(self, max_age_ms: int = 0) -> CollectGarbage:
        """The order to remove the sandboxes that are not in use, and older than `max_age_ms`."""
        keep, teams = self._workload.sandboxes_in_use(), self._workload.teams()
        return CollectGarbage(max_age_ms, keep, teams=teams, has_rivals=self._workload.access.has_rivals)

    def sandboxes(self) -> tuple[tuple[FrameworkId, ContainerId], ...]:
        """The sandboxes that are in use."""
        kept = self._workload.containers | self._workload.volume_keepers()
        return tuple((entry.framework_id, name) for name, entry in kept.items())

    def on_collected(self, message: GarbageCollected) -> None:
        """Old sandboxes were removed. The next DiskSpace shows whether that was enough."""
        self.late_teams = message.late_teams
        if self._collecting:
            self._collecting = False
            self._collected = bool(message.removed or (message.late_teams and self._is_patient))

    @handles(SandboxSizes, sender=Sender.PORT)
    def on_sizes(self, ctx: Context, _sender: Address, message: SandboxSizes) -> None:
        """Terminate the container that has written the most, if the disk is still full."""
        for listener in self.size_listeners:
            listener(ctx, message)
        if not self._measuring:
            return
        self._measuring = False
        if not self.full:
            return
        sizes, asked, teams = self.candidates(message)
        if self.late_teams:  # their sandboxes may be all that is in the way
            sizes = [one for one in sizes if teams[one.container_id] in self.late_teams]
        missing = self.space.missing_inodes or self.space.missing_bytes
        found = biggest_writer(sizes, asked, self.space.lacking, missing, teams)
        if found is None and self.late_teams:
            self._collected = True
            return
        if found is None:
            self._not_before_us = ctx.now_us + MEASURE_AGAIN_US
            text = f"{self.space.text}; what runs here takes little of it: free some space"
            self._conditions.report(ctx, CONDITION, text, blocks_launches=True)
            return
        self._ending = found.container_id
        text = f"{self.space.text}, and nothing else here had written as much: {found.text}"
        ctx.warn("biggest_writer_ended", container=found.container_id, text=text)
        ctx.send_at_once(CONTAINERIZER, KillContainer(found.container_id, 0, "disk", text))

    def candidates(
        self, message: SandboxSizes
    ) -> tuple[list[SandboxSize], dict[ContainerId, int], dict[ContainerId, str]]:
        """Return the sizes of the containers that may be terminated, and the containers' requests and teams."""
        of_frameworks, containers = self._workload.teams(), self._workload.containers
        teams = {name: of_frameworks.get(entry.framework_id, "") for name, entry in containers.items()}
        asked = {name: self._asked_bytes(name) for name in containers}
        return [one for one in self._with_group_volumes(message.sizes) if one.container_id in asked], asked, teams

    def _with_group_volumes(self, sizes: Sequence[SandboxSize]) -> Iterable[SandboxSize]:
        """Add an ended task's sandbox to that of the team's task which keeps it. No request covers it any more."""
        found, teams = {one.container_id: one for one in sizes}, self._workload.teams()
        for name, run in self._workload.volume_keepers().items():
            if teams.get(run.framework_id) and (kept := found.get(name)) and (own := found.get(run.container_id)):
                found[run.container_id] = replace(
                    own,
                    used_bytes=own.used_bytes + kept.used_bytes,
                    leftover_bytes=own.leftover_bytes + kept.leftover_bytes,
                    inodes=own.inodes + kept.inodes,
                    text=f"{own.text}; and its group's volumes keep the sandbox of an ended task, with {kept.text}",
                    is_incomplete=own.is_incomplete or kept.is_incomplete,
                )
        return found.values()

    def _asked_bytes(self, name: ContainerId) -> int:
        entry = self._workload.containers[name]
        resources = entry.total.now()[0] if isinstance(entry, Executor) else entry.task.resources
        return (resources - resources.volumes() if self._workload.access.has_rivals else resources).disk_bytes()


def excess_of(one: SandboxSize, asked_bytes: int, what: str, is_of_a_team: bool = True) -> int:
    """The bytes, or the inodes if `what` says so, that the sandbox has beyond its request. None covers leftovers."""
    asked_bytes = min(asked_bytes, one.used_bytes - one.leftover_bytes) if one.leftover_bytes else asked_bytes
    if is_of_a_team and one.is_incomplete:
        return UNMEASURED
    if what != "inodes":
        return max(0, one.used_bytes - asked_bytes)
    if is_of_a_team and one.inode_bytes:  # only `used_bytes` includes deleted files
        return max(0, max(one.inodes, one.used_bytes // one.inode_bytes) - asked_bytes // one.inode_bytes)
    return one.inodes


def biggest_writer(
    sizes: Sequence[SandboxSize],
    asked_bytes: Mapping[ContainerId, int],
    what: str,
    missing: int,
    teams: Mapping[ContainerId, str] | None = None,
) -> SandboxSize | None:
    """The sandbox that exceeds its disk request the most, in the team whose sandboxes together do; None if terminating
    its containers would not help. A container without a team counts alone. A team's request also covers its share
    of the inodes, and its sandbox is the largest if it cannot be measured."""

    def excess(one: SandboxSize) -> int:
        return excess_of(one, asked_bytes.get(one.container_id, 0), what, bool(owner(one)[0]))

    def owner(one: SandboxSize) -> tuple[str, str]:
        return (team, "") if (team := (teams or {}).get(one.container_id)) else ("", one.container_id)

    sums: Counter[tuple[str, str]] = Counter()
    for one in sizes:
        sums[owner(one)] += excess(one)
    found = max(sizes, key=lambda one: (sums[owner(one)], excess(one)), default=None)
    return found if found is not None and excess(found) > 0 and sums[owner(found)] * WORTH >= missing else None
