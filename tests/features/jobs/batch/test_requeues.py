"""No sum of the history counts a requeue as a failure."""

from typing import Any

import pytest

from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.history import QueryHistory
from mesos_actor.testing import Run, cluster
from tests.features.jobs.job_cluster import outcome, rows_of, submit


@pytest.mark.parametrize(
    ("first_runs", "keys", "failed"),
    [
        (Run(exit_status=75), {"requeues": 2}, 0),
        (Run(duration_us=None), {"requeues": 2, "time_limit": 2}, 0),
        (Run(exit_status=75), {"requeues": 1, "retries": 1}, 1),
        (Run(exit_status=1), {"requeues": 2, "retries": 2}, 2),
    ],
)
def test_only_an_end_that_costs_a_retry_is_a_failure(first_runs: Run, keys: dict[str, Any], failed: int) -> None:
    runs = iter([first_runs, first_runs, Run()])
    sim = cluster(1, runs=lambda _launch: next(runs), master={"history_max_age_ms": 10**9})

    job = submit(sim, "batch", {"name": "long", "task": [{"name": "step", "command": ["x"], **keys}]})
    assert outcome(sim, job) == "finished"
    sim.run(5)

    for query in (QueryHistory(OperationId("q"), "frameworks"), QueryHistory(OperationId("q"), "usage")):
        (row,) = rows_of(sim, query)
        assert row["tasks"] == 3
        assert row["failed"] == failed
