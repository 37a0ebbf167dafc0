"""Who may apply a resource operation or use a shared volume. Source: Mesos src/master/validation.cpp `operation`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ...protocol.access import Access
from ...protocol.ids import Principal, Role
from ...protocol.messages.operations import BEING_MEASURED, UNMEASURED
from ...protocol.messages.values import FrameworkInfo, Task, VolumeMount
from ...protocol.ownership import may_act_for
from ...protocol.resources.bundle import MIB, Resource, Resources
from ...protocol.resources.details import NO_DETAILS
from ...protocol.resources.operations import ResourceOperation
from ...protocol.validation.mounts import shared_mounts
from ..master_parts.tables.entries import AgentEntry


def order_error(access: Access, principal: Principal, operations: Sequence[ResourceOperation]) -> str | None:
    """Why `principal` may not order these operations. A team may manage what is reserved for its roles. Reserving more
    without an offer would bypass fair sharing and quotas, so that is for operators."""
    if access.has(principal, "roles"):
        return None
    roles = {entry.role for operation in operations for entry in operation.resources}
    if not access.enforced or any(operation.kind == "RESERVE" for operation in operations):
        return f"This needs the cluster's key or the right 'roles'; '{principal}' has neither"
    return access.roles_error(principal, sorted(roles))


def framework_error(access: Access, operation: ResourceOperation, framework: FrameworkInfo, role: Role) -> str | None:
    """Why a framework may not apply a valid operation to an offer for `role`. It may use what is reserved for a role
    above its own, but not change it."""
    for entry in operation.resources:
        if operation.kind == "RESERVE" and entry.role != role:
            return (
                f"A reserve operation was attempted for a resource with role '{entry.role}', but the resource was"
                f" allocated to role '{role}'"
            )
        if entry.role not in framework.roles:
            return f"{entry} belongs to the role '{entry.role}', which is not one of the framework's roles"
    return access.roles_error(framework.principal, (role, *sorted(operation.resources.roles())))


def principal_error(operation: ResourceOperation, principal: Principal) -> str | None:
    """Why `principal` may not apply a valid operation: it names another principal as the maker."""
    for entry in operation.resources if operation.kind in ("RESERVE", "CREATE") else ():
        details = entry.details or NO_DETAILS
        named = details.reservations[-1].principal if operation.kind == "RESERVE" else details.volume.principal
        if named and not may_act_for(Principal(named), principal):
            return f"{entry} names the principal '{named}', but the operation comes from '{principal}'"
    return None


def users_of(agent: AgentEntry, volume: Resource) -> Iterator[tuple[str, str]]:
    """The tasks and executors that use `volume`, each as (its framework, its id)."""

    def uses(resources: Resources, mounts: Sequence[VolumeMount]) -> bool:
        own = any(one.volume_id == volume.volume_id and one.role == volume.role for one in resources)
        return own or any(one.volume_id == volume.volume_id and one.role == volume.role for one in mounts)

    for task in agent.tasks:
        if task.held and uses(task.resources, task.summary.mounts):
            yield task.framework_id, task.task_id
    for framework_id, executors in agent.executors.items():
        yield from (
            (framework_id, name) for name, one in executors.items() if uses(one.info.resources, one.info.command.mounts)
        )


def in_use_error(agent: AgentEntry, consumed: Resources) -> str | None:
    """Why the volumes in `consumed` cannot be changed now."""
    for volume in consumed.volumes():
        if any(users_of(agent, volume)):
            return f"Persistent volumes in use: '{volume.volume_id}'"
    return None


def shrink_error(agent: AgentEntry, operation: ResourceOperation) -> str | None:
    """Why a valid operation would leave a volume smaller than its data, as far as the agent has reported that."""
    if operation.kind != "SHRINK_VOLUME" or agent.ledger is None:
        return None
    (volume,) = operation.resources
    used_bytes = agent.ledger.used_bytes.get((volume.role, volume.volume_id), 0)
    if used_bytes == UNMEASURED:
        return f"Volume '{volume.volume_id}' {BEING_MEASURED}; try again in a moment"
    if used_bytes > operation.result.volumes().disk_bytes():
        return f"Volume '{volume.volume_id}' holds {-(-used_bytes // MIB)} MB; delete files, or leave it that large"
    return None


def shared_volumes_error(task: Task, agent: AgentEntry, role: Role) -> str | None:
    """Why a valid task in `role` cannot mount the volumes that are not among its resources."""
    owner = task if task.executor is None else task.executor
    usable = {(one.role, one.volume_id) for one in agent.ledger.shared.for_role(role)} if agent.ledger else set()
    for mount in shared_mounts(owner.command, owner.resources) if owner.command is not None else ():
        if (mount.role, mount.volume_id) not in usable:
            return (
                f"Volume '{mount.volume_id}' of role '{mount.role}' is neither among the task's resources nor a shared"
                " volume of the offer"
            )
    return None


def unshared(resources: Resources) -> Resources:
    """The part of `resources` that is allocated to frameworks."""
    return Resources(tuple(entry for entry in resources if not entry.is_shared))
