"""One task group of a batch: its counts, the tasks that it launches, and how they are spread over offers."""

from collections import deque
from collections.abc import Hashable, Sequence
from functools import cached_property
from itertools import chain, islice

from msgspec.structs import replace

from mesos_actor.actors.constraints import SPREAD, Constraint, first_unmet
from mesos_actor.features.jobs.batch.queue_sizer import QueueSizer
from mesos_actor.features.jobs.ends import AttemptEnd
from mesos_actor.features.jobs.placement import borrowing_refusal, fill, listed
from mesos_actor.features.jobs.specs.dependencies import FINISHED, SAME_INDEX, Dependency
from mesos_actor.features.jobs.specs.jobs import TaskSpec
from mesos_actor.features.jobs.summary import task_id_of
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.environment import INDEX
from mesos_actor.protocol.ids import AgentId, Role, TaskId
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.values import Command, Demand, LimitWarning, Offer, Status, Task, TaskLimits
from mesos_actor.protocol.messages.values.commands import Checkpoint
from mesos_actor.protocol.priorities import EXCLUSIVE_LABEL
from mesos_actor.protocol.resources.bundle import Resources, port_resources
from mesos_actor.protocol.validation.time_limits import task_size

RESTART_COUNT = "MESOS_ACTOR_RESTART_COUNT"
"""The environment variable that says how often the instance has run before; absent in its first run."""
WHOLE_HOST = ("cpus", "mem", "gpus")
"""The resources of which an exclusive task gets all that its host has."""
_NO_INDEXES = frozenset[int]()
TRIAL_INSTANCES = 10
"""The number of first instances that must all fail before a group without `max_failures` is given up."""


