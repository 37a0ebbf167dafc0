"""Makes room for the `disk` that teams have requested, before it is written (isolation/disk/ledger.py).

Only data that no request covers is given up: first ended sandboxes, then containers that exceed their requests. Both
come from the team that has most. Launches wait meanwhile.

If that cannot be enough, the shortage is **tolerated**: all get their limits, without the room. An agent that has left
room for its teams (DiskRoom) never does that, or a team could cause it with data that is hard to remove.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from ...protocol.access import Access
from ...protocol.ids import Address, ContainerId, FrameworkId
from ...protocol.messages.containers import (
    DiskShortage,
    GarbageCollected,
    KillContainer,
    MeasureSandboxes,
    SandboxSize,
    SandboxSizes,
    TolerateShortage,
)
from ...protocol.messages.values import DiskRoom
from ...protocol.senders import Sender
from ..actor import SECOND_US, Context, handles
from .client_requests import SANDBOX
from .disk_pressure import DISK, MAX_LATE_US, MEASURE_AGAIN_US, DiskPressure, excess_of
from .launches import CONTAINERIZER
from .workload import Workload

MAX_END_US = 5 * SECOND_US
"""How long the next step waits for the end of terminated containers."""
MAX_SUSPECTS = 1 << 14
"""The most containers that are terminated at once because one of them keeps removed files open."""


class DiskShortages:
    """Answers each report of a shortage with one round: collect, measure, terminate."""

    def __init__(self, workload: Workload, pressure: DiskPressure, room: DiskRoom | None) -> None:
        self._room = room
        self._has_warned = False
        self._workload = workload
        self._pressure = pressure
        pressure.size_listeners.append(self._on_sizes)
        self._latest = DiskShortage("space", 0, 0, 0, 0)
        #: The report for which sandboxes are being removed.
        self._collecting: DiskShortage | None = None
        #: What that has left missing, while containers are measured.
        self._missing = 0
        self._ending: list[ContainerId] = []
        self._not_before_us = self._patient_until_us = 0
        #: Whether the latest collection has begun before that time, or before requests lacked room.
        self._is_patient = False
        self._suspects = 1
        #: The sandboxes that were in use when the collection began.
        self._kept: tuple[tuple[FrameworkId, ContainerId], ...] = ()

    @handles(DiskShortage, sender=Sender.PORT)
    def on_shortage(self, ctx: Context, _sender: Address, message: DiskShortage) -> None:
        """Remove ended sandboxes, unless a round is under way."""
        if not self._workload.access.has_rivals:  # the containers are from a time with several teams
            ctx.send_at_once(DISK, TolerateShortage(True))
            return
        was_urgent = self._latest.free < self._latest.needed
        self._latest, is_urgent = message, message.free < message.needed
        if not is_urgent:
            self._suspects, self._has_warned = 1, False
        elif not was_urgent:
            self._patient_until_us = ctx.now_us + MAX_LATE_US
        self._ending = [name for name in self._ending if name in self._workload.containers]
        is_due = ctx.now_us >= self._not_before_us or (is_urgent and not message.is_tolerated and not self._ending)
        if message.free >= message.wanted or self._collecting or self._missing or self._pressure.full or not is_due:
            return
        self._collecting, self._kept = message, self._pressure.sandboxes()
        until_bytes, until_inodes = (0, message.wanted) if message.lacking == "inodes" else (message.wanted, 0)
        self._is_patient = not is_urgent or ctx.now_us < self._patient_until_us
        order = replace(self._pressure.collection(), spared_bytes=message.spared_bytes, is_patient=self._is_patient)
        ctx.send_at_once(SANDBOX, replace(order, until_free_bytes=until_bytes, until_free_inodes=until_inodes))

    def on_collected(self, ctx: Context, message: GarbageCollected) -> None:
        """Measure the containers if the requests still lack room."""
        report, self._collecting = self._collecting, None
        if report is None:
            return
        free = message.free_inodes if report.lacking == "inodes" else message.free_bytes
        self._not_before_us = ctx.now_us + (0 if message.removed or message.late_teams else MEASURE_AGAIN_US)
        if free < report.needed and not (self._pressure.full or (message.late_teams and self._is_patient)):
            self._missing = report.needed - free
            sandboxes = tuple(dict.fromkeys((*self._pressure.sandboxes(), *self._kept)))
            ctx.send_at_once(DISK, MeasureSandboxes(sandboxes, is_brief=report.lacking != "inodes"))

    def _on_sizes(self, ctx: Context, message: SandboxSizes) -> None:
        missing, self._missing = min(self._missing, self._latest.needed - self._latest.free), 0
        what, in_use = self._latest.lacking, set(self._workload.sandboxes_in_use())
        # The next round removes the sandboxes of the containers that have ended since the collection.
        missing -= sum(excess_of(one, 0, what) for one in message.sizes if one.container_id not in in_use)
        if missing <= 0 or self._pressure.full:
            return
        sizes, asked, teams = self._pressure.candidates(message)
        excess = {one.container_id: excess_of(one, asked[one.container_id], what) for one in sizes}
        chosen = over_requests(
            [one for one in sizes if teams[one.container_id]], excess, teams, missing, self._suspects
        )
        is_hopeless = not chosen and (self._latest.is_tolerated or not self._pressure.late_teams)
        if is_hopeless and not self._has_warned:
            self._has_warned = True
            text = "the requested disk exceeds what the agent can free; declare less `disk`, or remove other files"
            ctx.warn("disk_overcommitted", lacking=self._latest.lacking, missing=missing, text=text)
        ctx.send_at_once(DISK, TolerateShortage(is_hopeless and may_tolerate(self._room, self._workload.access)))
        self._ending = [one.container_id for one in chosen]
        self._not_before_us = ctx.now_us + (MEASURE_AGAIN_US if is_hopeless else MAX_END_US if chosen else 0)
        self._suspects = min(MAX_SUSPECTS, 2 * self._suspects) if any(one.leftover_bytes for one in chosen) else 1
        for one in chosen:
            text = (
                "the disk is full for what its tasks have requested, and this team uses most beyond its requests, also "
                f"in removed files that are still open; request more `disk`. This container had {one.text}"
            )
            ctx.warn("biggest_writer_ended", container=one.container_id, text=text)
            ctx.send_at_once(CONTAINERIZER, KillContainer(one.container_id, 0, "disk", text))


def may_tolerate(room: DiskRoom | None, access: Access) -> bool:
    """Whether the agent offers more `disk` than it can keep free among these teams."""
    return room is None or room.missing_bytes(access.host_team_count) > 0


def over_requests(
    sizes: Collection[SandboxSize],
    excess: Mapping[ContainerId, int],
    teams: Mapping[ContainerId, str],
    missing: int,
    suspects: int = 1,
) -> Sequence[SandboxSize]:
    """Return the containers to terminate so that their `excess` covers `missing`; none if all together do not. Each is
    the largest of the team that then has most. Any of them may hold its leftovers, so `suspects` go for these."""
    queues: dict[str, list[SandboxSize]] = {}
    sums: Counter[str] = Counter()
    for one in sorted(sizes, key=lambda one: excess[one.container_id]):
        queues.setdefault(team := teams[one.container_id], []).append(one)
        sums[team] += excess[one.container_id]
    chosen: list[SandboxSize] = []
    while 0 < missing <= sums.total():
        queue = queues[team := max(sums, key=sums.__getitem__)]
        for _ in range(min(len(queue), suspects if queue[-1].leftover_bytes else 1)):
            chosen.append(one := queue.pop())
            sums[team] -= excess[one.container_id]
            missing -= excess[one.container_id]
    return chosen
