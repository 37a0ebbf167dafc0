"""Translates resource operations, their statuses, and the volumes of tasks, for the gateway of Apache Mesos' API.

In Mesos, the path and mode of a volume are chosen by each task, and are no part of the volume's identity. So a volume
that a client names is replaced by the one that exists, and the task's wishes become its `Command.mounts`.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from mesos_actor.features.gateway.answers import CallError
from mesos_actor.features.gateway.mirroring.mirror import COUNTED_OUT
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredState
from mesos_actor.features.mesos_api.conversion.translation import Json, present, resources_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId, OperationId
from mesos_actor.protocol.messages.operations import ChangeResources, OperationStatus
from mesos_actor.protocol.messages.values import Command, Task
from mesos_actor.protocol.resources.bundle import Resource, Resources
from mesos_actor.protocol.resources.operations import Kind, ResourceOperation
from mesos_actor.protocol.resources.text import milli_of
from mesos_actor.protocol.validation.mounts import mount_of

OPERATOR_CALLS: dict[str, Kind] = {
    "RESERVE_RESOURCES": "RESERVE",
    "UNRESERVE_RESOURCES": "UNRESERVE",
    "CREATE_VOLUMES": "CREATE",
    "DESTROY_VOLUMES": "DESTROY",
    "GROW_VOLUME": "GROW_VOLUME",
    "SHRINK_VOLUME": "SHRINK_VOLUME",
}
"""The type of resource operation for each call of the operator API that changes resources."""
KINDS: dict[str, Kind] = {kind: kind for kind in OPERATOR_CALLS.values()}
"""The supported types of Offer.Operation, other than launches."""


def operation_of(kind: Kind, call: Json, known: Resources, operation_id: str = "") -> ResourceOperation:
    """Convert the payload of an Offer.Operation or operator call. `known` has the existing volumes. Raises
    InvalidInput."""
    listed = [call["volume"]] if "volume" in call else [*call.get("resources", ()), *call.get("volumes", ())]
    resources = resources_of(listed)
    amount_milli = 0
    if kind == "CREATE" and any(resource.get("disk", {}).get("volume", {}).get("mode") == "RO" for resource in listed):
        raise InvalidInput("Read-only persistent volume not supported")
    if kind != "CREATE":
        resources = _existing(resources, known)
    addition = resources_of([call["addition"]] if "addition" in call else ())
    if addition or "subtract" in call:
        amount_milli = addition.scalar("disk") or milli_of(
            "subtract", round(call.get("subtract", {}).get("value", 0), 3)
        )
    operation = ResourceOperation(kind, resources, amount_milli, operation_id)
    if problem := operation.error():
        raise InvalidInput(problem)
    if addition and operation.consumed != resources + addition:
        raise InvalidInput(f"'addition' {addition} is not disk with the reservation and source of {resources}")
    if call.get("source") and resources_of(call["source"]) != operation.consumed:
        raise InvalidInput("'source' cannot move a reservation to another role; unreserve and reserve instead")
    return operation


def _existing(resources: Resources, known: Resources) -> Resources:
    """`resources`, with the path and principal that each of its volumes has in `known`."""
    volumes = {
        (volume.role, volume.volume_id): volume.details.volume
        for volume in known
        if volume.details and volume.volume_id
    }

    def corrected(entry: Resource) -> Resource:
        volume = volumes.get((entry.role, entry.volume_id))
        if volume is None or entry.details is None or volume.shared != entry.is_shared:
            return entry
        return replace(entry, details=replace(entry.details, volume=volume))

    return Resources(tuple(map(corrected, resources))).normalized() if volumes else resources


def with_volumes(task: Task, info: Json, known: Resources) -> Task:
    """Give the task that was converted from the TaskInfo `info`, or its executor, the mounts of its volumes."""
    if task.executor is not None and task.executor.resources.volumes():
        command, resources = _mounted(task.executor.command, info["executor"]["resources"], known)
        return replace(task, executor=replace(task.executor, command=command, resources=resources))
    if task.command is not None and task.resources.volumes():
        command, resources = _mounted(task.command, info["resources"], known)
        return replace(task, command=command, resources=resources)
    return task


def _mounted(command: Command, listed: list[Json], known: Resources) -> tuple[Command, Resources]:
    mounts = tuple(
        mount_of(volume, read_only=resource["disk"]["volume"]["mode"] == "RO")
        for resource in listed
        for volume in resources_of([resource]).volumes()
    )
    own = Resources(tuple(entry for entry in resources_of(listed) if not entry.is_shared))
    return replace(command, mounts=mounts), _existing(own, known)


def resource_request(state: MirroredState, name: str, call: Json) -> ChangeResources:
    """Return the request for one of OPERATOR_CALLS. Raises CallError (400) if the call is invalid."""
    agent_id = AgentId(call.get("agent_id", {}).get("value", ""))
    kind = OPERATOR_CALLS[name]
    agent = state.agents.get(agent_id)
    if agent is None or agent.row.state in COUNTED_OUT:
        raise CallError(400, "No agent found with specified ID")
    try:
        return ChangeResources(OperationId(""), agent_id, (operation_of(kind, call, agent.row.total),))
    except InvalidInput as error:
        raise CallError(400, f"Invalid {kind} operation on agent {agent_id}: {error}") from None


# -- statuses


def status_json(status: OperationStatus) -> Json:
    """A mesos.v1.OperationStatus. Its uuid is the 16 characters of the status' version."""
    return present(
        operation_id=present(value=status.operation_id),
        state=f"OPERATION_{status.state}",
        message=status.text,
        uuid=present(value=status.version.encode()),
        agent_id=present(value=status.agent_id),
    )


def status_event(status: OperationStatus) -> Json:
    """An UPDATE_OPERATION_STATUS event of the scheduler API."""
    return {"type": "UPDATE_OPERATION_STATUS", "update_operation_status": {"status": status_json(status)}}


def operations_message(statuses: Iterable[OperationStatus]) -> Json:
    """A GetOperations: those that are pending or wait for an acknowledgement. `info` has only the type and the id."""
    found = []
    for status in statuses:
        if status.framework_id or status.state == "PENDING":
            latest = status_json(status)
            own = {"framework_id": {"value": status.framework_id}} if status.framework_id else {}
            info = {"type": status.kind} | ({"id": latest["operation_id"]} if status.operation_id else {})
            ids = {"agent_id": latest["agent_id"], "uuid": latest["uuid"]}
            found.append(own | ids | {"info": info, "latest_status": latest, "statuses": [latest]})
    return {"operations": found} if found else {}
