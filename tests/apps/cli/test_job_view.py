"""The columns of `mesos-actor jobs`."""

import asyncio
from typing import Any

import pytest

from mesos_actor.apps.cli.views.job_view import JOBS, with_history


@pytest.mark.parametrize(("failed", "more"), [(0, ""), (1, ", 1 failed attempt"), (2, ", 2 failed attempts")])
def test_a_finished_job_with_retries_does_not_seem_to_have_failed_instances(failed: int, more: str) -> None:
    (progress,) = (column for column in JOBS if column.heading == "PROGRESS")
    job: Any = {"state": "removed", "finished": 3, "failed": failed, "labels": {}}

    assert progress.cell(job) == f"3 finished{more}"
    assert not progress.cell(job | {"labels": {"mesos-actor/kind": "calls"}}), "these count tasks, and not calls"


class HistoryClient:
    """Answers every question to the history with the same rows."""

    def __init__(self, rows: list[Any]) -> None:
        self.rows = rows

    async def page(self, _query: object) -> tuple[list[Any], str]:
        return self.rows, ""


@pytest.mark.parametrize(
    "history",
    [[], [{"framework_id": "j", "ended_us": 0}], [{"framework_id": "j", "ended_us": 7}]],
    ids=["knows nothing", "knows the submission", "knows the end"],
)
def test_an_ended_job_has_the_time_of_its_end_however_far_the_history_is(history: list[Any]) -> None:
    client: Any = HistoryClient(history)
    job: Any = {"framework_id": "j", "state": "removed", "outcome": "finished", "since_us": 7}

    (listed,) = asyncio.run(with_history(client, [job]))

    assert listed.get("ended_us") == 7
