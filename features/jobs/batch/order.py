"""Dependency order within a batch: which groups start, which are skipped, and the batch's outcome.

All state is derived from the instance records and the spec, so a restarted scheduler makes the same decisions.
Exceeding a group's `max_failures` aborts the batch: running tasks are killed, and only groups that wait for a failure
or for any end can still start.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import Counter, OrderedDict, deque
from collections.abc import Hashable, Iterator, Mapping, Sequence
from functools import cached_property
from heapq import heappop, heappush
from itertools import chain, islice
from operator import attrgetter

import msgspec

from ....actors.allocator.demand import MAX_SHAPES_PER_ROLE
from ....actors.constraints import Constraint
from ....protocol.durations import duration_ms
from ....protocol.environment import INDEX
from ....protocol.ids import FrameworkId, Role, TaskId
from ....protocol.messages.values import Command, Demand, LimitWarning, Offer, Task, TaskLimits
from ....protocol.resources.bundle import Resources
from ..placement import fill, listed
from ..scoring import EXTRA_CANDIDATES, SPREAD, Placement
from ..specs.dependencies import ENDED, FAILED, FINISHED, SAME_INDEX, SKIPPED, Dependency, verdict
from ..specs.jobs import BatchSpec, TaskSpec
from ..summary import CANCELLED, state_of_outcome, task_id_of
from .attempts import End, InstanceRecord
from .queue_sizer import QueueSizer
from .records import END, Instance, Records

RESTART_COUNT = "MESOS_ACTOR_RESTART_COUNT"
"""How often the instance has run before; absent in its first run."""
WHOLE_HOST = ("cpus", "mem", "gpus")
"""What an exclusive task gets all of."""

OVER = frozenset({"done", "failed", "skipped", "cancelled"})
"""States of an instance that is not run again."""

FAILURE = "failure"
"""Record key of the first failure, which becomes the batch's outcome."""


def outcome_without_failure(cancelled: int) -> str:
    """Return the outcome of a batch in which nothing has failed, given the number of its cancelled instances."""
    return f"{CANCELLED}: {cancelled} of its instances" if cancelled else FINISHED


def attempt_id(instance: Instance, attempt: int) -> TaskId:
    """Return the id of the task that is this attempt of an instance."""
    return TaskId(task_id_of(f"{instance[0]}.{instance[1]}", attempt))


