"""The interface through which the scheduler core asks the master about hosts and tasks. sharing/host_facts.py
implements it.
"""

import enum
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from typing import Literal

import msgspec

from mesos_actor.actors.master_parts.scheduling.free_capacity import Load
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.request import HostSpec, Window
from mesos_actor.protocol.ids import Address, AgentId
from mesos_actor.protocol.messages.values import AgentInfo, Demand, Offer
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from mesos_actor.protocol.resources.ranges import Ranges


class Occupant(msgspec.Struct, eq=False):
    """A holder of capacity on a host: a task, an executor, an offer, kept capacity or a claim."""

    job: QueueEntry
    kind: Literal["task", "executor", "offer", "kept", "claim"]
    """A task includes its sidecars. `kept` is the capacity of a service's instance that is down (kept_capacity.py).
    `claim` is the capacity for which a job has preempted; only a timeline has those, and no quota counts them."""
    resources: Resources
    load: Load
    since_us: int = 0
    """When it began to run."""
    time_limit_us: int = 0
    """The occupant's time limit; 0: none."""
    runs_until_stopped: bool = False
    is_ending: bool = False
    """Whether somebody has asked for it to be killed."""
    is_preempted: bool = False
    """Whether the cluster is taking its capacity away, or it is a stopping instance of a scaling service. It ends
    soon."""
    is_victim: bool = False
    """Whether a preemption has asked for it to be killed."""
    number: int = 0
    """The task's sequence number: a later task has a higher one."""
    subject: Hashable = None
    """The master's entry of the task or executor."""


class Cost(enum.IntEnum):
    """The levels of harm that preempting a victim does to its owner. A preemption takes a more expensive victim only if
    the cheaper ones are not enough.
    """

    BATCH = enum.auto()
    """The cost of any victim but the capacity of a service's instance."""
    SPARE_INSTANCE = enum.auto()
    NEEDED_INSTANCE = enum.auto()
    """The cost of an instance without which its service is below its minimum."""


class VictimCosts:
    """The interface that rates the cost of each possible victim within one preemption plan. Only the master knows
    minimums (sharing/victim_costs.py).
    """

    def of(self, occupant: Occupant) -> Cost:
        """Return the cost of this victim, after those that the plan has taken."""
        is_service_instance = (
            occupant.job.preferences.is_service and occupant.kind != "offer" and not occupant.is_ending
        )
        return Cost.SPARE_INSTANCE if is_service_instance else Cost.BATCH

    def mark(self, occupant: Occupant, *, is_taken: bool) -> None:
        """Count a victim as stopped, or as running again."""


class HostFacts:
    """The interface through which the scheduler core asks the master about hosts and tasks. The defaults are for a core
    without a master, as in a unit test: no task runs, and no host goes away.
    """

    def may_kill_for_team(self, principal: str) -> bool:
        """Whether the principal may end the work of the other users of its roles."""
        return False

    def granting_role(self, principal: str, role: str) -> str:
        """The role that the operator has given the principal, and that includes `role`; or else `role` itself."""
        return role

    def are_roles_teams(self) -> bool:
        """Whether only the members of a team can use its role."""
        return False

    # -- hosts

    def spec(self, agent_id: AgentId, total: Resources, attributes: Attributes) -> HostSpec:
        """Return the host's specification."""
        return HostSpec.of(agent_id, AgentInfo(agent_id, Address(""), total, attributes))

    def spec_of_absent(self, agent_id: AgentId) -> HostSpec | None:
        """Return the specification of a host that is not registered, if it is known."""
        return None

    def windows(self, agent_id: AgentId) -> Sequence[Window]:
        """Return the host's scheduled maintenance, and its end if it has one."""
        return ()

    def ephemeral_hosts(self) -> Collection[AgentId]:
        """Return the hosts that will go away."""
        return ()

    def roles_past_cordon(self, agent_id: AgentId) -> Collection[str]:
        """Return the roles whose tasks may start on this inactive host, if they borrow a volume there."""
        return ()

    def exclusive_hosts(self) -> Collection[AgentId]:
        """Return the hosts for which `has_exclusive_task` may be true."""
        return ()

    def has_exclusive_task(self, agent_id: AgentId) -> bool:
        """Whether a task there must stay alone."""
        return False

    def has_suspects(self) -> bool:
        """Whether `is_suspect` may hold for any host."""
        return False

    def is_suspect(self, job: QueueEntry, agent_id: AgentId) -> bool:
        """Whether the host's last tasks have failed, or its disk is slow, so that the job should prefer any other."""
        return False

    def is_withheld(self, job: QueueEntry, agent_id: AgentId) -> bool:
        """Whether the master passes no offer of the host on to the job, because the job's tasks fail there."""
        return False

    def avoided_hosts(self, job: QueueEntry) -> Mapping[AgentId, str]:
        """Return the hosts that have lately refused the job, each with the reason."""
        return {}

    def has_declined(self, job: QueueEntry, agent_id: AgentId) -> bool:
        """Whether the job gave a reason when it last declined an offer of the host."""
        return False

    def is_recovering(self, now_us: int) -> bool:
        """Whether a new leader still waits for agents to report."""
        return False

    # -- tasks

    def occupants(self, agent_id: AgentId) -> list[Occupant]:
        """Return the host's tasks and executors that hold resources. This visits every task of the host."""
        return []

    def victim_costs(self, now_us: int, *, is_elastic: bool) -> VictimCosts:
        """Return the costs for a new plan, which may take only elastic tasks or any."""
        return VictimCosts()

    def revision(self, agent_id: AgentId) -> int:
        """Return a number that changes whenever `occupants` may have."""
        return 0

    def ending_with_driver(self, task: Occupant) -> Occupant:
        """Return a worker with the start and the time limit of its driver's task, and any other task as it is."""
        return task

    def used(self, job: QueueEntry, agent_id: AgentId) -> Resources:
        """Return the resources that the job's tasks and executors hold on the host."""
        return Resources()

    def unlisted_ports_in_use(self, agent_id: AgentId) -> Ranges:
        """Return the ports that tasks have taken outside the host's resources."""
        return ()

    def peers(self, job: QueueEntry, demand: Demand) -> Iterable[tuple[AgentId, Occupant]]:
        """Return the job's running tasks that the demand's relations count, each with its host."""
        return ()

    def uncut_offers(self) -> Iterable[tuple[QueueEntry, Offer]]:
        """Return the unanswered offers of which a part may come back, each with its job."""
        return ()

    def longest_run_us(self, principal: str) -> int:
        """Return how long the longest of the principal's tasks has run that have finished under this leader."""
        return 0

    def offers(self) -> Iterable[tuple[QueueEntry, Resources]]:
        """Return all unanswered offers, each with its job."""
        return ()

    def offered_by_role(self, roles: Collection[str]) -> Mapping[str, Mapping[str, int]]:
        """Return, for each of these roles, the thousandths of each kind that it consumes only by unanswered offers."""
        return {role: {} for role in roles}

    # -- elastic work

    def minimum_held(self, job: QueueEntry) -> Resources | None:
        """Return the resources of the minimum tasks that a preemptible job keeps; None while the job has
        fewer tasks.
        """
        return Resources()

    def unyielding_tasks(self, job: QueueEntry) -> Collection[Hashable]:
        """Return the `Occupant.subject` of each task of a preemptible job that never yields for fair share."""
        return ()