class BatchGroup:
    """The runtime state of one task group of a validated batch spec. What only launches need is made on first use,
    because most groups of a large graph wait.
    """

    def __init__(self, spec: TaskSpec, dependencies: tuple[Dependency, ...] = (), rank: int = 0) -> None:
        self.spec = spec
        #: Its place in the dependency order.
        self.rank = rank
        self.dependencies = dependencies
        #: The groups whose instance of the same index must be done first.
        self.same_index = tuple(name for name, condition in dependencies if condition == SAME_INDEX)
        #: How many of its other dependencies have not ended.
        self.open_dependencies = len(dependencies) - len(self.same_index)
        #: The groups that wait for its end, and those that wait for its instances one by one.
        self.dependents: list[BatchGroup] = []
        self.followers: list[BatchGroup] = []
        #: Whether an instance that runs again goes before those that have not run.
        self.retries_go_first = False
        #: Whether it may run. Only then are there indexes in `ready`.
        self.opened = False
        #: Whether failures have stopped it: running tasks are killed, and none are launched.
        self.given_up = False
        #: Numbers of instances that have not ended, that failed, that were skipped, and that were cancelled.
        self.remaining = spec.instances
        self.failed = 0
        self.skipped = 0
        self.cancelled = 0
        #: Of a rerun: the indexes that it does not run, and that are not known to have finished (order.py).
        self.leftovers: frozenset[int] = _NO_INDEXES
        #: Of a gang: index -> end, for the ranks that have ended while others still run.
        self.rank_ends: dict[int, AttemptEnd] = {}
        #: Number of instances whose task is believed to be running.
        self.running = 0
        #: Of those, the instances whose host is unreachable: index -> the update that said so (state.py).
        self.away: dict[int, Status] = {}
        #: The instances that are to run, but wait for their checkpoints (checkpoints.py).
        self.parked: set[int] = set()
        #: The instances that are to run, but wait for the folders of other groups (handed.py).
        self.starved: set[int] = set()
        #: Ready instance -> the agents that have its checkpoint, or most of those folders. Not in a gang.
        self.homes: dict[int, tuple[AgentId, ...]] = {}
        #: Of a gang that is being launched: what all ranks get.
        self.gang_checkpoint: Checkpoint | None = None
        #: How it ended: `finished`, `failed`, `cancelled` or `skipped`; empty before.
        self.result = ""

    @cached_property
    def ready(self) -> deque[int]:
        """Indexes that may be launched now, subject to `max_running`."""
        return deque()

    @cached_property
    def chosen(self) -> Sequence[int]:
        """The indexes that are to run, ascending."""
        return self.spec.chosen()

    @property
    def has_success(self) -> bool:
        """Whether an instance has finished. Those that `indexes` leaves out do not count."""
        return self.remaining + self.failed + self.skipped + self.cancelled < len(self.chosen) + len(self.leftovers)

    @cached_property
    def command(self) -> Command:
        return self.spec.to_command()

    @cached_property
    def resources(self) -> Resources:
        resources = self.spec.total_resources("task")
        if self.spec.revocable == "cpus":
            return resources.as_revocable(("cpus",))
        if self.spec.revocable:
            return resources.as_revocable(("cpus", "mem"))
        return resources

    @cached_property
    def constraints(self) -> tuple[Constraint, ...]:
        return self.spec.parsed_constraints("task")

    @cached_property
    def has_relations(self) -> bool:
        return any(constraint.is_relation for constraint in self.constraints)

    @property
    def peer_group(self) -> str:
        """The `Demand.group` of the tasks that its relations and its spread count; empty if there are no such."""
        has_peers = self.spec.instances > 1 and (self.has_relations or self.spec.placement == SPREAD)
        return self.spec.name if has_peers else ""

    @cached_property
    def grace_ms(self) -> int:
        return duration_ms(self.spec.kill_grace, "task")

    @cached_property
    def limits(self) -> TaskLimits:
        return self.spec.task_limits("task")

    @cached_property
    def limit_ms(self) -> int:
        return duration_ms(self.spec.time_limit, "task")

    @cached_property
    def idle_limit_ms(self) -> int:
        return duration_ms(self.spec.idle_limit, "task")

    @property
    def start_timeout_s(self) -> float:
        return duration_ms(self.spec.start_timeout, "task") / 1000

    @cached_property
    def warning(self) -> LimitWarning | None:
        return self.spec.warning("task")

    @cached_property
    def sizer(self) -> QueueSizer | None:
        """The sizer of the group's queues at agents; None if its tasks never wait at an agent, because their placement
        matters or they listen on ports.
        """
        spec = self.spec
        if spec.gang or spec.members() or self.has_relations:
            return None
        if spec.ports or spec.fixed_ports() or spec.mounts or spec.has_folders:
            return None
        return QueueSizer()

    def shape(self) -> Hashable:
        """What an instance needs of a host. One may run in the place of another of the same shape."""
        spec = self.spec
        ports = (spec.picked_ports, spec.fixed_ports())
        return (self.resources, self.constraints, spec.placement, ports, self.limit_ms, self.sizer is None)

    def next_in_chain(self) -> BatchGroup | None:
        """The group that may be queued behind this one before its end: its only dependent, which waits for nothing else
        and can run in its place. Other dependents would have to wait for the queue's delayed updates."""
        if len(self.dependents) != 1 or self.followers:
            return None

        (dependent,) = self.dependents
        if dependent.dependencies != ((self.spec.name, FINISHED),):
            return None
        if dependent.running or dependent.given_up or dependent.leftovers or not dependent.remaining:
            return None
        if any(
            group.spec.instances > 1 or group.spec.exclusive or group.spec.has_folders for group in (self, dependent)
        ):
            return None
        if dependent.shape() != self.shape() or dependent.grace_ms != self.grace_ms:  # backfill counts the grace period
            return None
        return dependent

    def is_queued(self, task_id: TaskId) -> bool:
        """Whether the task waits at its agent, behind another."""
        return self.sizer is not None and task_id in self.sizer.queued

    def indexes_sharing_fate(self, index: int) -> Sequence[int]:
        """The index itself; in a gang, those of all ranks."""
        if self.spec.gang:
            return self.spec.all_indexes()
        return (index,)

    def withdraw(self, index: int) -> None:
        """Take an index out of `ready`, if it is there. Retries are near one end, so the search begins at that end."""
        self.parked.discard(index)
        self.starved.discard(index)
        self.homes.pop(index, None)
        order = self.ready if self.retries_go_first else reversed(self.ready)
        steps = next((steps for steps, other in enumerate(order) if other == index), None)
        if steps is not None:
            del self.ready[steps if self.retries_go_first else -1 - steps]

    def bring_forward(self, agent_id: AgentId) -> None:
        """Put the ready instance first that suits this agent best: one whose checkpoint is there, or else one that has
        none, so that the others can still go home."""
        at_home = (index for index, agents in self.homes.items() if agent_id in agents)
        homeless = (index for index in self.ready if index not in self.homes)
        best = next(chain(at_home, homeless), self.ready[0])
        self.ready.remove(best)
        self.ready.appendleft(best)

    def forget(self, *names: str) -> None:
        """Drop these cached properties. They are made anew if they are used again."""
        for name in names:
            vars(self).pop(name, None)

    def launchable(self) -> int:
        """How many instances could be launched now, if there were capacity for them."""
        if not self.spec.max_running:
            return len(self.ready)

        busy_slots = self.running - len(self.away)
        if self.sizer is not None and self.spec.instances > 1:  # otherwise it shares its sizer with other groups
            busy_slots -= self.sizer.beyond_slots
        free_slots = max(0, self.spec.max_running - busy_slots)
        return min(len(self.ready), free_slots)

    def refusal(self, offer: Offer) -> str | None:
        """Why this group cannot use the offer, or None."""
        if self.spec.exclusive and not offer.is_whole_host:
            return "the task needs the whole host"
        if self._is_too_long_for(offer):
            return "the task's time limit is above the maximum there"
        if self.has_relations and not (offer.assigned or self.spec.gang):
            return "the offer names no tasks, so it may not keep these apart"
        return first_unmet(self.constraints, offer) or self._volume_refusal(offer)

    def _volume_refusal(self, offer: Offer) -> str | None:
        if not self.spec.mounts:
            return "the host is cordoned" if offer.is_cordoned else None
        return borrowing_refusal(self.spec.volume_mounts(offer.role), offer)

    def _is_too_long_for(self, offer: Offer) -> bool:
        if not offer.max_time_limit_ms:
            return False
        if self.limit_ms:
            return self.limit_ms > offer.max_time_limit_ms
        return task_size(self.resources) in offer.too_long_by_default

    def demand(self, role: Role, waiting: int) -> Demand:
        """The demand of `waiting` instances."""
        spec = self.spec
        demand = Demand(
            role,
            self.resources + port_resources(spec.fixed_ports()),
            waiting,
            gang=spec.gang,
            time_limit_ms=self.limit_ms,
            pack=spec.placement != SPREAD,
            kill_grace_ms=self.grace_ms,
            picked_ports=spec.picked_ports,
            needs_ports=bool(spec.picked_ports or spec.fixed_ports()),
            group=self.peer_group,
            borrows_volumes=bool(spec.mounts),
            preferred=tuple(islice(chain.from_iterable(self.homes.values()), MAX_FEW)),
        )

        if spec.exclusive:
            return replace(demand, spread=True, exclusive=True)
        if spec.gang:
            is_apart = self.has_relations or bool(spec.fixed_ports())
            return replace(demand, spread=is_apart, balanced=spec.placement == SPREAD)
        return replace(demand, spread=spec.placement == SPREAD)

    def task_id(self, index: int, attempt: int) -> TaskId:
        """Return the id of the task that is this attempt of an instance."""
        return TaskId(task_id_of(f"{self.spec.name}.{index}", attempt))

    def task(
        self, task_id: TaskId, name: str, resources: Resources, index: int | None, queued: bool, restarts: int
    ) -> Task:
        """Return the task of the instance `index`; with None, of a single command."""
        command, ports = self.spec.port_command(self.command, resources)
        if restarts:
            command.env[RESTART_COUNT] = str(restarts)
        if index is not None:
            command.env[INDEX] = str(index)
            command = self.spec.with_item(command, index)

        task = Task(
            task_id=task_id,
            name=name,
            resources=listed(resources),
            command=command,
            kill_grace_ms=self.grace_ms,
            discovery=self.spec.discovery(ports) if ports else None,
            max_completion_ms=self.limit_ms,
            idle_limit_ms=self.idle_limit_ms,
            warning=self.warning,
            limits=self.limits,
            queued=queued,
        )
        if self.spec.exclusive:
            task = replace(task, labels={EXCLUSIVE_LABEL: "true"})
        return self.spec.with_sidecars(self.spec.with_checks(task))

    def fill(self, available: Resources, most: int) -> tuple[list[Resources], Resources]:
        """Return the resources of up to `most` instances that fit in `available`, and the remainder."""
        if self.spec.exclusive:
            most = min(most, 1)
        bundles, rest = fill(available, self.resources, self.spec.picked_ports, most, self.spec.fixed_ports())

        if bundles and self.spec.exclusive:
            regular = rest - rest.revocable()
            rest_of_host = Resources(tuple(resource for resource in regular if resource.name in WHOLE_HOST))
            return [bundles[0] + rest_of_host], rest - rest_of_host
        return bundles, rest
