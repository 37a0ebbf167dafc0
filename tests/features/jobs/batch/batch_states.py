"""Builds the state of a batch, and the offers and updates that change it."""

from typing import Any

from mesos_actor.features.jobs.batch.records import Records
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.ids import AgentId, OfferId, Role, TaskId
from mesos_actor.protocol.messages.values import Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from mesos_actor.protocol.task_state import Reason, Source, TaskState


def offer(text: str = "cpus:4;mem:1024;ports:[100-199]", attributes: str = "") -> Offer:
    return Offer(
        offer_id=OfferId("o"),
        agent_id=AgentId("a"),
        hostname="h",
        role=Role("*"),
        resources=Resources.parse(text),
        attributes=Attributes.parse(attributes) if attributes else Attributes(),
    )


def status(task: Task | TaskId, state: TaskState, message: str = "", reason: Reason = Reason.NONE) -> Status:
    task_id = task.task_id if isinstance(task, Task) else task
    return Status(task_id=task_id, state=state, source=Source.AGENT, reason=reason, message=message)


def state(*tasks: dict[str, Any], kept: dict[str, bytes] | None = None) -> BatchState:
    return BatchState(batch_spec({"name": "b", "task": [{"command": ["x"], "mem": 0, **t} for t in tasks]}), kept)


def store(batch: BatchState | Records, kept: dict[str, bytes] | None = None) -> dict[str, bytes]:
    """Apply the batch's changes to `kept`, and return that."""
    kept = {} if kept is None else kept
    for key, data in batch.take_changes():
        if data is None:
            del kept[key]
        else:
            kept[key] = data
    return kept


def ids(tasks: list[Task]) -> list[str]:
    return [task.task_id for task in tasks]
