"""Gang scheduling for a driver and its workers: frameworks of one user that start together.

The driver declares the whole gang, so it waits, is planned and preempts like any other. The parts that it has declared
`for_workers` are then offered to those, in the same run.
"""

from collections.abc import Iterator

from mesos_actor.actors.master_parts.scheduling.host import only_ports, trimmed
from mesos_actor.actors.master_parts.scheduling.offers.placement import HostAllocation, picked_ports
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.protocol.resources.bundle import Resources


def workers_of(state: SchedulingState, driver: QueueEntry) -> Iterator[QueueEntry]:
    """Find the frameworks that are the driver's workers. Anybody can name a driver, so only the frameworks of its own
    user and role count.
    """
    for framework_id in state.workers.get(driver.framework_id, ()):
        workers = state.frameworks[framework_id].jobs.get(driver.role)
        if workers is not None and workers.user is driver.user:
            yield workers


def awaits_workers(state: SchedulingState, job: QueueEntry) -> bool:
    """Whether the job is a driver whose workers cannot take an offer, or still run for its last attempt."""
    if job.framework_id not in state.workers:
        return False
    frameworks = ((workers, state.frameworks[workers.framework_id]) for workers in workers_of(state, job))
    return any(workers.holds or not (known.is_active and known.has_declared) for workers, known in frameworks)


def divide(
    state: SchedulingState, driver: QueueEntry, part: HostAllocation
) -> Iterator[tuple[QueueEntry, HostAllocation]]:
    """Yield who gets what of a part of the driver's gang. The capacity of workers that were cancelled stays free."""
    pending = driver.pending
    assert pending is not None
    known = {workers.framework_id: workers for workers in workers_of(state, driver)}
    rest, _ = part.bundle
    own_counts = list(part.counts)
    for position, (demand, count) in enumerate(zip(pending.demands, part.counts, strict=True)):
        if not (demand.for_workers and count):
            continue

        own_counts[position] = 0
        size = pending.size_of([count if other == position else 0 for other in range(len(own_counts))])
        scalars = Resources(tuple(entry for entry in rest if entry.scalar and entry.is_general))
        resources, vector = trimmed((scalars, state.kinds.vector(scalars)), size, state.kinds)
        resources += only_ports(rest, demand.shape.ranges("ports"))
        resources += picked_ports(rest - resources, count * demand.picked_ports, pending)
        rest -= resources
        if resources and demand.for_workers in known:
            workers = known[demand.for_workers]
            yield workers, HostAllocation(part.host, (resources, vector), _counts_for(workers, count))

    if rest and any(own_counts):
        yield driver, HostAllocation(part.host, (rest, state.kinds.vector(rest)), own_counts)


def _counts_for(workers: QueueEntry, count: int) -> list[int]:
    """Assign `count` tasks to the workers' first demand. A service without instances has only that one."""
    if workers.pending is None:
        return []
    counts = [0] * len(workers.pending.demands)
    counts[0] = count
    return counts
