"""Rules for cordons, drains, the maintenance schedule and pools. Errors keep Mesos' wording where it has one."""

import ipaddress
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.bounds import MAX_FEW, MAX_NAME_CHARS, MAX_TEXT_CHARS
from mesos_actor.protocol.messages.hosts import POOL_ATTRIBUTE, Cordon, MachineId, Maintenance, MaintenanceWindow, Pool
from mesos_actor.protocol.messages.values import AgentInfo

MAX_MACHINES = MAX_FEW
"""Limit on the machines of the whole schedule."""
MAX_DRAIN_MS = 365 * 24 * 3_600 * 1_000
"""The upper bound of the durations of a drain or a pool."""
NOT_CORDONED = "Agent is not deactivated"
"""The error text, in Mesos' words, for uncordoning an agent that has no cordon."""
MAX_TIME_NS = 2**63 - 1
"""The largest start or duration of a maintenance window."""
MAX_POOLS = 50
"""The most pools in a cluster."""
MAX_POOL_HOSTS = 1_000
"""The most hosts in one pool."""


def cordon_error(cordon: Cordon) -> str | None:
    """Why the cordon is invalid, or None."""
    if len(cordon.reason) > MAX_NAME_CHARS:
        return f"reason has {len(cordon.reason)} characters; shorten it to {MAX_NAME_CHARS}"
    if (drain := cordon.drain) is not None:
        for name, value, least in (("deadline_ms", drain.deadline_ms, 0), ("max_grace_ms", drain.max_grace_ms, -1)):
            if not least <= value <= MAX_DRAIN_MS:
                return f"drain.{name} is {value}; give a time from 0 to 365 days"
    return None


def removal_error(hostname: str, losses: Mapping[str, str]) -> str:
    """Say why a host is not removed. `losses` has the name and a description of each thing at stake."""
    options = " ".join(f"--lose {shlex.quote(name)}" for name in losses)
    return f"removing {hostname} would destroy {'; '.join(losses.values())}. To accept that, add: {options}"


def canonical(machine: MachineId) -> MachineId:
    """Return the form in which machine ids are compared."""
    return MachineId(machine.hostname.lower(), machine.ip)


def machine_ids(info: AgentInfo) -> tuple[MachineId, ...]:
    """Return the canonical ids that select this agent, the most specific first."""
    name = info.hostname.lower()
    ip = info.address.removeprefix("tcp://").rpartition(":")[0].strip("[]")
    return MachineId(name, ip), MachineId(name), MachineId(ip=ip)


def changed_maintenance(
    before: Maintenance, action: str, windows: Sequence[MaintenanceWindow], machines: Sequence[MachineId]
) -> Maintenance:
    """Return the state after a ChangeMaintenance. Raises InvalidInput if the change is invalid."""
    if action in ("replace", "add") and not machines:
        after = Maintenance((*(before.windows if action == "add" else ()), *windows), before.down)
    elif action in ("cancel", "down", "up") and not windows:
        after = _with_machines(before, action, machines)
    else:
        raise InvalidInput(
            f"action is {action!r}; use replace or add with windows, or cancel, down or up with machines"
        )
    check_maintenance(after)
    return after


def _with_machines(before: Maintenance, action: str, machines: Sequence[MachineId]) -> Maintenance:
    if not machines:
        raise InvalidInput("List of machines is empty")
    named = _distinct(machines)
    scheduled = _scheduled(before)
    down = _distinct(before.down)
    for machine in machines:
        if canonical(machine) not in scheduled:
            raise _error(machine, "is not part of a maintenance schedule")
        if action == "down" and canonical(machine) in down:
            raise _error(machine, "is not in DRAINING mode and cannot be brought down")
        if action == "up" and canonical(machine) not in down:
            raise _error(machine, "is not in DOWN mode and cannot be brought up")
    if action == "down":
        return Maintenance(before.windows, (*before.down, *machines))

    def others(some: Iterable[MachineId]) -> tuple[MachineId, ...]:
        return tuple(machine for machine in some if canonical(machine) not in named)

    windows = (
        MaintenanceWindow(rest, window.unavailability) for window in before.windows if (rest := others(window.machines))
    )
    return Maintenance(tuple(windows), others(before.down) if action == "up" else before.down)


