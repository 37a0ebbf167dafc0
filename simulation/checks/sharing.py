"""Invariants of resource sharing: no offer exceeds a quota, gangs are placed whole, and lent resources are returned."""

from collections import Counter
from typing import ClassVar

from mesos_actor.actors.agent_parts.workload import TaskRun
from mesos_actor.actors.master import Master
from mesos_actor.actors.master_parts.inspection.consumption import consumption
from mesos_actor.actors.master_parts.scheduling import Claim
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.offer_table import Outstanding
from mesos_actor.protocol.environment import GANG_HOSTS, GANG_RANK, TASK_ID
from mesos_actor.protocol.ids import FrameworkId, address, host_of, is_sidecar
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ContainerUsage, LaunchContainer, Usage
from mesos_actor.protocol.messages.jobs import PARENT_LABEL, WORKERS_LABEL
from mesos_actor.protocol.messages.scheduler import Accept, AcceptGang
from mesos_actor.protocol.priorities import REVOCABLE_LABEL, min_tasks_of
from mesos_actor.protocol.resources.bundle import MIB, MILLI, total
from mesos_actor.protocol.validation.quotas import lineage
from mesos_actor.simulation.checks.base import AGENT, MANY, ClusterInvariant, tasks_of
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.trace import Event


def role_consumption(master: Master) -> dict[str, Counter[str]]:
    """What the roles with a quota consume, including offers, from the master's tables."""
    agents = master.cluster.agents.values()
    held = [(role, used) for agent in agents for (_, role), used in agent.used.items()]
    held += [(outstanding.offer.role, outstanding.offer.resources) for outstanding in master.offers.all()]
    return consumption(master.cluster.quotas, held, (agent.total for agent in agents if agent.registered))


def _elastic_minimums(master: Master) -> dict[FrameworkId, dict[str, int]]:
    """The preemptible frameworks that have their minimum of tasks, each with the least that so many of them hold."""
    minimums = {}
    for framework_id, framework in master.cluster.frameworks.items():
        min_tasks = min_tasks_of(framework.info.labels)
        if min_tasks is None:
            continue

        tasks = (task for task in framework.tasks.values() if task.held and not is_sidecar(task.task_id))
        held = [task.resources.unreserved() for task in tasks]
        if len(held) >= min_tasks:
            sizes = {name: sorted(resources.scalar(name) for resources in held) for name in total(held).scalars()}
            minimums[framework_id] = {name: sum(sizes[name][:min_tasks]) for name in sizes}
    return minimums


class OffersInvariant(ClusterInvariant):
    """The base class of invariants that check the offers of each allocation."""

    looks_at: ClassVar[tuple[type[Message] | str, ...]] = ("timer allocate", "timer batch")

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._seen: tuple[Master | None, int, int] = (None, 0, -1)

    def look(self, event: Event) -> None:
        if (master := self.leader_on(event.host)) is None:
            return
        if not master.offers and self._seen[:2] == (master, master.term):
            return
        is_new = self._seen[:2] != (master, master.term)
        new = master.offers.after(-1 if is_new else self._seen[2], len(master.offers))
        if new:
            number = int(new[-1].offer.offer_id.rpartition("-O")[2])
        elif is_new:
            number = -1
        else:
            number = self._seen[2]
        self._seen = (master, master.term, number)
        if new := [outstanding for outstanding in new if not outstanding.is_accepted][:MANY]:
            self.judge(master, new)

    def judge(self, master: Master, new: list[Outstanding]) -> None:
        """Check the offers of one allocation."""


class QuotasHold(OffersInvariant):
    """Invariant: no offer takes a role above a limit, or takes what the guarantee of another top-level role needs. What
    preemptible frameworks hold beyond their minimum counts as free for that.
    """

    name = "quotas-hold"

    def judge(self, master: Master, new: list[Outstanding]) -> None:
        quotas = {str(role): quota for role, quota in master.cluster.quotas.items()}
        if not quotas:
            return
        consumed = role_consumption(master)
        elastic = _elastic_minimums(master)
        free = self._free(master, elastic)
        for outstanding in new:
            offer = outstanding.offer
            own = [quotas[role] for role in lineage(offer.role) if role in quotas]
            may_use_headroom = outstanding.framework_id in elastic or any(
                lineage(role)[0] == lineage(offer.role)[0] and quotas[role].guarantees for role in quotas
            )
            for name in offer.resources.unreserved().scalars():
                for quota in own:
                    if (amount := consumed[quota.role][name]) > quota.limits.get(name, amount):
                        self.fail(f"{offer.offer_id} takes '{quota.role}' to {name} {amount}, above {quota.limits}")
                unmet = (
                    quota.guarantees.get(name, 0) - consumed[role][name]
                    for role, quota in quotas.items()
                    if "/" not in role
                )
                if not may_use_headroom and free[name] < (needed := sum(max(0, amount) for amount in unmet)):
                    self.fail(f"{offer.offer_id} leaves {name} {free[name]} free, and guarantees need {needed}")

    def _free(self, master: Master, elastic: dict[FrameworkId, dict[str, int]]) -> Counter[str]:
        free: Counter[str] = Counter()
        for agent in master.cluster.agents.values():
            free.update(agent.total.unreserved().scalars())
            free.subtract(master.cluster.in_use(agent).unreserved().scalars())
            for (framework_id, _), used in agent.used.items():
                if framework_id in elastic:
                    free.update(used.unreserved().scalars())

        for minimum in elastic.values():
            free.subtract(minimum)
        for outstanding in master.offers.all():
            if outstanding.framework_id not in elastic:
                free.subtract(outstanding.offer.resources.unreserved().scalars())
        return free


