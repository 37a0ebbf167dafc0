"""Runs the unfinished part of a batch again."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from ....protocol.errors import InvalidInput, NotFound
from ....protocol.ids import Principal, id_number
from ....protocol.messages.jobs import OUTPUT_LABEL
from ....protocol.ownership import may_act_for
from ....runtime.connection import Connection
from ...jobs.batch.scheduler import with_changes
from ...jobs.batch.state import BatchState
from ...jobs.shell.names import job_id
from ...jobs.specs.fields import index_texts
from ...jobs.specs.jobs import batch_spec
from ...jobs.summary import AGAIN_LABEL
from . import jobs, own_variables
from .batches import Draft
from .local_files import with_local_files

if TYPE_CHECKING:
    from ....protocol.rows.jobs import JobRow

NOTHING_LEFT = "every instance has finished; to run the batch again, submit it without --again"


def rest_of(cluster: Connection, framework_id: str, changes: dict[str, Any]) -> tuple[dict[str, Any], str]:
    """Return the spec for the rest of a batch (see `unfinished`), and the id of the batch that it continues. If the
    batch was already resubmitted, that is its latest run, so that repeating the command runs nothing twice."""
    known: dict[str, JobRow] = {row["framework_id"]: row for row in cluster.query("frameworks")}
    newest = newest_run(known, framework_id)
    return unfinished(cluster, known, newest, changes), newest


def newest_run(known: dict[str, JobRow], framework_id: str) -> str:
    """Return the id of the batch's latest resubmission, or its own id. `known` has the cluster's frameworks by id."""
    seen = set()
    while framework_id not in seen:
        seen.add(framework_id)
        framework_id = _successor(known, framework_id) or framework_id
    return framework_id


def _successor(known: dict[str, JobRow], framework_id: str) -> str:
    owner = known[framework_id]["principal"] if framework_id in known else Principal("")
    # Any framework can have the label, so check its principal too.
    labelled = (name for name, row in known.items() if row["labels"].get(AGAIN_LABEL) == framework_id)
    return next((name for name in labelled if may_act_for(owner, known[name]["principal"])), "")


def _ended_batch(
    cluster: Connection, framework_id: str, row: JobRow | None, has_lost_results: bool
) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Return the spec and the records of an ended batch. `row` is None if the cluster has forgotten the batch."""
    if not row:
        raise NotFound(
            f"--again {id_number(framework_id)}: the cluster knows no such batch, or it ended too long ago; submit it "
            "without --again"
        )
    if (kind := row.get("job", {}).get("kind")) != "batch":
        advice = "to change it, use: mesos-actor apply FILE" if kind else "give the job number that submit has printed"
        raise InvalidInput(f"--again {id_number(framework_id)}: that is not a submitted batch; {advice}")
    if row["state"] != "removed":
        raise InvalidInput(
            f"--again {id_number(framework_id)}: the batch has not ended; "
            f"see: mesos-actor wait {id_number(framework_id)}"
        )
    if row.get("outcome") == "finished" and not has_lost_results:
        raise InvalidInput(f"--again {id_number(framework_id)}: {NOTHING_LEFT}")
    submission, kept = jobs.read(cluster, framework_id)
    if submission.scheduler:
        raise InvalidInput(
            f"--again {id_number(framework_id)}: that is a job of sbatch or srun; submit it anew with sbatch or srun"
        )
    return with_changes(submission.spec, kept) | {"hold": False}, kept


def _lost_instances(cluster: Connection, row: JobRow | None) -> set[tuple[str, int]]:
    if row is None or row["state"] != "removed":
        return set()
    if OUTPUT_LABEL not in row["labels"] and row.get("outcome") != "finished":
        return set()  # its user wants the failures repeated, and its results may be on a file server

    from .output_files import lost_instances

    return cluster.call(partial(lost_instances, batch=row))


def unfinished(
    cluster: Connection, known: dict[str, JobRow], framework_id: str, changes: dict[str, Any]
) -> dict[str, Any]:
    """Return the spec of a batch, with finished instances marked as done unless their files are lost.

    The spec depends on the latest run of each of the original dependencies. `changes` overrides task fields; its files
    are added, replacing those of the same name. Raises InvalidInput if there is nothing to run or the batch has not
    ended.
    """
    row = known.get(framework_id)
    lost = _lost_instances(cluster, row)
    data, kept = _ended_batch(cluster, framework_id, row, has_lost_results=bool(lost))
    before = BatchState(batch_spec(data), kept)
    again = {} if known[framework_id].get("outcome") == "finished" else before.unfinished()
    for name, index in lost:
        again.setdefault(name, set()).add(index)
    if not again:
        raise InvalidInput(f"--again {id_number(framework_id)}: {NOTHING_LEFT}")
    groups = [
        {**_changed(group, changes), "indexes": index_texts(again.get(group["name"], ()))} for group in data["task"]
    ]
    newest = [(other, newest_run(known, other.name)) for other in before.others]
    after = [f"{name}:{other.condition}" for other, name in newest if name != other.name or not before.is_met(other)]
    if known[framework_id].get("stopping"):  # its tasks still have their grace periods
        after.append(f"{framework_id}:ended")
    return {**data, "after": after, "task": groups}


def _changed(group: dict[str, Any], changes: dict[str, Any]) -> dict[str, Any]:
    files = {file["name"]: file for file in (*group.get("files", ()), *changes.get("files", ()))}
    uris = dict.fromkeys((*group.get("uris", ()), *changes.get("uris", ())))
    own = dict(group.get("item_files", {}))
    for name in [file["name"] for file in changes.get("files", ())]:
        paths = [path for path, file in own.items() if file["name"] == name]
        if len(paths) > 1:
            raise InvalidInput(f"--uri: several items have a file {name!r}; submit the batch anew, with --indexes")
        if paths:
            own[paths[0]] = files.pop(name)
    if own:
        changes = changes | {"item_files": own}
    return {**group, **changes, "files": list(files.values()), "uris": list(uris)}


def draft_of_rerun(cluster: Connection, job: str, written: dict[str, Any], passed: Sequence[str]) -> Draft:
    """Return the rest of a batch, with the keys `written` changed. Raises InvalidInput, Unavailable."""
    data, predecessor = rest_of(cluster, job_id(cluster, job, exact=True), with_local_files(written))
    own_variables.check_repeated(cluster, predecessor, passed)
    return Draft(own_variables.with_secret(data), written, predecessor=predecessor)
