"""Checks that the redundant parts of the scheduler core's state agree with each other. Slow; for tests and the
simulator.
"""

from collections import Counter
from operator import add

from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.queue.nodes import InnerNode, QueueEntry, RoleNode
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import QuotaBook
from mesos_actor.actors.master_parts.scheduling.queue.role_tree import RoleTree
from mesos_actor.actors.master_parts.scheduling.quota_rules import idle_charges
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.actors.master_parts.scheduling.vectors import Vector
from mesos_actor.protocol.resources.bundle import total as sum_of


def check_state(state: SchedulingState) -> None:
    """Raises AssertionError if redundant state is inconsistent."""
    zero = state.kinds.zero
    totals = zero
    held: dict[QueueEntry, tuple[Vector, int]] = dict.fromkeys(state.tree.jobs(), (zero, 0))
    for agent_id, host in state.hosts.items():
        assert host.agent_id == agent_id
        _check_host(state, host)
        totals = tuple(map(add, totals, host.total_vector))
        for job, (_, vector) in host.taken.items():
            amounts, count = held[job]
            held[job] = (tuple(map(add, amounts, vector)), count + 1)
    assert totals == state.totals, f"totals are {totals}, kept {state.totals}"
    assert all(host.agent_id in state.hosts for host in [*state.open, *state.dirty])
    for job, (amounts, count) in held.items():
        assert amounts == job.amounts, f"{job.name} holds {amounts}, kept {job.amounts}"
        assert count == job.holds, f"{job.name} holds something on {count} agents, kept {job.holds}"
    _check_frameworks(state)
    state.readings.check(state.facts)
    state.filters.check(state.tree.jobs())
    _check_roles(state.tree, zero)
    if state.book is not None:
        _check_book(state, state.book)


def _check_book(state: SchedulingState, book: QuotaBook) -> None:
    fresh = QuotaBook(state.quotas, state.kinds, book.is_paused)
    fresh.set_totals(state.totals)
    for job in state.tree.jobs():
        assert job.account is book.account_of_user(job.role, job.user.principal)
        fresh.account_of_user(job.role, job.user.principal).charge(job.amounts)
    for job in state.tree.jobs():
        kept_capacity = book.account_of_user(job.role, job.user.principal).user_capacity(state.kinds.zero)
        assert kept_capacity == fresh.account_of_user(job.role, job.user.principal).user_capacity(state.kinds.zero)
    for host in state.hosts.values():
        fresh.set_idle(host.agent_id, idle_charges(fresh, host, state.kinds))
    for role in ("", *book.accounts):
        kept, true = (
            [
                (meter.consumed, meter.headroom, meter.limit - meter.reclaimable)
                for meter in quota_book.account_of(role).meters
            ]
            for quota_book in (book, fresh)
        )
        assert kept == true, f"the consumption, headroom and limits of '{role}' are {true}, kept {kept}"


def _check_host(state: SchedulingState, host: Host) -> None:
    vector = state.kinds.vector
    name = host.agent_id
    for resources, amounts in [(host.free, host.free_vector), (host.total, host.total_vector)]:
        assert amounts == vector(resources), f"{name}: {resources} is kept as {amounts}"
    assert min(host.free_vector, default=0) >= 0
    taken = sum_of(resources for resources, _ in host.taken.values())
    if not host.is_short:
        assert sum_of([taken, host.free]) == host.total, f"{name}: {taken} and {host.free} are not {host.total}"
        for resources, amounts in host.taken.values():
            assert amounts == vector(resources), f"{name}: {resources} is kept as {amounts}"
    assert host.total.contains(host.free)
    for job, keeping in state.kept.on(name).items():
        assert not keeping.held or host.taken[job][0].contains(keeping.held), f"{name}: kept capacity is not allocated"
    should_be_open = host.active and state.is_allocatable(host.free_vector)
    assert (host in state.open) == should_be_open, f"{name}: open is {not should_be_open}"


def _check_frameworks(state: SchedulingState) -> None:
    jobs = set(state.tree.jobs())
    for name, framework in state.frameworks.items():
        assert framework.is_known or framework.jobs, f"{name} is unknown and holds nothing"
        assert framework.is_known or not framework.is_active
        assert framework.roles <= framework.jobs.keys()
        for role, job in framework.jobs.items():
            jobs.remove(job)
            assert (job.framework_id, job.role) == (name, role)
            assert role in framework.roles or job.holds, f"{name} is in {role} for nothing"
            assert (job.sort_key is not None) == state.may_compete(job), f"{name} in {role}: competes wrongly"
            is_waiting = job.sort_key is not None and job.pending is not None
            assert (job in state.waiting) == is_waiting
            assert (job in state.undeclared) == (job.sort_key is not None and not is_waiting)
    assert not jobs, "jobs of frameworks that do not exist"
    assert state.signatures == Counter(waiting.signature for waiting in state.waiting.values())
    assert state.equals == Counter(state.waiting.values())
    assert state.plans.keys() <= state.waiting.keys()
    assert state.replacing.keys() <= state.waiting.keys()


def _check_roles(tree: RoleTree, zero: Vector) -> None:
    _check_order(tree, tree.root)
    for path, role in tree.roles.items():
        assert role.path == path
        assert role.jobs or role.children, f"the role {path} stands for nobody"
        assert (role.own is role) == (not role.children)
        own = zero
        for job in role.jobs.values():
            assert job.user.role.path in job.scopes
            assert job.user is tree.roles[job.user.role.path].users[job.preferences.principal]
        for job in tree.jobs_within(role):
            if job.user.role is role:
                own = tuple(map(add, own, job.amounts))
        of_users = zero
        for user in role.users.values():
            assert user.parent is role.own
            of_users = tuple(map(add, of_users, user.amounts))
            _check_order(tree, user)
            _check_order(tree, user.queue)
        assert own == of_users
        assert own == role.own.amounts if role.children else True
        amounts = own
        for child in role.children.values():
            assert child.parent is role
            amounts = tuple(map(add, amounts, child.amounts))
        assert amounts == role.amounts, f"the role {path} holds {amounts}, kept {role.amounts}"
        _check_order(tree, role)
        if role.children:
            _check_order(tree, role.own)


def _check_order(tree: RoleTree, group: InnerNode) -> None:
    assert group.order == sorted(group.order), f"{group.name} is out of order"
    for entry in group.order:
        node = entry[3]
        assert node.sort_key is entry and node.parent is group
        assert entry == tree.sort_key_of(node), (
            f"{node.name} stands at {entry[:3]}, should at {tree.sort_key_of(node)[:3]}"
        )
    assert group.parent is None or (group.sort_key is not None) == bool(group.order)
    if isinstance(group, RoleNode):
        assert group.path.rpartition("/")[2] == group.name
