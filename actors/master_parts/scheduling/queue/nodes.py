"""Nodes of the role tree (role_tree.py): roles, their virtual leaves, users, and frameworks with their filters."""

from collections import Counter

import msgspec

from mesos_actor.actors.master_parts.scheduling.allocation import Assigned
from mesos_actor.actors.master_parts.scheduling.queue.demand import PendingDemand, Preferences
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import QuotaAccount
from mesos_actor.actors.master_parts.scheduling.vectors import Vector
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role, id_number
from mesos_actor.protocol.resources.bundle import Resources

DEFAULT_WEIGHT_MILLI = 1_000
"""The fair-share weight of a node without a configured weight, in thousandths."""

type SortKey = tuple[int, int, str, Node]
"""(weighted share, times chosen, name, node): how siblings are sorted. Names differ, so nodes are never compared.
In a job queue the first two are the negative priority and the nice value."""


class Node:
    """A node of the fair-share tree, which competes with its siblings for resources."""

    __slots__ = ("amounts", "name", "parent", "past", "picks", "sort_key", "weight_milli")

    def __init__(self, name: str, parent: InnerNode | None, amounts: Vector) -> None:
        self.name = name
        self.parent = parent
        self.amounts = amounts
        """Resources held by the node and its descendants, including unanswered offers."""
        self.past = 0
        """The past use of a role or a user, in the unit of the tree's shares."""
        self.picks = 0
        """How often the node was chosen for an offer."""
        self.weight_milli = DEFAULT_WEIGHT_MILLI
        self.sort_key: SortKey | None = None
        """Its entry in `parent.order`; None while no job below it can receive offers."""


class InnerNode(Node):
    """A node of the fair-share tree that has children. `order` lists its live children in allocation order."""

    __slots__ = ("order",)

    def __init__(self, name: str, parent: InnerNode | None, amounts: Vector) -> None:
        super().__init__(name, parent, amounts)
        self.order: list[SortKey] = []


class RoleNode(InnerNode):
    """A role's node in the fair-share tree. `own` is the parent of its users: the role itself, or its virtual leaf if
    it has child roles.
    """

    __slots__ = ("children", "jobs", "own", "path", "users")

    def __init__(self, path: str, parent: InnerNode | None, amounts: Vector) -> None:
        super().__init__(path.rpartition("/")[2], parent, amounts)
        self.path = path
        self.children: dict[str, RoleNode] = {}
        self.jobs: dict[FrameworkId, QueueEntry] = {}
        self.users: dict[str, UserNode] = {}
        self.own: InnerNode = self


class UserNode(InnerNode):
    """A user's node in the fair-share tree: a principal in one role, and in the roles below it that have no share of
    their own.

    Its children are its job queue and its other frameworks.
    """

    __slots__ = ("job_count", "principal", "queue", "role")

    def __init__(self, name: str, principal: str, role: RoleNode, amounts: Vector) -> None:
        super().__init__(name, role.own, amounts)
        self.principal = principal
        self.role = role
        self.job_count = 0
        self.queue = JobQueue(self, amounts)


class JobQueue(InnerNode):
    """The queue of one user's batches in one role, as a node of the fair-share tree. What each batch holds does not
    change their order.
    """

    __slots__ = ("advanced_us", "rescued_us", "signatures")

    def __init__(self, user: UserNode, amounts: Vector) -> None:
        super().__init__("", user, amounts)
        self.signatures = Counter[str]()
        """How many of its waiting jobs have each `Waiting.signature`."""
        self.advanced_us = 0
        """When its head was last offered anything."""
        self.rescued_us = 0
        """When elastic work last yielded to one of its jobs beyond the user's share."""

    def head(self) -> QueueEntry | None:
        """Return the first waiting job, apart from those that are known to fit at no time."""
        for _, _, _, job in self.order:
            if isinstance(job, QueueEntry) and not job.is_unplaceable:
                return job
        return None


class Waiting(msgspec.Struct, frozen=True):
    """The keys under which the scheduler core counts a waiting job: its signature, its priority and its queue."""

    signature: str
    """A key that is equal for jobs with the same needs, so that one failed search stands for them all."""
    priority: int
    queue: JobQueue | None


def name_by_age(framework_id: FrameworkId) -> str:
    """Return a name that sorts by the job's number. As text, 10000 is less than 9999."""
    return f"{id_number(framework_id):016} {framework_id}"