class Group:
    """The runtime state of one group of a checked spec. What only launches need is made on first use, because most
    groups of a large graph wait."""

    def __init__(self, spec: TaskSpec, dependencies: tuple[Dependency, ...] = (), rank: int = 0) -> None:
        self.spec = spec
        #: Its place in the dependency order.
        self.rank = rank
        self.dependencies = dependencies
        #: The groups whose instance of the same index must be done first.
        self.same_index = tuple(one.name for one in dependencies if one.condition == SAME_INDEX)
        #: How many of its other dependencies have not ended.
        self.awaits = len(dependencies) - len(self.same_index)
        #: The groups that wait for its end, and those that wait for its instances one by one.
        self.dependents: list[Group] = []
        self.followers: list[Group] = []
        #: Whether it may run. Only then are there indexes in `ready`.
        self.opened = False
        #: Whether the batch has failed: running tasks are killed, and none are launched.
        self.given_up = False
        #: Numbers of instances that have not ended, that failed, that were skipped, and that were cancelled.
        self.remaining = spec.instances
        self.failed = self.skipped = self.cancelled = 0
        #: Of a gang: index -> end, for the ranks that have ended while others still run.
        self.ends: dict[int, End] = {}
        #: Number of instances whose task is believed to be running.
        self.running = 0
        #: How it ended: `finished`, `failed`, `cancelled` or `skipped`; empty before.
        self.result = ""

    @cached_property
    def ready(self) -> deque[int]:
        """Indexes that may be launched now, subject to `max_running`."""
        return deque()

    @cached_property
    def command(self) -> Command:
        return self.spec.to_command()

    @cached_property
    def resources(self) -> Resources:
        resources = self.spec.total_resources("task")
        revocable = self.spec.revocable
        return resources.as_revocable(("cpus",) if revocable == "cpus" else ("cpus", "mem")) if revocable else resources

    @cached_property
    def constraints(self) -> tuple[Constraint, ...]:
        return self.spec.parsed_constraints("task")

    @cached_property
    def placement(self) -> Placement:
        return Placement(self.constraints, self.spec.placement)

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
    def warning(self) -> LimitWarning | None:
        return self.spec.warning("task")

    @cached_property
    def queues(self) -> QueueSizer | None:
        """None if its tasks are never queued: their number or their places matter, or they listen on ports."""
        spec = self.spec
        is_bound = spec.gang or spec.max_running or spec.members() or spec.ports or self.placement.relations
        return None if is_bound or spec.fixed_ports() else QueueSizer()

    def forget(self, *names: str) -> None:
        """Drop these cached properties. They are made anew if they are used again."""
        for name in names:
            vars(self).pop(name, None)

    def launchable(self) -> int:
        """How many instances could be launched now, if there were room for them."""
        most = self.spec.max_running
        return len(self.ready) if not most else min(len(self.ready), max(0, most - self.running))

    def refusal(self, offer: Offer) -> str | None:
        """Why this group cannot use the offer, or None."""
        if self.spec.exclusive and not offer.is_whole_host:
            return "it needs the whole host"
        return self.placement.refusal(offer)

    def distribute(self, offers: Sequence[Offer], free: Sequence[Resources], waiting: int = 0) -> list[int]:
        """How many instances to launch on each offer, of which `free` is left. `waiting` replaces their number."""
        waiting = waiting or self.launchable()
        room = [len(self.fill(rest, waiting)[0]) for rest in free]
        if sum(room) <= waiting and not self.placement.relations:  # all room is needed, so scores do not matter
            return [0 if self.refusal(offer) else count for offer, count in zip(offers, room, strict=True)]
        counts = [0] * len(offers)
        order = list(range(len(offers)))
        if self.spec.placement == SPREAD:
            order.sort(key=lambda at: (room[at], at), reverse=True)  # of equal scores, the one with most room wins

        def take(rank: int) -> bool:
            at = order[rank]
            fits = counts[at] < room[at]
            counts[at] += fits
            return fits

        self.placement.choose([offers[at] for at in order], waiting, take)
        return counts

    def distribute_gang(self, offers: Sequence[Offer]) -> list[int]:
        """Like `distribute`, for all waiting instances; empty if the offers do not hold them all."""
        last = {offer.agent_id: offer for offer in offers}  # a gang takes one offer of each agent
        counts = self.distribute(
            offers, [one.resources if last[one.agent_id] is one else Resources() for one in offers]
        )
        return counts if sum(counts) >= self.launchable() else []

    def gang_refusal(self, offer: Offer) -> str:
        """Why no instance can use the offer; empty if one can. Only such an offer may be filtered when a gang declines
        it, so that the master's next search leaves out that agent and no other."""
        return self.refusal(offer) or ("" if self.fill(offer.resources, 1)[0] else "an instance does not fit")

    def demand(self, role: Role, waiting: int = 0) -> Demand:
        """The demand of the instances that could be launched now. `waiting` replaces their number."""
        waiting = waiting or self.launchable()
        if self.spec.exclusive:
            return Demand(role, self.resources, waiting, True, self.spec.gang, exclusive=True)
        if self.spec.gang:
            return Demand(role, self.resources, waiting, spread=bool(self.placement.relations), gang=True)
        if self.placement.relations:
            return Demand(role, self.resources, waiting + EXTRA_CANDIDATES, True, spare=EXTRA_CANDIDATES)
        return Demand(role, self.resources, waiting, self.spec.placement == SPREAD)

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
            warning=self.warning,
            limits=self.limits,
            queued=queued,
        )
        return self.spec.with_sidecars(self.spec.with_checks(task))

    def fill(self, available: Resources, most: int) -> tuple[list[Resources], Resources]:
        """Return the resources of up to `most` instances that fit in `available`, and the remainder."""
        most = min(most, 1) if self.spec.exclusive else most
        bundles, rest = fill(available, self.resources, self.spec.picked_ports, most, self.spec.fixed_ports())
        if bundles and self.spec.exclusive:
            more = Resources(tuple(one for one in rest - rest.revocable() if one.name in WHOLE_HOST))
            return [bundles[0] + more], rest - more
        return bundles, rest


_RANK = attrgetter("rank")


class PendingQueue:
    """Waiting groups that need the same of a host, so that one of them stands for all in demands and placement,
    and their tasks can be queued behind one another."""

    def __init__(self, key: Hashable) -> None:
        self.key = key
        #: In dependency order.
        self.groups: list[Group] = []
        #: How many of their instances could be launched now.
        self.count = 0

    @property
    def head(self) -> Group:
        return self.groups[0]


