"""Dependency order within a batch: which groups start, which are skipped, and the batch's outcome.

All state is derived from the instance records and the spec, so a restarted scheduler makes the same decisions.
Exceeding a group's `max_failures` aborts the batch: running tasks are killed, and only groups that wait for a failure
or for any end can still start.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence

import msgspec

from ....protocol.durations import duration_ms
from ....protocol.ids import FrameworkId, Role, TaskId
from ....protocol.messages.values import Command, Demand, Offer, Status, Task
from ....protocol.resources.bundle import Resources
from ....protocol.task_state import TERMINAL, TaskState
from ..placement import fill, listed
from ..scoring import EXTRA_CANDIDATES, SPREAD, Placement
from ..specs.dependencies import ENDED, FAILED, FINISHED, SAME_INDEX, SKIPPED, Dependency, verdict
from ..specs.jobs import BatchSpec, TaskSpec
from ..summary import CANCELLED, state_of_outcome
from .attempts import End, Kept

# -- how many short tasks are queued behind each launched task (`Task.queued`) -----------------------------------------
# A queue is sized by time, from the measured time a task. It also takes at most half of its part of the waiting work,
# so that all slots end together. (Polychronopoulos and Kuck, "Guided self-scheduling", 1987)

QUEUE_S = 0.2
"""The intended time for a task and its queue, after which their resources are offered again."""
UNKNOWN_TASK_S = 4.0
"""The estimate before any task has finished. It halves at most with each, so a small batch queues nothing."""
FIRST_PAUSE_TASKS = 64
"""After a queue was dropped, this many tasks must finish before the next is made. The number doubles each time, so work
that mixes short tasks with long or failing ones soon stops queueing."""


class QueueSizer:
    """The queues of one kind of task. Tell it of each launch and of each update."""

    def __init__(self) -> None:
        #: The queued tasks that have not started.
        self.queued: set[TaskId] = set()
        #: The last task of each slot -> when the slot was launched, and its number of tasks.
        self._slots: dict[TaskId, tuple[float, int]] = {}
        self._task_s = UNKNOWN_TASK_S
        self._pause_tasks = 0
        self._next_pause_tasks = FIRST_PAUSE_TASKS

    def size(self, offer: Offer, slots: int, waiting: int) -> int:
        """How many tasks to queue behind each of the `slots` tasks that fit `offer`. `waiting` counts all tasks that
        could be launched, including those."""
        if self._pause_tasks or not slots:
            return 0
        share = waiting // (2 * (slots + len(self._slots)))
        return max(0, min(offer.max_queued, int(QUEUE_S / self._task_s) - 1, share - 1))

    def launched(self, tasks: Sequence[Task], now_s: float) -> None:
        """Note the tasks of one launch, in their order."""
        count = 0
        for at, task in enumerate(tasks, 1):
            count = count + 1 if task.queued else 1
            if task.queued:
                self.queued.add(task.task_id)
            if at == len(tasks) or not tasks[at].queued:
                self._slots[task.task_id] = (now_s, count)

    def note(self, status: Status, now_s: float) -> None:
        """Learn from an update. Those of other tasks are ignored."""
        task_id, state = status.task_id, status.state
        if state is TaskState.STAGING:
            return
        if task_id in self.queued:
            self.queued.remove(task_id)
            if state is TaskState.DROPPED and not self._pause_tasks:
                self._pause_tasks, self._next_pause_tasks = self._next_pause_tasks, 2 * self._next_pause_tasks
        if state not in TERMINAL and state not in (TaskState.UNREACHABLE, TaskState.UNKNOWN):
            return
        slot = self._slots.pop(task_id, None)
        if slot is not None and state is TaskState.FINISHED:
            since_s, count = slot
            self._task_s = max((now_s - since_s) / count, self._task_s / 2, 1e-6)
            self._pause_tasks = max(0, self._pause_tasks - count)


INDEX = "MESOS_ACTOR_INDEX"
"""The environment variable that holds an instance's index."""
RESTART_COUNT = "MESOS_ACTOR_RESTART_COUNT"
"""How often the instance has run before; absent in its first run."""
WHOLE_HOST = ("cpus", "mem", "gpus")
"""What an exclusive task gets all of."""

