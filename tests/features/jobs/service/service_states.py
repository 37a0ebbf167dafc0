"""Builds the state of a service, and the offers and updates that change it."""

from typing import Any

from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.features.jobs.specs.services import ServiceSpec, service_spec
from mesos_actor.protocol.ids import AgentId, OfferId, Role, TaskId
from mesos_actor.protocol.messages.values import Offer, Status
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Source, TaskState

S = 1_000_000


def spec(**fields: Any) -> ServiceSpec:
    return service_spec({"name": "web", "command": ["serve"], "instances": 3, "mem": 0, "ports": 1, **fields})


def offer() -> Offer:
    resources = Resources.parse("cpus:8;ports:[100-199]")
    return Offer(offer_id=OfferId("o"), agent_id=AgentId("a"), hostname="h", role=Role("*"), resources=resources)


def note(service: ServiceState, task_id: str, state: TaskState, now_us: int, healthy: bool | None = None) -> bool:
    return service.apply_status(Status(TaskId(task_id), state, Source.AGENT, healthy=healthy), now_us)


def running(**fields: Any) -> ServiceState:
    """Three healthy instances at second 10."""
    service = ServiceState(spec(**fields))
    for task in service.place(offer(), S):
        note(service, task.task_id, TaskState.RUNNING, S)
    assert service.advance(10 * S) == []
    return service
