"""The query `demand`, which reports unmet demand: the waiting tasks that more hosts would start.

A job that is held, or waits for another, or is at its `max_running`, declares nothing. Quotas are applied here.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.master_parts.inspection.consumption import consumed, consumption, user_limits_of
from mesos_actor.actors.master_parts.inspection.queries import Candidate, View, amounts
from mesos_actor.actors.metrics.series import UNITS, Metrics, series
from mesos_actor.protocol.ids import FrameworkId, Role
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.protocol.validation.quotas import lineage
lazy from mesos_actor.protocol.rows.queue import DemandRow

MAX_SERIES = 200
"""The most task shapes that get a metric of unmet demand. The sums by resource count all shapes."""


class Unmet(NamedTuple):
    """The waiting tasks of one job: those of one shape, or all shapes of a gang. Each `count` is the number
    that waits.
    """

    framework_id: FrameworkId
    demands: tuple[Demand, ...]
    is_gang: bool
    owner: str = ""


class FreeQuota:
    """A tally of the resources that each role may still get within its quota limits. Guarantees do not count, since new
    hosts would serve them.
    """

    def __init__(self, view: View) -> None:
        limits = {role: quota.limits for role, quota in view.cluster.quotas.items() if quota.limits}
        self._view = view
        self._left: dict[str, dict[str, int]] = {}
        #: By role and principal.
        self._left_for_user: dict[tuple[str, str], dict[str, int]] = {}
        if limits:
            self._measure_roles(limits)
        self._charge_gatherings()

    def _measure_roles(self, limits: Mapping[Role, Mapping[str, int]]) -> None:
        view = self._view
        in_use = consumed(view.cluster, limits)
        offered = consumption(limits, ((held.offer.role, held.offer.resources) for held in view.offers.all()))
        for role, limit in limits.items():
            self._left[role] = {name: milli - in_use[role][name] - offered[role][name] for name, milli in limit.items()}

    def _charge_gatherings(self) -> None:
        """Charge the capacity that gathers in a quota, which would be kept on a new host too."""
        state = self._view.scheduling.state
        for gathering in state.gatherings.on.values():
            if gathering.quota_rival is None:
                continue
            guest = gathering.guest.job
            for left in self._quotas_left(guest.role, guest.user.principal):
                for name in left.keys() & state.kinds.index.keys():
                    left[name] -= gathering.size[state.kinds.index[name]]

    def count_allowed(self, demand: Demand, owner: str) -> int:
        """How many of the tasks fit in the limits."""
        count = demand.count
        for left, name, milli in self._limits_on(demand, owner):
            count = min(count, left[name] // milli)
        return max(0, count)

    def charge(self, demand: Demand, owner: str, count: int) -> None:
        """Count so many of the tasks as running. A negative number takes that back."""
        for left, name, milli in self._limits_on(demand, owner):
            left[name] -= count * milli

    def _left_for(self, role: str, owner: str) -> dict[str, int]:
        """What the role's limit for each user leaves the owner, also of resources that no host has yet."""
        quota = self._view.cluster.quotas.get(Role(role))
        if quota is None or not quota.user_limits:
            return {}

        if (role, owner) not in self._left_for_user:
            left = self._left_for_user[role, owner] = dict(quota.user_limits)
            for limited_role, name, meter in user_limits_of(self._view, role, owner):
                if limited_role == role and name in left:
                    left[name] -= meter.consumed
        return self._left_for_user[role, owner]

    def _quotas_left(self, role: Role, owner: str) -> Iterator[dict[str, int]]:
        roles = lineage(role)
        of_owner = (self._left_for(outer, owner) for outer in roles)
        return filter(None, (*map(self._left.get, roles), *of_owner))

    def _limits_on(self, demand: Demand, owner: str) -> Iterator[tuple[dict[str, int], str, int]]:
        for left in self._quotas_left(demand.role, owner):
            yield from ((left, name, milli) for name, milli in demand.shape.scalars().items() if milli and name in left)


def waiting_work(view: View) -> Iterator[Unmet]:
    """Yield what is declared and neither runs nor has an offer, whatever the quotas; the longest waiting first."""
    state = view.scheduling.state
    for job in state.waiting:
        assert job.pending is not None
        missing = [replace(need.request.demand, count=need.count, spare=0) for need in job.pending.missing()]
        missing = [demand for demand in missing if not demand.shape.revocable()]  # an empty host lends nothing
        owner = job.user.principal
        if not job.pending.is_gang:
            yield from (Unmet(job.framework_id, (demand,), is_gang=False, owner=owner) for demand in missing)
        elif missing:
            yield Unmet(job.framework_id, tuple(missing), is_gang=True, owner=owner)


def unmet_demand(view: View) -> Iterator[Unmet]:
    """Yield the waiting work, as far as quotas would let it start."""
    free_quota = FreeQuota(view)
    for work in waiting_work(view):
        allowed = []
        for demand in work.demands:
            allowed.append(replace(demand, count=free_quota.count_allowed(demand, work.owner)))
            free_quota.charge(demand, work.owner, allowed[-1].count)

        if work.is_gang and tuple(allowed) != work.demands:
            for demand in allowed:
                free_quota.charge(demand, work.owner, -demand.count)
        elif allowed[0].count:
            yield work._replace(demands=tuple(allowed))


def demand_rows(view: View, _match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    """The unmet demand of the jobs that the asker sees, summed by shape."""
    rows: dict[str, DemandRow] = {}
    for work in unmet_demand(view):
        if not view.viewer.sees(work.framework_id):
            continue

        gang_size = sum(demand.count for demand in work.demands) if work.is_gang else 0
        for demand in work.demands:
            empty = _empty_row(demand, gang_size)
            row = rows.setdefault(repr(empty), empty)
            row["tasks"] += demand.count
    return [(str(place), rows[key].copy, 1) for place, key in enumerate(sorted(rows)) if place > after]


def _empty_row(demand: Demand, gang_size: int) -> DemandRow:
    return {
        "role": demand.role,
        "resources": amounts(demand.shape),
        "constraints": list(demand.constraints),
        "gang_size": gang_size,
        "exclusive": demand.exclusive,
        "needs_lasting_host": demand.needs_lasting_host,
        "time_limit_ms": demand.time_limit_ms,
        "tasks": 0,
    }


def demand_series(view: View) -> Metrics:
    """Return the unmet demand by shape and by resource."""
    counts = Counter[Demand]()
    for work in unmet_demand(view):
        for demand in work.demands:
            counts[Demand(demand.role, demand.shape, 1, constraints=demand.constraints)] += demand.count

    found: Metrics = {}
    for demand, count in counts.most_common(MAX_SERIES):
        found[series("unmet_demand_tasks", demand.role, str(demand.shape), " ".join(demand.constraints))] = count
    for demand, count in counts.items():
        for name, milli in demand.shape.scalars().items():
            key = series("unmet_demand_resources", demand.role, name)
            found[key] = found.get(key, 0) + count * milli / MILLI * UNITS.get(name, 1)
    return found