OVER = frozenset({"done", "failed", "skipped", "cancelled"})
"""States of an instance that is not run again."""

FAILURE = "failure"
"""Record key of the first failure, which becomes the batch's outcome."""

END = "end"
"""Key prefix of the records that hold other batches' outcomes."""

ENCODER = msgspec.msgpack.Encoder()
DECODER = msgspec.msgpack.Decoder(Kept)


def outcome_without_failure(cancelled: int) -> str:
    """Return the outcome of a batch in which nothing has failed, given the number of its cancelled instances."""
    return f"{CANCELLED}: {cancelled} of its instances" if cancelled else FINISHED


class Group:
    """The runtime state of one group."""

    def __init__(self, spec: TaskSpec, dependencies: tuple[Dependency, ...] = ()) -> None:
        where = f"task ({spec.name})"
        self.spec = spec
        self.command: Command = spec.to_command()
        self.resources: Resources = spec.total_resources(where)
        if spec.revocable:
            self.resources = self.resources.as_revocable(("cpus",) if spec.revocable == "cpus" else ("cpus", "mem"))
        self.constraints = spec.parsed_constraints(where)
        self.placement = Placement(self.constraints, spec.placement)
        self.grace_ms = duration_ms(spec.kill_grace, where)
        self.limits = spec.task_limits(where)
        self.limit_ms = duration_ms(spec.time_limit, where)
        self.warning = spec.warning(where)
        self.dependencies = dependencies
        #: The groups whose instance of the same index must be done first.
        self.same_index = tuple(one.name for one in dependencies if one.condition == SAME_INDEX)
        #: Whether it may run. Only then are there indexes in `ready`.
        self.opened = False
        #: Whether the batch has failed: running tasks are killed, and none are launched.
        self.given_up = False
        #: Indexes that may be launched now, subject to `max_running`.
        self.ready: deque[int] = deque()
        #: Indexes that awaited a retry when the scheduler started.
        self.retries: list[int] = []
        #: Numbers of instances that have not ended, that failed, that were skipped, and that were cancelled.
        self.remaining = spec.instances
        self.failed = self.skipped = self.cancelled = 0
        #: Of a gang: index -> end, for the ranks that have ended while others still run.
        self.ends: dict[int, End] = {}
        #: Number of instances whose task is believed to be running.
        self.running = 0
        #: How it ended: `finished`, `failed`, `cancelled` or `skipped`; empty before.
        self.result = ""
        #: None if its tasks are never queued: their number or their places matter, or they listen on ports.
        is_bound = spec.gang or spec.max_running or spec.members() or spec.ports or self.placement.relations
        self.queues = None if is_bound or spec.fixed_ports() else QueueSizer()

    @property
    def started(self) -> int:
        """Number of instances whose task is believed to be running, and is not queued behind another."""
        return self.running - (len(self.queues.queued) if self.queues else 0)

    def launchable(self) -> int:
        """How many instances could be launched now, if there were room for them."""
        most = self.spec.max_running
        return len(self.ready) if not most else min(len(self.ready), max(0, most - self.running))

    def refusal(self, offer: Offer) -> str | None:
        """Why this group cannot use the offer, or None."""
        if self.spec.exclusive and not offer.is_whole_host:
            return "it needs the whole host"
        return self.placement.refusal(offer)

    def distribute(self, offers: Sequence[Offer], free: Sequence[Resources]) -> list[int]:
        """How many instances to launch on each offer, of which `free` is left."""
        waiting = self.launchable()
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

    def demand(self, role: Role) -> Demand:
        """The demand of the instances that could be launched now."""
        if self.spec.exclusive:
            return Demand(role, self.resources, self.launchable(), True, self.spec.gang, exclusive=True)
        if self.spec.gang:
            return Demand(role, self.resources, self.launchable(), spread=bool(self.placement.relations), gang=True)
        if self.placement.relations:
            return Demand(role, self.resources, self.launchable() + EXTRA_CANDIDATES, True, spare=EXTRA_CANDIDATES)
        return Demand(role, self.resources, self.launchable(), self.spec.placement == SPREAD)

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


