"""The rules that apply the operator's default and maximum time limits to a demand, an offer and a task.

The rules, in which 0 means for ever:

1. A task obeys the maximum of its role, of every role above that, and of its host.
2. A host has the largest maximum of its partitions, since a job could have named that partition.
3. A task without a limit gets the default of its nearest role that has one. Otherwise it gets that of the first
   partition in which it can run, `main` before the others. Without a default, it gets the maximum.
4. The default is chosen for a demand, before the host. Or a task would be killed early just because it happened to land
   in a partition for short work. Only a task that was never declared gets the default of its host.
5. A command without an idle limit gets that of its nearest role that has one. A sidecar ends with its main task.
   A driver gets none: it may rest while its workers compute, and they would end with it.
6. Nor does a command with a credential, unless it holds GPUs. It may be a workflow tool that waits for the jobs that it
   has submitted, and nothing records which job has submitted another.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.constraints import Constraint, parse_constraint
from mesos_actor.actors.master_parts.scheduling import MatchingHosts, Peers, ResourceRequest
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TimeVerdict
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role, is_sidecar
from mesos_actor.protocol.messages.clients import Needs
from mesos_actor.protocol.messages.quotas import DEFAULT_PARTITION, PARTITION, TimeLimit
from mesos_actor.protocol.messages.values import AgentInfo, Demand, Offer, Task
from mesos_actor.protocol.validation.quotas import lineage
from mesos_actor.protocol.validation.time_limits import (
    FREE_GRACE_MS,
    TaskSize,
    exceeds,
    excess_text,
    shortest,
    task_size,
)

MAX_COMPARED = 5_000
"""The most comparisons with hosts for one message, after which its verdicts are postponed to the next batch run."""
MIN_KEPT_COMPARISONS = 50
"""The number of comparisons with hosts from which a result is worth caching."""
MAX_KEPT = 10_000
"""The most results that are cached while verdicts are postponed, of those that took at least MIN_KEPT_COMPARISONS."""
POSTPONED = TimeVerdict(0, is_postponed=True)
"""The verdict for a demand whose time limit has not been decided yet."""


def _takes_default_idle_limit(task: Task) -> bool:
    if task.command is None or task.idle_limit_ms or task.sidecar:
        return False
    return not task.command.credential or task.resources.scalar("gpus") > 0


class HostLimits(NamedTuple):
    """The time limits that apply to the tasks of one framework and role on one host."""

    strictest: TimeLimit
    default_ms: int
    declared_defaults_ms: dict[TaskSize, int]
    """The default time limits for the task sizes that were declared without a limit."""
    idle_ms: int

    def error(self, tasks: Iterable[Task]) -> str | None:
        """Why one of the tasks may not run for as long as it asks, or None."""
        for task in tasks:
            if task.max_completion_ms > 0 and exceeds(task.max_completion_ms, self.strictest.max_ms):
                return f"Task's 'max_completion_ms': {excess_text(task.max_completion_ms, self.strictest)}"
        return None

    def apply(self, task: Task) -> Task:
        """Return the task with its default limits, and with no grace period by which it could evade the maximum."""
        task = self._with_default(task)
        if self.idle_ms and _takes_default_idle_limit(task):
            task = replace(task, idle_limit_ms=self.idle_ms)

        longest_grace_ms = self.strictest.max_ms - task.max_completion_ms + FREE_GRACE_MS
        if self.strictest.max_ms and task.kill_grace_ms > longest_grace_ms:
            return replace(task, kill_grace_ms=longest_grace_ms)
        return task

    def _with_default(self, task: Task) -> Task:
        """Return the task with the limit that it gets if it has none."""
        if task.max_completion_ms:
            return task
        if task.group and is_sidecar(task.task_id):  # its end would also end a main task that has asked for longer
            return replace(task, max_completion_ms=self.strictest.max_ms)

        default_ms = self.declared_defaults_ms.get(task_size(task.resources), self.default_ms)
        return replace(task, max_completion_ms=shortest((default_ms, self.strictest.max_ms)))


class _Count(NamedTuple):
    """A cached count of the tasks with some needs that the partitions could hold, with the hosts of that moment."""

    fitting_counts: dict[str, int]
    hosts_version: int


class TimeLimitTable:
    """The leader's table of the default and maximum time limits of roles and partitions. `agents` is the master's table
    of agents.
    """

    def __init__(self, agents: Mapping[AgentId, AgentEntry], matching: MatchingHosts) -> None:
        self.roles: dict[str, TimeLimit] = {}
        self.partitions: dict[str, TimeLimit] = {}
        self._agents = agents
        self._known_hosts: list[AgentInfo] = []
        #: The value of the attribute `partition`, or "" -> the hosts that have it. Empty while no partition has limits.
        self._hosts: dict[str, list[AgentEntry]] = {}
        self._hosts_version = 0
        self._has_changed = False
        self._matching = matching
        self._compared = 0
        self._fitting_counts: dict[Needs, dict[str, int]] = {}
        #: What has been counted for the verdicts that were postponed since the last `take_change`, and just before.
        self._unfinished: dict[FrameworkId, dict[Needs, _Count]] = {}
        self._unfinished_before: dict[FrameworkId, dict[Needs, _Count]] = {}

    def load(self, limits: Sequence[TimeLimit]) -> None:
        """Replace all limits."""
        self.roles = {limit.name: limit for limit in limits if limit.scope == "role"}
        self.partitions = {limit.name: limit for limit in limits if limit.scope == "partition"}
        self._has_changed = True

    def take_change(self) -> bool:
        """Whether the limits or their hosts have changed since the last call, so that verdicts may be outdated."""
        self._index_hosts()
        has_changed = self._has_changed
        self._has_changed = False
        if not has_changed or len(self._fitting_counts) > MAX_KEPT:
            self._fitting_counts.clear()
        self._unfinished_before = self._unfinished
        self._unfinished = {}
        return has_changed

    def _index_hosts(self) -> None:
        agents = list(self._agents.values()) if self.partitions else []
        hosts = [agent.info for agent in agents]
        if hosts != self._known_hosts:
            self._known_hosts = hosts
            self._has_changed = True
            self._fitting_counts.clear()
            self._hosts_version += 1
            self._hosts = {}
            for agent in agents:
                self._hosts.setdefault(_membership_of(agent.info), []).append(agent)

    def binds(self, framework: FrameworkEntry) -> bool:
        """Whether the time limits apply to the framework. Only the cluster's own services and actors are exempt. A
        label does not count, as anybody can set it.
        """
        if not (self.roles or self.partitions):
            return False
        return framework.job is None or framework.job.properties.runs_to_completion

    # -- the limits of a role in a partition ---------------------------------------------------------------------------

    def _of_partition(self, name: str) -> TimeLimit:
        return self.partitions.get(name) or TimeLimit("partition", name)

    def _of_roles(self, role: str) -> list[TimeLimit]:
        """The limits of the role and of the roles above it, the nearest first."""
        return [self.roles[name] for name in reversed(lineage(role)) if name in self.roles]

    def _strictest(self, role: str, partitions: Iterable[str]) -> TimeLimit:
        """The limit whose maximum holds for a task that may choose among these partitions."""
        most_generous = max(map(self._of_partition, partitions), key=_generosity)
        return min([*self._of_roles(role), most_generous], key=_generosity)

    def _default_ms(self, role: str, partition: str) -> int:
        limits = [*self._of_roles(role), self._of_partition(partition)]
        default_ms = next((limit.default_ms for limit in limits if limit.default_ms), 0)
        return shortest([default_ms, *(limit.max_ms for limit in limits)])

    # -- before a host is chosen ---------------------------------------------------------------------------------------

    def judge(self, needs: Needs, limit_ms: int | None, named: Sequence[str] = ()) -> TimeVerdict:
        """Decide on a task that asks for `limit_ms`; None: for the default. `named` are the partitions that a Slurm job
        has chosen. The hosts must have been checked against the constraints.
        Raises InvalidInput for a malformed constraint."""
        self._index_hosts()
        if not named:
            return self._judge(needs, limit_ms, self._count_fitting_by_membership(needs))

        if limit_ms is None:
            limit_ms = self._default_ms(needs.role, named[0])
        return TimeVerdict(limit_ms, self._refusal(needs.role, limit_ms, named))

    def judge_demands(self, framework_id: FrameworkId, demands: Sequence[Demand]) -> tuple[TimeVerdict, ...]:
        """Decide on each of a framework's valid demands. If all are POSTPONED, `take_change` asks for more work.

        The next call for the framework goes on where this one has stopped, even if the hosts have changed: a pool may
        change them more often than a verdict takes. `take_change` then asks for a new verdict after the outdated one.
        """
        self._index_hosts()
        self._compared = 0
        texts = (text for demand in demands for text in demand.constraints)
        is_checked = not self._hosts or self._matching.check(map(parse_constraint, texts))

        all_needs = [Needs.of(demand) for demand in demands]
        earlier = self._unfinished.pop(framework_id, None) or self._unfinished_before.pop(framework_id, {})
        counts = {needs: earlier[needs] for needs in all_needs if needs in earlier}
        for needs in all_needs:
            if needs in counts:
                continue
            if not is_checked or self._compared >= MAX_COMPARED:
                self._unfinished[framework_id] = counts
                self._has_changed = True
                return (POSTPONED,) * len(demands)
            counts[needs] = _Count(self._count_fitting_by_membership(needs), self._hosts_version)

        if any(count.hosts_version != self._hosts_version for count in counts.values()):
            self._has_changed = True
        pairs = zip(demands, all_needs, strict=True)
        return tuple(
            self._judge(needs, demand.time_limit_ms or None, counts[needs].fitting_counts) for demand, needs in pairs
        )

    def _refusal(self, role: str, limit_ms: int, partitions: Iterable[str]) -> str:
        strictest = self._strictest(role, partitions)
        return excess_text(limit_ms, strictest) if exceeds(limit_ms, strictest.max_ms) else ""

    def _judge(self, needs: Needs, asked_ms: int | None, fitting_counts: Mapping[str, int]) -> TimeVerdict:
        role = needs.role
        suitable = [membership for membership, fitting_count in fitting_counts.items() if fitting_count]
        if not suitable:  # it waits for a host, which may be in any partition; "" is the name of none
            limit_ms = self._default_ms(role, "") if asked_ms is None else asked_ms
            return TimeVerdict(limit_ms, self._refusal(role, limit_ms, [""]))

        if asked_ms is None:
            candidates_ms = [self._default_ms(role, partition) for partition in _partitions_in(suitable)]
        else:
            candidates_ms = [asked_ms]

        needed = min(needs.together, sum(fitting_counts.values()))  # a lack of hosts is not the limits' fault
        closed: list[str] = []
        for limit_ms in candidates_ms:
            closed = [name for name in suitable if self._refusal(role, limit_ms, _partitions_in([name]))]
            if sum(fitting_counts[name] for name in suitable if name not in closed) >= max(1, needed):
                return TimeVerdict(limit_ms, "", tuple(suitable), tuple(closed))
        return TimeVerdict(candidates_ms[-1], self._refusal(role, candidates_ms[-1], _partitions_in(closed)))

    def _count_fitting_by_membership(self, needs: Needs) -> dict[str, int]:
        if needs in self._fitting_counts:
            return self._fitting_counts[needs]

        compared_before = self._compared
        fitting_counts = {
            membership: self._count_fitting_tasks(needs, hosts) for membership, hosts in self._hosts.items()
        }
        # Also the second half of a message's work is kept, or jobs with many cheap demands would take turns at being
        # postponed, and each would have the others judged again.
        if self._compared - compared_before >= MIN_KEPT_COMPARISONS or self._compared > MAX_COMPARED // 2:
            self._fitting_counts[needs] = fitting_counts
        return fitting_counts

    def _count_fitting_tasks(self, needs: Needs, hosts: Sequence[AgentEntry]) -> int:
        """How many of the tasks these hosts could hold if they were empty; counted until that is enough."""
        request = ResourceRequest.of(needs.demand())
        checked = request.without_conditions()
        peers = Peers(request)
        fitting_count = 0
        for host in self._matching.select(hosts, request.conditions):
            self._compared += 1
            fitting_count += host.fit_when_empty(checked, peers).count
            if fitting_count >= needs.together:
                return needs.together
        return fitting_count

    # -- on one host ---------------------------------------------------------------------------------------------------

    def strictest_on(self, agent: AgentEntry, role: str) -> TimeLimit:
        """The limit whose maximum holds for the role's tasks on this host."""
        return self.strictest_for(agent.info, role)

    def strictest_for(self, info: AgentInfo, role: str) -> TimeLimit:
        """The limit whose maximum holds for the role's tasks on a host that need not exist yet."""
        return self._strictest(role, _partitions_in([_membership_of(info)]))

    def default_on(self, agent: AgentEntry, role: str) -> int:
        """The limit of an undeclared task on this host. It is 0 only if there is no maximum either."""
        return self.default_for(agent.info, role)

    def default_for(self, info: AgentInfo, role: str) -> int:
        """The limit of an undeclared task on a host that need not exist yet."""
        return self._default_ms(role, _partitions_in([_membership_of(info)])[0])

    def on_host(
        self, framework: FrameworkEntry, role: Role, agent: AgentEntry, is_driver: bool = False
    ) -> HostLimits | None:
        """Return the limits for the framework's tasks on this host; None if no limits bind the framework."""
        if not self.binds(framework):
            return None

        membership = _membership_of(agent.info)
        defaults_ms: dict[TaskSize, int] = {}
        for demand, verdict in zip(framework.demands, framework.time_verdicts, strict=False):
            if demand.role == role and not demand.time_limit_ms and membership in verdict.suitable:
                defaults_ms.setdefault(task_size(demand.shape), verdict.limit_ms)

        # An exclusive task is larger than it was declared, and one with sidecars is smaller.
        default_ms = next(iter(defaults_ms.values()), self.default_on(agent, role))
        idle_ms = next((limit.idle_ms for limit in self._of_roles(role) if limit.idle_ms), 0)
        return HostLimits(self.strictest_on(agent, role), default_ms, defaults_ms, 0 if is_driver else idle_ms)

    def mark_offer(self, framework: FrameworkEntry, offer: Offer) -> Offer:
        """Add to the offer which tasks may not run on its host. An offer that is made for one demand could be used for
        another.
        """
        limits = self.on_host(framework, offer.role, self._agents[offer.agent_id])
        if limits is None:
            return offer

        max_ms = shortest((limits.strictest.max_ms, offer.max_time_limit_ms))
        too_long = tuple(
            size
            for size, limit_ms in limits.declared_defaults_ms.items()
            if exceeds(limit_ms, max_ms if limit_ms else limits.strictest.max_ms)  # a host's end bars only limits
        )

        # A framework that is in no queue gets offers also before its tasks' default is known.
        if POSTPONED in framework.time_verdicts:
            too_long = tuple(task_size(demand.shape) for demand in framework.demands if not demand.time_limit_ms)
        return replace(offer, max_time_limit_ms=max_ms, too_long_by_default=too_long)


