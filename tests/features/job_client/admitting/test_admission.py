"""The steps between a job as its user wrote it and the job that runs, against a simulated leader."""

from types import SimpleNamespace
from typing import Any

import pytest

from mesos_actor.features.job_client.shell.admitting.admission import admit
from mesos_actor.features.jobs.specs.front_ends import CRON
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.errors import InvalidInput
from tests.features.jobs.job_cluster import rows
from tests.features.pools.pool_cluster import with_pool


def test_a_checkpoint_is_refused_until_a_host_outlasts_those_of_the_pool() -> None:
    sim = with_pool(0, lifetime="1h")
    connection: Any = SimpleNamespace(query=lambda what: rows(sim, what))
    first = {"name": "prepare", "command": ["true"]}
    plain = {"name": "b", "task": [first]}
    training = {"name": "b", "task": [first, {"name": "train", "command": ["true"], "checkpoint": "out"}]}

    assert admit(connection, CRON, plain, batch_spec(plain)).data == plain
    with pytest.raises(InvalidInput, match=r"^checkpoint: .* add one permanent agent"):
        admit(connection, CRON, training, batch_spec(training))

    sim.add_agent("cpus:0.1;mem:32;disk:1024")
    sim.run(3)
    assert admit(connection, CRON, training, batch_spec(training)).data == training
