"""The metadata filter: an isolator that keeps a team's task from connecting to a cloud's metadata service.

On every connect(2), the kernel runs the cgroup's CGROUP_SOCK_ADDR program; a result of 0 makes it fail with EPERM. So
a client of the cloud goes on at once to its next source of credentials. Loading needs root. Kernel: struct
bpf_sock_addr in include/uapi/linux/bpf.h.
"""

import socket
import struct
from collections.abc import Callable, Iterable
from ipaddress import IPv4Address, IPv6Address

from mesos_actor.isolation.cgroups.cgroup import CgroupError
from mesos_actor.isolation.devices.filter import Hook, attach_program, exit_program, instruction, load, set_register
from mesos_actor.isolation.network.metadata import DNS_PORT, METADATA_IPV4, METADATA_IPV6
from mesos_actor.isolation.pipeline.isolator import BaseIsolator, Contribution, IsolatorError
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import LaunchContainer

_USER_IP4 = 4
_USER_IP6 = 8
_USER_PORT = 24
_SOCKET_TYPE = 32
_SKIP_UNLESS_EQUAL_32 = 0x56
_ALLOW = [set_register(0, 1), exit_program()]
_REFUSE = [set_register(0, 0), exit_program()]


def _program_of(addresses: Iterable[IPv4Address | IPv6Address], field: int) -> bytes:
    """Compile a program that refuses TCP connections to `addresses`, which the context has at the offset `field`."""
    refusals: list[bytes] = []
    for address in addresses:
        block = _REFUSE
        for index, (word,) in enumerate(struct.iter_unpack("=i", address.packed)):
            block = _if_equal(field + 4 * index, word, block)
        refusals += block

    dns = _if_equal(_USER_PORT, socket.htons(DNS_PORT), _ALLOW)
    return b"".join((*dns, *_if_equal(_SOCKET_TYPE, socket.SOCK_STREAM, refusals), *_ALLOW))


def _if_equal(field: int, value: int, block: list[bytes]) -> list[bytes]:
    return [load(2, field), instruction(_SKIP_UNLESS_EQUAL_32, 2, offset=len(block), constant=value), *block]


_PROGRAMS = {
    Hook("metadata filter", 18, 10): _program_of(METADATA_IPV4, _USER_IP4),
    Hook("metadata filter", 18, 11): _program_of(METADATA_IPV6, _USER_IP6),
}


class MetadataIsolator(BaseIsolator):
    """The isolator for `LaunchContainer.avoids_metadata`. `cgroup_of` returns a container's cgroup directory."""

    name = "metadata"

    def __init__(self, cgroup_of: Callable[[ContainerId], str]) -> None:
        self._cgroup_of = cgroup_of

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        if launch.avoids_metadata:
            try:
                for hook, program in _PROGRAMS.items():
                    attach_program(self._cgroup_of(launch.container_id), program, hook)
            except CgroupError as error:
                raise IsolatorError("spawn", f"network: {error}") from None
        return Contribution()
