"""The allocation order by hierarchical dominant resource fairness (DRF): a tree of roles, their users, and each user's
frameworks.

A node's share is the maximum, over the scalar kinds, of its allocation divided by the cluster total. It includes all
below the node, and unanswered offers. To that, roles and users add their past use (usage.py). Siblings are ordered by
this sum divided by their weight, then by how often they were chosen, then by name or age. A role with both users and
child roles puts its users in a virtual leaf `.`, which has the default weight and competes with the child roles.
(Mesos: src/master/allocator/mesos/sorter/drf/sorter.cpp, which has no users and no past)

A team's member can make up any number of roles below the team's. So a job's user may stand in a role above the job's
own, its **share role** (`share_role_of`), and all that the job holds then counts there.

A user's batches compete as one node, the job queue. In it they are ordered by priority, nice value and number.

Shares are integers, so that ties are exact: an amount of kind k is multiplied by lcm(totals) / total of k. They have
WEIGHT_SHIFT extra bits, so that the division by the weight is exact for weights below 2**32. The default weight counts
as 1, and needs no division.

Every group holds its live children in a sorted list: a change costs two binary searches, and the smallest is at the
front. Unlike a heap, the list can be read in order without removing entries.
"""

from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator
from math import lcm
from operator import add, mul, neg

from mesos_actor.actors.master_parts.scheduling.queue.demand import Preferences
from mesos_actor.actors.master_parts.scheduling.queue.nodes import (
    DEFAULT_WEIGHT_MILLI,
    InnerNode,
    JobQueue,
    Node,
    QueueEntry,
    RoleNode,
    SortKey,
    UserNode,
    name_by_age,
)
from mesos_actor.actors.master_parts.scheduling.queue.usage import PastUse, UsageKey
from mesos_actor.actors.master_parts.scheduling.vectors import Kinds, Vector
from mesos_actor.protocol.ids import FrameworkId, Role

WEIGHT_SHIFT = 64
"""The number of extra bits in a share, which make its division by a weight exact."""
MILLIONTHS = 1_000_000
"""The whole cluster, in the unit in which shares are reported."""


