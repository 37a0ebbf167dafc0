"""The tenants under which an agent counts downloads and probes."""

from unittest.mock import patch

import pytest

from mesos_actor.actors.actor import Context
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.isolation.pipeline.preparation import queue_of
from mesos_actor.protocol.messages.containers import LaunchContainer, StartCheck
from mesos_actor.testing import cluster
from tests.actors.agent_parts.tenant_samples import SERVICE
from tests.features.jobs.job_cluster import submit


@pytest.mark.parametrize(("principal", "tenants"), [("eve", 1), ("cluster", 2)])
def test_more_frameworks_give_a_client_no_more_downloads_or_probes(principal: str, tenants: int) -> None:
    sim = cluster(1)
    with patch.object(Context, "send", autospec=True, side_effect=Context.send) as send:
        for name in "ab":
            submit(sim, "service", service_spec(SERVICE | {"name": name}), principal)
        sim.run(5)
    sent = [call.args[2] for call in send.call_args_list]
    queues = [queue_of(one) for one in sent if isinstance(one, LaunchContainer)]
    assert len(queues) == 2
    assert len(set(queues)) == tenants
    assert {one.launch.tenant for one in sent if isinstance(one, StartCheck)} == set(queues)
