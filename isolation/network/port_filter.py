"""The port filter: an isolator that keeps a team's task from binding the host's ports that it was not given.

On every bind(2), the kernel runs the cgroup's CGROUP_SOCK_ADDR program; a result of 0 makes it fail with EPERM. Loading
needs root. Kernel: struct bpf_sock_addr in include/uapi/linux/bpf.h.
"""

from __future__ import annotations

from collections.abc import Callable

from mesos_actor.isolation.cgroups.cgroup import CgroupError
from mesos_actor.isolation.devices.filter import Hook, attach_program, exit_program, instruction, load, set_register
from mesos_actor.isolation.pipeline.isolator import BaseIsolator, Contribution, IsolatorError
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.resources import ranges

HOOKS = (Hook("port filter", 18, 8), Hook("port filter", 18, 9))
"""For IPv4 and IPv6."""
_USER_PORT = 24
_FROM_BIG_ENDIAN, _SKIP_IF_LESS, _SKIP_IF_GREATER = 0xDC, 0xA5, 0x25
_MAX_PORT = 65_535


def program_of(closed: ranges.Ranges) -> bytes:
    """Compile a program that refuses the ports in `closed`."""
    program = [load(2, _USER_PORT), instruction(_FROM_BIG_ENDIAN, 2, constant=16)]
    for first, last in ranges.intersect(closed, ((1, _MAX_PORT),)):
        program += [
            instruction(_SKIP_IF_LESS, 2, offset=3, constant=first),
            instruction(_SKIP_IF_GREATER, 2, offset=2, constant=last),
            set_register(0, 0),
            exit_program(),
        ]
    return b"".join((*program, set_register(0, 1), exit_program()))


class PortsIsolator(BaseIsolator):
    """Enforces `LaunchContainer.closed_ports`. `cgroup_of` returns a container's cgroup directory."""

    name = "ports"

    def __init__(self, cgroup_of: Callable[[ContainerId], str]) -> None:
        self._cgroup_of = cgroup_of

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        container = launch.command.container
        if launch.closed_ports and (container is None or container.network == "host"):
            self._attach(launch)
        return Contribution()

    def update(self, container_id: ContainerId, launch: LaunchContainer) -> None:
        """Follow the ports of an executor's tasks. After a restart of the agent, the launch has no framework and no
        `closed_ports`, and the filter is lifted: it would refuse the ports of new tasks."""
        if launch.framework_id:
            self.prepare(launch, "")
        elif launch.resources.ranges("ports"):
            self._attach(launch)

    def _attach(self, launch: LaunchContainer) -> None:
        program = program_of(ranges.subtract(launch.closed_ports, launch.resources.ranges("ports")))
        try:
            for hook in HOOKS:
                attach_program(self._cgroup_of(launch.container_id), program, hook)
        except CgroupError as error:
            raise IsolatorError("spawn", f"ports: {error}") from None
