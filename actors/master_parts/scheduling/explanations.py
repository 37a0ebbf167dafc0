"""Says for each host why a job is not offered it now. `mesos-actor why` shows these reasons."""

from collections.abc import Iterator
from functools import cached_property
from itertools import islice
from typing import NamedTuple

from mesos_actor.actors.master_parts.scheduling.allocation import Refusal
from mesos_actor.actors.master_parts.scheduling.fit import Fit, Misfit, describe_misfit, fit
from mesos_actor.actors.master_parts.scheduling.free_capacity import FreeCapacity
from mesos_actor.actors.master_parts.scheduling.gathering import Gatherer
from mesos_actor.actors.master_parts.scheduling.host import IN_USE, Bundle, Host
from mesos_actor.actors.master_parts.scheduling.offers.backfill import beside
from mesos_actor.actors.master_parts.scheduling.queue.demand import PendingDemand
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.quota_rules import quota_text
from mesos_actor.actors.master_parts.scheduling.request import ResourceRequest
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState, Withheld
from mesos_actor.actors.master_parts.scheduling.vectors import contains
from mesos_actor.protocol.ids import id_number

MAX_EXPLAINED = 10
"""The most demands that are examined further, of those for which a host has free capacity."""
MAX_NAMED = 3
"""The most jobs that an explanation names as holders of a host's resources."""
MAX_SEARCHED = 200
"""The most hosts with free resources that `find_passed_over` examines."""
_REASON_OF = {
    Misfit.CONSTRAINT: "constraint",
    Misfit.EPHEMERAL: "constraint",
    Misfit.RELATION: "constraint",
    Misfit.TOO_SMALL: "too-small",
    Misfit.HOST_NOT_EMPTY: "too-small",
    Misfit.HOST_IS_EXCLUSIVE: "exclusive",
    Misfit.PORT_CLOSED: "port",
    Misfit.PORT_TAKEN: "port",
    Misfit.TOO_FEW_PORTS: "port",
    Misfit.MAINTENANCE: "maintenance",
    Misfit.OUTLASTS_HOST: "outlasts",
}
_WITHHELD_TEXTS = {
    Withheld.EVERY_HOST: "the host has just opened, and the services with every_host start first",
    Withheld.OUTAGE: "the host is back from an outage, and waits a moment for the hosts that were lost with it",
    Withheld.EXCLUSIVE: "an exclusive task has the whole host",
}


class _Cause(NamedTuple):
    reason: str
    text: str
    anonymous_text: str = ""


def _cause_of(result: Fit, request: ResourceRequest, host: Host, job: QueueEntry) -> _Cause:
    assert result.reason is not None
    text = describe_misfit(result, request, host.spec)
    closed = host.closed_ports(job.preferences.port_owner)
    in_use = host.given_ports.get(IN_USE, ())
    if any(first <= result.port <= last for first, last in in_use):
        text = f"port {result.port} is in use there by a program outside the cluster"
    elif any(first <= result.port <= last for first, last in closed):
        text = (
            f"port {result.port} is kept for another service there: for an instance with a volume, or for its clients"
        )
    elif closed != in_use and result.reason is Misfit.TOO_FEW_PORTS:
        text += "; some are kept for other services: for instances with volumes, or for their clients"
    return _Cause(_REASON_OF[result.reason], text)


