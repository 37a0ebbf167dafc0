"""A simulated host whose GPUs can be read."""

from typing import Any

from mesos_actor.protocol.messages.health import GpuReading, GpusMeasured
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.testing import SimCluster


def reading(busy_percent: int | None, model: str = "NVIDIA RTX A6000", memory_mib: int = 49_140) -> GpusMeasured:
    return GpusMeasured({"0": GpuReading(model, memory_mib << 20, 1 << 30, busy_percent)})


def add_gpu_host(sim: SimCluster, readings: GpusMeasured, **options: Any) -> SimAgent:
    agent = sim.add_agent("cpus:4;mem:1024;gpus:1", **options)
    agent.health.readings = readings
    agent.crash()
    agent.start()
    return agent
