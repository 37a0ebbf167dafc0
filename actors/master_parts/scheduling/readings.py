"""A cache of what runs on each host, so that no plan has to visit every task of a large cluster.

A reading of a host stands until a task there starts, changes or ends. Two bounds keep planning short:

- One plan reads at most READ_PER_PLAN tasks anew. In a cluster that changes faster, a reading may be some seconds old.
- A host with many tasks is summarized. Its next ends are kept exactly, and later ends in ever larger groups, each of
  which counts as ending with its last task. So a planned start may be too late, but never too early.
"""

from collections.abc import Hashable, Iterable, Iterator
from functools import reduce
from operator import add

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.master_parts.scheduling.facts import HostFacts, Occupant
from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.vectors import Vector
from mesos_actor.protocol.resources.bundle import total

READ_PER_PLAN = 3_000
"""The most tasks that one plan reads anew from the master's tables."""
MAX_OUTDATED_US = 10_000_000
"""The age above which the reading of a host that has changed since is too old, so that a plan waits for a new one."""
MAX_EXACT_TASKS = 3_000
"""The most tasks whose ends are kept exactly, on all hosts together."""


class Reading(msgspec.Struct):
    """A cached list of the tasks and executors on one host."""

    occupants: list[Occupant]
    held: Vector
    """The resources that the host's tasks and executors hold together."""
    revision: int
    read_us: int


class HostReadings:
    """A cache for planning that holds the latest list of each host's tasks and executors."""

    def __init__(self) -> None:
        self._readings: dict[Host, Reading] = {}
        self.work = 0
        """The number of tasks that have been read."""

    def __getitem__(self, host: Host) -> Reading:
        return self._readings[host]

    def forget(self, host: Host) -> None:
        self._readings.pop(host, None)

    def clear(self) -> None:
        """Forget all readings, because the kinds of resources, the quota accounts or a job's minimum have changed."""
        self._readings.clear()

    def is_current(self, facts: HostFacts, host: Host) -> bool:
        reading = self._readings.get(host)
        return reading is not None and reading.revision == facts.revision(host.agent_id)

    def read(self, facts: HostFacts, host: Host, host_count: int, now_us: int) -> None:
        """Read one of the cluster's `host_count` hosts anew."""
        occupants = facts.occupants(host.agent_id)
        self.work += 1 + len(occupants)

        held = (0,) * len(host.total_vector)
        if occupants:
            held = tuple(map(sum, zip(*[occupant.load.vector for occupant in occupants], strict=True)))

        exact_count = 1 + MAX_EXACT_TASKS // host_count
        if len(occupants) > exact_count:
            occupants = list(_summarize(occupants, exact_count))
        self._readings[host] = Reading(occupants, held, facts.revision(host.agent_id), now_us)

    def refresh(self, facts: HostFacts, hosts: list[Host], now_us: int) -> bool:
        """Read the hosts that have changed, as far as one plan may. Returns whether all readings are fit for use."""
        changed = [host for host in hosts if not self.is_current(facts, host)]
        changed.sort(key=self._read_us)
        max_work = self.work + READ_PER_PLAN
        for host in changed:
            if self.work >= max_work:
                return host in self._readings and now_us - self._read_us(host) <= MAX_OUTDATED_US
            self.read(facts, host, len(hosts), now_us)
        return True

    def _read_us(self, host: Host) -> int:
        reading = self._readings.get(host)
        return -1 if reading is None else reading.read_us

    def check(self, facts: HostFacts) -> None:
        """Raises AssertionError if a reading that counts as current differs from the master's tables."""
        for host, reading in self._readings.items():
            if self.is_current(facts, host):
                ends = set(map(_end_key, facts.occupants(host.agent_id)))
                assert ends.issuperset(map(_end_key, reading.occupants)), f"the reading of {host.agent_id} is outdated"


def _end_key(occupant: Occupant) -> tuple[int, bool]:
    return occupant.since_us + occupant.time_limit_us, occupant.is_preempted


def _summarize(occupants: Iterable[Occupant], exact_count: int) -> Iterator[Occupant]:
    """Join the occupants that a plan treats alike, apart from the `exact_count` of each sort that end first."""
    sorts: dict[Hashable, list[Occupant]] = {}
    for occupant in occupants:
        job = occupant.job
        how_it_ends = (occupant.runs_until_stopped, occupant.is_preempted, bool(occupant.time_limit_us))
        whose = (job.account, job.preferences.min_tasks is None, job.preferences.driver)
        sorts.setdefault((how_it_ends, whose), []).append(occupant)

    for alike in sorts.values():
        alike.sort(key=_end_key)
        yield from alike[:exact_count]

        start = exact_count
        size = 2
        while start < len(alike):
            group = alike[start : start + size]
            resources = total(occupant.resources for occupant in group)
            yield replace(group[-1], resources=resources, load=reduce(add, (occupant.load for occupant in group)))
            start += size
            size *= 2
