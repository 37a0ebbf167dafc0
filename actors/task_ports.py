"""The ports that are listed for a task, and where they lead in its network. Pure."""

from itertools import chain, islice

from msgspec.structs import replace

from mesos_actor.protocol.messages.jobs import claimed_properties
from mesos_actor.protocol.messages.values import COMMAND, TCP, Discovery, FrameworkInfo, NamedPort, Task
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.validation.network import MAX_PORT

MAX_PORTS = 100
"""Limit on the ports that are listed for a task without discovery metadata."""


def listed_ports(discovery: Discovery | None, resources: Resources) -> list[NamedPort]:
    """Return a task's ports on its host, the main one first. Those without a name get `port0`, `port1`, ..."""
    if discovery is not None and discovery.ports:
        ports = discovery.ports
    else:
        held = sorted(port_range for entry in resources if entry.name == "ports" for port_range in entry.ranges)
        numbers = chain.from_iterable(range(first, min(last, MAX_PORT) + 1) for first, last in held)
        ports = tuple(map(NamedPort, islice(numbers, MAX_PORTS)))
    return [replace(port, name=port.name or f"port{index}") for index, port in enumerate(ports)]


def port_owner(framework: FrameworkInfo) -> str:
    """Return `ROLE/NAME`, under which ports are kept for a job. A service that is removed and applied again has the
    same. Anybody can take a name in the shared role `*`, so there the principal counts too."""
    role = framework.roles[0].partition("/")[0] if framework.roles else "*"
    if role == "*":
        role += framework.principal
    return f"{role}/{framework.name}"


def holds_port(task: Task, number: int) -> bool:
    """Whether this port of the host is the task's. Its discovery metadata proves nothing: it can name any port."""
    return number in task.unlisted_ports or ranges.contains(task.resources.ranges("ports"), ((number, number),))


def inner_port(task: Task, number: int) -> int:
    """Return the port in the task's network to which this TCP port of the host leads."""
    if task.command is not None and task.command.container is not None:
        for mapping in task.command.container.ports:
            if mapping.host_port == number and mapping.protocol == TCP:
                return mapping.container_port
    return number


def main_port(task: Task) -> int:
    """Return the port in the task's network to which its listed address leads; 0 if it has none."""
    ports = listed_ports(task.discovery, task.resources)
    return inner_port(task, ports[0].number) if ports else 0


def unchecked_port(task: Task, framework: FrameworkInfo) -> int:
    """Return the main port of a service's instance if no readiness check connects to it, and otherwise 0."""
    if task.command is None or not task.command.ports or not claimed_properties(framework.labels).has_service_instances:
        return 0

    port = main_port(task)
    check = task.readiness_check
    is_checked = check is not None and check.kind != COMMAND and check.port == port
    return 0 if is_checked else port
