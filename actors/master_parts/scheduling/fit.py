"""The function `fit`, which computes how many tasks of a resource request fit on a host, or why none does. No other
function of the leader decides that.

Offers, planned and expected starts, preemption, `why`, problems, time limits and pools all call `fit`. They differ only
in the capacity that they pass: what is free now, what will be free at some time, what would be free without some
victims, or all of an empty host.
"""

import enum
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, zip_longest

import msgspec

from mesos_actor.actors.constraints import Constraint, Operator, count_allowed
from mesos_actor.actors.master_parts.scheduling.free_capacity import ALL_SLOTS, FreeCapacity
from mesos_actor.actors.master_parts.scheduling.request import (
    NEVER_US,
    NOWHERE,
    HostSpec,
    Peers,
    ResourceRequest,
    Window,
)
from mesos_actor.protocol.resources import ranges


class Misfit(enum.Enum):
    """The reasons why no task of a resource request fits on a host."""

    CONSTRAINT = enum.auto()
    EPHEMERAL = enum.auto()
    RELATION = enum.auto()
    TOO_SMALL = enum.auto()
    HOST_NOT_EMPTY = enum.auto()
    HOST_IS_EXCLUSIVE = enum.auto()
    PORT_CLOSED = enum.auto()
    PORT_TAKEN = enum.auto()
    TOO_FEW_PORTS = enum.auto()
    MAINTENANCE = enum.auto()
    OUTLASTS_HOST = enum.auto()


class Fit(msgspec.Struct, frozen=True, gc=False):
    """The result of `fit`: the number of tasks that fit on a host, or the reason why none does. It is true if at least
    one task fits.
    """

    count: int
    reason: Misfit | None = None
    """Why no task fits; None if any task fits."""
    constraint: Constraint | None = None
    """The constraint or relation that is not met."""
    port: int = 0
    """The fixed port that is taken or closed."""
    window: Window | None = None
    """The maintenance, or the host's end, into which the task would run."""

    def __bool__(self) -> bool:
        return self.count > 0


_TOO_SMALL = Fit(0, Misfit.TOO_SMALL)


