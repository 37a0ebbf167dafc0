"""The isolator that takes back the memory and the ports of a team's custom executor after its tasks have ended.

The master offers them to others at once. The executor has a grace period to free them, and is then killed if it has
not. Mesos: the isolator network/ports kills for ports; memory limits are never lowered there.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from ...protocol.ids import ContainerId
from ...protocol.messages.containers import LaunchContainer
from ...protocol.resources import ranges
from ..pipeline.isolator import BaseIsolator, Ending, IsolatorContext, Limitation
from ..pipeline.threads import Threads
from .cgroup import Cgroup
from .limits import MEM_MIN_BYTES
from .sockets import served_ports
from .usage import pinned_bytes

GRACE_S = 10.0
"""The length of a period. A container keeps what it had at any time of the period, so it has at most two to free it."""
EPHEMERAL_PORTS = Path("/proc/sys/net/ipv4/ip_local_port_range")


class _Allowance(NamedTuple):
    mem_bytes: int
    closed_ports: ranges.Ranges

    def joined(self, other: _Allowance) -> _Allowance:
        """What either allows."""
        return _Allowance(max(self.mem_bytes, other.mem_bytes), ranges.intersect(self.closed_ports, other.closed_ports))


class ReclaimIsolator(BaseIsolator):
    """Checks a container at the end of each period in which it was resized. `cgroup_of` returns its cgroup."""

    name = "reclaim"

    def __init__(self, cgroup_of: Callable[[ContainerId], Cgroup], grace_s: float = GRACE_S) -> None:
        self._cgroup_of = cgroup_of
        self._grace_s = grace_s
        #: For each container with a running period: the most that it was allowed in it, and what it is allowed now.
        self._periods: dict[ContainerId, tuple[_Allowance, _Allowance]] = {}
        self._threads: Threads | None = None
        self._closed = False

    def start(self, watch: IsolatorContext) -> None:
        self._watch = watch
        self._loop = asyncio.get_running_loop()
        self._threads = Threads(self._loop, 1, "reclaim", lambda: self._closed)

    def close(self) -> None:
        self._closed = True
        if self._threads is not None:
            self._threads.close()

    def update(self, container_id: ContainerId, launch: LaunchContainer) -> None:
        if not launch.team_name:
            self._periods.pop(container_id, None)
            return
        closed = ranges.subtract(launch.closed_ports, launch.resources.ranges("ports"))
        now = _Allowance(max(launch.resources.mem_bytes(), MEM_MIN_BYTES), closed)
        if period := self._periods.get(container_id):
            self._periods[container_id] = (period[0].joined(now), now)
        else:
            self._begin(container_id, now)

    def ended(self, container_id: ContainerId) -> Ending:
        self._periods.pop(container_id, None)
        return Ending()

    def _begin(self, container_id: ContainerId, allowed: _Allowance) -> None:
        self._periods[container_id] = (allowed, allowed)
        self._loop.call_later(self._grace_s, self._inspect, container_id)

    def _inspect(self, container_id: ContainerId) -> None:
        if self._threads is not None and not self._closed and (period := self._periods.get(container_id)):
            cgroup = self._cgroup_of(container_id)
            self._threads.run(lambda: _inspected(cgroup, period[0]), lambda seen: self._judge(container_id, *seen))

    def _judge(self, container_id: ContainerId, bound_ports: ranges.Ranges, problem: str) -> None:
        if (period := self._periods.pop(container_id, None)) is None:
            return
        most, now = period
        if problem:
            self._watch.log("ports_not_reclaimed", level="warning", container=container_id, text=problem)
        if kept := ranges.intersect(bound_ports, most.closed_ports):
            text = f"it still listens on port {kept[0][0]}, {self._grace_s:g} s after the end of that port's task"
            self._watch.limit(container_id, Limitation("ports", text))
        lower_limit(self._cgroup_of(container_id), most.mem_bytes, self._watch)
        if most != now:
            self._begin(container_id, now)


def make_room(cgroup: Cgroup, limit_bytes: int) -> bool:
    """Drop the cached pages above a limit, which may take seconds. Returns whether the limit can now be set safely."""
    with contextlib.suppress(OSError):  # too little is reclaimable, or Linux is older than 5.19
        if pinned_bytes(cgroup.node.memory.stat) <= limit_bytes:
            if (excess_bytes := cgroup.node.memory.current - limit_bytes) > 0:
                cgroup.node.write("memory.reclaim", str(excess_bytes))
            return True
    return False


def lower_limit(cgroup: Cgroup, limit_bytes: int, watch: IsolatorContext) -> None:
    """Lower a container's memory limit after `make_room`, or terminate a container that holds more. The kernel would
    kill it too, but the write would wait for its end. Logs a failure."""
    try:
        memory = cgroup.node.memory
        if (size_bytes := pinned_bytes(memory.stat)) > limit_bytes:
            text = f"it keeps {size_bytes >> 20} MiB after a task has ended, but has {limit_bytes >> 20} MiB of `mem`"
            watch.limit(ContainerId(cgroup.name), Limitation("memory", text))
        elif memory.max is None or memory.max > limit_bytes:
            memory.max = limit_bytes
    except OSError as error:
        watch.log("memory_not_reclaimed", level="warning", container=cgroup.name, text=str(error))


def _inspected(cgroup: Cgroup, allowed: _Allowance) -> tuple[ranges.Ranges, str]:
    """Drop the cached pages above the allowance, which may take seconds. Returns the ports that the cgroup's sockets
    serve, and why some may be missing."""
    make_room(cgroup, allowed.mem_bytes)
    if not allowed.closed_ports:
        return (), ""
    listening: ranges.Ranges = ()
    try:
        cgroup_id = Path(cgroup.directory).stat().st_ino
        listening = ranges.canonical((port, port) for port in served_ports(cgroup_id, socket.IPPROTO_TCP))
        datagram = ranges.canonical((port, port) for port in served_ports(cgroup_id, socket.IPPROTO_UDP))
        return ranges.canonical((*listening, *ranges.subtract(datagram, _ephemeral_ports()))), ""
    except OSError as error:
        return listening, f"{error}; load the kernel's modules tcp_diag and udp_diag"


def _ephemeral_ports() -> ranges.Ranges:
    """The ports that the kernel chooses for clients' sockets. They may be among those offered."""
    first, last = EPHEMERAL_PORTS.read_text().split()
    return ((int(first), int(last)),)
