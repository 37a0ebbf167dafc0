"""A preemption plan's view of one host: its free capacity, its possible victims, and the plan's choices there."""

from collections.abc import Container, Hashable, Sequence
from operator import sub
from typing import NamedTuple

import msgspec

from mesos_actor.actors.master_parts.scheduling.facts import Occupant
from mesos_actor.actors.master_parts.scheduling.free_capacity import FreeCapacity, Load
from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.plans import PlannedStart
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.request import ResourceRequest, Window
from mesos_actor.actors.master_parts.scheduling.snapshot import Snapshot
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.actors.master_parts.scheduling.vectors import Vector


class VictimCandidate(NamedTuple):
    """A task or other holder of capacity that a preemption could end."""

    occupant: Occupant
    load: Load
    """The part of its load that the waiting job could use."""
    unreserved: Vector
    """The resources that the victim adds to its role's quota consumption."""
    is_counted_on: bool = False
    """Whether a planned start relies on its end, so that its capacity is not spare."""

    @property
    def job(self) -> QueueEntry:
        return self.occupant.job


class Candidate(msgspec.Struct, eq=False):
    """One host in a preemption plan, with its free capacity and its possible and chosen victims."""

    host: Host
    capacity: FreeCapacity
    """What is free if the chosen victims end. The plan's own tasks are not deducted."""
    emptied: FreeCapacity
    """What is free if everything ends but the instances of services with `every_host`."""
    reserved: Vector
    """The part of `capacity` that is reserved and not planned for, and so needs no capacity in the quotas."""
    holdings: list[VictimCandidate]
    """The possible victims, in the order in which they are chosen."""
    windows: Sequence[Window]
    is_unwanted: bool
    """Whether the job has declined the host before. Such hosts are chosen last."""
    claimed: Load
    """What the plan's tasks take."""
    spare: FreeCapacity | None = None
    """What the planned starts of other jobs leave, if there are any that the job must respect."""
    tasks: list[ResourceRequest] = []
    victims: list[VictimCandidate] = []

    def allowed(self) -> FreeCapacity:
        """Return the capacity for all of the plan's tasks."""
        return self.capacity if self.spare is None else self.capacity & self.spare

    def add_victims(self, victims: Sequence[VictimCandidate]) -> None:
        """Move these holdings from the possible victims to the chosen ones."""
        self.victims += victims
        gone = {victim.occupant for victim in victims}
        self.holdings = [holding for holding in self.holdings if holding.occupant not in gone]

    def load_of(self, request: ResourceRequest) -> Load:
        """Return what one task of the request takes here."""
        return request.load_on(self.host.spec, self.emptied)


def make_candidate(
    snapshot: Snapshot, job: QueueEntry, host: Host, holders: Container[QueueEntry], plans: Sequence[PlannedStart] = ()
) -> Candidate:
    """Return the host as `job` sees it, if only `holders` may be victims, and `plans` must not be delayed."""
    state = snapshot.state
    occupants = [*state.facts.occupants(host.agent_id), *snapshot.idle_occupants(host)]
    snapshot.work += len(occupants)
    plans = [plan for plan in plans if host in plan.spare]

    capacity = emptied = host.capacity(job)
    holdings = []
    for occupant in occupants:
        if occupant.kind == "kept" and state.kept.is_due(job, host, occupant.job):
            continue

        load = snapshot.usable_load(job, host, occupant)
        capacity -= load
        if not load.slots:
            emptied -= load
        if occupant.job in holders:
            is_counted_on = any(_counts_on(snapshot, plan, occupant) for plan in plans)
            holdings.append(VictimCandidate(occupant, load, _unreserved(state, host, occupant), is_counted_on))

    spare = None
    for plan in plans:
        spare = plan.spare[host] if spare is None else spare & plan.spare[host]

    free, vector = host.offerable(job)
    return Candidate(
        host,
        capacity,
        emptied,
        reserved=tuple(map(sub, vector, state.kinds.vector(free.unreserved()))),
        holdings=in_order_of_choice(state, holdings),
        windows=state.facts.windows(host.agent_id),
        is_unwanted=state.facts.has_declined(job, host.agent_id),
        claimed=Load(state.kinds.zero),
        spare=spare,
    )


def _unreserved(state: SchedulingState, host: Host, occupant: Occupant) -> Vector:
    return occupant.load.vector if host.is_plain else state.kinds.vector(occupant.resources.unreserved())


def _counts_on(snapshot: Snapshot, plan: PlannedStart, occupant: Occupant) -> bool:
    """Whether a planned start relies on the occupant's end. A plan counts on the ends of batches, but never on a
    service's capacity.
    """
    if occupant.kind == "task":
        occupant = snapshot.state.facts.ending_with_driver(occupant)
    if occupant.is_preempted:
        return True
    if occupant.runs_until_stopped:
        return False
    if not plan.is_certain or occupant.kind == "offer":
        return True
    return bool(occupant.time_limit_us) and occupant.since_us + occupant.time_limit_us <= plan.start_us


def in_order_of_choice(state: SchedulingState, holdings: list[VictimCandidate]) -> list[VictimCandidate]:
    """Sort possible victims in the order in which they are chosen. Offers come first, then the tasks that are ending,
    then the youngest. An executor takes all its tasks with it, so executors come last.
    """
    offers = [holding for holding in holdings if holding.occupant.kind == "offer"]
    executors = [holding for holding in holdings if holding.occupant.kind == "executor"]
    tasks = [holding for holding in holdings if holding.occupant.kind in ("task", "kept")]
    tasks.sort(key=lambda holding: (holding.occupant.kind != "kept", -holding.occupant.number))

    ending = [holding for holding in tasks if holding.occupant.is_ending]
    running = [holding for holding in tasks if not holding.occupant.is_ending]
    if state.prioritized:
        running = _lowest_priority_first(state, running)
    return [*offers, *ending, *running, *executors]


def _lowest_priority_first(state: SchedulingState, holdings: list[VictimCandidate]) -> list[VictimCandidate]:
    """Put the victims of lowest priority first. Priorities only reorder the tasks of one group, so a high one does not
    shift the loss to another team.
    """
    group_of = {job: state.priority_group(job) for job in {holding.job for holding in holdings}}
    groups: dict[Hashable, list[VictimCandidate]] = {}
    for holding in sorted(holdings, key=lambda holding: holding.job.preferences.priority)[::-1]:
        groups.setdefault(group_of[holding.job], []).append(holding)
    return [groups[group_of[holding.job]].pop() for holding in holdings]
