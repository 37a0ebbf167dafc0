"""The output plan of a batch: the name patterns of its output files, as a label of the batch stores them."""

import contextlib
import re
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import msgspec

from mesos_actor.features.job_client.shell.outputs.partial_copies import (
    PREFIX,
)
from mesos_actor.features.jobs.batch.output_names import (
    DISCARD,
    item_placeholders,
    pattern_error,
    split_pattern,
)
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.jobs.specs.placeholders import Item
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.jobs import OUTPUT_LABEL
from mesos_actor.runtime.client import new_id
lazy from mesos_actor.protocol.rows.jobs import JobRow

MARKER = re.compile(re.escape(PREFIX) + "[0-9a-z-]{1,64}")
"""The pattern of a marker directory's name. No fetched folder has such a name, so a task cannot deliver the marker that
its job's label names.
"""
MAX_LABEL_ITEMS_BYTES = 4_096
"""The largest size of the items of `each` that a batch's label holds. Larger items are stored in the markers."""
Items = dict[str, tuple[Item, ...]]


class GroupOutput(NamedTuple):
    """The file name patterns of the standard output and error of a batch's group."""

    stdout: str
    stderr: str
    sure_instances: int
    """How many instances have surely run if the batch has finished."""


class OutputPlan(msgspec.Struct, frozen=True):
    """The name patterns of all output files that a batch writes."""

    marker: str
    groups: dict[str, GroupOutput]
    fetched: dict[str, list[tuple[str, str]]] = {}
    """Group -> its `TaskSpec.fetched_files`."""
    items: Items | None = {}
    """The items of the groups whose patterns need them; None if only the markers have them."""

    def patterns(self) -> set[str]:
        """Return the patterns of all files on the submitting host."""
        targets = {target for pairs in self.fetched.values() for _, target in pairs}
        streams = {pattern for group in self.groups.values() for pattern in (group.stdout, group.stderr)}
        return (targets | streams) - {"", DISCARD}

    def directories(self) -> list[Path]:
        """Return the directories that get a marker."""
        return sorted({Path(split_pattern(pattern)[0]) for pattern in self.patterns()})


def make_plan(spec: BatchSpec) -> OutputPlan:
    dependencies = (*spec.after, *(text for group in spec.task for text in group.after))
    waits_for_failure = any(text.endswith(":failed") for text in dependencies)

    groups = {}
    fetched = {}
    items = {}
    for group in spec.task:
        if not group.output_patterns():
            continue
        may_be_skipped = waits_for_failure and (spec.after or group.after)
        sure_instances = 0 if may_be_skipped else len(group.chosen())
        groups[group.name] = GroupOutput(group.stdout, group.stderr, sure_instances)

        if group.output_files:
            fetched[group.name] = group.fetched_files()
        if any(map(item_placeholders, chain((group.stdout, group.stderr), *group.fetched_files()))):
            items[group.name] = group.sweep
    return OutputPlan(f"{PREFIX}{new_id()}", groups, fetched, items)


def plan_of(batch: JobRow) -> OutputPlan:
    """Return the output plan in a batch's label. Raises InvalidInput for a label that `submit` has not written."""
    with contextlib.suppress(msgspec.DecodeError, RecursionError):
        plan = msgspec.json.decode(batch["labels"][OUTPUT_LABEL], type=OutputPlan)
        patterns = plan.patterns() | {f"/{source}" for pairs in plan.fetched.values() for source, _ in pairs}
        are_valid = all(pattern.startswith("/") and not pattern_error(pattern, 1) for pattern in patterns)
        if are_valid and MARKER.fullmatch(plan.marker):
            return plan
    raise InvalidInput(
        f"job {id_number(batch['framework_id'])}: its label {OUTPUT_LABEL} is malformed; see: mesos-actor logs"
    )


class TaskPlace(NamedTuple):
    """The group, instance and attempt that the id of a batch's task names."""

    group: str
    instance: int
    attempt: int


def read_task_id(plan: OutputPlan, task_id: str) -> TaskPlace | None:
    """Read `GROUP.INDEX.ATTEMPT`, or the first attempt's `GROUP.INDEX`. None for a task that has no output files."""
    for complete_id in (task_id, f"{task_id}.0"):
        group, *numbers = complete_id.rsplit(".", 2)
        if group in plan.groups and len(numbers) == 2 and all(map(str.isdecimal, numbers)):
            return TaskPlace(group, int(numbers[0]), int(numbers[1]))
    return None