class BatchOrder:
    """The groups and instances of one batch. `changed` collects the records to persist."""

    def __init__(self, spec: BatchSpec) -> None:
        self.spec = spec
        named, dependencies = {group.name: group for group in spec.task}, spec.dependencies()
        #: In dependency order.
        self.groups: dict[str, Group] = {name: Group(named[name], dependencies[name]) for name in spec.order()}
        #: (group, index) -> the instance's record; absent if it was never launched.
        self.instances: dict[tuple[str, int], Kept] = {}
        #: The task that is the instance's present attempt -> the instance.
        self.running: dict[TaskId, tuple[str, int]] = {}
        #: Tasks that the batch no longer needs. The caller kills them and clears the list.
        self.unwanted: list[TaskId] = []
        #: Records to persist, by key. Cleared by `take_changes`.
        self.changed: dict[str, bytes] = {}
        self.outcome = ""
        #: The failure that the batch reports once all tasks have ended; empty while nothing has failed.
        self.failure = ""
        #: How many instances have become launchable one by one: lost or failed ones, and those that had to wait for
        #: another instance.
        self.returned = 0
        #: The batches that this one depends on, and the outcomes of those that have ended.
        self.others = spec.others()
        self.ends: dict[str, str] = {}
        self._by_index = [group for group in self.groups.values() if group.same_index]
        #: Whether anything that can affect groups has ended since the last `settle`.
        self.unsettled = False

    def settle(self) -> None:
        """Decide from the results so far which groups start, which never will, and whether the batch has ended."""
        self.unsettled = False
        if self._must_wait():
            return
        results: dict[str, str] = {}
        for name, group in self.groups.items():  # in dependency order, so one pass is enough
            if not group.opened and not group.given_up and not group.result:
                fate = verdict(group.dependencies, results)
                if fate == FINISHED:
                    self._open(group)
                elif fate:
                    self._close(group, fate)
            if not group.result and not (group.running if group.given_up else group.remaining):
                has_failed = group.remaining or group.failed or group.skipped
                self._close(group, FAILED if has_failed else CANCELLED if group.cancelled else FINISHED)
            results[name] = group.result
        if not self.outcome and all(results.values()):
            self.outcome = self._failure() or outcome_without_failure(sum(g.cancelled for g in self.groups.values()))

    def awaited(self) -> list[FrameworkId]:
        """The other batches whose end is not known yet."""
        return [FrameworkId(name) for name, _ in self.others if name not in self.ends]

    def note_end(self, framework_id: FrameworkId, outcome: str) -> None:
        """Record the outcome of another batch."""
        self.ends[framework_id] = outcome
        self.changed[f"{END}/{framework_id}"] = outcome.encode()
        self.settle()

    def _must_wait(self) -> bool:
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
        failed = sum(group.failed for group in self.groups.values())
        return f"{self.failure}; {failed} instances failed" if failed > 1 else self.failure

    def _open(self, group: Group) -> None:
        """Mark the unlaunched instances ready; with `same-index`, only those that wait for no other instance."""
        group.opened, name = True, group.spec.name
        group.ready.extend(group.retries)
        waiting = (index for index in group.spec.all_indexes() if (name, index) not in self.instances)
        if not group.same_index:
            group.ready.extend(waiting)
            return
        for index in tuple(waiting):
            self._consider(group, index)

    def _close(self, group: Group, result: str) -> None:
        """End the group. Dependencies on its instances that never ran can no longer be met."""
        group.result = result
        for index in group.spec.all_indexes() if group.remaining and self._by_index else ():
            record = self.instances.get((group.spec.name, index))
            if record is None or record.state not in OVER:
                self._notify_same_index(group.spec.name, index)

    def _notify_same_index(self, name: str, index: int) -> None:
        """Update the dependents of an instance that has ended or will never run. Iterative: chains may be long."""
        over = {name}
        for group in self._by_index:
            if group.opened and not over.isdisjoint(group.same_index) and self._consider(group, index):
                over.add(group.spec.name)

    def _consider(self, group: Group, index: int) -> bool:
        """Mark an instance ready once its `same-index` dependencies are done. Returns True if one of them never will
        be, so that this instance cannot run either."""
        instance = (group.spec.name, index)
        if instance in self.instances or group.given_up:
            return False
        fates = {self._fate((name, index)) for name in group.same_index}
        if fates == {"done"}:
            group.ready.append(index)
            self.returned += 1
            return False
        never = next((fate for fate in ("skipped", "cancelled") if fate in fates), "")
        if never:
            self.keep(instance, Kept(never, 0, 0))
            self.count(group, self.instances[instance])
        return bool(never)

    def _fate(self, instance: tuple[str, int]) -> str:
        """An instance's result: `done`, `cancelled`, `skipped` if it cannot finish for another reason, or empty."""
        record = self.instances.get(instance)
        if record is not None and record.state in OVER:
            return record.state if record.state in ("done", "cancelled") else "skipped"
        result = self.groups[instance[0]].result
        return result and ("cancelled" if result == CANCELLED else "skipped")

    def cancel(self, instance: tuple[str, int]) -> None:
        """Cancel an instance permanently, unless it has ended; a rank, with its whole gang. What waits for its success
        is cancelled too."""
        name, group = instance[0], self.groups[instance[0]]
        group.ends.clear()
        for index in group.spec.chosen() if group.spec.gang else instance[1:]:
            self._cancel((name, index))
        if self.unsettled:
            self.settle()

    def _cancel(self, instance: tuple[str, int]) -> None:
        record, group = self.instances.get(instance, Kept("launched", 0, 0)), self.groups[instance[0]]
        if record.state in OVER or record.state == "cancelling":
            return
        running = next((task_id for task_id, one in self.running.items() if one == instance), None)
        if running is not None:
            self.keep(instance, msgspec.structs.replace(record, state="cancelling"))
            self.unwanted.append(running)
            return
        if instance[1] in group.ready:
            group.ready.remove(instance[1])
        record = Kept("cancelled", record.attempt, record.failures)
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
            others = set[int]().union(*(again.get(name, ()) for name in group.same_index))
            anew = any(one.name in again and one.condition != SAME_INDEX for one in group.dependencies)
            indexes = {
                index
                for index in group.spec.all_indexes()
                if anew or index in others or (group.result != SKIPPED and self._fate((name, index)) != "done")
            }
            if indexes:
                again[name] = indexes
        return again

    def give_up(self) -> None:
        """Abort the batch. Only groups that wait for a failure or any end continue, and their dependents."""
        going_on: set[str] = set()
        for name, group in self.groups.items():
            if any(one.condition in (FAILED, ENDED) or one.name in going_on for one in group.dependencies):
                going_on.add(name)
        for name, group in self.groups.items():
            if name not in going_on or group.failed > group.spec.max_failures:
                group.given_up = True
                group.ready.clear()
        self.unwanted += [task_id for task_id, (name, _) in self.running.items() if self.groups[name].given_up]
        self.unsettled = True

    def count(self, group: Group, record: Kept) -> None:
        """Count an ended instance of the group."""
        group.remaining -= 1
        group.failed += record.state == "failed"
        group.skipped += record.state == "skipped"
        group.cancelled += record.state == "cancelled"
        self.unsettled = self.unsettled or group.remaining == 0

    def over(self, instance: tuple[str, int], record: Kept, why: str = "") -> None:
        """Record an instance's final state. Too many failures abort the batch."""
        group = self.groups[instance[0]]
        self.count(group, record)
        if record.state == "failed" and not self.failure:
            self.failure = f"failed: {why}"
            self.changed[FAILURE] = self.failure.encode()
        if group.failed > group.spec.max_failures and not group.given_up:
            self.give_up()
        self._notify_same_index(*instance)

    def keep(self, instance: tuple[str, int], record: Kept) -> None:
        self.instances[instance] = record
        self.changed[f"instance/{instance[0]}/{instance[1]}"] = ENCODER.encode(record)

    def take_changes(self) -> Iterator[tuple[str, bytes]]:
        """The records changed since the last call. Persist them before sending anything that depends on them."""
        changed, self.changed = self.changed, {}
        return iter(changed.items())

    def abandon(self, outcome: str) -> None:
        """Launch nothing more; the batch ends with `outcome`."""
        self.outcome = self.outcome or outcome
        for group in self.groups.values():
            group.ready.clear()