class PendingQueues:
    """The groups with instances that could be launched now. Groups of one instance share a line if they can. Any other
    has its own, because its instances are placed in relation to one another."""

    def __init__(self) -> None:
        self._lines: OrderedDict[Hashable, PendingQueue] = OrderedDict()
        #: The gangs and the groups that need whole hosts, in dependency order.
        self._alone: list[Group] = []
        self._counted: dict[Group, tuple[PendingQueue, int]] = {}
        #: What the groups of a shared line have learned about the time of their tasks. It outlasts the line.
        self._sizers: dict[Hashable, QueueSizer | None] = {}

    def __len__(self) -> int:
        return len(self._lines)

    def first(self) -> tuple[PendingQueue, ...]:
        """The lines to serve now, in dependency order. A gang waits alone and goes first, and so does a group that
        needs whole hosts. Of more lines than the allocator considers, the oldest are served."""
        if self._alone:
            return (self._lines[self._alone[0]],)
        if len(self._lines) < 2:
            return tuple(self._lines.values())
        return tuple(sorted(islice(self._lines.values(), MAX_SHAPES_PER_ROLE), key=lambda line: line.head.rank))

    def update(self, group: Group) -> None:
        """Call this when the group's `launchable` may have changed."""
        count = group.launchable()
        (line, before) = self._counted.get(group, (None, 0))
        if count == before:
            return
        line = line or self._enter(group)
        line.count += count - before
        self._counted[group] = line, count
        if not count:
            del self._counted[group], line.groups[bisect_left(line.groups, group.rank, key=_RANK)]
            if not line.groups:
                del self._lines[line.key]
            if group.spec.gang or group.spec.exclusive:
                del self._alone[bisect_left(self._alone, group.rank, key=_RANK)]

    def _enter(self, group: Group) -> PendingQueue:
        spec = group.spec
        key: Hashable = group
        if spec.gang or spec.exclusive:
            insort(self._alone, group, key=_RANK)
        elif spec.instances == 1:
            key = (group.resources, group.constraints, spec.placement, spec.picked_ports, spec.fixed_ports())
            key = (key, group.queues is None)
            group.queues = self._sizers.setdefault(key, group.queues)
        line = self._lines.setdefault(key, PendingQueue(key))
        insort(line.groups, group, key=_RANK)
        return line


