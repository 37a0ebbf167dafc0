"""`submit --again`: the rest of a batch, with what it lacked."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from mesos_actor.apps.cli.submission import again
from mesos_actor.apps.cli.submission.batches import AGAIN_LABEL
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.runtime.connection import Connection
from tests.features.jobs.batch.test_state import offer, status

CLUSTER = Connection("", "", False, 1.0)
FILES = [{"name": "old.py", "data": ""}, {"name": "same.py", "data": ""}]
SPEC = {"name": "b", "after": ["other"], "task": [{"name": "t", "shell": "x", "instances": 3, "max_failures": 3}]}


@pytest.fixture
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """What this user has submitted: a directory for each id that is asked for."""

    def submitted(framework_id: str, _option: str) -> Path:
        (tmp_path / framework_id).mkdir(exist_ok=True)
        return tmp_path / framework_id

    monkeypatch.setattr(again, "submitted", submitted)
    return tmp_path


@pytest.fixture
def ended(state: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """A batch of three after another one, whose second instance has failed."""
    spec = {**SPEC, "task": [{**SPEC["task"][0], "files": FILES}]}  # type: ignore[dict-item]
    batch = BatchState(batch_spec(spec))
    batch.note_end(FrameworkId("other"), "finished")
    for task, end in zip(batch.place(offer()), ("FINISHED", "FAILED", "FINISHED"), strict=True):
        batch.note(status(task.task_id, TaskState[end]))
    known = {"state": "removed", "labels": {}}
    monkeypatch.setattr(again, "read_wanted", lambda _: {"kind": "batch", "spec": spec})
    monkeypatch.setattr(again, "kept_by", lambda _: dict(batch.take_changes()))
    return known


def test_only_the_rest_runs_with_what_it_lacked(ended: dict[str, Any]) -> None:
    changes = {"mem": "4GiB", "files": [{"name": "same.py", "data": "bmV3"}, {"name": "new.py", "data": ""}]}
    spec = again.unfinished(CLUSTER, {"x": ended}, "x", changes)
    (group,) = batch_spec(spec).task

    assert (group.chosen(), group.mem, spec["after"]) == ({1}, "4GiB", [])
    assert [(file.name, file.data) for file in group.files] == [("old.py", b""), ("same.py", b"new"), ("new.py", b"")]


def test_a_chain_of_batches_keeps_its_order(ended: dict[str, Any], state: Path) -> None:
    """Or the second would run on what the first has not mended yet."""
    for before, after in (("other", "second"), ("second", "third")):
        (state / before).mkdir()
        (state / before / again.SUCCESSOR_FILE).write_text(after)

    assert again.unfinished(CLUSTER, {"x": ended}, "x", {})["after"] == ["third:finished"]


def test_a_batch_that_still_runs_is_not_run_beside_itself(ended: dict[str, Any]) -> None:
    ended["state"] = "active"

    with pytest.raises(InvalidInput, match="the batch has not ended"):
        again.unfinished(CLUSTER, {"x": ended}, "x", {})


def test_the_same_line_twice_runs_nothing_twice(state: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Of a batch that was run again before, only what is left of the newest one runs."""
    monkeypatch.setattr(again, "unfinished", lambda cluster, known, name, changes: {"rest of": name})
    monkeypatch.setattr(Connection, "query", lambda *_: [])
    ids = iter("bc")
    started: list[dict[str, Any]] = []

    def start(data: dict[str, Any], _predecessor: str) -> str:
        started.append(data)
        return next(ids)

    assert [again.run_again(CLUSTER, "a", start, {}) for _ in range(2)] == ["b", "c"]
    assert started == [{"rest of": "a"}, {"rest of": "b"}]


def test_another_principal_cannot_pose_as_a_successor(state: Path) -> None:
    chain = (("a", "ann", ""), ("b", "bob", "a"), ("c", "ann", "a"))
    known = {name: {"principal": owner, "labels": {AGAIN_LABEL: before}} for name, owner, before in chain}

    assert again.newest_run(known, "a") == "c"
