"""The columns of `mesos-actor jobs`."""

from __future__ import annotations

from typing import Any

import pytest

from mesos_actor.apps.cli.views.job_view import JOBS


@pytest.mark.parametrize(("failed", "more"), [(0, ""), (1, ", 1 failed attempt"), (2, ", 2 failed attempts")])
def test_a_finished_job_with_retries_does_not_seem_to_have_failed_instances(failed: int, more: str) -> None:
    (progress,) = (column for column in JOBS if column.heading == "PROGRESS")
    job: Any = {"state": "removed", "finished": 3, "failed": failed}

    assert progress.cell(job) == f"3 finished{more}"
