"""The module of `SchedulerCore`, the interface through which the master reports events to the scheduler core and gets
allocations.

The allocation follows Mesos (src/master/allocator/mesos/hierarchical.cpp), with three differences. Freed resources are
offered at once, not at the next batch. Users have shares, and past use counts. A framework may declare its demand: it
then gets offers that fit, and cannot starve.
"""

import random
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import reduce
from itertools import product
from operator import add, sub

from msgspec.structs import replace

from mesos_actor.actors.master_parts.scheduling.allocation import Allocation, Assigned, Refusal
from mesos_actor.actors.master_parts.scheduling.elastic import count_elastic_work
from mesos_actor.actors.master_parts.scheduling.explanations import Explainer
from mesos_actor.actors.master_parts.scheduling.facts import HostFacts
from mesos_actor.actors.master_parts.scheduling.forecast import Forecaster
from mesos_actor.actors.master_parts.scheduling.gathering import Gatherer
from mesos_actor.actors.master_parts.scheduling.host import Claim, Host
from mesos_actor.actors.master_parts.scheduling.offers import run
from mesos_actor.actors.master_parts.scheduling.preemption.search import Cause, PreemptionPlan
from mesos_actor.actors.master_parts.scheduling.queue.demand import PendingDemand, Preferences
from mesos_actor.actors.master_parts.scheduling.queue.nodes import FrameworkState, QueueEntry, RoleNode
from mesos_actor.actors.master_parts.scheduling.request import HostSpec
from mesos_actor.actors.master_parts.scheduling.self_check import check_state
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.protocol.errors import InternalError
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.messages.scheduler import InstanceCapacity
from mesos_actor.protocol.messages.values import Demand, Task
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from mesos_actor.protocol.resources.ranges import Ranges

DECLINED_US = 600 * 1_000_000
"""How long after the end of its filter no start is planned on a declined agent, which would otherwise be emptied again
and again.
"""


def _subtrees(nodes: Iterable[RoleNode | None]) -> Iterator[str]:
    for node in filter(None, nodes):
        yield node.path
        yield from _subtrees(node.children.values())


