"""A snapshot of the cluster, on which a plan can try placements without changing the real state."""

from collections.abc import Callable, Hashable, Iterator, Sequence
from operator import add

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.master_parts.scheduling.facts import Occupant
from mesos_actor.actors.master_parts.scheduling.fit import fit
from mesos_actor.actors.master_parts.scheduling.free_capacity import Load
from mesos_actor.actors.master_parts.scheduling.host import Claim, Host
from mesos_actor.actors.master_parts.scheduling.matching import LOOKUPS_PER_WORK
from mesos_actor.actors.master_parts.scheduling.queue.demand import PendingDemand
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.trial_quotas import TrialQuotas
from mesos_actor.actors.master_parts.scheduling.request import Need, ResourceRequest, Window, slots_of
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.actors.master_parts.scheduling.vectors import Vector
from mesos_actor.protocol.resources import ranges


class HostView(msgspec.Struct, gc=False):
    """One host in a planning snapshot, as it was when the snapshot first read it."""

    occupants: list[Occupant]
    """All that holds capacity there, including offers and kept capacity."""
    windows: Sequence[Window]
    claim: Claim | None
    is_active: bool


class Search(msgspec.Struct, eq=False):
    """The input of a search for a start time: tasks of one job that must start together (a gang, or a single task), and
    the hosts that could hold them.
    """

    job: QueueEntry
    needs: list[Need]
    """The tasks to place. Their resource requests have no conditions, because `hosts` meet those."""
    hosts: dict[Need, list[Host]]
    """For each need, the hosts that could hold one of its tasks if they were empty."""
    duration_us: int
    """How long the tasks need their capacity; 0: for ever."""
    not_before_us: int = 0
    """The earliest start to try. Bookings only take capacity away, so a search for a further such task continues where
    the last has ended.
    """

    def size(self) -> Vector:
        """Return the scalars of all its tasks."""
        sizes = ([need.count * amount for amount in need.request.shape] for need in self.needs)
        return tuple(map(sum, zip(*sizes, strict=True)))

    def only_on(self, is_included: Callable[[Host], bool]) -> Search:
        """Return the same search among fewer hosts."""
        hosts = {need: list(filter(is_included, self.hosts[need])) for need in self.needs}
        return Search(self.job, self.needs, hosts, self.duration_us)

    def with_time_limit(self, time_limit_us: int) -> Search:
        """Return the search that the job would have with another time limit."""
        search = Search(self.job, [], {}, time_limit_us)
        for need in self.needs:
            request = replace(need.request, time_limit_us=time_limit_us, stay_us=time_limit_us)
            search.needs.append(Need(request, need.count))
            search.hosts[search.needs[-1]] = self.hosts[need]
        return search

    def all_hosts(self) -> list[Host]:
        """Return the hosts that could hold any of its tasks."""
        if len(self.needs) == 1:
            return self.hosts[self.needs[0]]
        return list(dict.fromkeys(host for hosts in self.hosts.values() for host in hosts))


