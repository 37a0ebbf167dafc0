"""Quota accounting: what each role consumes, and how much more it may be offered.

A role **consumes** what its frameworks and those below it hold in tasks and offers, and the free resources that are
reserved for these roles. Its **headroom** is the part of its guarantee that it does not consume, but at least the sum
of its children's headroom. Headroom is kept from all other roles. The cluster is the root of the tree, and its limit is
its total. (Mesos: hierarchical.cpp `__generateOffers`, which has quotas for top-level roles only.)

A limit for each user cuts across that tree, since one user may work in several roles below the limited one. So each
user has an **allowance** there: an account outside the tree, which is charged with all that the user's jobs hold.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from mesos_actor.actors.master_parts.scheduling.vectors import Kinds, Vector
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.resources.details import REVOCABLE
from mesos_actor.protocol.validation.quotas import lineage

UNLIMITED = 1 << 62
"""The amount that stands for no quota limit: more than any cluster has."""

type Charges = tuple[tuple[QuotaAccount, Vector], ...]


class Meter:
    """The quota counter of one scalar resource in one account: its consumption, guarantee and limit. All amounts are
    thousandths.
    """

    __slots__ = ("below", "chain", "guarantee", "limit", "load", "parent", "reclaimable", "resource_index")

    def __init__(self, resource_index: int, parent: Meter | None, guarantee: int, limit: int) -> None:
        self.resource_index = resource_index
        """The kind's index in a vector."""
        self.chain: tuple[Meter, ...] = (self,) if parent is None else (*parent.chain, self)
        """The meters from the root to this one."""
        self.parent = parent
        self.guarantee = guarantee
        self.limit = limit
        self.reclaimable = 0
        """In the cluster's meter, the amount that elastic work would give back for guarantees. It is included in
        `limit`.
        """
        self.below = 0
        """The sum of its children's headroom."""
        self.load = 0
        """`consumed` plus `below`. Storing this sum makes most charges one addition for each level."""
        if parent is not None:
            parent.add(0, guarantee)

    def copy(self, parent: Meter | None) -> Meter:
        """Return a meter with the same amounts, below the copy `parent` of this one's parent."""
        copy = Meter.__new__(Meter)
        copy.resource_index = self.resource_index
        copy.chain = (copy,) if parent is None else (*parent.chain, copy)
        copy.parent = parent
        copy.guarantee = self.guarantee
        copy.limit = self.limit
        copy.reclaimable = self.reclaimable
        copy.below = self.below
        copy.load = self.load
        return copy

    @property
    def consumed(self) -> int:
        return self.load - self.below

    @property
    def headroom(self) -> int:
        """The amount that is kept free for the guarantees of the meter's role and of the roles below it."""
        return max(self.guarantee, self.load) - self.consumed

    def add(self, amount: int, headroom: int = 0) -> bool:
        """Add consumption and children's headroom here and in all ancestors. A parent's load changes only as far as
        the child's load is above its guarantee. Returns whether every load is below its limit."""
        has_capacity = True
        change = amount + headroom
        for meter in reversed(self.chain):
            before = meter.load
            guarantee = meter.guarantee
            meter.load = load = before + change
            if load >= meter.limit:
                has_capacity = False
            meter.below += change - amount
            if before < guarantee or load < guarantee:
                change = (load if load > guarantee else guarantee) - (before if before > guarantee else guarantee)
        return has_capacity

    def add_reclaimable(self, amount: int) -> None:
        self.reclaimable += amount
        self.limit += amount

    def free_capacity(self, depth: int = 0) -> int:
        """How much more the account's frameworks may get: within every limit, and without the headroom of other roles.
        The outermost `depth` meters are ignored."""
        capacity = allowed = UNLIMITED
        for meter in self.chain[depth:] if depth else self.chain:  # no min or max: this runs for every cut offer
            load = meter.load
            if load < meter.guarantee:
                capacity += meter.guarantee - load
            if capacity > (left := meter.limit - load):
                capacity = left
                if left < 0:  # not all guarantees below can be kept, and together they get only what the limit allows
                    capacity = 0
                    allowed = min(allowed, max(0, left + meter.below))
        return capacity if capacity < allowed else allowed