class BatchOrder:
    """The groups and instances of one batch. An event visits only the groups that it affects."""

    def __init__(self, spec: BatchSpec, kept: Mapping[str, bytes]) -> None:
        self.spec = spec
        self.instances = Records(spec.row(), kept)
        named = {group.name: group for group in spec.task}
        dependencies = spec.dependencies()
        self._ranked = [Group(named[name], dependencies[name], at) for at, name in enumerate(self.instances.names)]
        #: In dependency order.
        self.groups = {group.spec.name: group for group in self._ranked}
        for group in self._ranked:
            for name, condition in group.dependencies:
                if condition != SAME_INDEX:
                    self.groups[name].dependents.append(group)
            for name in dict.fromkeys(group.same_index):
                self.groups[name].followers.append(group)
        self.lines = PendingQueues()
        #: The task that is the instance's present attempt -> the instance.
        self.running: dict[TaskId, Instance] = {}
        #: Tasks that the batch no longer needs. The caller kills them and clears the list.
        self.unwanted: list[TaskId] = []
        #: Further records to persist, by key. Cleared by `take_changes`.
        self.changed: dict[str, bytes] = {}
        self.outcome = ""
        #: The failure that the batch reports once all tasks have ended; empty while nothing has failed.
        self.failure = ""
        #: How many instances there are, and how many have ended in each of the states OVER.
        self.size = sum(group.instances for group in spec.task)
        self.ended = Counter[str]()
        #: How many groups have opened, and how many have a result.
        self.opened = self._closed = 0
        #: How many instances have become launchable one by one: lost or failed ones, and those that had to wait for
        #: another instance.
        self.returned = 0
        #: The batches that this one depends on, and the outcomes of those that have ended.
        self.others = spec.others()
        self.ends: dict[str, str] = {}
        #: A heap with the ranks of the groups that `settle` must look at.
        self.unsettled = list(range(len(self._ranked)))
        self._is_aborted = False

    def settle(self) -> None:
        """Decide from the results so far which groups start, which never will, and whether the batch has ended."""
        if self.others and self.must_wait():
            return
        while self.unsettled:
            group = self._ranked[heappop(self.unsettled)]
            if not (group.awaits or group.opened or group.given_up or group.result):
                fate = verdict(group.dependencies, {name: self.groups[name].result for name, _ in group.dependencies})
                if fate == FINISHED:
                    self._open(group)
                else:
                    self._close(group, fate)
            if not group.result and not (group.running if group.given_up else group.remaining):
                has_failed = group.remaining or group.failed or group.skipped
                self._close(group, FAILED if has_failed else CANCELLED if group.cancelled else FINISHED)
        if not self.outcome and self._closed == len(self.groups):
            self.outcome = self._failure() or outcome_without_failure(self.ended["cancelled"])

    def awaited(self) -> list[FrameworkId]:
        """The other batches whose end is not known yet."""
        return [FrameworkId(name) for name, _ in self.others if name not in self.ends]

    def note_end(self, framework_id: FrameworkId, outcome: str) -> None:
        """Record the outcome of another batch."""
        self.ends[framework_id] = outcome
        self.changed[f"{END}/{framework_id}"] = outcome.encode()
        self.settle()

    def must_wait(self) -> bool:
        """Whether other batches block this one. If they block it permanently, the batch ends."""
        results = {name: state_of_outcome(self.ends[name]) if name in self.ends else "" for name, _ in self.others}
        fate = verdict(self.others, results)
        if fate not in ("", FINISHED):
            name, condition = next(one for one in self.others if verdict((one,), results) == fate)
            event = "success" if condition == FINISHED else "failure"
            self.abandon(f"{fate}: it was to run after the {event} of {name}, which ended as: {self.ends[name]}")
        return fate != FINISHED

    def is_met(self, other: Dependency) -> bool:
        """Whether another batch is known to have ended with the required outcome."""
        outcome = self.ends.get(other.name)
        return outcome is not None and verdict((other,), {other.name: state_of_outcome(outcome)}) == FINISHED

    def _failure(self) -> str:
        """Describe the first failure and the number of failures; empty if there were none."""
        failed = self.ended["failed"]
        return f"{self.failure}; {failed} instances failed" if failed > 1 else self.failure

    def _open(self, group: Group) -> None:
        """Mark the instances ready that await a retry, and the unlaunched ones; with `same-index`, only those that wait
        for no other instance."""
        group.opened = True
        name = group.spec.name
        self.opened += 1
        ranges = list(self.instances.ranges(name))
        for indexes, record in ranges:
            if record is not None and record.awaits_retry and record.state not in OVER:
                group.ready.extend(indexes)
        waiting = chain.from_iterable(indexes for indexes, record in ranges if record is None)
        if group.same_index:
            for index in waiting:
                if self._consider(group, index):
                    self._notify_followers(group, index)
        else:
            group.ready.extend(waiting)
        self.lines.update(group)

    def _close(self, group: Group, result: str) -> None:
        """End the group. Dependencies on its instances that never ran can no longer be met."""
        group.result = result
        group.forget("ready", "command", "placement")
        self._closed += 1
        for other in group.dependents:
            other.awaits -= 1
            if not other.awaits:
                heappush(self.unsettled, other.rank)
        for indexes, record in self.instances.ranges(group.spec.name) if group.followers else ():
            for index in indexes if record is None or record.state not in OVER else ():
                self._notify_followers(group, index)

    def _notify_followers(self, group: Group, index: int) -> None:
        """Update the dependents of an instance that has ended or will never run. Iterative: chains may be long."""
        over = [group]
        while over:
            over += [one for one in over.pop().followers if one.opened and self._consider(one, index)]

    def _consider(self, group: Group, index: int) -> bool:
        """Mark an instance ready once its `same-index` dependencies are done. Returns True if one of them never will
        be, so that this instance cannot run either."""
        instance = (group.spec.name, index)
        if self.instances.get(instance) is not None or group.given_up:
            return False
        fates = {self._fate((name, index)) for name in group.same_index}
        if fates == {"done"}:
            group.ready.append(index)
            self.returned += 1
            self.lines.update(group)
            return False
        never = next((fate for fate in ("skipped", "cancelled") if fate in fates), "")
        if never:
            self.keep(instance, InstanceRecord(never, 0, 0))
            self.count(group, self.instances[instance])
        return bool(never)

    def _fate(self, instance: Instance) -> str:
        """An instance's result: `done`, `cancelled`, `skipped` if it cannot finish for another reason, or empty."""
        record = self.instances.get(instance)
        if record is not None and record.state in OVER:
            return record.state if record.state in ("done", "cancelled") else "skipped"
        result = self.groups[instance[0]].result
        return result and ("cancelled" if result == CANCELLED else "skipped")

    def cancel(self, instance: Instance) -> None:
        """Cancel an instance permanently, unless it has ended; a rank, with its whole gang. What waits for its success
        is cancelled too."""
        name = instance[0]
        group = self.groups[instance[0]]
        group.ends.clear()
        for index in group.spec.chosen() if group.spec.gang else instance[1:]:
            self._cancel((name, index))
        if self.unsettled:
            self.settle()

    def _cancel(self, instance: Instance) -> None:
        record = self.instances.get(instance) or InstanceRecord("launched", 0, 0)
        group = self.groups[instance[0]]
        if record.state in OVER or record.state == "cancelling":
            return
        if self.running.get(running := attempt_id(instance, record.attempt)) == instance:
            self.keep(instance, msgspec.structs.replace(record, state="cancelling"))
            self.unwanted.append(running)
            return
        if instance[1] in group.ready:
            group.ready.remove(instance[1])
            self.lines.update(group)
        record = InstanceRecord("cancelled", record.attempt, record.failures)
        self.keep(instance, record)
        self.over(instance, record)

    def requeue(self, task_id: TaskId) -> None:
        """End a current attempt, and run its instance again at no cost, whatever the command exits with."""
        if (instance := self.running.get(task_id)) is not None and self.instances[instance].state == "launched":
            self.keep(instance, msgspec.structs.replace(self.instances[instance], state="requeueing"))
            self.unwanted.append(task_id)

    def unfinished(self) -> dict[str, set[int]]:
        """The instances that a rerun must run: those that have not finished, and those that waited
        for the end of a group with such instances. Omits groups with nothing to run, and groups that waited for a
        failure that did not occur."""
        again: dict[str, set[int]] = {}
        for name, group in self.groups.items():
            indexes = set[int]().union(*(again.get(name, ()) for name in group.same_index))
            anew = any(one.name in again and one.condition != SAME_INDEX for one in group.dependencies)
            for part, record in self.instances.ranges(name):
                if anew or (group.result != SKIPPED and (record is None or record.state != "done")):
                    indexes.update(part)
            if indexes:
                again[name] = indexes
        return again

    def give_up(self, failed: Group) -> None:
        """Abort this group, which has too many failures, and with the first such the batch. Only groups that wait for
        a failure or any end continue, and their dependents."""
        going_on: set[str] = set()
        stopped = {failed.spec.name: failed}
        for name, group in () if self._is_aborted else self.groups.items():
            if any(one.condition in (FAILED, ENDED) or one.name in going_on for one in group.dependencies):
                going_on.add(name)
            else:
                stopped[name] = group
        self._is_aborted = True
        for group in stopped.values():
            group.given_up = True
            self._clear(group)
            heappush(self.unsettled, group.rank)
        self.unwanted += [task_id for task_id, (name, _) in self.running.items() if name in stopped]

    def _clear(self, group: Group) -> None:
        if group.opened and not group.result:
            group.ready.clear()
            self.lines.update(group)

    def count(self, group: Group, record: InstanceRecord, instances: int = 1) -> None:
        """Count ended instances of the group."""
        self.ended[record.state] += instances
        group.remaining -= instances
        group.failed += instances * (record.state == "failed")
        group.skipped += instances * (record.state == "skipped")
        group.cancelled += instances * (record.state == "cancelled")
        if not group.remaining:
            heappush(self.unsettled, group.rank)

    def over(self, instance: Instance, record: InstanceRecord, why: str = "") -> None:
        """Record an instance's final state. Too many failures abort the batch."""
        group = self.groups[instance[0]]
        self.count(group, record)
        if record.state == "failed" and not self.failure:
            self.failure = f"failed: {why}"
            self.changed[FAILURE] = self.failure.encode()
        if group.failed > group.spec.max_failures and not group.given_up:
            self.give_up(group)
        if group.followers:
            self._notify_followers(group, instance[1])

    def keep(self, instance: Instance, record: InstanceRecord) -> None:
        self.instances.put(instance, record)

    def take_changes(self) -> Iterator[tuple[str, bytes | None]]:
        """The records changed since the last call; None: deleted. Persist them all together, before sending anything
        that depends on them."""
        changed, self.changed = self.changed, {}
        return chain(changed.items(), self.instances.take_changes())

    def abandon(self, outcome: str) -> None:
        """Launch nothing more; the batch ends with `outcome`."""
        self.outcome = self.outcome or outcome
        for group in self.groups.values():
            self._clear(group)