class Snapshot:
    """A snapshot of the cluster for planning, which copies each host when a plan first reads it. For quotas, each plan
    takes its own copies: `trial_quotas`.
    """

    def __init__(self, state: SchedulingState, now_us: int) -> None:
        self.state = state
        self.now_us = now_us
        self._views: dict[Host, HostView] = {}
        self._peers: dict[Hashable, list[tuple[Host, Occupant]]] = {}
        self.work = 0
        """The hosts, constraints, tasks and steps that plans have examined."""

    def trial_quotas(self) -> TrialQuotas:
        """Return quota accounts that a plan may charge as it likes."""
        return TrialQuotas(self.state.kinds.zero)

    def view(self, host: Host) -> HostView:
        """Return the host by its latest reading. Call `HostReadings.refresh` or `read_host` first."""
        view = self._views.get(host)
        if view is None:
            view = self._views[host] = self._make_view(host)
        return view

    def read_host(self, host: Host) -> None:
        """Look at a host as it is now. A host that has been removed has no free capacity."""
        state = self.state
        if state.hosts.get(host.agent_id) is not host:
            self._views[host] = HostView([], (), None, is_active=False)
            return

        work_before = state.readings.work
        if not state.readings.is_current(state.facts, host):
            state.readings.read(state.facts, host, len(state.hosts), self.now_us)
        self.work += state.readings.work - work_before
        self._views[host] = self._make_view(host)

    def _make_view(self, host: Host) -> HostView:
        state = self.state
        reading = state.readings[host]
        occupants = reading.occupants
        self.work += len(occupants)
        if state.workers:
            occupants = list(map(state.facts.ending_with_driver, occupants))

        # What is allocated, and held by no task, is on offer or kept.
        is_all_held = tuple(map(add, reading.held, host.free_vector)) == host.total_vector
        if not (is_all_held and state.readings.is_current(state.facts, host)):
            occupants = [*occupants, *self.idle_occupants(host)]
        return HostView(occupants, state.facts.windows(host.agent_id), state.claims.get(host), host.active)

    def idle_occupants(self, host: Host) -> Iterator[Occupant]:
        """Yield the host's kept capacity and unanswered offers."""
        state = self.state
        kept_capacity = state.kept.on(host.agent_id)
        for job, (allocated, _) in host.taken.items():
            used = state.facts.used(job, host.agent_id)
            if allocated == used:
                continue

            offered = allocated.without(used)
            is_on_every_host = job.preferences.is_on_every_host
            kept = kept_capacity.get(job)
            if kept is not None and kept.held:
                offered = offered.without(kept.held)
                slots = slots_of(is_exclusive=False, is_on_every_host=is_on_every_host)
                load = Load.of(kept.held, state.kinds, slots, kept.unlisted_ports(host))
                yield Occupant(job, "kept", kept.held, load, runs_until_stopped=True)

            if offered:
                is_exclusive = job.pending is not None and job.pending.is_exclusive
                slots = slots_of(is_exclusive=is_exclusive, is_on_every_host=is_on_every_host)
                yield Occupant(job, "offer", offered, Load.of(offered, state.kinds, slots), self.now_us)

    def usable_load(self, job: QueueEntry, host: Host, occupant: Occupant) -> Load:
        """Return the part of the occupant's load that the job could use."""
        if host.is_plain and not host.given_ports:
            return occupant.load

        usable = host.usable_part(job, occupant.resources)
        unlisted = ranges.subtract(host.unlisted(occupant.load.ports), host.closed_ports(job.preferences.port_owner))
        return Load.of(usable, self.state.kinds, occupant.load.slots, unlisted)

    def peers(self, job: QueueEntry, request: ResourceRequest) -> list[tuple[Host, Occupant]]:
        """Return the job's running tasks that the request's relations count, each with its host."""
        if not request.relations:
            return []
        key = (job, request.demand.group, request.demand.ignored_tasks, request.demand.absent_peers)
        if key not in self._peers:
            self._peers[key] = list(self.state.peer_tasks(job, request))
            self.work += (len(request.demand.ignored_tasks) + len(request.demand.absent_peers)) // 4
        return self._peers[key]

    def check_constraints(self, pending: PendingDemand) -> bool:
        """Go on checking the hosts against the job's constraints. Returns whether that is complete."""
        matching = self.state.matching
        work_before = matching.work
        is_checked = matching.check(pending.conditions)
        self.work += (matching.work - work_before) // 2
        return is_checked

    def make_search(
        self, job: QueueEntry, pending: PendingDemand, needs: Sequence[Need], hosts: Sequence[Host]
    ) -> Search:
        """Return the search for these tasks of a waiting job among `hosts`, as far as those have been checked."""
        matching = self.state.matching
        if pending.conditions:
            self.check_constraints(pending)
            hosts = matching.checked_part(hosts, pending.conditions)

        search = Search(job, [], {}, pending.time_limit_us)
        for need in needs:
            checked = Need(need.request.without_conditions(), need.count)
            selected = matching.select(hosts, need.request.conditions)
            self.work += len(selected) + (len(hosts) - len(selected)) // LOOKUPS_PER_WORK
            search.needs.append(checked)
            search.hosts[checked] = [host for host in selected if fit(checked.request, host.spec, host.capacity(job))]
        return search