class GangsAreWhole(OffersInvariant):
    """Invariant: a gang is offered resources for all of its tasks or for none, so two gangs never wait for each other's
    offers. The master launches all of its tasks or none.
    """

    name = "gangs-are-whole"
    looks_at = (*OffersInvariant.looks_at, Accept, AcceptGang)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._launched: set[TaskEntry] = set()

    def look(self, event: Event) -> None:
        message = event.message
        if not isinstance(message, Accept | AcceptGang):
            super().look(event)
        elif (master := self.leader_on(event.host)) is not None:
            framework = master.cluster.frameworks.get(message.framework_id)
            asked = [task.task_id for task in tasks_of(message)]
            known = {framework.tasks[name] for name in asked if name in framework.tasks} if framework else set()
            # A refused gang may name a task that an earlier accept has launched.
            if isinstance(message, AcceptGang) and 0 < len(known - self._launched) < len(asked):
                self.fail(f"of the gang {asked}, only {sorted(task.task_id for task in known)} were launched")
            self._launched |= known

    def judge(self, master: Master, new: list[Outstanding]) -> None:
        for framework_id, role in dict.fromkeys(
            (outstanding.framework_id, outstanding.offer.role) for outstanding in new
        ):
            demands = [
                demand
                for demand in master.cluster.frameworks[framework_id].demands
                if demand.gang and demand.role == role and not demand.for_workers
            ]
            offered = total(
                outstanding.offer.resources for outstanding in new if outstanding.framework_id == framework_id
            ).scalars()
            for demand in demands if not master.cluster.withheld else ():
                if any(offered.get(name, 0) < demand.count * size for name, size in demand.shape.scalars().items()):
                    self.fail(f"{framework_id} is offered {offered} for a gang of {demand.count} times {demand.shape}")


class WorkersFollowTheirDriver(OffersInvariant):
    """Invariant: a driver is offered capacity only together with the minimum of its workers. No job outlives its parent
    for long, and no worker outlives its driver's task.
    """

    name = "workers-follow-their-driver"
    MAX_LOOKS = 5

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._left_behind: dict[FrameworkEntry, int] = {}
        self._next_look_s = 0.0

    def look(self, event: Event) -> None:
        super().look(event)
        master = self.leader_on(event.host)
        if master is None or self.sim.now_s < self._next_look_s:
            return

        self._next_look_s = self.sim.now_s + 1
        children = (job for job in master.cluster.frameworks.values() if PARENT_LABEL in job.info.labels)
        awaits_host = self._awaits_host(master, self.sim.world.hosts[event.host].clock_us())
        left = (job for job in children if self._is_left(master, job, awaits_host))
        self._left_behind = {job: self._left_behind.get(job, 0) + 1 for job in left}
        for job, looks in self._left_behind.items():
            if looks > self.MAX_LOOKS:
                self.fail(f"{job.info.name} runs on without its parent")

    def _is_left(self, master: Master, job: FrameworkEntry, awaits_host: bool) -> bool:
        cluster = master.cluster
        parent = cluster.frameworks.get(FrameworkId(job.info.labels[PARENT_LABEL]))
        if parent is None:
            return master.led.registry.pending.about(("framework", job.framework_id)) is None
        if WORKERS_LABEL not in job.info.labels or parent.tasks or cluster.not_reregistered or awaits_host:
            return False

        tasks = (task for task in job.tasks.values() if task.held and not task.summary.sidecar)
        is_running = any(not cluster.agents[task.agent_id].is_ending(task) for task in tasks)
        return is_running and not master.offers.count_of(parent.framework_id)

    def _awaits_host(self, master: Master, now_us: int) -> bool:
        """Whether a driver may be on a host for which its workers still wait (docs/reference/scheduling.md)."""
        window_us = master.cluster.settings.outage_window_ms * 1_000
        agents = master.cluster.inactive_agents.values()
        return any(agent.state == "unreachable" and now_us < agent.since_us + window_us for agent in agents)

    def judge(self, master: Master, new: list[Outstanding]) -> None:
        frameworks = master.cluster.frameworks
        for driver_id in dict.fromkeys(outstanding.framework_id for outstanding in new):
            for demand in frameworks[driver_id].demands:
                if demand.for_workers not in frameworks or master.cluster.withheld or master.led.tables.backoff:
                    continue
                offered = total(held.offer.resources for held in new if held.framework_id == demand.for_workers)
                if any(offered.scalar(name) < demand.count * size for name, size in demand.shape.scalars().items()):
                    self.fail(f"{driver_id} is offered capacity, and its {demand.count} workers only {offered}")