def check_maintenance(maintenance: Maintenance) -> None:
    """Raise InvalidInput unless the schedule is valid and contains all machines that are down."""
    if (count := sum(len(window.machines) for window in maintenance.windows)) > MAX_MACHINES:
        raise InvalidInput(f"The schedule has {count} machines; plan at most {MAX_MACHINES} at a time")
    for window in maintenance.windows:
        if not window.machines:
            raise InvalidInput("List of machines in the maintenance window is empty")
        for name, value in (("start", window.unavailability.start_ns), ("duration", window.unavailability.duration_ns)):
            if not 0 <= (value or 0) <= MAX_TIME_NS:
                raise InvalidInput(f"Unavailability '{name}' is {value}; give nanoseconds from 0 to {MAX_TIME_NS}")
    scheduled = _scheduled(maintenance)
    for machine in maintenance.down:
        if canonical(machine) not in scheduled:
            raise _error(machine, "is deactivated and cannot be removed from the schedule")


def _scheduled(maintenance: Maintenance) -> set[MachineId]:
    return _distinct(machine for window in maintenance.windows for machine in window.machines)


def _distinct(machines: Iterable[MachineId]) -> set[MachineId]:
    found: set[MachineId] = set()
    for machine in machines:
        if not (machine.hostname or machine.ip):
            raise InvalidInput("Both 'hostname' and 'ip' for a machine are empty")
        if (size := len((machine.hostname + machine.ip).encode(errors="replace"))) > MAX_NAME_CHARS:
            raise InvalidInput(f"A machine's 'hostname' and 'ip' have {size} bytes; use at most {MAX_NAME_CHARS}")
        if machine.ip and not is_ip(machine.ip):
            raise _error(machine, "has an invalid 'ip'; write an address such as 10.0.0.9")
        if canonical(machine) in found:
            raise _error(machine, "appears more than once in the schedule")
        found.add(canonical(machine))
    return found


def is_ip(text: str) -> bool:
    """Whether `text` is an IPv4 or IPv6 address."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def _error(machine: MachineId, text: str) -> InvalidInput:
    return InvalidInput(f"Machine '{msgspec.json.encode(machine).decode()}' {text}")


def pool_error(pool: Pool) -> str | None:
    """Why the pool is invalid, or None. The text begins with the key in its file."""
    if not re.fullmatch(r"[a-z][a-z0-9-]{0,39}", pool.name):
        return "name: it begins the names of hosts; use up to 40 lower-case letters, digits and -, with a letter first"
    if not 0 <= pool.max_hosts <= MAX_POOL_HOSTS:
        return f"max: {pool.max_hosts} is not from 0 to {MAX_POOL_HOSTS}"
    if not 0 <= pool.min_hosts <= pool.max_hosts:
        return f"min: {pool.min_hosts} is not from 0 to max, which is {pool.max_hosts}"
    if abs(pool.priority) > MAX_FEW:
        return f"priority: {pool.priority} is not from -{MAX_FEW} to {MAX_FEW}"
    if len(pool.file) > MAX_TEXT_CHARS:
        return f"the file has more than {MAX_TEXT_CHARS} characters; move long commands to scripts"
    return _pool_shape_error(pool) or _pool_times_error(pool)


def _pool_shape_error(pool: Pool) -> str | None:
    problem = pool.resources.error()
    if problem or not (pool.resources.scalar("cpus") and pool.resources.scalar("mem")):
        return f"resources: {problem or 'a host needs cpus and mem'}; write them like cpus:4;mem:16GiB"
    if pool.attributes.get(POOL_ATTRIBUTE) is not None:
        return f"attributes: `{POOL_ATTRIBUTE}` is set to the pool's name; leave it out"
    return pool.attributes.error()


def _pool_times_error(pool: Pool) -> str | None:
    for key, time_ms, least_s in (
        ("start_after", pool.start_after_ms, 0),
        ("idle_time", pool.idle_ms, 1),
        ("lifetime", pool.lifetime_ms or MAX_DRAIN_MS, 1),
        ("boot_timeout", pool.boot_timeout_ms, 1),
        ("call_timeout", pool.call_timeout_ms, 1),
        ("list_delay", pool.list_delay_ms, 0),
    ):
        if not least_s * 1_000 <= time_ms <= MAX_DRAIN_MS:
            return f"{key}: give a time from {least_s}s to 365d"
    return None
