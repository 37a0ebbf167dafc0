"""GPUs and custom resources in the built-in schedulers."""

from collections import Counter
from typing import Any

import pytest

from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.testing import cluster


def batch(**fields: Any) -> Any:
    task = {"name": "t", "command": ["sleep", "5"], "instances": 40, "mem": 32} | fields
    return batch_spec({"name": "b", "task": [task]})


@pytest.mark.parametrize("wanted", [{"gpus": 1}, {"custom_resources": {"licenses": 1}}])
def test_a_scarce_resource_is_shared_equally_whatever_else_the_tasks_need(wanted: dict[str, Any]) -> None:
    sim = cluster(4, resources="cpus:16;mem:1024;gpus:1;licenses:1")
    sim.add_framework(lambda: Batch(batch(cpus=0.1, **wanted)))
    sim.run(2)
    sim.add_framework(lambda: Batch(batch(cpus=4, **wanted)))
    sim.run(10)

    running = (one.launch for agent in sim.agents for one in agent.survivors.containers.values() if not one.ended)
    assert list(Counter(launch.framework_id for launch in running).values()) == [2, 2]


@pytest.mark.parametrize("custom", [{"cpus": 1}, {"ports": 1}, {"a;b": 1}, {"a": "[1-2]"}, {"a": -1}])
def test_custom_resources_are_plain_amounts_with_names_of_their_own(custom: dict[str, Any]) -> None:
    with pytest.raises(InvalidInput):
        batch(custom_resources=custom)
