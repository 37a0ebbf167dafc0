"""Validates the limits of a team's task, so that it cannot starve other teams' tasks on its host. Pure; used by both
master and agent while the access table is enforced. docs/reference/limits.md lists the rules."""

from collections.abc import Sequence
from typing import Final

from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.messages.values import (
    COMMAND,
    HTTP,
    HTTPS,
    NO_LIMITS,
    TCP,
    UNLIMITED,
    RLimit,
    Task,
    TaskLimits,
)
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.text import scalar_text

MIN_MEM_BYTES: Final = 32 << 20
"""The least memory that a team's task may request, which is the least that any container gets
(isolation/cgroups/limits.py). A quota would not count all of a smaller request.
"""
MEM_PER_PORT_BYTES: Final = 8 << 20
"""The memory that a team's task must request for each of its ports. Quotas and shares do not count ports, so they are
tied to memory: one small task must not take all of a host's.
"""
MAX_PIDS: Final = ContainerSettings().container_pids_limit
"""The highest process limit of a team's task."""
MEM_PER_PID_BYTES: Final = 256 << 10
"""The memory that a team's task must request for each process that its limit allows. Linux allows one thread for each
128 KiB (kernel.threads-max), so all tasks together get at most half.
"""
PROBE_CPU_US: Final = {COMMAND: 50_000, HTTPS: 2_000, HTTP: 200, TCP: 200}
"""About the processor time that the agent needs for one probe, outside the task's limits. A command's supervisor is a
Python process."""
MAX_IO_WEIGHT: Final = 100
"""The highest I/O weight of a team's task, which is the weight of a task that sets none."""
MAX_RLIMITS: Final = {
    "nice": 0,
    "rtprio": 0,
    "memlock": 8 << 20,
    "msgqueue": 819_200,
    "nofile": 524_288,
    "sigpending": 65_536,
}
"""The highest hard limits: the defaults of Linux 5.16 and (nofile) systemd. That of sigpending depends on the host's
memory, and is about this on 16 GiB. The other kinds are unlimited by default, or bounded by the cgroup."""


def team_limits_error(task: Task, agent_pids_limit: int = 0) -> str | None:
    """Why a team may not launch this valid task, or None. The error names the field, the value and the fix.

    `agent_pids_limit` is the agent's `container_pids_limit`; 0 if it has none or is unknown.
    """
    max_pids = min(agent_pids_limit or MAX_PIDS, MAX_PIDS)
    if (executor := task.executor) is None:
        assert task.command is not None
        if task.resources.mem_bytes() >= MIN_MEM_BYTES and not task.resources.millicpus():
            return "request of 'cpus' is 0; request some, such as 0.1"
        problem = _container_error(task.resources, task.limits, task.command.rlimits, max_pids)
        return problem or (_checks_error(task) if task.has_checks else None)
    if problem := _container_error(executor.resources, executor.limits, executor.command.rlimits, max_pids):
        return f"its executor's {problem}"
    if task.limits.pids is not None:  # the limits of an executor's tasks add up
        return f"limit 'pids' is {_shown(task.limits.pids)} on an executor's task; limit the executor instead"
    return _limits_error(task.resources, task.limits, max_pids)


def default_pids(resources: Resources, team_name: str, agent_pids_limit: int) -> int:
    """The process limit of a container that sets none. Without a team it is `agent_pids_limit`, which is not positive
    if the agent has none."""
    if not team_name:
        return agent_pids_limit
    share = max(resources.mem_bytes(), MIN_MEM_BYTES) // MEM_PER_PID_BYTES
    return min(share, agent_pids_limit) if agent_pids_limit > 0 else share


def _checks_error(task: Task) -> str | None:
    millicpus = sum(PROBE_CPU_US.get(check.kind, 0) // max(1, check.interval_ms) for check in task.checks().values())
    if millicpus <= task.resources.millicpus():
        return None
    return f"its checks cost the agent {scalar_text(millicpus)} cpus; request that many, or give a longer interval"


def _container_error(resources: Resources, limits: TaskLimits, rlimits: Sequence[RLimit], max_pids: int) -> str | None:
    for rlimit in rlimits:
        if problem := _excess(f"rlimit {rlimit.kind!r}", rlimit.hard, MAX_RLIMITS.get(rlimit.kind)):
            return problem
    if resources.mem_bytes() < MIN_MEM_BYTES:  # without a request, memory has no limit
        return f"request of 'mem' is {resources.mem_bytes()} bytes; request at least {MIN_MEM_BYTES >> 20} MiB"
    return _limits_error(resources, limits, max_pids)


def _limits_error(resources: Resources, limits: TaskLimits, max_pids: int) -> str | None:
    ports = sum(ranges.size(entry.ranges) for entry in resources if entry.name == "ports")
    if ports * MEM_PER_PORT_BYTES > resources.mem_bytes():
        return f"request of 'ports' is {ports} ports; request {MEM_PER_PORT_BYTES >> 20} MiB of 'mem' for each"
    if limits == NO_LIMITS:
        return None
    if problem := _excess(
        "limit 'hugetlb'", max((limit.limit_bytes for limit in limits.hugetlb), default=0), 0, " bytes"
    ):
        return problem
    if problem := _excess("limit 'mem'", limits.mem_bytes, resources.mem_bytes(), " bytes"):
        return f"{problem}, or request more 'mem'"
    share = resources.mem_bytes() // MEM_PER_PID_BYTES
    if problem := _excess("limit 'pids'", limits.pids, min(share, max_pids)):
        return f"{problem}, or request more 'mem'" if share < max_pids else problem
    swap_problem = _excess("limit 'mem_swap'", limits.mem_swap_bytes, 0, " bytes")
    return swap_problem or _excess("limit 'io_weight'", limits.io_weight, MAX_IO_WEIGHT)


def _excess(field: str, value: int | None, most: int | None, unit: str = "") -> str | None:
    if value is None or most is None or (value != UNLIMITED and value <= most):
        return None
    return f"{field} is {_shown(value, unit)}; leave it out, or give at most {most}{unit}"


def _shown(value: int, unit: str = "") -> str:
    return "unlimited" if value == UNLIMITED else f"{value}{unit}"
