"""Keeps the capacity of a service's instance while that instance is down.

The capacity stays allocated to the service, as if the instance still ran. So it counts in the service's share and
quota, and offers need no rule for it. Kept capacity is never more than its instance has had, so it needs no check
against the quotas. If part of the capacity is not free, as after a reboot with fewer resources, the rest is taken as
soon as it becomes free. When the instance is due to start, its capacity is opened for one search of the service alone
(offers/run.py).

The service's scheduler says what capacity to keep, and the master adds that of instances whose end the scheduler has
not heard of yet (sharing/ended_instances.py).
"""

from collections.abc import Callable, Iterable, Mapping

import msgspec

from mesos_actor.actors.master_parts.scheduling.host import NOTHING, Claim, Host, only_ports, trimmed
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.role_tree import RoleTree
from mesos_actor.actors.master_parts.scheduling.vectors import Kinds
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.scheduler import InstanceCapacity
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.details import REVOCABLE
from mesos_actor.protocol.resources.ranges import Ranges

MAX_UNUSED_US = 600 * 1_000_000
"""The time after which kept capacity is given up, if its instance is due but does not start although the host takes
tasks.
"""


class Keeping(msgspec.Struct, eq=False):
    """The capacity that is kept on one host for one service's instances while they are down."""

    waiting: Resources = NOTHING
    """The capacity of the instances that are in their back-off."""
    due: Resources = NOTHING
    """The capacity of the instances that may start."""
    held: Resources = NOTHING
    """What is allocated for that capacity."""
    due_since_us: int = 0
    """When `due` was first opened."""
    is_given_up: bool = False
    """Whether `due` is no longer kept."""

    def wanted(self) -> Resources:
        return self.waiting if self.is_given_up else self.waiting + self.due

    def unlisted_ports(self, host: Host) -> Ranges:
        """Return the kept ports that are not among the host's resources, and so cannot be allocated."""
        return host.unlisted(self.wanted().ranges("ports"))


