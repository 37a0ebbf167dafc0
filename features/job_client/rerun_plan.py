"""Decides which instances the next attempt of a batch runs.

- An instance stands as the newest attempt that was to run it has left it. While that attempt is live, no other
  attempt takes the instance.
- A rerun takes all unfinished instances, or those that the user names.
- What depends on a rerun instance runs with it, unless it also depends on an instance that stays unfinished.
- The rest are the rerun's *leftovers*, so the outcome of the newest attempt is always that of the whole job.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.features.jobs.batch.records import Leftover
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.specs.dependencies import FINISHED, SAME_INDEX
from mesos_actor.features.jobs.specs.fields import index_texts, nearest, parse_indexes
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.resources.ranges import canonical
from mesos_actor.protocol.suggestions import command

type Selection = Mapping[str, set[int]]
"""A group's name -> some of its indexes."""
MAX_NAMED_RANGES = 5
"""The most ranges of instances that a message names."""
NOTHING_LEFT = "every instance has finished; to run the batch again, submit it without --again"
"""The error for a rerun of a batch whose instances have all finished."""


class Attempt(NamedTuple):
    """One attempt of a job: its first batch, or a rerun."""

    framework_id: str
    state: BatchState
    is_live: bool
    has_finished: bool


class RerunPlan(NamedTuple):
    """The plan of a batch's rerun, which says for each unfinished instance whether the rerun runs it."""

    chosen: Selection
    """The instances that the rerun runs."""
    left: Selection
    """The instances that stay unfinished."""
    running: Mapping[str, Selection]
    """The id of each live attempt -> what that attempt runs."""
    passed_over: Selection
    """The instances that the user has named, although they have finished or belong to a live attempt."""

    def leftovers(self) -> list[Leftover]:
        """Return what the next attempt's scheduler must know of the instances that it does not run."""
        return [
            Leftover(framework_id, name, canonical((index, index) for index in indexes))
            for framework_id, selection in {"": self.left, **self.running}.items()
            for name, indexes in selection.items()
            if indexes
        ]


def parse_selection(text: str, groups: Mapping[str, BatchGroup]) -> Selection:
    """Read `7,11,15-19`, or `map.3-5,reduce.0` for a batch with several groups. Raises InvalidInput."""
    items = defaultdict[str, list[str]](list)
    first = next(iter(groups))
    for item in map(str.strip, text.split(",")):
        name, _, indexes = item.rpartition(".")
        if not name and len(groups) > 1:
            raise InvalidInput(
                f"--indexes: the batch has several groups; write {item!r} with its group, as {first}.3-5"
            )
        if name and name not in groups:
            raise InvalidInput(f"--indexes: the batch has no group {name!r}{nearest(name, list(groups))}")
        items[name or first].append(indexes)

    selection = {}
    for name, texts in items.items():
        selection[name] = set(parse_indexes(tuple(texts), "--indexes"))
        if unknown := selection[name].difference(groups[name].spec.all_indexes()):
            raise InvalidInput(f"--indexes: the batch has no instance {name}.{min(unknown)}")
    return selection


def selection_text(selection: Selection) -> str:
    """Return the first of these instances for a message: `map.3-5,map.9`."""
    items = [f"{name}.{text}" for name, indexes in selection.items() for text in index_texts(indexes)]
    return ",".join(items[:MAX_NAMED_RANGES]) + (",..." if len(items) > MAX_NAMED_RANGES else "")


def plan_rerun(attempts: Sequence[Attempt], named: Selection | None, lost: Selection) -> RerunPlan:
    """Plan the attempt after `attempts`, which are oldest first. `named` is the user's choice, if there is one, and
    `lost` has the finished instances whose results are gone. Raises InvalidInput if nothing can run."""
    batch = attempts[-1].state
    running = {attempt.framework_id: _chosen_by(attempt) for attempt in attempts if attempt.is_live}
    unfinished = _without(batch.with_dependents(_unfinished(attempts)), *running.values())
    lost = _without(lost, *running.values())

    wanted = {}
    for name, group in batch.groups.items():
        indexes = unfinished.get(name, set()) | lost.get(name, set())
        if named is not None:
            indexes &= named.get(name, set())
        if indexes:
            wanted[name] = set(group.spec.all_indexes()) if group.spec.gang else indexes
    if not wanted:
        raise InvalidInput(_why_nothing_runs(named, running))

    following = batch.with_dependents(wanted)
    chosen: dict[str, set[int]] = {}
    left: dict[str, set[int]] = {}
    for name, group in batch.groups.items():
        undone = unfinished.get(name, set())
        indexes = _runnable(group, wanted.get(name, set()), following.get(name, set()) & undone, left)
        if indexes:
            chosen[name] = indexes
        if undone - indexes:
            left[name] = undone - indexes
    return RerunPlan(chosen, left, running, _without(named or {}, chosen))


def _chosen_by(attempt: Attempt) -> Selection:
    return {name: set(group.chosen) for name, group in attempt.state.groups.items()}


def _without(selection: Selection, *others: Selection) -> Selection:
    rest = {name: indexes.difference(*(other.get(name, ()) for other in others)) for name, indexes in selection.items()}
    return {name: indexes for name, indexes in rest.items() if indexes}


def _unfinished(attempts: Sequence[Attempt]) -> Selection:
    known_ids = {attempt.framework_id for attempt in attempts}
    unfinished = defaultdict[str, set[int]](set)
    for attempt in attempts:
        if attempt.has_finished:
            unfinished.clear()
            continue

        state = attempt.state
        for name, group in state.groups.items():
            unfinished[name].difference_update(group.chosen)
            if not attempt.is_live:
                unfinished[name] |= state.undone_indexes(group) - group.leftovers

        # The records of a known attempt say more about its instances than the leftovers of a later attempt do.
        for leftover in state.leftovers:
            if leftover.framework_id not in known_ids:
                unfinished[leftover.group] |= state.groups[leftover.group].leftovers.intersection(leftover.indexes())
    return unfinished


def _runnable(group: BatchGroup, wanted: set[int], following: set[int], left: Selection) -> set[int]:
    """Return `wanted`, and those of `following` that depend on nothing in `left`. Raises InvalidInput if a wanted
    instance needs the success of an instance in `left`."""
    for name, condition in group.dependencies:
        if name not in left:
            continue
        following = following - left[name] if condition == SAME_INDEX else set()

        needed = left[name] & wanted if condition == SAME_INDEX else left[name]
        if wanted and needed and condition in (FINISHED, SAME_INDEX):
            raise InvalidInput(
                f"{group.spec.name} needs instances that have not finished; add them to --indexes: "
                f"{selection_text({name: needed})}"
            )
    return wanted | following


def _why_nothing_runs(named: Selection | None, running: Mapping[str, Selection]) -> str:
    for framework_id, selection in running.items():
        if named is None or _without(named, selection) != named:
            number = id_number(framework_id)
            return f"the batch has not ended, and job {number} has those instances; see: {command('wait', number)}"
    if named is None:
        return NOTHING_LEFT
    return f"these instances have finished: {selection_text(named)}; to repeat them, submit the batch without --again"