def earlier_verdicts(framework: FrameworkEntry, demands: Sequence[Demand]) -> tuple[TimeVerdict, ...]:
    """The framework's present verdicts for its new demands; all are POSTPONED unless each demand has one."""
    pairs = zip(framework.demands, framework.time_verdicts, strict=False)
    known = {(Needs.of(demand), demand.time_limit_ms): verdict for demand, verdict in pairs}
    verdicts = tuple(known.get((Needs.of(demand), demand.time_limit_ms), POSTPONED) for demand in demands)
    return (POSTPONED,) * len(demands) if POSTPONED in verdicts else verdicts


def withheld_constraints(frameworks: Iterable[FrameworkEntry]) -> Iterator[Constraint]:
    """Yield the constraints of the demands that `limited_demands` keeps from the scheduler core."""
    for framework in frameworks:
        for demand, verdict in zip(framework.demands, framework.time_verdicts, strict=False):
            if verdict.refusal or verdict.is_postponed:
                yield from map(parse_constraint, demand.constraints)


def limited_demands(framework: FrameworkEntry) -> Sequence[Demand]:
    """The demands for the scheduler core: with their defaults, and only for the hosts on which they may run so long."""
    if not framework.time_verdicts:
        return framework.demands

    demands = []
    for demand, verdict in zip(framework.demands, framework.time_verdicts, strict=False):
        if not (verdict.refusal or verdict.is_postponed):
            exclusions = (f"{PARTITION}!={name}" if name else f"exists({PARTITION})" for name in verdict.closed)
            constraints = (*demand.constraints, *exclusions)
            demands.append(replace(demand, time_limit_ms=verdict.limit_ms, constraints=constraints))
    return demands


def _generosity(limit: TimeLimit) -> float:
    return limit.max_ms or float("inf")


def _membership_of(info: AgentInfo) -> str:
    attribute = info.attributes.get(PARTITION)
    return "" if attribute is None else attribute.value


def _partitions_in(memberships: Collection[str]) -> list[str]:
    """List the partitions, the default one first, as for `sbatch`."""
    names = {name for membership in memberships for name in (membership or DEFAULT_PARTITION).split(",")}
    return sorted(names, key=lambda name: (name != DEFAULT_PARTITION, name))
