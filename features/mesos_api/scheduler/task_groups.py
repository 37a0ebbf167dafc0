"""Translates Mesos' LAUNCH_GROUP operation into command tasks that share `Task.group`. The agent does the work of
Mesos' default executor.
"""

from msgspec.structs import replace

from mesos_actor.features.mesos_api.conversion.container_translation import bridge_of, port_mappings_of
from mesos_actor.features.mesos_api.conversion.operations import with_volumes
from mesos_actor.features.mesos_api.conversion.translation import Json, resources_of, task_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import id_error
from mesos_actor.protocol.messages.values import ContainerSpec, Launch, Offer, Task
from mesos_actor.protocol.validation.network import BRIDGE
from mesos_actor.protocol.validation.task_group import MAX_GROUP_TASKS, TOO_LARGE, sharing_error


def group_of(operation: Json, framework_id: str, offer: Offer | None, name: str) -> Launch:
    """Convert an Offer.Operation.LaunchGroup to the group `name`. Raises InvalidInput if any part cannot run."""
    if problem := _executor_error(operation["executor"], framework_id):
        raise InvalidInput(problem)
    network = bridge_of(operation["executor"].get("container", {}))
    infos = operation["task_group"].get("tasks", ())
    if len(infos) > MAX_GROUP_TASKS:
        raise InvalidInput(TOO_LARGE)
    executor_id = operation["executor"]["executor_id"]["value"]
    if invalid := id_error(executor_id):
        raise InvalidInput(f"'ExecutorInfo.executor_id' is invalid: {invalid}")
    tasks = []
    for info in infos:
        try:
            tasks.append(replace(offered_task(info, offer, "command" in info), group=name, group_executor=executor_id))
        except InvalidInput as error:
            raise InvalidInput(f"Task '{info['task_id']['value']}' is invalid: {error}") from None
    commands = [task.command for task in tasks if task.command is not None]
    if commands and (unshared := sharing_error(commands)):
        raise InvalidInput(unshared)
    return Launch(tuple(_on_network_of(operation["executor"], network, tasks)))


def _on_network_of(executor: Json, network: Json | None, tasks: list[Task]) -> list[Task]:
    """Put the tasks on the executor's network. The first task holds the executor's ports, and each port is published
    by the task that holds it. Raises InvalidInput."""
    if network is None or not tasks:
        return tasks
    ports = resources_of(resource for resource in executor.get("resources", ()) if resource["name"] == "ports")
    left = list(port_mappings_of(network))
    bridged = []
    for task in (replace(tasks[0], resources=tasks[0].resources + ports), *tasks[1:]):
        if task.command is None:
            raise InvalidInput(f"Task '{task.task_id}' is invalid: A task of a group needs a command")
        held = task.resources.ranges("ports")
        own = tuple(mapping for mapping in left if any(first <= mapping.host_port <= last for first, last in held))
        left = [mapping for mapping in left if mapping not in own]
        container = replace(task.command.container or ContainerSpec(), network=BRIDGE, ports=own)
        bridged.append(replace(task, command=replace(task.command, container=container)))
    if left:
        raise InvalidInput(f"'host_port' {left[0].host_port} is not among the group's 'ports' resources; add it")
    return bridged


def offered_task(info: Json, offer: Offer | None, in_group: bool = False) -> Task:
    """Convert a TaskInfo that is launched on `offer`, if that is known. Raises InvalidInput."""
    agent_id = info["agent_id"]["value"]
    if offer is not None and agent_id != offer.agent_id:
        raise InvalidInput(f"Task uses invalid agent {agent_id} while agent {offer.agent_id} is expected")
    task = task_of(info)
    if offer is not None and (offer.shared_volumes or offer.resources.volumes()):
        task = with_volumes(task, info, offer.resources)
    command = task.command if task.executor is None else task.executor.command
    if not in_group and command is not None and command.group_volumes:
        raise InvalidInput("A volume with a PARENT sandbox path needs a task group; use LAUNCH_GROUP")
    return task


def _executor_error(executor: Json, framework_id: str) -> str:
    if "framework_id" not in executor:
        return "'ExecutorInfo.framework_id' must be set"
    if (named := executor["framework_id"]["value"]) != framework_id:
        return f"ExecutorInfo has an invalid FrameworkID (Actual: {named} vs Expected: {framework_id})"
    if executor.get("type") != "DEFAULT" or "command" in executor:
        return "Task groups run only with the default executor: set 'ExecutorInfo.type' to DEFAULT, without a command"
    container = executor.get("container", {})
    if shared := [field for field, value in container.items() if value and field not in ("type", "network_infos")]:
        return f"'ExecutorInfo.container.{shared[0]}' is not supported: set it on each task"
    if any("disk" in resource for resource in executor.get("resources", ())):
        return "'ExecutorInfo.resources' names a volume; put it into the resources of the task that uses it"
    return ""
