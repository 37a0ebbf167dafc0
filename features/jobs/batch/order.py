"""Dependency order within a batch: which groups start, which are skipped, and the batch's outcome.

All state is derived from the instance records and the spec, so a restarted scheduler makes the same decisions.

A failed instance makes the batch end as failed. What else it stops depends on its group:

- Without `max_failures`, the other instances go on. The group alone is given up if its first ten instances have all
  failed while none has succeeded. "First" goes by index, because quick failures end before slow successes.
- A gang fails as a whole, so it is given up at its first failure.
- Exceeding `max_failures` aborts the batch: all groups are given up but those that wait for a failure or for any end.

The running tasks of a group that is given up are killed.

A rerun may leave unfinished instances out. These **leftovers** count as skipped, so what needs them does not run, and
the rerun ends as failed. Those that an earlier attempt still runs stay open until that attempt has ended, and are done
if all of its own instances have finished. So the newest attempt finishes only if the whole job has.
"""

from collections import Counter, deque
from collections.abc import Collection, Iterator, Mapping
from heapq import heappop, heappush
from itertools import chain, filterfalse

from msgspec.structs import replace

from mesos_actor.features.jobs.batch.attempts import InstanceRecord, after_end, end_of
from mesos_actor.features.jobs.batch.checkpoints import Lineages, head_of
from mesos_actor.features.jobs.batch.group import TRIAL_INSTANCES, BatchGroup
from mesos_actor.features.jobs.batch.handed import HandedFolders
from mesos_actor.features.jobs.batch.observer import Observer
from mesos_actor.features.jobs.batch.pending import PendingQueues
from mesos_actor.features.jobs.batch.records import END, Instance, Records, read_leftovers
from mesos_actor.features.jobs.specs.dependencies import (
    ENDED,
    FAILED,
    FINISHED,
    SAME_INDEX,
    SKIPPED,
    Dependency,
    verdict,
)
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.protocol.ids import FrameworkId, TaskId, id_number
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import CANCELLED, state_of_outcome

OVER = frozenset({"done", "failed", "skipped", "cancelled"})
"""States of an instance that is not run again."""

FAILURE = "failure"
"""Record key of the first failure, which becomes the batch's outcome."""
PART_FINISHED = "failed: this rerun has finished its instances, but has left others of the job unfinished"
"""The outcome of a rerun that has finished its own instances, but not the whole job. Later attempts know this outcome
by its text.
"""
UNSEEN = "not known to the cluster, or not visible to you"
"""The stand-in for the outcome of an awaited job that is unknown or not visible. It meets no condition, because the job
may have succeeded, or may still run.
"""
STOPPED = "stopped"
"""Key prefix of the records that say why a group was given up with instances left. The instances' records cannot tell
that, since a task may succeed while it is being killed."""