class RoleTree:
    """The tree that orders roles, users and jobs by hierarchical dominant resource fairness (DRF). The scheduler core
    sets `totals`; after they change, call `refresh` before reading the order.
    """

    def __init__(self, kinds: Kinds) -> None:
        self._kinds = kinds
        self.root = InnerNode("", None, kinds.zero)
        self.roles: dict[str, RoleNode] = {}
        """Path -> role, for roles with a framework in their subtree."""
        self.weights: dict[str, int] = {}
        """Path -> weight in thousandths, for roles with a configured weight; the roles need not exist."""
        self.guaranteed: set[str] = set()
        """The roles with a guarantee."""
        self.totals: Vector = kinds.zero
        self._factors: Vector = kinds.zero
        self._whole = 1
        """The share that represents 100% of a kind."""
        self.usage = PastUse()
        self._changed_users: dict[UserNode, None] = {}
        """The users who are new, or whose holdings have changed, since the last `record_use`."""

    # -- order

    def first(self, group: InnerNode | None = None) -> QueueEntry | None:
        """The job who is next in the group or the whole tree, or None when there is none."""
        order = (group or self.root).order
        while order:
            node = order[0][3]
            if not isinstance(node, InnerNode):
                assert isinstance(node, QueueEntry)
                return node
            order = node.order
        return None

    def walk(self, group: InnerNode | None = None) -> Iterator[QueueEntry]:
        """Yield the live jobs in order. The tree must not change during the iteration."""
        for entry in (group or self.root).order:
            node = entry[3]
            if isinstance(node, QueueEntry):
                yield node
            else:
                assert isinstance(node, InnerNode)
                yield from self.walk(node)

    def outermost(self, paths: Iterable[str]) -> list[RoleNode]:
        """Return those of these roles that compete and are below none of the others, in order."""
        nodes = [
            node for path in set(paths) if (node := self.roles.get(path)) is not None and node.sort_key is not None
        ]
        if len(nodes) > 1:
            outer = (node for node in nodes if not any(node.path.startswith(f"{other.path}/") for other in nodes))
            nodes = sorted(outer, key=_rank)
        return nodes

    def charge(self, job: QueueEntry, vector: Vector, picks: int = 0) -> None:
        """Add `vector` to the job's allocation, and `picks` to the number of times it was chosen."""
        if job.account is not None:
            job.account.consume(vector)
        self.move(job, vector, picks)

    def move(self, job: QueueEntry, vector: Vector, picks: int) -> None:
        """Like `charge`, if the job's quota account was charged already."""
        self._changed_users[job.user] = None
        node: Node = job
        if job.preferences.is_queued:
            job.amounts = tuple(map(add, job.amounts, vector))
            node = job.user.queue

        # Only cpus, mem and disk, as in most clusters: writing out their sums saves a third of the time.
        is_usual = len(vector) == 3
        more_cpus, more_mem, more_disk = vector if is_usual else (0, 0, 0)
        per_cpu, per_mem, per_disk = self._factors if is_usual else (0, 0, 0)
        while (group := node.parent) is not None:
            if is_usual:
                cpus, mem, disk = node.amounts
                node.amounts = (cpus := cpus + more_cpus, mem := mem + more_mem, disk := disk + more_disk)
                key = cpus * per_cpu
                if (other := mem * per_mem) > key:
                    key = other
                if (other := disk * per_disk) > key:
                    key = other
            else:
                node.amounts = amounts = tuple(map(add, node.amounts, vector))
                key = max(map(mul, amounts, self._factors))
            node.picks = chosen = node.picks + picks
            if (old := node.sort_key) is not None:
                if node.past:
                    key += node.past
                if node.weight_milli != DEFAULT_WEIGHT_MILLI:
                    key = key * DEFAULT_WEIGHT_MILLI // node.weight_milli
                node.sort_key = entry = (key, chosen, node.name, node)
                order = group.order
                if len(order) == 1:
                    order[0] = entry
                else:
                    del order[0 if order[0] is old else bisect_left(order, old)]
                    insort(order, entry)
            node = group

    def discharge(self, job: QueueEntry, vector: Vector) -> None:
        """Subtract `vector` from the job's allocation."""
        if job.account is not None:
            job.account.charge(vector, -1)
        self.move(job, tuple(map(neg, vector)), 0)

    def refresh(self, totals: Vector) -> None:
        """Sort the whole tree again for new totals."""
        self.totals = totals
        whole = lcm(*(amount for amount in totals if amount > 0)) << WEIGHT_SHIFT
        for role in self.roles.values():
            for owner in {role, role.own, *role.users.values()}:
                owner.past = owner.past * whole // self._whole
        self.mark_all_users()  # the same holdings are another share now

        self._whole = whole
        self._factors = tuple(self._whole // amount if amount > 0 else 0 for amount in totals)
        groups = [self.root]
        for group in groups:
            for _, _, _, node in group.order:
                node.sort_key = self.sort_key_of(node)
                if isinstance(node, InnerNode) and not isinstance(node, JobQueue):
                    groups.append(node)
            group.order[:] = sorted(node.sort_key for _, _, _, node in group.order if node.sort_key is not None)

    def set_weight(self, path: str, weight_milli: int) -> None:
        self.weights[path] = weight_milli
        node = self.roles.get(path)
        if node is not None:
            node.weight_milli = weight_milli
            self._replace(node)

    # -- past use

    def users(self) -> Iterator[UserNode]:
        for role in self.roles.values():
            yield from role.users.values()

    def mark_all_users(self) -> None:
        """Make the next `record_use` visit every user."""
        self._changed_users.update(dict.fromkeys(self.users()))

    def record_use(self, now_us: int) -> None:
        """Note what the changed users and their roles hold from now on, and order them by their past use until now."""
        roles: dict[RoleNode, None] = {}
        for user in self._changed_users:
            if self.usage.half_life_us or user.past or user.role.past:
                self._record(user, (user.role.path, user.principal or "-"), now_us)
                role: InnerNode | None = user.role
                while isinstance(role, RoleNode):
                    roles[role] = None
                    role = role.parent
        self._changed_users.clear()

        for role in roles:
            # Also without a virtual leaf, because the role's first child must not wipe out its own users' past.
            self._record(role.own, (f"{role.path}/.", ""), now_us)
            self._record(role, (role.path, ""), now_us)

    def _record(self, node: Node, key: UsageKey, now_us: int) -> None:
        share = max(map(mul, node.amounts, self._factors)) / self._whole
        average = self.usage.record(key, share, now_us)
        past = int(average * (1 << WEIGHT_SHIFT)) * (self._whole >> WEIGHT_SHIFT)
        if past != node.past:
            node.past = past
            self._replace(node)

    # -- who is there

    def enter(self, node: Node) -> None:
        """Add the node and its ancestors to the allocation order."""
        group = node.parent
        if node.sort_key is not None or group is None:
            return
        was_empty = not group.order
        node.sort_key = self.sort_key_of(node)
        insort(group.order, node.sort_key)
        if was_empty:
            self.enter(group)

    def leave(self, node: Node) -> None:
        """Remove the node from the allocation order, and any ancestors left without live children."""
        group = node.parent
        if node.sort_key is None or group is None:
            return
        del group.order[bisect_left(group.order, node.sort_key)]
        node.sort_key = None
        if not group.order:
            self.leave(group)

    def add_job(self, framework: FrameworkId, role: Role) -> QueueEntry:
        """A new job, holding nothing, not yet competing, and of no principal."""
        node = self._role(role)
        assert framework not in node.jobs, f"{framework} is in {role} twice"
        job = QueueEntry(framework, role, self._join_user(node, "", framework), self._kinds.zero)
        node.jobs[framework] = job
        return job

    def set_preferences(self, job: QueueEntry, preferences: Preferences, share_role: str = "") -> None:
        """Move the job, with what it holds, to the place that these give it in `share_role`, by default in its own
        role. It stops competing."""
        self.leave(job)
        held = job.amounts
        self.move(job, tuple(map(neg, held)), 0)

        former_user = job.user
        job.user = self._join_user(self.roles[share_role or job.role], preferences.principal, job.framework_id)
        job.parent = job.user.queue if preferences.is_queued else job.user
        job.preferences = preferences
        self._quit_user(former_user)
        self.move(job, held, 0)

    def share_role_of(self, role: str, granting_role: str) -> str:
        """The nearest role, from `role` up to `granting_role`, to which the operator has given a share of its own."""
        while role != granting_role:
            if role in self.guaranteed or self.weights.get(role, DEFAULT_WEIGHT_MILLI) != DEFAULT_WEIGHT_MILLI:
                break
            role = role.rpartition("/")[0]
        return role

    def _join_user(self, role: RoleNode, principal: str, framework: FrameworkId) -> UserNode:
        user = role.users.get(principal)
        if user is None:
            # Of two equal users, the one who came first goes first.
            user = UserNode(f"{name_by_age(framework)} {principal}", principal, role, self._kinds.zero)
            role.users[principal] = user
            self._changed_users[user] = None
        user.job_count += 1
        return user

    def _quit_user(self, user: UserNode) -> None:
        user.job_count -= 1
        if not user.job_count:
            del user.role.users[user.principal]

    def remove_job(self, job: QueueEntry) -> None:
        """Remove a job that holds no resources, and any roles that become empty."""
        assert not any(job.amounts), f"{job.framework_id} still holds {job.amounts} in {job.role}"
        self.leave(job)
        node = self.roles[job.role]
        del node.jobs[job.framework_id]
        self._quit_user(job.user)
        while not node.jobs and not node.children:
            del self.roles[node.path]
            parent = node.parent
            if not isinstance(parent, RoleNode):
                break
            del parent.children[node.name]
            if not parent.children:
                self._close_leaf(parent)
            node = parent

    def jobs(self) -> Iterator[QueueEntry]:
        for node in self.roles.values():
            yield from node.jobs.values()

    def jobs_within(self, role: RoleNode) -> Iterator[QueueEntry]:
        """Yield the jobs of a role and of the roles below it."""
        yield from role.jobs.values()
        for child in role.children.values():
            yield from self.jobs_within(child)

    def held_in(self, role: RoleNode) -> Vector:
        """What the jobs within a role hold, including those whose share role is above it."""
        if role.parent is self.root:
            return role.amounts
        held = self._kinds.zero
        for job in self.jobs_within(role):
            held = tuple(map(add, held, job.amounts))
        return held

    def reset_amounts(self) -> None:
        """Reset all allocations to zero vectors of the current length. The scheduler core then charges them again."""
        zero = self._kinds.zero
        self._factors = self.totals = self.root.amounts = zero
        for role in self.roles.values():
            role.amounts = role.own.amounts = zero
            for job in role.jobs.values():
                job.amounts = job.user.amounts = job.user.queue.amounts = zero
        self.refresh(zero)

    # -- shares for people

    def share_of(self, vector: Vector) -> int:
        """The unweighted dominant share of `vector`, in millionths."""
        dominant: int = max(map(mul, vector, self._factors))
        return dominant * MILLIONTHS // self._whole

    def _role(self, path: str) -> RoleNode:
        node = self.roles.get(path)
        if node is not None:
            return node
        above, slash, _ = path.rpartition("/")
        parent: InnerNode = self._role(above) if slash else self.root
        node = RoleNode(path, parent, self._kinds.zero)
        node.weight_milli = self.weights.get(path, DEFAULT_WEIGHT_MILLI)
        self.roles[path] = node
        if isinstance(parent, RoleNode):
            if not parent.children:
                self._open_leaf(parent)
            parent.children[node.name] = node
        return node

    def _open_leaf(self, role: RoleNode) -> None:
        """Move a role's users into its virtual leaf when it gets its first child role."""
        leaf = InnerNode(".", role, role.amounts)
        leaf.picks = role.picks
        leaf.order = role.order
        role.order = []
        role.own = leaf
        for user in role.users.values():
            user.parent = leaf
        if leaf.order:
            leaf.sort_key = self.sort_key_of(leaf)
            role.order.append(leaf.sort_key)

    def _close_leaf(self, role: RoleNode) -> None:
        """Move the users back when the last child role is removed."""
        role.order = role.own.order
        role.own = role
        for user in role.users.values():
            user.parent = role

    def sort_key_of(self, node: Node) -> SortKey:
        if isinstance(node, QueueEntry) and node.preferences.is_queued:
            return (-node.preferences.priority, node.preferences.nice, node.name, node)
        return (self.key_of(node, node.amounts), node.picks, node.name, node)

    def has_less(self, job: QueueEntry, other: QueueEntry) -> bool:
        """Whether fair share puts `job` before `other`, by the shares at the level where their paths part."""
        theirs = {node.parent: node for node in _path_of(other)}
        own = next(node for node in _path_of(job) if node.parent in theirs)
        rival = theirs[own.parent]
        return self.key_of(own, own.amounts) < self.key_of(rival, rival.amounts)

    def key_of(self, node: Node, amounts: Iterable[int]) -> int:
        """The node's weighted share, with its past use, if it held `amounts`."""
        share: int = max(map(mul, amounts, self._factors)) + node.past
        return share if node.weight_milli == DEFAULT_WEIGHT_MILLI else share * DEFAULT_WEIGHT_MILLI // node.weight_milli

    def present_share(self, node: Node, amounts: Iterable[int]) -> int:
        """The node's weighted share if it held `amounts`, without its past use."""
        share: int = max(map(mul, amounts, self._factors))
        return share * DEFAULT_WEIGHT_MILLI // node.weight_milli

    def _replace(self, node: Node) -> None:
        if node.sort_key is not None and node.parent is not None:
            order = node.parent.order
            del order[bisect_left(order, node.sort_key)]
            node.sort_key = self.sort_key_of(node)
            insort(order, node.sort_key)


def _rank(node: Node) -> list[tuple[int, int, str]]:
    """A live node's sort key in the whole tree; valid between nodes of which neither is the other's ancestor."""
    rank: list[tuple[int, int, str]] = []
    while node.sort_key is not None and node.parent is not None:
        rank.append(node.sort_key[:3])
        node = node.parent
    return rank[::-1]


def _path_of(node: Node) -> Iterator[Node]:
    """Yield the node and those above it, without the root."""
    while node.parent is not None:
        yield node
        node = node.parent
