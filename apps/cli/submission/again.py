"""`submit --again`: resubmits the unfinished part of an ended batch as a new batch."""

from __future__ import annotations

from typing import Any

from ....features.jobs.batch.state import BatchState
from ....features.jobs.specs.indexes import index_texts
from ....features.jobs.specs.jobs import batch_spec
from ....protocol.errors import InvalidInput, NotFound
from ....protocol.ownership import may_act_for
from ....runtime.client import Row
from ....runtime.connection import Connection
from . import jobs

AGAIN_LABEL = "mesos-actor/again"
"""The label of a batch that holds the id of the batch whose unfinished part it runs."""
NOTHING_LEFT = "every instance has finished, or was ended for good; to run it anew, submit it"


def rest_of(cluster: Connection, framework_id: str, changes: dict[str, Any]) -> tuple[dict[str, Any], str]:
    """Return the spec for the rest of a batch (see `unfinished`), and the id of the batch that it continues. If the
    batch was already resubmitted, that is its latest run, so that repeating the command runs nothing twice."""
    known = {row["framework_id"]: row for row in cluster.query("frameworks")}
    newest = newest_run(known, framework_id)
    return unfinished(cluster, known, newest, changes), newest


def newest_run(known: dict[str, Row], framework_id: str) -> str:
    """Return the id of the batch's latest resubmission, or its own id. `known` has the cluster's frameworks by id."""
    seen = set()
    while framework_id not in seen:
        seen.add(framework_id)
        framework_id = _successor(known, framework_id) or framework_id
    return framework_id


def _successor(known: dict[str, Row], framework_id: str) -> str:
    owner = known.get(framework_id, {}).get("principal", "")
    # Any framework can have the label, so check its principal too.
    labelled = (name for name, row in known.items() if row["labels"].get(AGAIN_LABEL) == framework_id)
    return next((name for name in labelled if may_act_for(owner, known[name]["principal"])), "")


def _ended_batch(cluster: Connection, framework_id: str, row: Row) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Return the spec and the records of an ended batch. `row` is empty if the cluster has forgotten the batch."""
    if not row:
        raise NotFound(f"--again {framework_id}: the cluster knows no such batch, or it ended too long ago; submit it")
    if (kind := row.get("job", {}).get("kind")) != "batch":
        advice = f"see mesos-actor {kind} apply" if kind else "give what submit has printed"
        raise InvalidInput(f"--again {framework_id}: that is not a submitted batch; {advice}")
    if row["state"] != "removed":
        raise InvalidInput(f"--again {framework_id}: the batch has not ended; see: mesos-actor wait {framework_id}")
    if row["outcome"] == "finished":
        raise InvalidInput(f"--again {framework_id}: {NOTHING_LEFT}")
    submission, kept = jobs.read(cluster, framework_id)
    return submission.spec, kept


def unfinished(
    cluster: Connection, known: dict[str, Row], framework_id: str, changes: dict[str, Any]
) -> dict[str, Any]:
    """Return the spec of a batch, with finished and cancelled instances marked as done.

    The spec depends on the latest run of each of the original dependencies. `changes` overrides task fields; its files
    are added, replacing those of the same name. Raises InvalidInput if there is nothing to run or the batch has not
    ended.
    """
    data, kept = _ended_batch(cluster, framework_id, known.get(framework_id, {}))
    before = BatchState(batch_spec(data), kept)
    again = before.unfinished()
    if not again:
        raise InvalidInput(f"--again {framework_id}: {NOTHING_LEFT}")
    groups = [
        {**_changed(group, changes), "indexes": index_texts(again.get(group["name"], ()))} for group in data["task"]
    ]
    newest = [(other, newest_run(known, other.name)) for other in before.others]
    after = [f"{name}:{other.condition}" for other, name in newest if name != other.name or not before.is_met(other)]
    return {**data, "after": after, "task": groups}


def _changed(group: dict[str, Any], changes: dict[str, Any]) -> dict[str, Any]:
    files = {file["name"]: file for file in (*group.get("files", ()), *changes.get("files", ()))}
    uris = dict.fromkeys((*group.get("uris", ()), *changes.get("uris", ())))
    return {**group, **changes, "files": list(files.values()), "uris": list(uris)}
