"""Finds the reason why a job waits, by asking `fit` about ever less free capacity.

| the job does not fit                       | its reason                |
|--------------------------------------------|---------------------------|
| on all hosts, if they were empty           | `unfit`                   |
| on the hosts that take tasks               | `unavailable`             |
| beside the services                        | `occupied`                |
| on the hosts that it has not declined      | `declined`                |
| in its role's limit                        | `quota`                   |
| in what is free now                        | `resources` or `priority` |
| before a maintenance or the end of a host  | `maintenance`, `outlasts` |
"""

from collections.abc import Collection, Mapping, Sequence
from operator import attrgetter

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.master_parts.scheduling.fit import Misfit, fit
from mesos_actor.actors.master_parts.scheduling.free_capacity import FreeCapacity
from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.planning import alternatives
from mesos_actor.actors.master_parts.scheduling.plans import PlannedStart
from mesos_actor.actors.master_parts.scheduling.queue.demand import PendingDemand
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import Meter
from mesos_actor.actors.master_parts.scheduling.request import Need, Peers
from mesos_actor.actors.master_parts.scheduling.snapshot import Search, Snapshot
from mesos_actor.actors.master_parts.scheduling.timeline import Booking, Packing, Timeline
from mesos_actor.actors.master_parts.scheduling.vectors import contains
lazy from mesos_actor.protocol.rows.queue import WaitReason

HOPELESS = ("unfit", "unavailable", "occupied", "declined")
"""The reasons for a job's wait that do not go away when its turn comes."""
MAX_GAPS = 8
"""The most gaps in the schedule that are tried when looking for a shorter time limit with which a job could
start now.
"""
MIN_GAP_US = 60_000_000
"""The shortest gap in the schedule for which a shorter time limit is suggested."""


class Diagnosis(msgspec.Struct, frozen=True):
    """The reason why a job waits, shared by all waiting jobs with the same needs."""

    search: Search | None = None
    """The search for the jobs' tasks; None if the jobs were not examined, or no waiting helps them."""
    reason: WaitReason = "priority"
    detail: str = ""
    backfill_limit_us: int = 0


def _limits_of(search: Search) -> list[Meter]:
    """The meters of the job's user, role and the roles above, for the resources that it needs."""
    if search.job.account is None:
        return []
    size = search.size()
    accounts = (*search.job.account.chain[1:], *search.job.account.allowances)
    meters = (meter for account in accounts for meter in account.meters)
    return [meter for meter in meters if size[meter.resource_index]]


def is_at_limit(search: Search) -> bool:
    """Whether a limit of the job's role leaves no capacity for the search's tasks now."""
    size = search.size()
    return any(meter.consumed + size[meter.resource_index] > meter.limit for meter in _limits_of(search))


