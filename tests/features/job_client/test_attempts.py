"""All commands agree about a job with reruns, whoever has submitted them, and wherever the cluster keeps them."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.history import job_rows
from mesos_actor.features.jobs.hosting.condensed import CondensedLog
from mesos_actor.testing import SimCluster
from tests.features.history.old_cluster import batch, let_the_registry_forget, team_cluster, type_command
from tests.features.jobs.job_cluster import instruct, outcome, submit


def failed_sweep(**keys: Any) -> SimCluster:
    sim = team_cluster()
    outcome(sim, submit(sim, "batch", batch("sweep", "false", instances=3, **keys) | {"role": "ads"}))
    return sim


def rerun(sim: SimCluster, options: str, principal: str = "ann") -> str:
    text = type_command(sim, f"submit --again {options}", principal).text
    sim.run(5)
    return text


def report(sim: SimCluster, number: int) -> Any:
    return json.loads(type_command(sim, f"show --json {number}").text)["report"]


@pytest.mark.slow
@pytest.mark.parametrize("principal", ["ann", "abe"])
def test_a_partial_rerun_is_the_same_in_the_history(principal: str) -> None:
    sim = failed_sweep()
    rerun(sim, "0 --indexes 0", principal)
    before = report(sim, 1)
    let_the_registry_forget(sim)

    assert report(sim, 1) == before
    assert sum(before["instances"].values()) == 3
    rerun(sim, "1", principal)
    assert report(sim, 2)["instances"] == {"failed": 3}


def test_a_file_that_came_without_a_digest_is_not_rerun_as_an_empty_one() -> None:
    sim = failed_sweep(files=[{"name": "train.py", "data": base64.b64encode(b"code").decode()}])
    let_the_registry_forget(sim)

    assert "add: --uri train.py" in rerun(sim, "0")


@pytest.mark.parametrize(("command", "is_whole"), [("true", True), ("false", False)])
def test_a_batch_whose_definition_is_not_kept(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, command: str, is_whole: bool
) -> None:
    monkeypatch.setattr(job_rows, "condense_log", lambda _job: CondensedLog())
    sim = team_cluster()
    outcome(sim, submit(sim, "batch", batch("sweep", command, instances=2)))
    let_the_registry_forget(sim)

    assert "has not kept the definition of job 0" in type_command(sim, "show --definition 0").text
    assert ("more instances" not in type_command(sim, f"files cp 0 stdout {tmp_path}").text) == is_whole


def test_the_rerun_of_a_colleague_is_a_separate_job_and_says_so() -> None:
    sim = failed_sweep()

    assert "a separate job, 1" in rerun(sim, "0 --indexes 0", "abe")
    assert "go on with: --again 1" in rerun(sim, "0 --indexes 1", "abe")
    assert [report(sim, number)["attempts"] for number in (0, 1)] == [[0], [1]]


@pytest.mark.slow
def test_the_owner_goes_on_after_the_rerun_of_an_operator() -> None:
    sim = failed_sweep()
    for principal in ("cluster", "ann", "ann", "abe"):
        rerun(sim, "0", principal)

    assert report(sim, 0)["attempts"] == report(sim, 3)["attempts"] == [0, 1, 2, 3]


@pytest.mark.slow
def test_a_skipped_rerun_changes_nothing() -> None:
    sim = failed_sweep()
    outcome(sim, submit(sim, "batch", batch("good", "true")))
    sim.run(3)  # until the history has the tasks
    before = report(sim, 0)
    rerun(sim, "0 --after good:failed")

    assert report(sim, 2) == before
    type_command(sim, "submit --name next --after sweep -- true")
    assert [type_command(sim, f"wait {name}").status for name in ("sweep", "next")] == [1, 1]


def test_the_name_of_a_cron_job_reruns_its_latest_run() -> None:
    sim = team_cluster()
    instruct(sim, submit(sim, "cron", batch("tick", "false") | {"schedule": "@yearly"}), "trigger")
    sim.run(5)
    rerun(sim, "tick")

    assert report(sim, 1)["attempts"] == [1, 2]