class QuotaAccount:
    """The quota account of a role that has a quota, or of the cluster, with one meter for each resource. Roles without
    a quota use their nearest ancestor's.
    """

    __slots__ = ("allowances", "chain", "guaranteed", "meters", "role")

    def __init__(self, quota: Quota, parent: QuotaAccount | None, indexes: Mapping[str, int], is_paused: bool) -> None:
        self.role = quota.role
        self.allowances: tuple[QuotaAccount, ...] = ()
        """The accounts of the limits for each user. Only a UserAccount has any."""
        self.chain: tuple[QuotaAccount, ...] = (self,) if parent is None else (*parent.chain, self)
        """The accounts from the root to this one."""
        limits = dict.fromkeys(quota.limits, 0) if is_paused else quota.limits
        above = (None,) * len(indexes) if parent is None else parent.meters
        self.meters: tuple[Meter, ...] = tuple(
            Meter(resource_index, outer, quota.guarantees.get(name, 0), limits.get(name, UNLIMITED))
            for outer, (name, resource_index) in zip(above, indexes.items(), strict=True)
        )
        """One meter for each kind that any quota names."""
        self.guaranteed = tuple(meter for meter in self.meters if meter.guarantee)

    def copy(self, parent: QuotaAccount | None) -> QuotaAccount:
        """Return an account with the same amounts, below the copy `parent` of this one's parent."""
        copy = QuotaAccount.__new__(QuotaAccount)
        copy.role = self.role
        copy.allowances = ()
        copy.chain = (copy,) if parent is None else (*parent.chain, copy)
        above = (None,) * len(self.meters) if parent is None else parent.meters
        copy.meters = tuple(map(Meter.copy, self.meters, above))
        copy.guaranteed = tuple(meter for meter in copy.meters if meter.guarantee)
        return copy

    def charge(self, vector: Vector, sign: int = 1) -> None:
        """Add `vector`, or subtract it, here and in all ancestors."""
        for meter in self.meters:
            meter.add(sign * vector[meter.resource_index])

    @contextmanager
    def counting_as_reclaimable(self) -> Iterator[None]:
        """Count the charges in this block as elastic work, which leaves the others' capacity in the cluster
        as it is.
        """
        meters = self.chain[0].meters
        loads = [meter.load for meter in meters]
        yield
        for meter, load in zip(meters, loads, strict=True):
            meter.add_reclaimable(meter.load - load)

    def consume(self, vector: Vector) -> bool:
        """A faster `charge` for a vector without negative amounts. Returns whether this account and every ancestor can
        still keep its children's headroom within its limit, with some to spare."""
        has_capacity = True
        meter: Meter | None
        for meter in self.meters:  # `Meter.add`, shortened for two common cases: this runs for every offer
            amount = vector[meter.resource_index]
            while meter is not None and (load := meter.load) >= meter.guarantee:  # none of it was headroom
                meter.load = load = load + amount
                if load >= meter.limit:
                    has_capacity = False
                meter = meter.parent
            if meter is None:
                continue
            if (load := meter.load + amount) < meter.guarantee and load < meter.limit:  # all of it was headroom
                meter.load = load
                while (meter := meter.parent) is not None:
                    meter.below -= amount
                    if meter.load >= meter.limit:
                        has_capacity = False
            elif not meter.add(amount):
                has_capacity = False
        return has_capacity

    def admits(self, vector: Vector) -> bool:
        """Whether there is capacity for all of `vector`, which is unreserved, and for some of every kind."""
        for meter in self.meters:
            amount = vector[meter.resource_index]
            for outer in meter.chain:
                if outer.load + amount >= outer.limit:  # only then can the capacity be too small
                    capacity = meter.free_capacity()
                    if not capacity or capacity < amount:
                        return False
                    break
        return True

    def free_capacity(self, zero: Vector, reserved_for: str = "*", *, borrows: bool = False) -> list[int]:
        """The free capacity for each kind. Resources that are reserved for a role count as consumed by it and its
        ancestors already, so only the accounts below that role bound them. Who `borrows` need not leave other
        guarantees free."""
        capacity = [UNLIMITED] * len(zero)
        depth = (
            0
            if reserved_for in ("*", REVOCABLE)
            else sum(len(account.role) <= len(reserved_for) for account in self.chain)
        )
        if borrows:
            depth = max(depth, 1)
        for meter in self.meters:
            capacity[meter.resource_index] = meter.free_capacity(depth)
        return capacity

    def user_capacity(self, zero: Vector) -> list[int]:
        """The free capacity for each kind in the allowances. They bound reserved resources too."""
        capacity = [UNLIMITED] * len(zero)
        for allowance in self.allowances:
            capacity = list(map(min, capacity, allowance.free_capacity(zero)))
        return capacity

    def charge_user(self, vector: Vector, sign: int = 1) -> None:
        """Like `charge`, only in the allowances: for reserved resources, which the role consumes already."""
        for allowance in self.allowances:
            allowance.charge(vector, sign)

    def all_meters(self) -> list[Meter]:
        """Every meter on which a charge counts. A copy of the account lists its meters in the same order."""
        return [meter for account in (*self.chain, *self.allowances) for meter in account.meters]

    def is_owed(self) -> bool:
        """Whether the role is below its guarantee in every guaranteed kind, apart from what is kept for its
        children.
        """
        for meter in self.guaranteed:
            if meter.load >= meter.guarantee:
                return False
        return bool(self.guaranteed)


