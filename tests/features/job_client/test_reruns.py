"""`submit --again`: the rest of a batch, with what it lacked."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell import reruns as again
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.summary import AGAIN_LABEL
from mesos_actor.protocol.errors import InvalidInput, NotFound
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.runtime.connection import Connection
from tests.features.jobs.batch.batch_states import offer, status, store

CLUSTER = Connection("", "", False, 1.0)
FILES = [{"name": "old.py", "data": ""}, {"name": "same.py", "data": ""}]
SPEC = {"name": "b", "after": ["other"], "task": [{"name": "t", "shell": "x", "instances": 3, "max_failures": 3}]}


@pytest.fixture
def ended(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """A batch of three after another one, whose second instance has failed."""
    spec = {**SPEC, "task": [{**SPEC["task"][0], "files": FILES}]}  # type: ignore[dict-item]
    batch = BatchState(batch_spec(spec))
    batch.record_outcome_of(FrameworkId("other"), "finished")
    for task, end in zip(batch.place(offer()), ("FINISHED", "FAILED", "FINISHED"), strict=True):
        batch.apply_status(status(task.task_id, TaskState[end]))
    monkeypatch.setattr(jobs, "read", lambda *_: (Submission("batch", spec), store(batch)))
    return {"state": "removed", "labels": {}, "job": {"kind": "batch"}, "outcome": "failed: t.1"}


def chain(*ids: str) -> dict[str, Any]:
    """The rows of batches each of which continues the one before."""
    return {
        name: {"framework_id": name, "principal": "ann", "labels": {AGAIN_LABEL: before}}
        for before, name in pairwise(("", *ids))
    }


def test_again_runs_only_unfinished_instances_with_the_new_options(ended: Any) -> None:
    changes = {"mem": "4GiB", "files": [{"name": "same.py", "data": "bmV3"}, {"name": "new.py", "data": ""}]}
    spec = again.unfinished(CLUSTER, {"x": ended}, "x", changes)
    (group,) = batch_spec(spec).task

    assert ([*group.chosen()], group.mem, spec["after"]) == ([1], "4GiB", [])
    assert [(file.name, file.data) for file in group.files] == [("old.py", b""), ("same.py", b"new"), ("new.py", b"")]


def test_a_chain_of_batches_keeps_its_order(ended: Any) -> None:
    """Or the second would run on what the first has not mended yet."""
    known = chain("other", "second", "third") | {"x": ended}

    assert again.unfinished(CLUSTER, known, "x", {})["after"] == ["third:finished"]


def test_a_batch_that_still_runs_is_not_run_beside_itself(ended: Any) -> None:
    ended["state"] = "active"

    with pytest.raises(InvalidInput, match="the batch has not ended"):
        again.unfinished(CLUSTER, {"x": ended}, "x", {})
    with pytest.raises(NotFound, match="the cluster knows no such batch"):
        again.unfinished(CLUSTER, {}, "x", {})


def test_the_same_line_twice_runs_nothing_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    """Of a batch that was run again before, only what is left of the newest one runs."""
    monkeypatch.setattr(again, "unfinished", lambda cluster, known, name, changes: {"rest of": name})
    monkeypatch.setattr(Connection, "query", lambda *_: list(chain("a", "b").values()))

    assert again.rest_of(CLUSTER, "a", {}) == ({"rest of": "b"}, "b")


def test_another_principal_cannot_pose_as_a_successor() -> None:
    chain = (("a", "ann", ""), ("b", "bob", "a"), ("c", "ann", "a"))
    known: dict[str, Any] = {
        name: {"principal": owner, "labels": {AGAIN_LABEL: before}} for name, owner, before in chain
    }

    assert again.newest_run(known, "a") == "c"