class Explainer:
    """A helper for `why` that finds, for one job at one moment, the reason why each host is not offered to it."""

    def __init__(self, state: SchedulingState, job: QueueEntry, now_us: int) -> None:
        self._state = state
        self._job = job
        self._now_us = now_us
        self._is_checked = job.pending is None or state.matching.check(job.pending.conditions)
        requests = () if job.pending is None else job.pending.requests
        self._peers = [state.count_peers(job, request) for request in requests]

    @cached_property
    def _is_outranked(self) -> bool:
        return self._state.priority_ranges().is_outranked(self._job)

    def refusal(self, host: Host) -> Refusal:
        """Return the most general reason that holds for the host."""
        cause = self._cause_in_job() or self._cause_in_constraints(host) or self._cause_on(host)
        return Refusal(host.agent_id, self._job.role, cause.reason, cause.text, cause.anonymous_text)

    def find_passed_over(self) -> str:
        """Return the port or relation that keeps the job from a host with enough free resources; empty if none does."""
        job = self._job
        if job.pending is None or not self._is_checked:
            return ""

        for host in islice(self._state.open, MAX_SEARCHED):
            for result, request in self._fit_missing(
                job.pending, host, self._free_capacity_in(host, host.offerable(job))
            ):
                if result.port or result.reason in (Misfit.RELATION, Misfit.TOO_FEW_PORTS):
                    return _cause_of(result, request, host, self._job).text
        return ""

    def _cause_in_job(self) -> _Cause | None:
        job = self._job
        framework = self._state.frameworks[job.framework_id]
        if job.preferences.driver and not job.has_driver:
            return _Cause("gang", f"this job starts together with job {id_number(job.preferences.driver)}")
        if not framework.is_active:
            return _Cause(
                "inactive-framework", "the job's scheduler is not connected, or has to wait for its next offer"
            )
        if job.role in framework.suppressed:
            return _Cause("suppressed", f"the job's scheduler suppressed offers for the role '{job.role}'")
        if not self._is_checked:
            return _Cause("constraint", "the job's constraints are costly, and the hosts are still being checked")
        return None

    def _cause_in_constraints(self, host: Host) -> _Cause | None:
        """The reason that would hold even if the host were empty and open."""
        pending = self._job.pending
        if pending is None:
            return None

        causes = []
        capacity = host.capacity(self._job)
        for request, peers in zip(pending.requests, self._peers, strict=True):
            result = fit(request, host.spec, capacity, peers)
            if result.reason is None or _REASON_OF[result.reason] not in ("constraint", "port"):
                return None
            causes.append(_cause_of(result, request, host, self._job))
        return causes[0]

    def _cause_on(self, host: Host) -> _Cause:
        state = self._state
        job = self._job
        if not (host.active or state.passes_cordon(job, host)):
            return _Cause("inactive-agent", "the host is not connected")
        if why := state.facts.avoided_hosts(job).get(host.agent_id):
            return _Cause("refused", why)
        if job.pending is not None and job.pending.is_met:
            return _Cause("demand", "the job has been given all that it asked for")
        if not any(host.free_vector):
            return _Cause("taken", f"nothing is free: {_describe_holders(host)}")

        bundle = host.offerable(job)
        resources, vector = bundle
        if not any(vector):
            roles = ", ".join(sorted(host.free.roles()))
            return _Cause("reserved", f"what is free ({host.free.with_units(rounded=True)}) is reserved for {roles}")
        if not state.is_allocatable(vector):
            return _Cause(
                "too-small", f"what is free ({resources.with_units(rounded=True)}) is too little for any task"
            )
        if job.pending is not None and not job.pending.is_large_enough(vector):
            return _Cause("too-small", "too little is free for any of the job's waiting tasks")
        return (
            self._cause_in_fit(host, bundle) or self._cause_in_offer(host, bundle) or self._cause_in_queue(host, bundle)
        )

    def _free_capacity_in(self, host: Host, bundle: Bundle) -> FreeCapacity:
        return self._state.free_capacity_in(self._job, host, bundle)

    def _fit_missing(
        self, pending: PendingDemand, host: Host, capacity: FreeCapacity
    ) -> Iterator[tuple[Fit, ResourceRequest]]:
        """Try the first missing tasks whose scalars are in `capacity`."""
        windows = self._state.facts.windows(host.agent_id)
        triples = zip(pending.requests, pending.missing_counts, self._peers, strict=True)
        large_enough = (
            (request, peers) for request, count, peers in triples if count and contains(capacity.free, request.shape)
        )
        for request, peers in islice(large_enough, MAX_EXPLAINED):
            yield fit(request, host.spec, capacity, peers, windows, self._now_us), request

    def _cause_in_fit(self, host: Host, bundle: Bundle) -> _Cause | None:
        pending = self._job.pending
        results = (
            [] if pending is None else list(self._fit_missing(pending, host, self._free_capacity_in(host, bundle)))
        )
        if not results or any(result for result, _ in results):
            return None
        result, request = results[0]
        return _cause_of(result, request, host, self._job)

    def _cause_in_offer(self, host: Host, bundle: Bundle) -> _Cause | None:
        state = self._state
        job = self._job
        resources, vector = bundle
        offer = state.offer_for(job, host)
        if offer is Withheld.QUOTA and state.book is not None and job.account is not None:
            needed = vector if job.pending is None else job.pending.smallest()
            anonymous_text = quota_text(state.book, job.account, needed, names_others=False)
            return _Cause("quota", quota_text(state.book, job.account, needed), anonymous_text)
        if offer is Withheld.CLAIMED:
            return _Cause("claimed", f"what is free is kept for a waiting task in role '{state.claims[host].job.role}'")
        if isinstance(offer, Withheld) and offer in _WITHHELD_TEXTS:
            return _Cause(offer.value, _WITHHELD_TEXTS[offer])

        filters = job.filters.get(host.agent_id, ())
        if filters and (offer is Withheld.FILTERED or (job.pending is not None and job.pending.is_exact)):
            # No filter covers all that is free if the offer was cut, to a quota or to the job's tasks.
            covering = [offer_filter for offer_filter in filters if offer_filter.blocks(resources, host.version)]
            left_us = max(offer_filter.until_us for offer_filter in covering or filters) - self._now_us
            if left_us > 0:
                return _Cause("filtered", f"the job turned this host down, and is asked again in {left_us / 1e6:.1f} s")
        return None

    def _cause_in_queue(self, host: Host, bundle: Bundle) -> _Cause:
        job = self._job
        spare = Gatherer(self._state).spare(job, host, bundle)
        is_declined = job.has_declined(host.agent_id, spare[0])
        if spare is not bundle and (is_declined or not self._state.is_useful_part(job, spare, bundle)):
            if host not in self._state.gatherings.on:
                return _Cause("gathering", "capacity is gathering in the job's quota for a framework below its share")
            left_us = self._state.gatherings.on[host].until_us - self._now_us
            text = (
                f"capacity is gathering there for a framework below its share, for at most {left_us / 1e6:.0f} s more"
            )
            return _Cause("gathering", text)
        if self._is_kept_for_plan(host, bundle):
            return _Cause("planned", "what is free is kept for a job ahead in the queue; a shorter time limit may help")
        if job.pending is not None and job.pending.is_gang:
            return _Cause("gang", "a part of the gang fits here; nothing starts until the whole gang fits somewhere")
        if self._is_outranked:
            return _Cause("priority", "the host has free capacity; higher priorities in the job's role go first")
        return _Cause("share", "the host has free capacity; jobs ahead in the queue go first")

    def _is_kept_for_plan(self, host: Host, bundle: Bundle) -> bool:
        state = self._state
        job = self._job
        for plan in state.plans.values():
            if not plan.binds(job, self._now_us):
                continue

            spare = beside(state, plan, job, host, bundle, state.kinds.zero)
            if not state.is_useful_part(job, spare.bundle, bundle):
                return True
            if spare.capacity is not None and job.pending is not None:
                capacity = self._free_capacity_in(host, spare.bundle) & spare.capacity
                if not any(result for result, _ in self._fit_missing(job.pending, host, capacity)):
                    return True
        return False


def _describe_holders(host: Host) -> str:
    if not host.taken:
        return "the host has nothing to give"
    names = sorted(f"{job.framework_id} ({job.role})" for job in islice(host.taken, MAX_NAMED))
    more = f" and {len(host.taken) - MAX_NAMED} more" if len(host.taken) > MAX_NAMED else ""
    return f"held by {', '.join(names)}{more}"
