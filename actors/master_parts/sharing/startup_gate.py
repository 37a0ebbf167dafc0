"""A start-up gate that keeps a newly available host for the services with `every_host`, until their instances there are
ready.

Hosts are added because work waits. That work would fill them before a service has heard of them, and may need the
service from its first second. A hold is bounded, so a broken service only delays a host. (Kubernetes: startup taints)

Before that, a host that returns from an outage waits for those that were lost with it, or it would repeat their work.
"""

from functools import cached_property
from operator import ge
from typing import NamedTuple

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.scheduling import HostSpec, ResourceRequest, fit
from mesos_actor.actors.master_parts.state.disruption_budget import is_ready
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import AgentId, FrameworkId
from mesos_actor.protocol.messages.jobs import Pending
from mesos_actor.protocol.messages.registry import AgentRecord
from mesos_actor.protocol.messages.values import Demand

MAX_HOLD_US = 30 * SECOND_US
"""The longest time that a new host is kept for the services with `every_host`."""
PASS_US = 250_000
"""The interval between checks whether held hosts can be released."""


class _Hold(NamedTuple):
    awaited: list[FrameworkId]
    deadline_us: int


class StartupGate(TermPart):
    """The leader's part that keeps other jobs off a new host until its `every_host` services are ready. It maintains
    `SchedulingState.kept_for`.
    """

    def __init__(self, tables: TermTables, offers: Offers) -> None:
        super().__init__(tables)
        self._offers = offers
        self._state = tables.scheduling.state
        self._holds: dict[AgentId, _Hold] = {}
        #: The hosts that are back from an outage, those for which they wait, and until when.
        self._returned: dict[AgentId, None] = {}
        self._missing: set[AgentId] = set()
        self._missing_until_us = 0

    @cached_property
    def _services(self) -> dict[FrameworkId, None]:
        """The jobs with `every_host`. It is first needed when the registry has been read."""
        jobs = (framework for framework in self.cluster.frameworks.values() if framework.job is not None)
        return {job.framework_id: None for job in jobs if job.is_on_every_host}

    def note_report(self, job: FrameworkEntry) -> None:
        """Take note of a job whose progress has changed."""
        if job.progress is None or job.progress.per_host is None:
            self._services.pop(job.framework_id, None)
        elif job.framework_id not in self._services:
            for ended in self._services.keys() - self.cluster.frameworks.keys():
                del self._services[ended]
            self._services[job.framework_id] = None
            self._state.all_dirty = True

    @on_event("agent_returning")
    def note_return(self, ctx: Context, lost: AgentRecord) -> None:
        """Withhold a host that has returned from all offers, until the hosts that were lost at about the same time are
        back too.
        """
        if lost.agent_id not in self._missing:
            window_us = self.settings.outage_window_ms * 1_000
            away = (other for other in self.cluster.inactive_agents.values() if other.state == "unreachable")
            together = {other.agent_id for other in away if abs(other.since_us - lost.since_us) <= window_us}
            if together <= {lost.agent_id}:
                return
            self._missing |= together

        if not self._returned:
            self._missing_until_us = ctx.now_us + self.settings.ping_timeout_ms * 1_000
            self.timers.arm(ctx, "return-gate", PASS_US)
        self._returned[lost.agent_id] = None
        self._holds.pop(lost.agent_id, None)
        self._state.kept_for[lost.agent_id] = ()

    @timer("return-gate")
    def release_returned_hosts(self, ctx: Context, _rest: str) -> None:
        if self._missing and ctx.now_us < self._missing_until_us:
            # The release comes one pass after the last return, so that the jobs have heard of that host's tasks.
            self._missing = set(filter(self._is_missing, self._missing))
            self.timers.arm(ctx, "return-gate", PASS_US)
            return

        for agent_id in self._returned:
            del self._state.kept_for[agent_id]
            self._state.opened[agent_id] = None
        self._returned.clear()
        self._missing.clear()
        self._state.all_dirty = True
        self._offers.schedule_allocation(ctx)

    def _is_missing(self, agent_id: AgentId) -> bool:
        agent = self.cluster.agents.get(agent_id)
        return not self.cluster.is_gone(agent_id) if agent is None else not agent.connected

    @on_event("allocating")
    def hold_opened_hosts(self, ctx: Context) -> None:
        while self._state.opened:
            agent_id, _ = self._state.opened.popitem()
            agent = self.cluster.agents.get(agent_id)
            if agent is None or agent_id in self._returned:
                continue

            services = filter(None, map(self.cluster.frameworks.get, self._services))
            absent = (service for service in services if not _tasks_on(agent, service))
            awaited = [service.framework_id for service in absent if self._is_awaited(agent, service)]
            if awaited:
                self._state.kept_for[agent_id] = self._services  # also for those that are applied meanwhile
                self._holds[agent_id] = _Hold(awaited, ctx.now_us + MAX_HOLD_US)
                self.timers.arm(ctx, "startup-gate", PASS_US)

    @timer("startup-gate")
    def release_hosts(self, ctx: Context, _rest: str) -> None:
        for agent_id, hold in list(self._holds.items()):
            agent = self.cluster.agents.get(agent_id)
            services = filter(None, map(self.cluster.frameworks.get, hold.awaited))
            is_in_time = ctx.now_us < hold.deadline_us
            if agent is not None and is_in_time and any(self._is_awaited(agent, service) for service in services):
                continue

            del self._state.kept_for[agent_id]
            del self._holds[agent_id]
            self._state.all_dirty = True
            self._offers.schedule_allocation(ctx)

        if self._holds:
            self.timers.arm(ctx, "startup-gate", PASS_US)

    def _is_awaited(self, agent: AgentEntry, service: FrameworkEntry) -> bool:
        is_broken = "failing" in service.faults_since_us and not (service.progress and service.progress.ready)
        if not agent.ready or service.lost_roles or is_broken:
            return False

        tasks = _tasks_on(agent, service)
        if tasks:
            return not any(is_ready(self.cluster, task) for task in tasks)
        if service.progress is None:  # a new leader has not heard yet where it belongs
            return True
        return service.progress.per_host is not None and self._could_start(agent, service, service.progress.per_host)

    def _could_start(self, agent: AgentEntry, service: FrameworkEntry, instance: Pending) -> bool:
        role = service.info.roles[0]
        request = ResourceRequest.of(
            Demand(role, instance.resources, 1, constraints=instance.constraints), is_on_every_host=True
        )
        spec = HostSpec.of(agent.agent_id, agent.info)
        free = agent.total.without(self.cluster.in_use(agent)).for_role(role)
        if not fit(request, spec, request.free_capacity_in(spec, free)):
            return False

        # Its unanswered offers count against its quota too.
        book = self._state.book
        if book is None or self.outstanding.count_of(service.framework_id):
            return True
        capacity = book.account_of_user(role, service.info.principal).free_capacity(self._state.kinds.zero)
        return all(map(ge, capacity, self._state.kinds.vector(instance.resources)))


def _tasks_on(agent: AgentEntry, service: FrameworkEntry) -> list[TaskEntry]:
    if (service.framework_id, service.info.roles[0]) not in agent.used:
        return []
    return [task for task in agent.tasks if task.framework_id == service.framework_id and task.is_live]