class QueueEntry(Node):
    """A leaf of the fair-share tree: a framework in one of its roles, which the scheduler core calls a job."""

    __slots__ = (
        "accepts",
        "account",
        "all_filtered_at",
        "assigned",
        "borrows_guarantees",
        "filters",
        "fits_beside_workers",
        "foothold",
        "framework_id",
        "has_driver",
        "has_run",
        "holds",
        "is_elastic",
        "is_unplaceable",
        "pending",
        "preferences",
        "refused_hosts",
        "rests_until_us",
        "role",
        "scopes",
        "searched_hosts",
        "spreads_until_us",
        "unanswered",
        "user",
        "waits_since_us",
    )

    def __init__(self, framework_id: FrameworkId, role: Role, user: UserNode, amounts: Vector) -> None:
        super().__init__(f"{name_by_age(framework_id)} {role}", user, amounts)
        self.user = user
        self.preferences = Preferences()
        self.framework_id = framework_id
        self.role = role
        parts = role.split("/")
        self.scopes = frozenset(["*", *("/".join(parts[:n]) for n in range(1, len(parts) + 1))])
        """The roles whose reservations it may use, and REVOCABLE if it takes such resources."""
        self.account: QuotaAccount | None = None
        """The quota account that its holdings are charged to; None while no role has a quota."""
        self.holds = 0
        """The number of agents on which it holds resources; changed only by Host."""
        self.filters: dict[AgentId, list[Filter]] = {}
        """Its filters, by agent; changed only by FilterBook."""
        self.pending: PendingDemand | None = None
        """Its declared demand, if any."""
        self.assigned: dict[AgentId, Counter[str]] = {}
        """For each host, the tasks that its unanswered offers are for, by `Demand.key`. They outlast a declaration."""
        self.spreads_until_us = 0
        """Until when it waits for hosts that are on offer to others, so that its tasks spread; 0: it has not begun."""
        self.accepts = 0
        """How many offers it has used while it had declared demand."""
        self.has_run = False
        """Whether it has had a task under this leader."""
        self.fits_beside_workers = False
        """Whether it is a driver whose next attempt has found capacity while the workers of its last one still run."""
        self.has_driver = False
        """Whether the driver that the job's preferences name is running."""
        self.is_elastic = False
        """Whether the job is preemptible and has its minimum (elastic.py)."""
        self.borrows_guarantees = False
        """Whether the job may use idle guarantees now (elastic.py)."""
        self.foothold: Vector = ()
        """The capacity that the job has taken from elastic work beyond its share. Elastic work cannot take that back
        (elastic.py).
        """
        self.refused_hosts: dict[AgentId, None] = {}
        """The hosts that it has declined after a preemption for its present demand. None of them is emptied again."""
        self.waits_since_us = 0
        """When it was last offered anything, or began to wait."""
        self.is_unplaceable = False
        """Whether the last attempt to plan its start found that no waiting would help."""
        self.rests_until_us = 0
        """The time before which a costly search for the job's gang is not repeated."""
        self.searched_hosts: dict[int, int] = {}
        """For each cost of victims, how far an unfinished search for such victims has come among the hosts."""
        self.all_filtered_at = -1
        """The value of `SchedulingState.growth` when filters blocked every agent; valid until `growth` changes."""

    def may_return_part(self, assigned: Assigned) -> bool:
        """Whether its offer for the `assigned` tasks has more than those need."""
        pending = self.pending
        if pending is None or pending.needs_lasting_host:
            return True
        return not assigned if pending.is_assigned else not pending.is_exact

    def signature_of(self, pending: PendingDemand) -> str:
        """Return a key that is equal for waiting batches that have the same needs and are under the same limits."""
        if self.account is not None and self.account.allowances:
            return f"{pending.signature} {self.preferences.principal}"
        return pending.signature

    def has_declined(self, agent: AgentId, resources: Resources) -> bool:
        """Whether one of its filters covers these resources."""
        return any(offer_filter.resources.contains(resources) for offer_filter in self.filters.get(agent, ()))


class Filter(msgspec.Struct, eq=False):
    """An offer filter: the resources that a job declined on an agent, and that are not offered to it again
    for a time.
    """

    job: QueueEntry
    agent: AgentId
    resources: Resources
    until_us: int
    is_dropped: bool = False
    seen: int = -1
    """The agent's version at which the filter was last found to block an offer."""

    def blocks(self, resources: Resources, version: int) -> bool:
        """Whether the filter blocks `resources`: all that the agent, at `version`, can offer to the job."""
        if self.seen != version:
            if not self.resources.contains(resources):
                return False
            self.seen = version
        return True


class FrameworkState(msgspec.Struct, eq=False):
    """The scheduler core's state of one framework, which may be an unknown one that holds resources."""

    is_known: bool = False
    is_active: bool = False
    preferences: Preferences = Preferences()
    has_declared: bool = False
    roles: frozenset[Role] = frozenset()
    suppressed: set[Role] = set()
    jobs: dict[Role, QueueEntry] = {}
    """One for each of its roles, and for former ones in which it still holds something."""