class GangsPreemptForAll(ClusterInvariant):
    """Invariant: a preemption for a gang claims capacity for all of the gang's tasks."""

    name = "gangs-preempt-for-all"
    looks_at = ("timer claims",)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._judged: set[Claim] = set()

    def look(self, event: Event) -> None:
        if (master := self.leader_on(event.host)) is None:
            return
        claims = list(master.scheduling.state.claims.values())
        for job in dict.fromkeys(claim.job for claim in claims if claim not in self._judged):
            if job.pending is None or not job.pending.is_gang:
                continue
            size = total(demand.shape for demand in job.pending.demands for _ in range(demand.count))
            claimed = sum(sum(claim.load.vector) for claim in claims if claim.job is job)
            if claimed < sum(size.scalars().values()):
                self.fail(f"{job.framework_id} preempts for only a part of its gang of {size}")
        self._judged = set(claims)


class GangsKnowTheirPeers(ClusterInvariant):
    """Invariant: each task of a gang is given one host for each rank, and runs on the host of its own rank."""

    name = "gangs-know-their-peers"
    looks_at = (AcceptGang, LaunchContainer)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._sizes: dict[tuple[str, str], int] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, AcceptGang):
            tasks = tasks_of(message)
            size = len({task.group or task.task_id for task in tasks})
            self._sizes |= {(message.framework_id, task.task_id): size for task in tasks}
        elif isinstance(message, LaunchContainer) and self._sizes and event.sender == AGENT:
            size = self._sizes.get((message.framework_id, message.env.get(TASK_ID, "")), 0)
            env = message.command.env
            hosts = env.get(GANG_HOSTS, "").split(",")
            rank = int(env.get(GANG_RANK, size))
            here = host_of(address(self.sim.world.hosts[event.host].node, "agent"))
            if size and not (rank < size == len(hosts) and hosts[rank] == here):
                self.fail(f"{message.container_id} on {here} is told that it is rank {rank} of {hosts}")


class OnlySpareResourcesAreLent(OffersInvariant):
    """Invariant: revocable resources are offered only to frameworks that ask for them, and only as far as the agent
    reported.
    """

    name = "only-spare-resources-are-lent"

    def judge(self, master: Master, new: list[Outstanding]) -> None:
        for outstanding in (outstanding for outstanding in new if outstanding.offer.resources.revocable()):
            info = master.cluster.frameworks[outstanding.framework_id].info
            agent = master.cluster.agents[outstanding.offer.agent_id]
            if REVOCABLE_LABEL not in info.labels and "REVOCABLE_RESOURCES" not in (info.capabilities or ()):
                self.fail(
                    f"{outstanding.framework_id} is offered {outstanding.offer.resources}, and takes nothing revocable"
                )
            offered = [other.offer.resources for other in master.offers.all() if other.offer.agent_id == agent.agent_id]
            lent = total((*offered, master.cluster.in_use(agent))).revocable()
            if any(
                lent.scalar(name) > agent.revocable.scalar(name)
                for name in outstanding.offer.resources.revocable().names()
            ):
                self.fail(f"agent {agent.agent_id} can lend {agent.revocable}; used and offered are {lent}")


class LentResourcesReturn(ClusterInvariant):
    """Invariant: while revocable tasks run that are not being killed, the memory and CPU time of an agent's containers
    do not stay above its budget for three measurements.
    """

    name = "lent-resources-return"
    looks_at = (ContainerUsage,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: agent -> (its process, the measurements above the budget in a row, the last one)
        self._above: dict[str, tuple[int, int, dict[str, Usage]]] = {}

    def look(self, event: Event) -> None:
        machine = self.agent_on(event.host)
        message = event.message
        if machine is None or not (machine.up and machine.settings.oversubscription_permille):
            return
        assert isinstance(message, ContainerUsage)
        process, count, before = self._above.get(machine.name, (0, 0, {}))
        used = Counter[str]()
        borrowed = Counter[str]()
        for usage in message.usages:
            owner = machine.actor.workload.containers.get(usage.container_id)
            last = before.get(usage.container_id, usage)
            millicpus = (usage.cpu_time_ms - last.cpu_time_ms) * 10**6 // max(1, usage.timestamp_us - last.timestamp_us)
            load = Counter(cpus=millicpus, mem=usage.rss_bytes * MILLI // MIB)
            if not (isinstance(owner, TaskRun) and owner.task.resources.revocable()):
                used += load
            elif owner.kill_grace_ms is None:
                borrowed += load & Counter(owner.task.resources.scalars())
        budget = {
            name: machine.settings.resources.scalar(name) * machine.settings.oversubscription_permille
            for name in borrowed
        }
        is_above = any((used[name] + borrowed[name]) * 1_000 > budget[name] for name in borrowed)
        count = count + 1 if is_above and process == machine.host.incarnation else 0
        self._above[machine.name] = (
            machine.host.incarnation,
            count,
            {usage.container_id: usage for usage in message.usages},
        )
        if count >= 3:
            self.fail(f"{machine.name} uses {dict(used)}, and still lends {dict(borrowed)}")