def fit(
    request: ResourceRequest,
    host: HostSpec,
    capacity: FreeCapacity,
    peers: Peers | None = None,
    windows: Sequence[Window] = (),
    start_us: int = 0,
) -> Fit:
    """Return how many tasks of the request fit together, or the first reason why none does. Quotas are not counted.

    Args:
        request: What one task needs.
        host: What the host is.
        capacity: What is free there for the request's role.
        peers: Where the request's other tasks run. None: relations are not counted, and need only their attributes.
        windows: When the host runs no tasks.
        start_us: When the tasks would start, on the clock of `windows`.
    """
    for constraint in request.conditions:
        if not request.holds_at(constraint, host.site):
            return Fit(0, Misfit.CONSTRAINT, constraint)
    demand = request.demand
    if demand.needs_lasting_host and host.is_ephemeral:
        return Fit(0, Misfit.EPHEMERAL)

    count = 1 if demand.gang and demand.spread else ALL_SLOTS
    if peers is not None:
        for relation in request.relations:
            count = min(count, count_allowed(relation, host.site, peers.counts[relation.name]))
            if count <= 0:
                return Fit(0, Misfit.RELATION, relation)

    for needed, free in zip(request.shape, capacity.free, strict=True):
        if needed:
            if needed > free:
                return _TOO_SMALL
            count = min(count, free // needed)

    if request.slots:
        if request.slots > capacity.slots:
            return Fit(0, Misfit.HOST_NOT_EMPTY if request.is_exclusive else Misfit.HOST_IS_EXCLUSIVE)
        count = min(count, capacity.slots // request.slots)

    if request.fixed_ports or request.picked_ports:
        by_ports = _fit_ports(request, host, capacity)
        if not by_ports:
            return by_ports
        count = min(count, by_ports.count)

    return _fit_before(windows, request, start_us, count) if windows else Fit(count)


def _fit_before(windows: Sequence[Window], request: ResourceRequest, start_us: int, count: int) -> Fit:
    for window in windows:
        if closing_time_us(request, window) <= start_us < window.end_us:
            return Fit(0, Misfit.OUTLASTS_HOST if window.is_host_end else Misfit.MAINTENANCE, window=window)
    return Fit(count)


def _fit_ports(request: ResourceRequest, host: HostSpec, capacity: FreeCapacity) -> Fit:
    count = ALL_SLOTS
    port_count = capacity.port_count
    if request.fixed_ports:
        unlisted = ranges.subtract(request.fixed_ports, host.ports)
        if unlisted and not request.may_use_unlisted_ports:
            return Fit(0, Misfit.PORT_CLOSED, port=unlisted[0][0])
        taken = ranges.intersect(request.fixed_ports, capacity.taken_ports)
        if taken:
            return Fit(0, Misfit.PORT_TAKEN, port=taken[0][0])

        count = 1
        port_count -= ranges.size(request.fixed_ports) - ranges.size(unlisted)

    if request.picked_ports:
        count = min(count, port_count // request.picked_ports)
    return Fit(count) if count > 0 else Fit(0, Misfit.TOO_FEW_PORTS)


def closing_time_us(request: ResourceRequest, window: Window) -> int:
    """Return the start time from which a task of the resource request would run into the window."""
    if window.is_host_end:
        return window.start_us - request.time_limit_us
    return window.start_us - request.stay_us if request.stay_us else NEVER_US


def orders_to_try[H](
    request: ResourceRequest, hosts: Sequence[H], spec_of: Callable[[H], HostSpec]
) -> Iterator[Sequence[H]]:
    """Yield the orders in which to offer the hosts to a gang, until one holds all of its tasks.

    Placing tasks host by host can fail under a relation although a placement exists. Under CLUSTER the first host
    decides the rack, so each rack is tried by itself. Under GROUP_BY the zones must take turns.
    """

    def grouped_by(relation: Constraint, some: Sequence[H]) -> list[list[H]]:
        groups: dict[str | None, list[H]] = {}
        for host in some:
            groups.setdefault(spec_of(host).site.get(relation.name), []).append(host)
        return list(groups.values())

    orders: list[Sequence[H]] = [hosts]
    for relation in request.relations:
        if relation.operator is Operator.CLUSTER:
            orders = [group for order in orders for group in grouped_by(relation, order)]

    grouping = next((relation for relation in request.relations if relation.operator is Operator.GROUP_BY), None)
    for order in orders:
        if grouping is None:
            yield order
        else:
            in_turns = chain.from_iterable(zip_longest(*grouped_by(grouping, order)))
            yield [host for host in in_turns if host is not None]


def describe_misfit(result: Fit, request: ResourceRequest, host: HostSpec) -> str:
    """Return the reason of a failed `fit` as a part of a sentence. The text names nothing of other jobs."""
    constraint = result.constraint
    match result.reason:
        case Misfit.CONSTRAINT if constraint is not None:
            return constraint.describe_failure(host.site.get(constraint.name))
        case Misfit.RELATION if constraint is not None:
            return f"{constraint}: no further task may run in {constraint.name} {host.site.get(constraint.name)}"
        case Misfit.EPHEMERAL:
            return "the host is ephemeral, and so takes no volume"
        case Misfit.HOST_NOT_EMPTY:
            return "an exclusive task needs the whole host"
        case Misfit.HOST_IS_EXCLUSIVE:
            return "an exclusive task has the whole host"
        case Misfit.PORT_CLOSED:
            return f"port {result.port} is not among the host's resources"
        case Misfit.PORT_TAKEN:
            return f"port {result.port} is in use there"
        case Misfit.TOO_FEW_PORTS:
            return "the host has too few free ports"
        case Misfit.MAINTENANCE:
            return "the task could still run when the host's maintenance begins; a shorter time limit may help"
        case Misfit.OUTLASTS_HOST:
            return "the host ends before the task's time limit; a shorter time limit may help"
        case _ if request.shape[0] == NOWHERE:
            return "no host has all the kinds of resources that the task needs"
        case _:
            return "too little is free for any of the job's waiting tasks"
