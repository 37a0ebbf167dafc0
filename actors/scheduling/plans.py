"""A planned start, and what the master tells the allocator so that it can plan (planning.py)."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from operator import sub

import msgspec

from ...protocol.ids import AgentId
from ...protocol.messages.values import Demand
from ...protocol.resources.bundle import Resources
from .host import Host
from .queue.nodes import QueueEntry
from .queue.quota_book import Meter
from .vectors import Vector

NEVER_US = 1 << 100
UNLIMITED_BATCH_US = 24 * 3600 * 1_000_000
"""How long a batch's task without a time limit is taken to run."""


class Occupant(msgspec.Struct, gc=False):
    """A task or an executor that holds resources."""

    job: QueueEntry
    resources: Resources
    since_us: int
    time_limit_us: int
    """0: none."""
    runs_until_stopped: bool


class Window(msgspec.Struct, frozen=True):
    """The time of a host's maintenance, or that after the end of an ephemeral host."""

    start_us: int
    end_us: int
    is_host_end: bool = False

    def closes_us(self, job: QueueEntry) -> int:
        """From when a task of the job would run into the window. Services move when the host is drained, and other
        frameworks find the window in their offers, so neither is kept away without a time limit."""
        if self.is_host_end:  # its offers say which tasks are too long
            return self.start_us - (0 if job.pending is None else job.pending.shortest_limit_us)
        if job.pending is not None and job.pending.time_limit_us:
            return self.start_us - job.pending.time_limit_us
        if job.preferences.always_declares:
            return self.start_us - UNLIMITED_BATCH_US
        return NEVER_US


class HostFacts:
    """What only the master knows of the hosts (sharing/host_facts.py). An allocator without a master knows nothing."""

    def occupants(self, agent_id: AgentId) -> Iterable[Occupant]:
        """What runs on the agent."""
        return ()

    def window(self, agent_id: AgentId) -> Window | None:
        """The agent's scheduled maintenance or its end, whichever comes next."""
        return None

    def ephemeral_hosts(self) -> Collection[AgentId]:
        """The hosts that will go away."""
        return ()

    def uncut_lasting_offers(self) -> Iterable[Resources]:
        """What services and declared demands have on offer of lasting hosts, unless it is cut to their tasks."""
        return ()

    def lasts_for(self, demand: Demand, agent_id: AgentId) -> bool:
        """Whether an ephemeral host will do for a task of the demand that starts now."""
        return True

    def is_suspect(self, job: QueueEntry, agent_id: AgentId) -> bool:
        """Whether the agent's last tasks have failed, so that the job should prefer any other."""
        return False

    def has_exclusive_task(self, agent_id: AgentId) -> bool:
        """Whether a task there must stay alone."""
        return False

    def has_its_one_task(self, job: QueueEntry, demand: Demand, agent_id: AgentId) -> bool:
        """Whether the demand allows one task for each agent, and the job has one there."""
        return False

    def minimum_held(self, job: QueueEntry) -> Resources | None:
        """What the tasks hold that a preemptible job keeps; None while it has fewer."""
        return Resources()

    def longest_run_us(self, principal: str) -> int:
        """How long the longest of the principal's tasks has run that have finished under this leader."""
        return 0

    def is_recovering(self, now_us: int) -> bool:
        """Whether a new leader still waits for agents to report."""
        return False


class PlannedStart(msgspec.Struct, eq=False):
    """When and where a waiting job will fit, and what others may take without delaying it."""

    job: QueueEntry
    start_us: int
    is_certain: bool
    """False if it waits for a task without a time limit. `start_us` is then a guess, which is not shown to users."""
    hosts: dict[Host, Vector] = {}
    """What it will take of each. Empty if it waits longer for room in a quota than for hosts."""
    spare: dict[Host, Vector] = {}
    """For each of `hosts`, what will be left beside it."""
    spare_quota: dict[Meter, int] = {}
    """The same for the limits of its role, of the roles above, and of the cluster."""
    suitable: set[Host] = set()
    """All hosts that could hold one of its tasks. No later job is planned on them."""

    def is_outlasted_by(self, job: QueueEntry, now_us: int) -> bool:
        """Whether a task that the job starts now may still run at the planned time."""
        pending = job.pending
        return pending is None or not pending.time_limit_us or now_us + pending.time_limit_us > self.start_us

    def overlaps(self, other: PlannedStart) -> bool:
        """Whether the two jobs may run on one host at the same time."""
        if self.hosts.keys().isdisjoint(other.hosts):
            return False
        return self.is_outlasted_by(other.job, other.start_us) and other.is_outlasted_by(self.job, self.start_us)

    def shared_meters(self, job: QueueEntry) -> list[Meter]:
        """The meters of `spare_quota` on which the job's offers count."""
        if job.account is None:
            return []

        meters = [outer for meter in job.account.meters for outer in meter.chain if outer in self.spare_quota]
        if job.borrows_guarantees:
            return [meter for meter in meters if meter.parent is not None]
        return meters

    def deduct(self, job: QueueEntry, host: Host, vector: Vector) -> None:
        """Count an offer to a job that outlasts the plan."""
        if host in self.spare:
            self.spare[host] = tuple(map(sub, self.spare[host], vector))
        for meter in self.shared_meters(job):
            self.spare_quota[meter] -= vector[meter.resource_index]
