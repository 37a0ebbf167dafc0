"""`submit --again`: resubmits the unfinished part of an ended batch as a new batch."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any

from ....features.jobs.batch.state import BatchState
from ....features.jobs.specs.indexes import index_texts
from ....features.jobs.specs.jobs import batch_spec
from ....protocol.errors import InvalidInput, NotFound
from ....protocol.ownership import may_act_for
from ....runtime.client import Row
from ....runtime.connection import Connection
from . import jobs
from .batches import AGAIN_LABEL
from .detached import disk_errors, kept_by, locked, read_wanted, submitted

SUCCESSOR_FILE = "successor"
NOTHING_LEFT = "every instance has finished, or was ended for good; to run it anew, submit it"


def run_again(
    cluster: Connection, framework_id: str, start: Callable[[dict[str, Any], str], str], changes: dict[str, Any]
) -> str:
    """Submit the rest of a batch through `start(spec, predecessor)` (see `unfinished`) and return the new id. If the
    batch was already resubmitted, use its latest run, so that repeating the command runs nothing twice."""
    while True:
        known = {row["framework_id"]: row for row in cluster.query("frameworks")}
        newest = newest_run(known, framework_id)
        if "job" in known.get(newest, {}):
            return start(unfinished(cluster, known, newest, changes), newest)
        directory = submitted(newest, "--again")
        successor, holder = directory / SUCCESSOR_FILE, f"another `submit --again {newest}`"
        with locked(directory / "resume.lock", cluster.timeout_s, holder), disk_errors():
            if not successor.is_file():
                new = start(unfinished(cluster, known, newest, changes), newest)
                successor.write_text(new)
                return new


def newest_run(known: dict[str, Row], framework_id: str) -> str:
    """Return the id of the batch's latest resubmission, or its own id. `known` has the cluster's frameworks by id."""
    seen = set()
    while framework_id not in seen:
        seen.add(framework_id)
        framework_id = _successor(known, framework_id) or framework_id
    return framework_id


def _successor(known: dict[str, Row], framework_id: str) -> str:
    with contextlib.suppress(NotFound):  # it is a job, or was submitted on another host
        if (file := submitted(framework_id, "--again") / SUCCESSOR_FILE).is_file():
            return file.read_text()
    owner = known.get(framework_id, {}).get("principal", "")
    # Any framework can have the label, so check its principal too.
    labelled = (name for name, row in known.items() if row["labels"].get(AGAIN_LABEL) == framework_id)
    return next((name for name in labelled if may_act_for(owner, known[name]["principal"])), "")


def _ended_batch(cluster: Connection, framework_id: str, row: Row) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Return the spec and the records of an ended batch. `row` is empty if the cluster has forgotten the batch."""
    described = row.get("job") or read_wanted(submitted(framework_id, "--again"))
    if (kind := described["kind"]) != "batch":
        raise InvalidInput(f"--again {framework_id}: that is not a batch; see mesos-actor {kind} apply")
    if row and row["state"] != "removed":
        raise InvalidInput(f"--again {framework_id}: the batch has not ended; see: mesos-actor wait {framework_id}")
    if "job" not in row:
        return described["spec"], kept_by(submitted(framework_id, "--again"))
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