class Diagnoser:
    """A helper of one forecast that finds the reason why each job waits."""

    def __init__(self, snapshot: Snapshot, timeline: Timeline, hosts: Sequence[Host]) -> None:
        self._snapshot = snapshot
        self._now_us = snapshot.now_us
        self._timeline = timeline
        self._hosts = hosts
        self._by_hosts: dict[QueueEntry, list[Diagnosis]] = {}
        self._beside_services: dict[Host, FreeCapacity] = {}
        """The capacity that services leave on the hosts without reservations, which is the same for every job."""

    # -- without a look at any task

    def diagnose_by_hosts(self, job: QueueEntry, pending: PendingDemand) -> Diagnosis:
        """Return what the hosts and the quotas alone say against the job."""
        diagnosis = _first_hopeful(self._alternatives(job, pending))
        if diagnosis.search is None:
            return diagnosis
        return replace(diagnosis, reason="quota" if is_at_limit(diagnosis.search) else "resources")

    def _alternatives(self, job: QueueEntry, pending: PendingDemand) -> list[Diagnosis]:
        if job not in self._by_hosts:
            searches = (self._snapshot.make_search(job, pending, needs, self._hosts) for needs in alternatives(pending))
            self._by_hosts[job] = [self._diagnose_empty_hosts(search) for search in searches]
        return self._by_hosts[job]

    def _diagnose_empty_hosts(self, search: Search) -> Diagnosis:
        if not self._fits_when_empty(search):
            is_recovering = self._snapshot.state.facts.is_recovering(self._now_us)
            return Diagnosis(reason="unavailable" if is_recovering else "unfit")

        active = search.only_on(attrgetter("active"))
        if len(active.all_hosts()) < len(search.all_hosts()) and not self._fits_when_empty(active):
            state = self._snapshot.state
            admitting = search.only_on(lambda host: host.active or state.passes_cordon(search.job, host))
            if len(admitting.all_hosts()) > len(active.all_hosts()) and self._fits_when_empty(admitting):
                return Diagnosis(reason="quota" if is_at_limit(search) else "resources")
            return Diagnosis(reason="unavailable")
        return Diagnosis(active)

    def _fits_when_empty(self, search: Search) -> bool:
        return self._fits(search, {host: host.capacity(search.job) for host in search.all_hosts()})

    def _fits(
        self, search: Search, free_by_host: Mapping[Host, FreeCapacity], peers: Mapping[Need, Peers] | None = None
    ) -> bool:
        self._snapshot.work += len(free_by_host)
        return bool(Packing(free_by_host, peers).place(search))

    # -- with the running tasks

    def diagnose_by_tasks(
        self, job: QueueEntry, pending: PendingDemand, plans: Collection[PlannedStart], bookings: Sequence[Booking]
    ) -> Diagnosis:
        """Return the job's exact reason. The hosts must have been read, and the planned starts booked."""
        diagnoses = []
        for diagnosis in self._alternatives(job, pending):
            diagnoses.append(
                diagnosis if diagnosis.search is None else self._diagnose_lasting(diagnosis.search, pending)
            )
            if diagnoses[-1].search is not None:
                return self._diagnose_wait(diagnoses[-1].search, plans, bookings)
        return _first_hopeful(diagnoses)

    def _diagnose_lasting(self, search: Search, pending: PendingDemand) -> Diagnosis:
        search = search.only_on(lambda host: self._snapshot.view(host).is_active)
        free_by_host = {host: self._capacity_beside_services(search.job, host) for host in search.all_hosts()}
        peers = self._lasting_peers(search)
        if not self._fits(search, free_by_host, peers):
            return Diagnosis(reason="occupied", detail=_describe_occupation(search, free_by_host, peers))

        if avoided := self._snapshot.state.facts.avoided_hosts(search.job):
            search = search.only_on(lambda host: host.agent_id not in avoided)
            if not self._fits(search, free_by_host, peers):
                return Diagnosis(reason="unavailable", detail=list(avoided.values())[-1])

        # Only a job's scheduler knows all that the job needs.
        if pending.declined_until_us:
            search = search.only_on(lambda host: pending.declined_until_us.get(host.agent_id, 0) <= self._now_us)
            if not self._fits(search, free_by_host, peers):
                return Diagnosis(reason="declined")
        return Diagnosis(search)

    def _capacity_beside_services(self, job: QueueEntry, host: Host) -> FreeCapacity:
        if host in self._beside_services:
            return self._beside_services[host]

        capacity = host.capacity(job)
        occupants = self._snapshot.view(host).occupants
        self._snapshot.work += len(occupants) // 4
        for occupant in occupants:
            if occupant.runs_until_stopped and not occupant.is_preempted:
                capacity -= self._snapshot.usable_load(job, host, occupant)
        if host.is_plain and not host.given_ports:
            self._beside_services[host] = capacity
        return capacity

    def _lasting_peers(self, search: Search) -> dict[Need, Peers]:
        peers = {need: Peers(need.request, self._snapshot.state.peers_away(need.request)) for need in search.needs}
        for need in search.needs:
            for host, task in self._snapshot.peers(search.job, need.request):
                if task.runs_until_stopped:
                    peers[need].add(host.spec)
        return peers

    def _diagnose_wait(self, search: Search, plans: Collection[PlannedStart], bookings: Sequence[Booking]) -> Diagnosis:
        size = search.size()
        if any(size[meter.resource_index] > meter.limit for meter in _limits_of(search)):
            return Diagnosis(reason="quota")
        if is_at_limit(search):
            return Diagnosis(search, "quota")

        # A job is not behind others if nobody has a planned start on its hosts.
        hosts = search.all_hosts()
        is_contested = any(not plan.suitable.isdisjoint(hosts) for plan in plans)
        reason: WaitReason = "priority" if is_contested else "resources"

        instant = replace(search, duration_us=1)
        free_by_host = {host: self._timeline.free_capacity(instant, host, self._now_us) for host in hosts}
        peers = self._timeline.peers_at(search, self._now_us)
        if not self._fits(search, free_by_host, peers):
            return Diagnosis(search, reason)
        if not contains(self._snapshot.state.free_capacity(search.job), size):
            return Diagnosis(search, "quota")

        windows = {host: self._snapshot.view(host).windows for host in hosts}
        if not Packing(free_by_host, peers, windows, self._now_us).place(search):
            request = search.needs[0].request
            reasons = {
                fit(request, host.spec, free_by_host[host], None, windows[host], self._now_us).reason for host in hosts
            }
            reason = "maintenance" if Misfit.MAINTENANCE in reasons else "outlasts"
        return Diagnosis(search, reason, backfill_limit_us=self._longest_gap_us(search, bookings))

    def _longest_gap_us(self, search: Search, bookings: Sequence[Booking]) -> int:
        """For how long the tasks could run from now, if that is less than they ask for; otherwise 0."""
        if self._timeline.place_at(search, self._now_us):
            return 0

        ends_us = {window.start_us for host in search.all_hosts() for window in self._snapshot.view(host).windows}
        ends_us.update(booking.start_us for booking in bookings)
        gaps_us = sorted(end_us - self._now_us - 1 for end_us in ends_us if end_us > self._now_us + MIN_GAP_US)
        for gap_us in reversed(gaps_us[:MAX_GAPS]):
            if self._timeline.place_at(search.with_time_limit(gap_us), self._now_us):
                return gap_us
        return 0


def _first_hopeful(diagnoses: Sequence[Diagnosis]) -> Diagnosis:
    """Return the diagnosis of the first task size that can ever start, which is the size that the planner takes too."""
    hopeful = (diagnosis for diagnosis in diagnoses if diagnosis.search is not None)
    return next(hopeful, diagnoses[0] if diagnoses else Diagnosis())


def _describe_occupation(search: Search, free_by_host: Mapping[Host, FreeCapacity], peers: Mapping[Need, Peers]) -> str:
    """Name the port or the relation that keeps the job from its hosts; empty if the job simply lacks capacity."""
    need = search.needs[0]
    results = [fit(need.request, host.spec, free_by_host[host], peers[need]) for host in search.hosts[need]]
    if results and all(result.reason is Misfit.RELATION for result in results):
        return f"the job's constraint {results[0].constraint} allows no further task on any host"

    port = next((result.port for result in results if result.reason is Misfit.PORT_TAKEN), 0)
    return f"services hold the job's port {port}" if port else ""
