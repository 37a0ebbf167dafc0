"""Runs the ended tasks of a Slurm job again, as `scontrol requeue` does.

While the job lives, its scheduler **reopens** the tasks' records. A job that has ended stays ended for the cluster, so
it gets a **continuation**: a rerun with the same definition and records, in which those tasks are reopened. Slurm's
commands show the continuation under the first job's id, in place of the jobs before it.
"""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.order import FAILURE, OVER
from mesos_actor.features.jobs.batch.records import CHANGES, Records
from mesos_actor.features.jobs.batch.scheduler import OUTCOME
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.summary import AGAIN_LABEL
from mesos_actor.features.slurm.allocation import REQUEST
from mesos_actor.features.slurm.request import CONTINUES, LABEL, Request
from mesos_actor.protocol.ids import STANDS_FOR_LABEL, FrameworkId

MAX_EARLIER_IDS = 20
"""The most jobs before it that a continuation names: the first, and the newest."""


def reopened_records(
    request: Request, kept: Mapping[str, bytes], indexes: Iterable[int], attempt: int
) -> dict[str, bytes | None]:
    """Return the records to write so that these tasks run again, if they have ended with this attempt. None deletes a
    record."""
    records = Records(request.row(), kept)
    waiting = InstanceRecord("launched", attempt, failures=0, awaits_retry=True, restarts=attempt + 1)
    for index in indexes:
        name, first = request.instance(index)
        instances = [(name, first + node) for node in range(len(request.layout))]
        script = records.get(instances[0])
        if script is not None and script.state in OVER and script.attempt == attempt:
            for instance in instances:
                records.put(instance, waiting)

    changes = dict(records.take_changes())
    return changes and changes | {FAILURE: None}


def continued_records(
    request: Request, kept: Mapping[str, bytes], tasks: Iterable[tuple[Iterable[int], int]], *, is_held: bool
) -> dict[str, bytes]:
    """Return the records with which the continuation of a job begins. `tasks` has indexes with their last attempt."""
    records = Records(request.row(), kept)
    for name in records.names:
        for indexes, record in list(records.ranges(name)):
            if record is None or record.state not in OVER:  # it was cancelled with the whole job
                cancelled = InstanceRecord("cancelled", record.attempt if record else 0, failures=0)
                records.put((name, indexes[0]), cancelled, len(indexes))

    changes = json.loads(kept.get(CHANGES, b"{}")) | {"hold": is_held}
    result = _applied(kept, {**dict(records.take_changes()), OUTCOME: None, CHANGES: json.dumps(changes).encode()})
    for chosen, attempt in tasks:
        result = _applied(result, reopened_records(request, result, chosen, attempt))
    return result


def _applied(kept: Mapping[str, bytes], changes: Mapping[str, bytes | None]) -> dict[str, bytes]:
    return {key: data for key, data in {**kept, **changes}.items() if data is not None}


def continuation_of(submission: Submission, framework_id: FrameworkId) -> Submission:
    """Return the submission that continues the job `framework_id`, which was submitted so."""
    request = Request.decode(submission.labels[LABEL])
    first, *later = [*request.earlier_ids, framework_id]
    request = request._replace(noted=request.noted | {CONTINUES: " ".join([first, *later[1 - MAX_EARLIER_IDS :]])})

    number = request.number(framework_id)
    labels = {
        LABEL: request.encode(),
        AGAIN_LABEL: framework_id,
        STANDS_FOR_LABEL: f"{number}-{number + len(request.indexes()) - 1}",
    }
    variables = {REQUEST: labels[LABEL]}
    groups: list[dict[str, Any]] = [group | {"env": group["env"] | variables} for group in submission.spec["task"]]
    return Submission(submission.kind, submission.spec | {"task": groups}, submission.labels | labels, "slurm")