class BatchOrder:
    """The dependency graph of one batch's groups and instances, which decides what may start and when the batch ends.
    An event visits only the groups that it affects.

    A batch whose spec has no groups is *open*: it takes groups while it runs, forgets each at its end, and never has
    an outcome.
    """

    def __init__(self, spec: BatchSpec, kept: Mapping[str, bytes]) -> None:
        self.spec = spec
        self.is_open = not spec.task
        self.observer = Observer()
        self.instances = Records(spec.row(), kept)
        self.lineages = Lineages(kept)
        self.handed = HandedFolders(kept)

        named = {group.name: group for group in spec.task}
        dependencies = spec.dependencies()
        self._ranked = {
            rank: BatchGroup(named[name], dependencies[name], rank) for rank, name in enumerate(self.instances.names)
        }
        #: In dependency order.
        self.groups = {group.spec.name: group for group in self._ranked.values()}
        for group in self._ranked.values():
            for name, condition in group.dependencies:
                if condition != SAME_INDEX:
                    self.groups[name].dependents.append(group)
            for name in dict.fromkeys(group.same_index):
                self.groups[name].followers.append(group)

        # The groups of an open batch are unrelated, so those that never fit must not hold back the rest.
        self.pending = PendingQueues()
        #: The task that is the instance's present attempt -> the instance.
        self.running: dict[TaskId, Instance] = {}
        #: Tasks that the batch no longer needs. The caller kills them and clears the list.
        self.unwanted: list[TaskId] = []
        #: Further records to persist, by key. Cleared by `take_changes`.
        self.changed: dict[str, bytes] = {}
        self.outcome = ""
        #: The failure that the batch reports once all tasks have ended; empty while nothing has failed.
        self.failure = ""
        #: The name of a group that its failures have cut short -> the words for that in the outcome.
        self.stop_reasons: dict[str, str] = {}
        #: How many instances there are, and how many have ended in each of the states OVER.
        self.size = sum(group.instances for group in spec.task)
        self.ended = Counter[str]()
        #: How many groups have opened, and how many have a result.
        self.opened = 0
        self._closed = 0
        #: How many instances have become launchable one by one: lost or failed ones, and those that had to wait for
        #: another instance.
        self.returned = 0
        #: The batches that this one depends on, and the outcomes of those that have ended.
        self.others = spec.others()
        self.ends: dict[str, str] = {}
        #: Of a rerun: what it leaves out, and the attempts that were running some of that.
        self.leftovers = read_leftovers(kept, self.size)
        self._earlier_attempts = sorted({leftover.framework_id for leftover in self.leftovers} - {""})
        for leftover in self.leftovers:
            self.groups[leftover.group].leftovers |= frozenset(leftover.indexes())
        #: A heap with the ranks of the groups that `settle` must look at.
        self.unsettled = list(self._ranked)
        self._is_aborted = False

    # -- groups -----------------------------------------------------------------------------------------------------

    def add_group(self, group: BatchGroup) -> None:
        """Queue a group in an open batch. It has no dependencies, and its `max_failures` lets all instances fail."""
        assert self.is_open and not group.dependencies and group.spec.max_failures == group.spec.instances
        group.rank = self.opened
        self._ranked[group.rank] = group
        self.groups[group.spec.name] = group
        self.instances.add_group(group.spec.name, group.spec.instances)
        self._open(group)

    def _remove_group(self, group: BatchGroup) -> None:
        del self._ranked[group.rank]
        del self.groups[group.spec.name]
        self.instances.remove_group(group.spec.name)

    def settle(self) -> None:
        """Decide from the results so far which groups start, which never will, and whether the batch has ended."""
        if self.others and self.must_wait():
            return

        while self.unsettled:
            self._settle_group(self._ranked[heappop(self.unsettled)])
        is_complete = self._closed == len(self.groups) and all(name in self.ends for name in self._earlier_attempts)
        if is_complete and not self.outcome and not self.is_open:
            self.outcome = self._final_outcome()

    def _settle_group(self, group: BatchGroup) -> None:
        if group.result:
            return

        if not (group.open_dependencies or group.opened or group.given_up):
            results = {name: self.groups[name].result for name, _ in group.dependencies}
            fate = verdict(group.dependencies, results)
            if fate != FINISHED:
                if not group.running:  # otherwise it is chained, and its agent is about to drop it
                    self._close(group, fate)
                self.unwanted += [status.task_id for status in group.away.values()]
                return
            self._open(group)

        # The end of a chained task can overtake that of its dependency, which runs again if its agent is lost now.
        if group.open_dependencies and _result_of(group) == FINISHED and group.spec.chosen():
            return

        # A group that was given up waits only for the tasks that are being killed.
        awaited = group.running if group.given_up else group.remaining
        if not awaited:
            self._close(group, _result_of(group))

    def _final_outcome(self) -> str:
        if self.failure:
            return self._describe_failure()
        if any(group.leftovers for group in self.groups.values()):
            if any(self.undone_indexes(group) - group.leftovers for group in self.groups.values()):
                return "failed: neither all instances of this rerun have finished, nor all others of the job"
            return PART_FINISHED
        if self.ended["cancelled"]:
            return f"{CANCELLED}: {self.ended['cancelled']} of its instances"
        return FINISHED

    def _describe_failure(self) -> str:
        parts = [self.failure]
        if self.ended["failed"] > 1:
            parts.append(f"{self.ended['failed']} instances failed")
        if self.stop_reasons:
            parts.append(min(self.stop_reasons.values()))  # the same one after a restart
        return "; ".join(parts)

    def _open(self, group: BatchGroup) -> None:
        """Mark the instances ready that await a retry, and the unlaunched ones; with `same-index`, only those that wait
        for no other instance."""
        group.opened = True
        self.opened += 1

        ranges = list(self.instances.ranges(group.spec.name))
        for indexes, record in ranges:
            if record is not None and record.awaits_retry and record.state not in OVER:
                group.ready.extend(indexes)
            elif record is not None and record.is_chained:
                self.instances.put((group.spec.name, indexes[0]), replace(record, is_chained=False))

        group.ready.extend(index for index, loss in group.away.items() if self.is_replaceable(group, index, loss))
        unlaunched = chain.from_iterable(indexes for indexes, record in ranges if record is None)
        if group.same_index:
            for index in unlaunched:
                if self._resolve_same_index(group, index):
                    self._notify_followers(group, index)
        else:
            group.ready.extend(filterfalse(group.leftovers.__contains__, unlaunched))
        if group.spec.has_folders:
            group.ready = deque(index for index in tuple(group.ready) if not self._awaits_folders(group, index))
        self.pending.update(group)

    def _close(self, group: BatchGroup, result: str) -> None:
        """End the group. Dependencies on its instances that never ran can no longer be met."""
        group.result = result
        group.forget("ready", "command")
        self._closed += 1
        if self.is_open:
            self._remove_group(group)

        for dependent in group.dependents:
            dependent.open_dependencies -= 1
            if not dependent.open_dependencies:
                heappush(self.unsettled, dependent.rank)

        if not group.followers:
            return
        for indexes, record in self.instances.ranges(group.spec.name):
            if record is None or record.state not in OVER:
                for index in indexes:
                    self._notify_followers(group, index)

    def has_too_many_failures(self, group: BatchGroup) -> bool:
        """Whether the group must be given up, by the rules at the top of this module."""
        if group.spec.max_failures is not None:
            return group.failed > group.spec.max_failures
        if group.spec.gang:
            return group.failed > 0
        if group.failed < TRIAL_INSTANCES or group.has_success:
            return False

        first = (self.instances.get((group.spec.name, index)) for index in group.chosen[:TRIAL_INSTANCES])
        return all(record is not None and record.state == "failed" for record in first)

    def _record_stop(self, group: BatchGroup) -> None:
        name = group.spec.name
        if group.spec.max_failures is None:
            reason = f"{name} was stopped because its first {TRIAL_INSTANCES} all failed (to go on, set --max-failures)"
        else:
            reason = f"the rest was stopped by --max-failures {group.spec.max_failures}"
        self.stop_reasons[name] = reason
        self.changed[f"{STOPPED}/{name}"] = reason.encode()

    def give_up(self, failed: BatchGroup) -> None:
        """Stop this group, which has too many failures. The first that exceeds a `max_failures` aborts the batch."""
        stopped = {failed.spec.name: failed}
        if failed.spec.max_failures is not None and not self._is_aborted:
            self._is_aborted = True
            stopped |= self._groups_stopped_by_abort()

        for group in stopped.values():
            group.given_up = True
            self._clear_ready(group)
            heappush(self.unsettled, group.rank)
        self.unwanted += [task_id for task_id, (name, _) in self.running.items() if name in stopped]

    def _groups_stopped_by_abort(self) -> dict[str, BatchGroup]:
        """All but those that wait for a failure or for any end, and their dependents."""
        continuing: set[str] = set()
        for name, group in self.groups.items():
            if any(condition in (FAILED, ENDED) or other in continuing for other, condition in group.dependencies):
                continuing.add(name)
        return {name: group for name, group in self.groups.items() if name not in continuing}

    def abandon(self, outcome: str) -> None:
        """Launch nothing more; the batch ends with `outcome`."""
        self.outcome = self.outcome or outcome
        for group in self.groups.values():
            self._clear_ready(group)

    def _clear_ready(self, group: BatchGroup) -> None:
        if group.opened and not group.result:
            group.ready.clear()
            group.parked.clear()
            group.starved.clear()
            group.homes.clear()
            self.pending.update(group)

    # -- other batches ----------------------------------------------------------------------------------------------

    def awaited(self) -> list[FrameworkId]:
        """The other batches whose end is not known yet."""
        names = [name for name, _ in self.others] + self._earlier_attempts
        return [FrameworkId(name) for name in names if name not in self.ends]

    def record_outcome_of(self, framework_id: FrameworkId, outcome: str) -> None:
        """Record the outcome of another batch."""
        self.ends[framework_id] = outcome
        self.changed[f"{END}/{framework_id}"] = outcome.encode()
        self._end_leftovers()
        self.settle()

    def _end_leftovers(self) -> None:
        """Give their records to the leftovers that no attempt runs any more. Repeating this changes nothing."""
        for leftover in self.leftovers:
            if leftover.framework_id and leftover.framework_id not in self.ends:
                continue

            group = self.groups[leftover.group]
            record = InstanceRecord("skipped", attempt=0, failures=0)
            if self.ends.get(leftover.framework_id) in (FINISHED, PART_FINISHED):
                record = InstanceRecord("done", attempt=0, failures=0)
                group.leftovers = group.leftovers.difference(leftover.indexes())

            for first, last in leftover.ranges:
                if self.instances.get((leftover.group, first)) is None:
                    self._end_range(group, range(first, last + 1), record)

    def _end_range(self, group: BatchGroup, indexes: range, record: InstanceRecord) -> None:
        self.instances.put((group.spec.name, indexes[0]), record, len(indexes))
        self._count_ended(group, record.state, len(indexes))
        if group.followers:
            for index in indexes:
                self._notify_followers(group, index)

    def must_wait(self) -> bool:
        """Whether other batches block this one. If they block it permanently, the batch ends."""
        for name, _ in self.others:
            if self.ends.get(name) == UNSEEN:
                self.abandon(f"{FAILED}: it was to run after job {id_number(name)}, which is {UNSEEN}")
                return True

        results = {name: "" for name, _ in self.others}
        for name, outcome in self.ends.items():
            results[name] = state_of_outcome(outcome)

        fate = verdict(self.others, results)
        if fate not in ("", FINISHED):
            name, condition = next(other for other in self.others if verdict((other,), results) == fate)
            event = "success" if condition == FINISHED else "failure"
            awaited = f"the {event} of job {id_number(name)}"
            self.abandon(f"{fate}: it was to run after {awaited}, which ended as: {self.ends[name]}")
        return fate != FINISHED

    def is_met(self, other: Dependency) -> bool:
        """Whether another batch is known to have ended with the required outcome."""
        outcome = self.ends.get(other.name, UNSEEN)
        return outcome != UNSEEN and verdict((other,), {other.name: state_of_outcome(outcome)}) == FINISHED

    # -- `same-index` dependencies ----------------------------------------------------------------------------------

    def _notify_followers(self, group: BatchGroup, index: int) -> None:
        """Update the dependents of an instance that has ended or will never run. Iterative: chains may be long."""
        ended = [group]
        while ended:
            for follower in ended.pop().followers:
                if follower.opened and self._resolve_same_index(follower, index):
                    ended.append(follower)

    def _resolve_same_index(self, group: BatchGroup, index: int) -> bool:
        """Mark an instance ready once its `same-index` dependencies are done. Returns True if one of them never will
        be, so that this instance cannot run either."""
        instance = (group.spec.name, index)
        if index in group.starved:
            group.starved.remove(index)
            self._make_ready(group, index)
            return False
        if self.instances.get(instance) is not None or group.given_up or index in group.leftovers:
            return False

        fates = {self._fate_of(name, index) for name in group.same_index}
        if fates == {"done"}:
            self._make_ready(group, index)
            return False

        for fate in ("skipped", "cancelled"):
            if fate in fates:
                self.instances.put(instance, InstanceRecord(fate, attempt=0, failures=0))
                self._count_ended(group, fate)
                return True
        return False

    def _fate_of(self, name: str, index: int) -> str:
        """An instance's result: `done`, `cancelled`, `skipped` if it cannot finish for another reason, or empty."""
        record = self.instances.get((name, index))
        if record is not None and record.state in OVER:
            return "skipped" if record.state == "failed" else record.state

        result = self.groups[name].result
        if not result:
            return ""
        return "cancelled" if result == CANCELLED else "skipped"

    # -- handed-on folders ------------------------------------------------------------------------------------------

    def needs_of(self, group: BatchGroup, indexes: Collection[int]) -> list[Instance]:
        """The instances whose folders these instances of an open group get."""
        needs: list[Instance] = []
        for name in dict.fromkeys(group.spec.files_from or ()) if indexes else ():
            if name in group.same_index:
                needs += ((name, index) for index in indexes)
            else:
                done = (part for part, record in self.instances.ranges(name) if record and record.state == "done")
                needs += ((name, index) for index in chain.from_iterable(done))
        return needs

    def _starve(self, group: BatchGroup, index: int) -> bool:
        """Keep an instance out of the queue if one of its folders is in doubt, or is being made again. Returns whether
        it was kept out."""
        needs = self.needs_of(group, [index])
        unconfirmed = [other for other in needs if other not in self.handed.confirmed]
        if not unconfirmed:
            if needs and not group.spec.gang:
                ((home, _),) = Counter(self.handed.made[other].origin for other in needs).most_common(1)
                group.homes[index] = (home,)
            return False

        instance = (group.spec.name, index)
        dead_ends = {self._fate_of(name, index) for name in group.same_index} & {"skipped", "cancelled"}
        if not dead_ends:
            group.starved.add(index)
            self.handed.doubt([other for other in unconfirmed if self._fate_of(*other) == "done"])
        elif index in group.away:  # its end leads here again
            self.unwanted.append(group.away[index].task_id)
        else:
            last = self.instances.get(instance) or InstanceRecord("launched", attempt=0, failures=0)
            self._end_instance(instance, InstanceRecord(max(dead_ends), last.attempt, last.failures))
        return True

    def feed(self) -> None:
        """Queue the starved instances whose folders are confirmed now."""
        for group in self.groups.values():
            for index in sorted(group.starved):
                group.starved.remove(index)
                self._make_ready(group, index)
        self.settle()

    def _awaits_folders(self, group: BatchGroup, index: int) -> bool:
        return (bool(group.spec.files_from) and self._starve(group, index)) or self.lineages.park(group, index)

    # -- instances --------------------------------------------------------------------------------------------------

    def is_replaceable(self, group: BatchGroup, index: int, loss: Status) -> bool:
        """Whether the instance would run again if its present attempt, which `loss` calls unreachable, were lost."""
        instance = (group.spec.name, index)
        record = after_end(self.instances[instance], end_of(loss, group.spec), group.spec)
        return record.awaits_retry and self.observer.may_replace(instance)

    def _make_ready(self, group: BatchGroup, index: int) -> None:
        if not self._awaits_folders(group, index):
            self.queue(group, index)

    def queue(self, group: BatchGroup, index: int) -> None:
        """Queue an instance, so that resources are requested for it."""
        if group.retries_go_first:
            group.ready.appendleft(index)
        else:
            group.ready.append(index)
        self.returned += 1
        self.pending.update(group)

    def cancel(self, instance: Instance) -> None:
        """Cancel an instance permanently, unless it has ended; a rank, with its whole gang. What waits for its success
        is cancelled too."""
        name, index = instance
        group = self.groups[name]
        group.rank_ends.clear()
        for cancelled in group.indexes_sharing_fate(index):
            self._cancel_instance(group, cancelled)

        if self.unsettled:
            self.settle()

    def _cancel_instance(self, group: BatchGroup, index: int) -> None:
        instance = (group.spec.name, index)
        record = self.instances.get(instance) or InstanceRecord("launched", attempt=0, failures=0)
        if record.state in OVER or record.state == "cancelling" or index in group.leftovers:
            return

        task_id = group.task_id(index, record.attempt)
        if self.running.get(task_id) == instance:
            self.instances.put(instance, replace(record, state="cancelling"))
            self.unwanted.append(task_id)
            return

        if index in group.parked or index in group.starved or index in group.ready:
            group.withdraw(index)
            self.pending.update(group)
        self._end_instance(instance, InstanceRecord("cancelled", record.attempt, record.failures))

    def requeue(self, task_id: TaskId) -> None:
        """End a current attempt, and run its instance again at no cost, whatever the command exits with."""
        instance = self.running.get(task_id)
        if instance is not None and self.instances[instance].state == "launched":
            self.instances.put(instance, replace(self.instances[instance], state="requeueing"))
            self.unwanted.append(task_id)

    def _end_instance(self, instance: Instance, record: InstanceRecord, why: str = "") -> None:
        """Store an instance's final record, and give its group up if that has too many failures."""
        name, index = instance
        group = self.groups[name]
        self.instances.put(instance, record)
        self._count_ended(group, record.state)
        if group.spec.checkpoint:
            self.lineages.note_end(head_of(group, index), has_finished=record.state == "done")

        if record.state == "failed" and not self.failure:
            self.failure = f"failed: {why}"
            self.changed[FAILURE] = self.failure.encode()
        if record.state == "failed" and not group.given_up and self.has_too_many_failures(group):
            if group.remaining and not group.spec.gang:
                self._record_stop(group)
            self.give_up(group)
        if group.followers:
            self._notify_followers(group, index)
        self.observer.instance_ended(instance, record, why)

    def _count_ended(self, group: BatchGroup, state: str, count: int = 1) -> None:
        self.ended[state] += count
        if state == "failed":
            group.failed += count
        elif state == "skipped":
            group.skipped += count
        elif state == "cancelled":
            group.cancelled += count

        group.remaining -= count
        if not group.remaining:
            heappush(self.unsettled, group.rank)

    def undone_indexes(self, group: BatchGroup) -> set[int]:
        """The group's instances that have not finished; none if the group waited for a failure that did not occur."""
        if group.result == SKIPPED:
            return set()
        ranges = self.instances.ranges(group.spec.name)
        return {index for part, record in ranges if record is None or record.state != "done" for index in part}

    def with_dependents(self, instances: Mapping[str, set[int]]) -> dict[str, set[int]]:
        """Return these indexes of each group, and all that wait for them. Omits groups without any."""
        found: dict[str, set[int]] = {}
        for name, group in self.groups.items():
            indexes = set(instances.get(name, ()))
            for other, condition in group.dependencies:
                if other in found:
                    indexes.update(found[other] if condition == SAME_INDEX else group.spec.all_indexes())
            if indexes:
                found[name] = indexes
        return found

    def unfinished(self) -> dict[str, set[int]]:
        """The instances that have not finished, with their dependents."""
        return self.with_dependents({name: self.undone_indexes(group) for name, group in self.groups.items()})

    def take_changes(self) -> Iterator[tuple[str, bytes | None]]:
        """The records changed since the last call; None: deleted. Persist them all together, before sending anything
        that depends on them."""
        changed = self.changed | self.lineages.changed | self.handed.changed
        self.changed = {}
        self.lineages.changed.clear()
        self.handed.changed.clear()
        return chain(changed.items(), self.instances.take_changes())


def _result_of(group: BatchGroup) -> str:
    if group.remaining or group.failed or group.skipped:
        return FAILED
    if group.cancelled:
        return CANCELLED
    return FINISHED