class UserAccount(QuotaAccount):
    """A role's quota account as one user sees it: the role's own meters, and the user's allowances."""

    __slots__ = ()

    def __init__(self, shared: QuotaAccount, allowances: tuple[QuotaAccount, ...]) -> None:
        self.role = shared.role
        self.chain = shared.chain
        self.meters = shared.meters
        self.guaranteed = shared.guaranteed
        self.allowances = allowances

    def charge(self, vector: Vector, sign: int = 1) -> None:
        super().charge(vector, sign)
        self.charge_user(vector, sign)

    def consume(self, vector: Vector) -> bool:
        has_capacity = super().consume(vector)
        for allowance in self.allowances:
            has_capacity &= allowance.consume(vector)
        return has_capacity

    def admits(self, vector: Vector) -> bool:
        return super().admits(vector) and all(allowance.admits(vector) for allowance in self.allowances)

    def free_capacity(self, zero: Vector, reserved_for: str = "*", *, borrows: bool = False) -> list[int]:
        return list(map(min, super().free_capacity(zero, reserved_for, borrows=borrows), self.user_capacity(zero)))


class QuotaBook:
    """The table of the quota accounts of all roles that have a quota. It starts without any consumption, and is
    replaced when quotas change.

    With `is_paused`, every limit is 0.
    """

    def __init__(self, quotas: Mapping[Role, Quota], kinds: Kinds, is_paused: bool = False) -> None:
        self.is_paused = is_paused
        named = {name for quota in quotas.values() for name in (*quota.guarantees, *quota.limits, *quota.user_limits)}
        self.indexes = {name: resource_index for name, resource_index in kinds.index.items() if name in named}
        """The metered kinds. A kind that no agent has needs no meter."""
        self.root = QuotaAccount(Quota(Role("")), None, self.indexes, is_paused=False)
        self.accounts: dict[str, QuotaAccount] = {}
        for role in sorted(quotas):
            self.accounts[role] = QuotaAccount(quotas[role], self.account_of(role), self.indexes, is_paused)
        self.guaranteed = [account for account in self.accounts.values() if account.guaranteed]
        self.is_holding_back = False
        """Whether an offer was cut or withheld since all agents were last visited."""
        self.surpluses: dict[QuotaAccount, Vector] = {}
        """What the elastic work of each account would give back for guarantees, as of the last count."""
        self._idle: dict[str, Charges] = {}
        self._user_limits = {role: quota.user_limits for role, quota in quotas.items() if quota.user_limits}
        #: Both by role and principal, and made at their first use.
        self._allowances: dict[tuple[Role, str], QuotaAccount] = {}
        self._user_accounts: dict[tuple[Role, str], UserAccount] = {}

    def account_of_user(self, role: str, principal: str) -> QuotaAccount:
        """The account to which the principal's jobs in the role are charged."""
        shared = self.account_of(role)
        limited = [account.role for account in shared.chain if account.role in self._user_limits]
        if not limited:
            return shared

        key = (shared.role, principal)
        if key not in self._user_accounts:
            allowances = tuple(self._allowance_of(outer, principal) for outer in limited)
            self._user_accounts[key] = UserAccount(shared, allowances)
        return self._user_accounts[key]

    def _allowance_of(self, role: Role, principal: str) -> QuotaAccount:
        if (role, principal) not in self._allowances:
            quota = Quota(role, limits=self._user_limits[role])
            self._allowances[role, principal] = QuotaAccount(quota, None, self.indexes, self.is_paused)
        return self._allowances[role, principal]

    def account_of(self, role: str) -> QuotaAccount:
        """The account of the role, of its nearest ancestor that has one, or of the cluster."""
        accounts = self.accounts
        return accounts.get(role) or next(
            (accounts[ancestor] for ancestor in lineage(role)[::-1] if ancestor in accounts), self.root
        )

    def set_totals(self, totals: Vector) -> None:
        for meter in self.root.meters:
            meter.limit = totals[meter.resource_index] + meter.reclaimable

    def hand_over(self, agent: str, account: QuotaAccount, vector: Vector) -> bool:
        """Note that a framework of `account` now holds `vector` on the agent, if that is exactly the agent's idle
        consumption, and the account's own. No meter changes then. False: nothing was done."""
        if self._idle.get(agent) != ((account, vector),):
            return False
        del self._idle[agent]
        return True

    def set_idle(self, agent: str, charges: Charges) -> None:
        """Replace the consumption on an agent that no framework holds: free reservations, which their roles consume,
        and the free resources of an inactive agent, which the cluster consumes because they serve no guarantee."""
        for account, vector in self._idle.pop(agent, ()):
            account.charge(vector, -1)
        for account, vector in charges:
            account.consume(vector)
        if charges:
            self._idle[agent] = charges