class KeptCapacity:
    """The table of all capacity that is kept for services' instances while they are down. `on_change` is called for
    each host whose free resources have changed.
    """

    def __init__(
        self,
        hosts: Mapping[AgentId, Host],
        claims: Mapping[Host, Claim],
        tree: RoleTree,
        kinds: Kinds,
        on_change: Callable[[Host], None],
    ) -> None:
        self._hosts = hosts
        self._claims = claims
        self._tree = tree
        self._kinds = kinds
        self._on_change = on_change
        self._added: dict[AgentId, QueueEntry] = {}
        self._by_host: dict[AgentId, dict[QueueEntry, Keeping]] = {}
        self._by_job: dict[QueueEntry, dict[AgentId, Keeping]] = {}

    def __bool__(self) -> bool:
        return bool(self._by_job)

    def on(self, agent_id: AgentId) -> Mapping[QueueEntry, Keeping]:
        """Return the kept capacity on one host, by job."""
        return self._by_host.get(agent_id, {})

    def of(self, job: QueueEntry) -> Mapping[AgentId, Keeping]:
        """Return the kept capacity of one job, by host."""
        return self._by_job.get(job, {})

    def held(self, job: QueueEntry, agent_id: AgentId) -> Resources:
        """Return what is allocated for the job's kept capacity on one host."""
        keeping = self.on(agent_id).get(job)
        return NOTHING if keeping is None else keeping.held

    def is_due(self, job: QueueEntry, host: Host, holder: QueueEntry) -> bool:
        """Whether the capacity that is kept for `holder` on the host is where `job` may start now."""
        keeping = self.on(host.agent_id).get(job)
        return holder is job and keeping is not None and bool(keeping.due)

    # -- what is to be kept

    def replace(self, job: QueueEntry, capacities: Iterable[InstanceCapacity]) -> None:
        """Keep exactly this capacity for the job."""
        wishes: dict[AgentId, Keeping] = {}
        for capacity in capacities:
            _add_capacity(wishes.setdefault(capacity.agent_id, Keeping()), capacity)

        for agent_id, keeping in list(self.of(job).items()):
            wish = wishes.get(agent_id)
            if wish is not None and (wish.waiting, wish.due) == (keeping.waiting, keeping.due):
                del wishes[agent_id]
            else:
                self._remove(job, agent_id)
                if wish is None:
                    self.fill(agent_id)

        for agent_id, keeping in wishes.items():
            self._insert(job, agent_id, keeping)
            self.fill(agent_id, job)

    def add(self, job: QueueEntry, capacity: InstanceCapacity) -> None:
        """Keep further capacity for the job. It is filled when the ended task's own resources have come back."""
        if capacity.agent_id not in self.of(job):
            self._insert(job, capacity.agent_id, Keeping())
        _add_capacity(self.of(job)[capacity.agent_id], capacity)
        self._added[capacity.agent_id] = job

    def _insert(self, job: QueueEntry, agent_id: AgentId, keeping: Keeping) -> None:
        self._by_job.setdefault(job, {})[agent_id] = keeping
        self._by_host.setdefault(agent_id, {})[job] = keeping

    def _remove(self, job: QueueEntry, agent_id: AgentId) -> None:
        self.release(job, agent_id)
        del self._by_job[job][agent_id]
        del self._by_host[agent_id][job]
        if not self._by_job[job]:
            del self._by_job[job]
        if not self._by_host[agent_id]:
            del self._by_host[agent_id]

    # -- allocation

    def fill(self, agent_id: AgentId, owner: QueueEntry | None = None) -> None:
        """Allocate what the host's kept capacity lacks, as far as it is free. Call this whenever resources become free.

        `owner` has just held those resources. Its kept capacity comes first, or a job that is short could take
        another's.
        """
        capacities = self._by_host.get(agent_id)
        if capacities is None:
            return
        for job, keeping in sorted(capacities.items(), key=lambda pair: pair[0] is not owner):
            self._fill_one(job, agent_id, keeping, keeping.wanted())

    def fill_added(self) -> None:
        """Fill the kept capacity that was added since the last call. Call this before anything is offered."""
        while self._added:
            self.fill(*self._added.popitem())

    def _fill_one(self, job: QueueEntry, agent_id: AgentId, keeping: Keeping, wanted: Resources) -> None:
        host = self._hosts.get(agent_id)
        if host is None:
            return

        bundle = host.offerable(job)
        claim = self._claims.get(host)
        if claim is not None and claim.job is not job:
            bundle = claim.beside(host, bundle, self._kinds)
        free, _ = bundle

        scalars = Resources(tuple(entry for entry in free if entry.scalar and entry.is_general))
        scalars -= scalars.reserved(REVOCABLE)
        amounts = zip(self._kinds.vector(wanted), self._kinds.vector(keeping.held), strict=True)
        lacking = [max(0, needed - held) for needed, held in amounts]
        taken, vector = trimmed((scalars, self._kinds.vector(scalars)), lacking, self._kinds)
        taken += only_ports(free, wanted.ranges("ports"))
        if taken:
            host.allocate(job, taken, vector)
            self._tree.charge(job, vector)
            keeping.held += taken
            self._on_change(host)

    def release(self, job: QueueEntry, agent_id: AgentId) -> None:
        """Free what is allocated for the job's kept capacity on one host, until the next `fill`."""
        keeping = self.on(agent_id).get(job)
        if keeping is not None and keeping.held:
            host = self._hosts[agent_id]
            self._tree.discharge(job, host.give_back(job, keeping.held))
            keeping.held = NOTHING
            self._on_change(host)

    def release_host(self, agent_id: AgentId) -> None:
        """Free all that is allocated for kept capacity on one host, until the next `fill`."""
        for job in self.on(agent_id):
            self.release(job, agent_id)

    def open_due(self, job: QueueEntry, now_us: int, *, are_limits_final: bool) -> list[Host]:
        """Free the capacity of the job's instances that may start, until the next `fill`. Returns their hosts.

        Limits are not final while a new leader waits for the agents' reports.
        """
        opened = []
        for agent_id, keeping in self.of(job).items():
            host = self._hosts.get(agent_id)
            if host is None or not keeping.due or keeping.is_given_up:
                continue

            if host.active:
                keeping.due_since_us = keeping.due_since_us or now_us
                keeping.is_given_up = now_us - keeping.due_since_us >= MAX_UNUSED_US
                keeping.is_given_up |= are_limits_final and self._blocks_other_instances(job)
            else:
                keeping.due_since_us = 0

            self.release(job, agent_id)
            self._fill_one(job, agent_id, keeping, keeping.waiting)
            opened.append(host)
        return opened

    def _blocks_other_instances(self, job: QueueEntry) -> bool:
        """Whether only the kept capacity of several services keeps the job's role above a limit, which was lowered
        since their instances started. Each instance would then wait for the others' capacity."""
        if job.account is None:
            return False

        for meter in job.account.all_meters():
            if meter.consumed <= meter.limit:
                continue
            sharing = [other for other in self._by_job if other.account and meter in other.account.all_meters()]
            capacities = (keeping.held for other in sharing for keeping in self._by_job[other].values())
            kept = sum(self._kinds.vector(held)[meter.resource_index] for held in capacities)
            if len(sharing) > 1 and meter.consumed - kept < meter.limit:
                return True
        return False


def _add_capacity(keeping: Keeping, capacity: InstanceCapacity) -> None:
    if capacity.is_due:
        keeping.due += capacity.resources
    else:
        keeping.waiting += capacity.resources