class SchedulerCore:
    """The master's resource allocator, which decides which framework is offered which resources.

    The master reports which agents and frameworks exist, and which resources are used or returned. It calls `allocate`
    after every event that could lead to an offer. Allocated resources count as taken until `recover` returns them or
    their agent is removed. Time and randomness are passed in, and all times are microseconds on the master's clock.
    Nothing that a framework or an agent does makes a method raise.
    """

    def __init__(self) -> None:
        self.state = SchedulingState()

    # -- frameworks

    def add_framework(self, framework: FrameworkId, roles: Sequence[Role], suppressed: Sequence[Role]) -> None:
        """Add an active framework. Resources that it already holds are reported by `add_agent` and `add_used`."""
        state = self.state.frameworks.get(framework)
        if state is None:
            state = self.state.frameworks[framework] = FrameworkState()
        state.is_known = state.is_active = True
        self.update_framework(framework, roles, suppressed)

    def update_framework(self, framework: FrameworkId, roles: Sequence[Role], suppressed: Sequence[Role]) -> None:
        """Replace the roles of a known framework, and say in which of them it wants no offers."""
        state = self.state.frameworks.get(framework)
        if state is not None and state.is_known:
            state.roles = frozenset(roles)
            state.suppressed = set(suppressed)
            for role in sorted(state.roles):
                self.state.job(framework, role)
            self.state.update_jobs(state)

    def remove_framework(self, framework: FrameworkId) -> None:
        """Remove a framework with its filters and kept capacity. Its resources may be recovered before or
        afterwards."""
        state = self.state.frameworks.get(framework)
        if state is not None and state.is_known:
            state.is_known = state.is_active = False
            state.roles = frozenset()
            self.state.borrowers.pop(framework, None)
            self.state.preemptible.pop(framework, None)
            self.state.forget_driver(framework)
            self.state.prioritized.discard(framework)
            self.state.update_jobs(state)
            if not state.jobs:
                self.state.frameworks.pop(framework, None)

    def set_framework_active(self, framework: FrameworkId, active: bool) -> None:
        """Activate or deactivate a framework. An inactive one gets no offers, but keeps its resources."""
        state = self.state.frameworks.get(framework)
        if state is None or not state.is_known:
            return
        state.is_active = active
        for job in state.jobs.values():
            if not active:  # a returning scheduler may want what it declined (Mesos: deactivateFramework)
                self.state.filters.drop_job(job)
            self.state.update_job(job)

    def revive(self, framework: FrameworkId, roles: Sequence[Role]) -> None:
        """End the suppression of these roles, or of all if none is given, and drop the framework's filters for them."""
        for job in self._jobs_in(framework, roles):
            self.state.frameworks[framework].suppressed.discard(job.role)
            self.state.filters.drop_job(job)
            self.state.asking[job] = None
            self.state.update_job(job)

    def suppress(self, framework: FrameworkId, roles: Sequence[Role]) -> None:
        """Offer the framework nothing in these roles, or in all if none is given, until it revives."""
        for job in self._jobs_in(framework, roles):
            self.state.frameworks[framework].suppressed.add(job.role)
            self.state.update_job(job)

    def set_demand(self, framework: FrameworkId, demands: Sequence[Demand]) -> None:
        """Replace the framework's demand in all roles. In roles that are not listed, it gets any offer again."""
        by_role: dict[Role, list[Demand]] = {}
        for demand in demands:
            by_role.setdefault(demand.role, []).append(demand)
        for job in self._jobs_in(framework, ()):
            self.state.frameworks[framework].has_declared = True
            pending = PendingDemand(by_role.get(job.role, ()), self.state.kinds, job.preferences, self.state.matching)
            offered: Mapping[AgentId, list[int]] = {}
            if job.pending is not None and job.pending.signature == pending.signature:
                offered = job.pending.offered_counts
            else:
                job.refused_hosts.clear()
            if pending.is_assigned:
                offered = {agent: pending.counts_of(assigned) for agent, assigned in job.assigned.items()}

            # The framework has not answered these offers, so it still counts their tasks as waiting.
            for agent, counts in offered.items():
                if any(counts):
                    pending.cover(agent, pending.size_of(counts), counts)
            if pending.demands and pending.is_exact and job.pending is not None:
                # Its offers never grow, so none would get past the filters from its former demand.
                for agent in job.pending.answered_with_filter:
                    self.state.filters.drop_job_on(job, agent)
            self.state.all_dirty |= job in self.state.plans  # capacity was kept for its former demand
            self.state.asking[job] = None
            job.pending = pending if pending.demands else None
            self.state.update_job(job)

    def set_preferences(self, framework: FrameworkId, preferences: Preferences) -> None:
        """Set the owner and the scheduling preferences of a known framework."""
        self.state.set_preferences(framework, preferences)

    def set_has_driver(self, workers: QueueEntry, *, has_driver: bool) -> None:
        """Say whether the driver of these workers runs. Workers get offers of their own only while it does."""
        workers.has_driver = has_driver
        self.state.update_job(workers)

    def keep_capacity(self, framework: FrameworkId, capacities: Sequence[InstanceCapacity]) -> None:
        """Keep exactly this capacity for a service, in its role (kept_capacity.py)."""
        for job in filter(self.state.may_keep_capacity, self._jobs_in(framework, ())[:1]):
            self.state.kept.replace(job, capacities)

    def keep_further_capacity(self, framework: FrameworkId, capacity: InstanceCapacity) -> None:
        """Keep further capacity for a service, until the next call of `keep_capacity`."""
        for job in filter(self.state.may_keep_capacity, self._jobs_in(framework, ())[:1]):
            self.state.kept.add(job, capacity)

    # -- agents

    def describe_host(self, spec: HostSpec) -> None:
        """Let questions about constraints cover a host that may not have registered yet, until `remove_agent`."""
        self.state.matching.set_host(spec.site)

    def add_agent(
        self,
        agent: AgentId,
        total: Resources,
        attributes: Attributes,
        used: Mapping[tuple[FrameworkId, Role], Resources],
    ) -> None:
        """Add an active agent, on which `used` is already in use."""
        if agent in self.state.hosts:
            self.remove_agent(agent)
        self.state.learn(total)
        spec = self.state.facts.spec(agent, total, attributes)
        host = self.state.hosts[agent] = Host(agent, total, spec, self.state.kinds)
        self.state.matching.set_host(spec.site)
        self._apply_given_ports(host, self.state.given_ports)
        self.state.add_total(host.total_vector)
        self.state.opened[agent] = None
        for (framework, role), resources in used.items():
            if resources:
                job = self.state.job(framework, role)
                self.state.tree.charge(job, host.use(job, resources))
        self.state.mark_changed(host)
        self.state.kept.fill(agent)

    def update_agent(self, agent: AgentId, total: Resources, attributes: Attributes) -> None:
        """Update an agent's total resources and attributes, and drop the filters for it."""
        host = self.state.hosts.get(agent)
        if host is None:
            return

        spec = self.state.facts.spec(agent, total, attributes)
        if spec != host.spec:
            host.spec = spec
            self.state.matching.set_host(spec.site)
            self._apply_given_ports(host, self.state.given_ports)
            for job in self.state.waiting:
                job.refused_hosts.pop(agent, None)
        self.state.resize(host, total + host.revocable)
        self.state.filters.drop_agent(agent)

    def set_given_ports(self, owner: str, ports: dict[str, Ranges]) -> None:
        """Offer these ports, by `HostSpec.ip`, only to the jobs with this `Preferences.port_owner`."""
        before = self.state.given_ports.pop(owner, {})
        if ports:
            self.state.given_ports[owner] = ports

        for host in self.state.hosts.values():
            if before.get(host.spec.ip) != ports.get(host.spec.ip):
                self._apply_given_ports(host, [owner])
                for job in self.state.waiting:
                    job.refused_hosts.pop(host.agent_id, None)
                self.state.mark_changed(host)

    def _apply_given_ports(self, host: Host, owners: Iterable[str]) -> None:
        for owner in owners:
            ports = self.state.given_ports.get(owner, {}).get(host.spec.ip, ())
            if ports != host.given_ports.get(owner, ()):
                host.set_given_ports(owner, ports)

    def add_used(self, agent: AgentId, framework: FrameworkId, role: Role, resources: Resources) -> None:
        """Record more resources as in use, as when a task has come back with an agent that was taken for lost."""
        host = self.state.hosts.get(agent)
        if host is not None and resources:
            job = self.state.job(framework, role)
            self.state.kept.release_host(agent)
            self.state.tree.charge(job, host.use(job, resources))
            self.state.mark_changed(host)
            self.state.kept.fill(agent)

    def remove_agent(self, agent: AgentId) -> None:
        """Remove an agent and all allocations on it."""
        self.state.kept.release_host(agent)
        self.state.matching.remove_host(agent)
        host = self.state.hosts.pop(agent, None)
        if host is None:
            return
        self.state.readings.forget(host)
        self.state.gatherings.forget_host(host, self.state.now_us)
        self.state.open.pop(host, None)
        self.state.opened.pop(agent, None)
        self.state.dirty.pop(host, None)
        self.state.claims.pop(host, None)
        if self.state.book is not None:
            self.state.book.set_idle(agent, ())
            self.state.all_dirty = True  # its tasks no longer count towards limits
        self.state.filters.drop_agent(agent)
        self.state.add_total(tuple(map(sub, self.state.kinds.zero, host.total_vector)))
        released = host.release()
        for job, (_, vector) in released.items():
            self.state.tree.discharge(job, vector)
        for job in released:
            self.state.answered(job, agent, tuple(job.assigned.get(agent, {}).items()))
            self.state.update_job(job)

    def set_agent_active(self, agent: AgentId, active: bool) -> None:
        """Say whether an agent takes new tasks."""
        host = self.state.hosts.get(agent)
        if host is not None:
            if active and not host.active:
                self.state.opened[agent] = None
            host.active = active
            self.state.mark_changed(host)

    # -- what comes back

    def recover(
        self,
        framework: FrameworkId,
        agent: AgentId,
        role: Role,
        resources: Resources,
        refuse_until_us: int = 0,
        *,
        were_used: bool = False,
        assigned: Assigned = (),
    ) -> None:
        """Free these resources. With `refuse_until_us`, the framework is offered no part of them before then. With
        `were_used` they come from tasks that have ended, so the framework's offers on that agent remain unanswered.
        `assigned` are the tasks that they were offered for.

        An unknown agent is ignored. Raises InternalError if the resources were not allocated: an accounting mismatch.
        """
        host = self.state.hosts.get(agent)
        if host is None or not resources:
            return
        state = self.state.frameworks.get(framework)
        job = state.jobs.get(role) if state is not None else None
        if state is None or job is None:
            raise InternalError(f"{framework} gives back {resources} of {agent} in {role}, where it holds nothing")
        vector = host.give_back(job, resources)
        self.state.tree.discharge(job, vector)
        if refuse_until_us > 0 and job.pending is not None:
            job.pending.answered_with_filter[agent] = None
            if assigned or (agent in job.pending.offered_counts and not job.pending.is_assigned):
                job.pending.declined_until_us[agent] = refuse_until_us + DECLINED_US
        if not were_used:
            self.state.answered(job, agent, assigned)
        elif self.state.gatherings.guests:
            Gatherer(self.state).note_end(job, host, vector)
        if refuse_until_us > 0 and role in state.roles:
            self.state.filters.add(job, agent, resources, refuse_until_us)
        self.state.mark_changed(host)
        self.state.kept.fill(agent, job)
        self.state.update_job(job)

    def accepted(
        self, framework: FrameworkId, agent: AgentId, role: Role, resources: Resources, assigned: Assigned = ()
    ) -> None:
        """Mark offered resources as in use. Call this before the rest of the offer is recovered."""
        state = self.state.frameworks.get(framework)
        job = state.jobs.get(role) if state is not None else None
        if job is None or agent not in self.state.hosts:
            return
        vector = self.state.kinds.vector(resources)
        job.has_run = True
        if job.pending is not None:
            if not job.pending.is_assigned:
                job.pending.launched(agent, vector)
            job.accepts += 1
            claim = self.state.claims.get(self.state.hosts[agent]) if self.state.claims else None
            if claim is not None and claim.job is job:
                left = tuple(max(0, kept - used) for kept, used in zip(claim.load.vector, vector, strict=True))
                claim.load = replace(claim.load, vector=left)
                claim.is_used = True
            job.refused_hosts.pop(agent, None)
        self.state.answered(job, agent, assigned, is_used=True)
        self.state.update_job(job)

    def set_revocable(self, agent: AgentId, revocable: Resources) -> None:
        """Set what an agent can lend, including what is lent already. An unknown agent is ignored."""
        self.state.set_revocable(agent, revocable)

    def launched(self, launch: Allocation, tasks: Sequence[Task]) -> None:
        """Note that these tasks and their new executors now hold `launch` together."""
        for job in filter(self.state.is_guest, self._jobs_in(launch.framework_id, [launch.role])):
            Gatherer(self.state).note_launch(job, self.state.hosts[launch.agent_id], tasks, launch.resources)

    def declined(
        self, offer: Allocation, *, with_filter: bool, task_sizes: Sequence[Resources] = (), is_excluded: bool = False
    ) -> None:
        """Note that the framework has launched nothing on an offer. Call this after the offer is recovered.

        The framework may have said which `task_sizes` it needs, or that the host `is_excluded` for it.
        """
        framework = offer.framework_id
        host = self.state.hosts.get(offer.agent_id)
        if host is None:
            return
        for job in filter(self.state.is_guest, self._jobs_in(framework, [offer.role])):
            Gatherer(self.state).note_needs(job, task_sizes, host if is_excluded else None)
            Gatherer(self.state).note_decline(job, host, offer.resources)

        claim = self.state.claims.get(host)
        if claim is None or claim.job.framework_id != framework or claim.job.pending is None:
            return
        # A gang returns all its offers if one is of no use, and has a filter only for that one.
        claim.is_declined |= with_filter or not claim.job.pending.is_gang

    def steer_away(self, framework: FrameworkId, role: Role, agent: AgentId, until_us: int) -> None:
        """Offer a waiting job other hosts than this one for a while, if there are other hosts and other jobs."""
        state = self.state
        job = state.frameworks[framework].jobs.get(role)
        if job is not None and job.pending is not None and len(state.hosts) > 1 and len(state.waiting) > 1:
            state.filters.add(job, agent, state.hosts[agent].total, until_us)

    # -- preemption

    def claim(self, plan: PreemptionPlan, now_us: int) -> dict[Host, Claim]:
        """Keep the plan's capacity for its job from now on, as its victims end. Returns the claims."""
        state = self.state
        job = plan.job
        claims = {}
        for host, load, victims in plan.hosts:
            is_exact = plan.cause in (Cause.FAIR_SHARE, Cause.RESCUE)
            if host.active:  # a cordoned host can have victims, whose end frees capacity in a quota
                claims[host] = state.claims[host] = Claim(job, load, is_exact)
            state.filters.drop_job_on(job, host.agent_id)
            for victim in victims:
                if victim.kind == "kept":
                    state.kept.release(victim.job, host.agent_id)
            state.mark_changed(host)

        if plan.cause is Cause.RESCUE:
            job.foothold = reduce(add, (load for _, load, _ in plan.hosts)).vector
            if job.preferences.is_queued:
                job.user.queue.rescued_us = now_us
        return claims

    def end_claims(self, claims: Mapping[Host, Claim]) -> None:
        """Free what is left of these claims. A host that the job has declined is not emptied for it again."""
        state = self.state
        for host, claim in claims.items():
            if state.claims.get(host) is not claim:
                continue
            if claim.is_declined and not claim.is_used and claim.job.pending is not None:
                claim.job.refused_hosts[host.agent_id] = None

            del state.claims[host]
            state.mark_changed(host)
            state.kept.fill(host.agent_id)

    # -- policy

    def set_quotas(self, quotas: Mapping[Role, Quota], is_paused: bool = False) -> None:
        """Replace all quotas. With `is_paused`, roles get nothing more of a resource for which they have a limit."""
        self.state.set_quotas(quotas, is_paused)

    def set_weight(self, role: Role, weight_milli: int) -> None:
        """Set a role's weight, in thousandths. Raises InternalError unless it is positive."""
        if weight_milli <= 0:
            raise InternalError(f"the weight of {role} is {weight_milli} thousandths; the master admits none below 1")
        tree = self.state.tree
        tree.set_weight(role, weight_milli)
        if role in tree.roles:
            self.state.update_share_roles(tree.jobs_within(tree.roles[role]))

    def use_facts(self, facts: HostFacts) -> None:
        """Set the source of facts about hosts and tasks. The source reads tables that contain this core, so it is made
        after the core.
        """
        self.state.facts = facts

    def apply_access(self) -> None:
        """Apply a new access table."""
        self.state.update_share_roles(self.state.tree.jobs())

    # -- decisions

    def allocate(self, now_us: int, rng: random.Random) -> list[Allocation]:
        """Return every offer that can be made now, given what has changed since the last call. Cheap if nothing has."""
        if self.state.wake_us is not None and now_us >= self.state.wake_us:
            return self.allocate_all(now_us, rng)
        return self._allocate(now_us, rng, run.WORK_PER_EVENT)

    def _allocate(self, now_us: int, rng: random.Random, budget: int) -> list[Allocation]:
        state = self.state
        state.advance(now_us)
        for agent in state.filters.expire(now_us):
            state.dirty[state.hosts[agent]] = None

        state.kept.fill_added()
        state.all_dirty = state.all_dirty or run.may_serve_any(state, state.asking)
        state.asking = {}
        offers = []
        if state.replacing and (state.all_dirty or any(state.kept.on(host.agent_id) for host in state.dirty)):
            count_elastic_work(state)
            offers = run.offer_kept_capacity(state)

        if state.all_dirty:
            candidates = list(state.open)
            if state.book is not None:
                state.book.is_holding_back = False
        else:
            candidates = [host for host in state.dirty if host in state.open]
        state.dirty = {}
        state.all_dirty = False
        if candidates:
            count_elastic_work(state)
            offers += run.run(state, candidates, rng, budget)
        while offers and state.all_dirty and state.book is not None:  # the offers freed capacity for others
            state.all_dirty = False
            offers += run.run(state, list(state.open), rng, budget)
        if offers:
            state.tree.record_use(now_us)
        return offers

    def allocate_all(self, now_us: int, rng: random.Random) -> list[Allocation]:
        """Like `allocate`, but over all agents and with a larger budget: the batch run."""
        self.state.all_dirty = True
        self.state.wake_us = None
        Gatherer(self.state).expire(now_us)
        offers = self._allocate(now_us, rng, run.WORK_PER_BATCH)
        return offers + run.offer_cordoned_hosts(self.state)

    def next_expiry_us(self) -> int | None:
        """When `allocate` should be called without an event, as for the end of a filter; None: never."""
        times_us = (self.state.filters.next_expiry_us(), self.state.wake_us)
        return min((time_us for time_us in times_us if time_us is not None), default=None)

    def claimants(self, agent: AgentId, resources: Resources) -> Iterator[FrameworkId]:
        """Yield the frameworks that would be offered these resources if they were free, in allocation order."""
        state = self.state
        state.refresh()
        bundle = resources, state.kinds.vector(resources)
        yield from (job.framework_id for job in state.tree.walk() if state.would_take(job, agent, bundle))

    def role_shares(self, top_roles: tuple[str, ...] | None = None) -> dict[Role, int]:
        """Return each role's dominant share in millionths, in path order.

        With `top_roles`, only these roles and those below them are included. The shares are unweighted, so that they
        can be compared with the weights.
        """
        self.state.refresh()
        tree = self.state.tree
        paths = tree.roles if top_roles is None else _subtrees(map(tree.roles.get, top_roles))
        return {Role(path): tree.share_of(tree.held_in(tree.roles[path])) for path in sorted(paths)}

    def filter_counts(self) -> dict[Role, int]:
        """Return the number of active offer filters in each role that has frameworks."""
        counts: dict[Role, int] = {}
        for framework in self.state.frameworks.values():
            for role, job in framework.jobs.items():
                counts[role] = counts.get(role, 0) + sum(map(len, job.filters.values()))
        return counts

    def explain(self, framework: FrameworkId, now_us: int, among: Iterable[AgentId] | None = None) -> Iterator[Refusal]:
        """Yield why the framework is offered nothing now, for each agent and role; by default for all agents."""
        self.state.refresh()
        explainers = [Explainer(self.state, job, now_us) for job in self._jobs_in(framework, ())]
        hosts = self.state.hosts
        chosen = hosts.values() if among is None else filter(None, map(hosts.get, among))
        pairs = product(chosen, explainers)
        return (explainer.refusal(host) for host, explainer in pairs)

    def find_passed_over(self, framework: FrameworkId, now_us: int) -> str:
        """Return the port or relation that keeps the framework from a host with free capacity; empty if none is
        known."""
        texts = (Explainer(self.state, job, now_us).find_passed_over() for job in self._jobs_in(framework, ()))
        return next(filter(None, texts), "")

    def forecast_with(
        self, framework: FrameworkId, preferences: Preferences, demand: Demand, now_us: int
    ) -> Forecaster:
        """Begin a forecast in which a further job waits. That job exists in the forecast only."""
        self.add_framework(framework, [demand.role], ())
        self.state.set_preferences(framework, preferences)
        self.set_demand(framework, [demand])
        (job,) = self._jobs_in(framework, ())
        job.waits_since_us = now_us
        pending = job.pending

        forecaster = Forecaster(self.state, now_us)
        self.remove_framework(framework)
        job.pending = pending
        return forecaster

    def check(self) -> None:
        """Raises AssertionError if redundant state is inconsistent. Slow; for tests and the master's self-check."""
        self.state.refresh()
        check_state(self.state)

    def _jobs_in(self, framework: FrameworkId, roles: Sequence[Role]) -> list[QueueEntry]:
        """The jobs of a known framework for those of its current roles that are in `roles`; empty means all."""
        state = self.state.frameworks.get(framework)
        if state is None:
            return []
        return [state.jobs[role] for role in sorted(state.roles.intersection(roles) if roles else state.roles)]
