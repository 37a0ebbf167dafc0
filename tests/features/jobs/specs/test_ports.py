"""Named and fixed ports, from a spec to a simulated cluster."""

from typing import Any

import pytest

from mesos_actor.actors.master_parts.scheduling import ResourceRequest
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.validation.network import port_taken_text
from mesos_actor.simulation.world.commands import Run
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import instruct, submit
from tests.simulation.cluster.endpoint_rows import listed, rows, running

WEB = {"name": "web", "command": ["sleep", "1000000"]}
RESOURCES = "cpus:4;mem:1024;ports:[100-199]"


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"ports": 80}, "write ports = { http = 80 }"),
        ({"ports": 8080}, "write ports = { http = 8080 }"),
        ({"ports": ["a-b", "a_b"]}, "PORT_A_B is there twice"),
        ({"ports": {"a": 80, "b": 80}}, "80 is there twice"),
        ({"ports": {"a": "80"}}, "'80' is no port"),
        ({"ports": {"a": 0}}, "is no port"),
        ({"ports": ["8080"]}, "cannot name a port"),
        ({"ports": ["a"], "health_check": {"tcp": True, "port": "b"}}, "has no port 'b'"),
        ({"ports": 1, "health_check": {"tcp": True, "port": 80}}, "another program"),
        ({"env": {"P": "80"}, "readiness_check": {"tcp": True, "port": "P"}}, "another program"),
        ({"sidecar": [{"name": "s", "shell": "x", "health_check": {"tcp": True, "port": 80}}]}, "another program"),
        ({"ports": 1, "health_check": {"http": "/", "headers": {"A": "b\r\nC: d"}}}, "printable ASCII"),
        ({"ports": 1, "health_check": {"tcp": True, "headers": {"A": "b"}}}, "'headers' are for"),
        ({"stop_signal": "STOP"}, "stop_signal: 'STOP' is not one of"),
    ],
)
def test_ambiguous_ports_are_refused(fields: dict[str, Any], text: str) -> None:
    with pytest.raises(InvalidInput) as refusal:
        service_spec(WEB | fields).check_ports("service")

    assert text in str(refusal.value)


def ports_of(sim: SimCluster, service: str = "web") -> list[dict[str, int]]:
    return [{port["name"]: port["number"] for port in row["ports"]} for row in rows(sim, service)[1:]]


@pytest.mark.parametrize("fixed", [80, 100])
def test_a_service_on_a_fixed_port_is_updated_on_one_host(fixed: int) -> None:
    sim = cluster(agents=1, resources=RESOURCES)
    spec = WEB | {"ports": {"http": fixed, "admin": "any"}, "readiness_check": {"tcp": True, "port": "http"}}
    job = submit(sim, "service", spec)
    sim.until(lambda: listed(sim) == ["web.0.1"])
    instruct(sim, job, "apply", spec=spec | {"env": {"NEW": "1"}})
    sim.until(lambda: running(sim) > 1 or listed(sim) == ["web.0.2"])

    assert running(sim) == 1
    assert ports_of(sim) == [{"http": fixed, "admin": 101 if fixed == 100 else 100}]


@pytest.mark.slow
@pytest.mark.parametrize(("fixed", "is_master_blind"), [(80, False), (100, False), (80, True), (100, True)])
def test_a_fixed_port_has_one_holder_on_each_host(
    monkeypatch: pytest.MonkeyPatch, fixed: int, is_master_blind: bool
) -> None:
    if is_master_blind:
        monkeypatch.setattr(AgentEntry, "unlisted_ports", lambda _: ((1, 65_535),))
        monkeypatch.setattr(ResourceRequest, "has_ports", False)
    sim = cluster(agents=2, resources=RESOURCES)
    sim.add_framework(lambda: Service(service_spec(WEB | {"instances": 3, "ports": {"http": fixed}})))
    sim.add_framework(lambda: Batch(batch_spec({"name": "b", "task": [WEB | {"ports": [fixed]}]})))
    sim.until(lambda: running(sim) >= 2)
    sim.masters[0].crash()
    sim.masters[0].start()
    sim.run(20)

    assert [len(agent.running()) for agent in sim.agents] == [1, 1]
    refused = [task for one in sim.leader.cluster.frameworks.values() for task in one.completed]
    assert bool(refused) == is_master_blind
    assert len(refused) < 30  # a refused launch is not repeated at once


@pytest.mark.parametrize("kind", ["service", "batch"])
def test_ports_that_strangers_hold_are_passed_over(kind: str) -> None:
    tried: list[int] = []

    def runs(launch: LaunchContainer) -> Run:
        tried.append(port := int(launch.command.env["PORT_HTTP"]))
        return Run(fails="port", text=port_taken_text(port)) if port < 103 else Run(duration_us=None)

    sim = cluster(agents=1, resources=RESOURCES, runs=runs)
    task = WEB | {"ports": ["http"]}
    submit(sim, "service", task) if kind == "service" else submit(sim, "batch", {"name": "b", "task": [task]})
    sim.until(lambda: running(sim) == 1)

    assert tried == [100, 101, 102, 103]


def test_a_fixed_port_that_a_stranger_has_left_is_tried_at_once_on_request() -> None:
    taken = [Run(fails="port", text=port_taken_text(80))]
    sim = cluster(agents=1, resources=RESOURCES, runs=lambda _: taken.pop() if taken else Run(duration_us=None))
    job = submit(sim, "service", WEB | {"ports": [80]})
    sim.run(10)
    assert taken == []
    assert running(sim) == 0
    instruct(sim, job, "retry")
    sim.until(lambda: running(sim) == 1, 2)
