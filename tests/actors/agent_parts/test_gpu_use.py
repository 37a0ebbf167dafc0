"""A host says which GPUs it has, and how much each task uses them."""

from typing import Any

import pytest

from mesos_actor.actors.agent_parts.gpu_use import describe_cards, short_model
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ContainerId, OperationId
from mesos_actor.protocol.messages.health import GpuReading, GpusMeasured
from mesos_actor.protocol.messages.history import QueryHistory
from mesos_actor.testing import cluster
from tests.actors.agent_parts.gpu_hosts import add_gpu_host, reading
from tests.features.jobs.job_cluster import rows, rows_of
from tests.simulation.judge.scenes import batch, hosts


@pytest.mark.parametrize(
    ("name", "word"),
    [
        ("NVIDIA RTX A6000", "a6000"),
        ("NVIDIA A100-SXM4-80GB", "a100"),
        ("NVIDIA H100 80GB HBM3", "h100"),
        ("NVIDIA GeForce RTX 2080 Ti", "2080ti"),
        ("NVIDIA RTX 6000 Ada Generation", "6000ada"),
        ("NVIDIA TITAN RTX", "titanrtx"),
        ("AMD Instinct MI300X OAM", "mi300x"),
    ],
)
def test_a_model_has_its_usual_name(name: str, word: str) -> None:
    assert short_model(name) == word


def test_a_host_promises_only_what_all_of_its_cards_have() -> None:
    large = GpuReading("NVIDIA RTX A6000", 49_140 << 20)

    assert str(describe_cards([large, GpuReading("Tesla T4", 15 << 30)])) == "gpu:a6000,t4;gpu_mem:15360"
    assert not describe_cards([large, GpuReading(error="lost")])


@pytest.mark.parametrize("keys", [{"gpu_mem": "24GiB"}, {"gpus": 1, "gpu_mem": 24}, {"gpus": 1, "gpu_model": "a b"}])
def test_an_ambiguous_gpu_request_is_refused(keys: dict[str, Any]) -> None:
    with pytest.raises(InvalidInput, match=r"\.gpu_m"):
        batch_spec(batch(0, "train", 1, **keys).file)


@pytest.mark.slow
@pytest.mark.parametrize("keys", [{"gpu_model": "A6000"}, {"gpu_mem": "48GiB"}, {"gpu_model": "4090"}])
def test_a_job_waits_for_the_card_that_it_asks_for(keys: dict[str, Any]) -> None:
    sim = hosts()
    add_gpu_host(sim, reading(0, "Tesla P4", 8_000))
    late = add_gpu_host(sim, GpusMeasured({}))
    sim.play([batch(0, "train", 1, gpus=1, **keys)])
    sim.run(8)
    assert sim.ledger() == []

    late.health.readings = reading(0, f"NVIDIA RTX {keys.get('gpu_model', 'A6000')}")  # its driver has been loaded
    sim.run(15)

    assert [process.host for process in sim.ledger()] == [late.name]


@pytest.mark.slow
def test_a_reading_during_the_first_registration_reaches_the_leader() -> None:
    sim = hosts()
    sim.run(3)

    sim.add_agent("cpus:1;gpus:1").host.post("agent", reading(0))
    sim.run(3)

    assert [host["attributes"] for host in rows(sim, "agents")] == [{"gpu": "a6000", "gpu_mem": "49152"}]


@pytest.mark.slow
def test_attributes_outlast_a_failing_driver_and_yield_to_the_operators() -> None:
    sim = hosts()
    agent = add_gpu_host(sim, reading(0), attributes={"gpu": "big"})
    sim.run(5)

    agent.health.readings = GpusMeasured({"0": GpuReading(error="NVML: Driver/library version mismatch")})
    agent.crash()
    agent.start()
    sim.run(10)

    assert [host["attributes"] for host in rows(sim, "agents")] == [{"gpu": "big", "gpu_mem": "49152"}]


@pytest.mark.slow
@pytest.mark.parametrize("assigns_gpus", [False, True])
def test_the_history_has_the_measured_use_across_a_restart(assigns_gpus: bool) -> None:
    sim = cluster(agents=0, master={"history_max_age_ms": 86_400_000})
    agent = add_gpu_host(sim, reading(50), settings={"assigns_gpus": assigns_gpus})
    sim.play([batch(0, "train", 200, gpus=1)])
    sim.run(4)
    if assigns_gpus:  # the containerizer has chosen another card than the actor
        cards = {"0": GpuReading(busy_percent=0), "1": GpuReading(busy_percent=50)}
        agent.health.readings = GpusMeasured(cards, {ContainerId(agent.running()[0]): ("1",)})
    sim.run(120)
    agent.crash()
    agent.start()
    sim.run(90)

    (row,) = rows_of(sim, QueryHistory(OperationId("h"), "usage", group_by=("role",)))
    assert row["used_gpu_hours"] / row["gpu_hours"] == pytest.approx(0.48, abs=0.03)
