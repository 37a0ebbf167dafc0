"""A batch is submitted as what its scheduler will subscribe as."""

from typing import Any

import pytest

from mesos_actor.features.jobs.batch.identity import NewBatch
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.specs.jobs import batch_spec


@pytest.mark.parametrize(
    ("of_batch", "of_group"),
    [
        ({}, {}),
        ({"role": "ads", "priority": 5, "nice": 3, "failover_timeout": "3d"}, {"stdout": "/log", "stderr": "/log"}),
        ({"preemptible": True, "hold": True}, {"revocable": True}),
    ],
)
def test_a_submission_is_the_same_without_the_scheduler(of_batch: dict[str, Any], of_group: dict[str, Any]) -> None:
    data = {"name": "sweep", "task": [{"name": "train", "command": ["true"], **of_group}], **of_batch}
    spec = batch_spec(data)
    submission = Submission("batch", data)

    assert submission.message("1", NewBatch(spec)) == submission.message("1", Batch(spec))
