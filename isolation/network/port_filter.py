"""The port filter: an isolator that keeps a team's task from binding the host's ports that it was not given.

On every bind(2), the kernel runs the cgroup's CGROUP_SOCK_ADDR program; a result of 0 makes it fail with EPERM. Loading
needs root. Kernel: struct bpf_sock_addr in include/uapi/linux/bpf.h.
"""

from collections.abc import Callable, Collection

from mesos_actor.isolation.cgroups.cgroup import CgroupError
from mesos_actor.isolation.devices.filter import Hook, attach_program, exit_program, instruction, load, set_register
from mesos_actor.isolation.pipeline.isolator import BaseIsolator, Contribution, IsolatorError
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.resources import ranges

HOOKS = (Hook("port filter", 18, 8), Hook("port filter", 18, 9))
"""The hooks at which the kernel checks a bind(2), for IPv4 and IPv6."""
_USER_PORT = 24
_FROM_BIG_ENDIAN = 0xDC
_SKIP_IF_LESS = 0xA5
_SKIP_IF_GREATER = 0x25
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
    """The isolator that keeps a container from binding the host's ports in `LaunchContainer.closed_ports`. `cgroup_of`
    returns a container's cgroup directory.
    """

    name = "ports"

    def __init__(self, cgroup_of: Callable[[ContainerId], str]) -> None:
        self._cgroup_of = cgroup_of
        #: The containers that may have a filter.
        self._filtered: set[ContainerId] = set()

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        if launch.closed_ports and launch.command.is_on_host_network:
            self._attach(launch)
        return Contribution()

    def update(self, container_id: ContainerId, launch: LaunchContainer) -> None:
        """Follow the ports of an executor's tasks. Without `closed_ports`, as after `access off`, lift the filter."""
        if launch.closed_ports or container_id in self._filtered:
            self._attach(launch)

    def cleanup(self, container_id: ContainerId) -> None:
        self._filtered.discard(container_id)

    def recover(self, kept: Collection[ContainerId]) -> Collection[ContainerId]:
        self._filtered.update(kept)
        return ()

    def _attach(self, launch: LaunchContainer) -> None:
        self._filtered.add(launch.container_id)
        program = program_of(ranges.subtract(launch.closed_ports, launch.resources.ranges("ports")))
        try:
            for hook in HOOKS:
                attach_program(self._cgroup_of(launch.container_id), program, hook)
        except CgroupError as error:
            raise IsolatorError("spawn", f"ports: {error}") from None
