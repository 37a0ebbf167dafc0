"""Conversion of offers, tasks and statuses between Apache Mesos' v1 messages (dicts) and this cluster's types.

As in Mesos, a framework's capabilities decide the format of resources and which task states it sees. A task that
depends on an unsupported field is refused, and its status gives the reason.
"""

import hashlib
import ipaddress
import math
from collections.abc import Iterable
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec

from mesos_actor.features.mesos_api.conversion.container_translation import in_container, with_secrets
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ExecutorId, Principal, Role, TaskId, host_of, id_error
from mesos_actor.protocol.messages.values import (
    COMMAND,
    DEFAULT_KILL_GRACE_MS,
    GENERAL,
    HEALTH,
    HTTP,
    HTTPS,
    TCP,
    UNLIMITED,
    Check,
    CheckStatus,
    Command,
    Discovery,
    ExecutorInfo,
    FrameworkInfo,
    NamedPort,
    Offer,
    Status,
    Task,
    TaskLimits,
    Unavailability,
    Uri,
)
from mesos_actor.protocol.ownership import DRAIN, SHUTDOWN
from mesos_actor.protocol.resources.bundle import MILLI, Attributes, Resources
from mesos_actor.protocol.resources.details_json import is_refined
from mesos_actor.protocol.resources.entry import json_of
from mesos_actor.protocol.task_state import Reason, TaskState
from mesos_actor.protocol.validation.checks import RANGES, check_error
from mesos_actor.protocol.validation.discovery import discovery_error

Json = dict[str, Any]

MILLISECOND_NS = 1_000_000
"""The nanoseconds in a millisecond."""
MAX_CACHED = 256
"""Limit on the entries of each cache in this module."""
MAX_CACHED_BYTES = 2_048
"""Limit on the size of one cached list of resources."""
MAX_LIMIT = 1e12
"""The number of cpus or MiB from which a task's limit counts as infinite."""
ORDER = {"ports": 0, "cpus": 1, "mem": 2, "disk": 3}
"""Mesos' order of resources in an offer; other resources follow."""
UNUSED_RESOURCE_FIELDS = ("allocation_info", "provider_id")
"""The fields of a mesos.v1.Resource that conversion ignores."""
LOST_STATES = frozenset(
    {TaskState.DROPPED, TaskState.GONE, TaskState.GONE_BY_OPERATOR, TaskState.UNKNOWN, TaskState.UNREACHABLE}
)
"""States reported as TASK_LOST to frameworks that are not PARTITION_AWARE."""
REASONS = {
    Reason.AGENT_FULL: "CONTAINER_LAUNCH_FAILED",
    Reason.AGENT_LIFETIME_REACHED: "AGENT_DRAINING",
    Reason.AGENT_RESTARTED: "EXECUTOR_TERMINATED",
    Reason.AGENT_STALE_TERM: "AGENT_DISCONNECTED",
    Reason.COMMAND_FAILED: "",
    Reason.EXIT_STATUS_UNKNOWN: "EXECUTOR_TERMINATED",
    Reason.FETCH_FAILED: "CONTAINER_LAUNCH_FAILED",
    Reason.FRAMEWORK_REMOVED: "FRAMEWORK_REMOVED",
    Reason.IDLE_LIMIT_REACHED: "CONTAINER_LIMITATION",
    Reason.NO_FREE_PROCESSORS: "CONTAINER_LAUNCH_FAILED",
    Reason.STORAGE_FULL: "CONTAINER_LAUNCH_FAILED",
}
"""The closest Mesos reason for each of ours that differs; empty where Mesos reports none."""


class Capabilities(NamedTuple):
    """The Mesos capabilities of a framework that affect how its offers and statuses are translated."""

    multi_role: bool = False
    reservation_refinement: bool = False
    partition_aware: bool = False
    task_killing_state: bool = False
    region_aware: bool = False
    shared_resources: bool = False


def capabilities_of(info: Json) -> Capabilities:
    """Return the capabilities in a mesos.v1.FrameworkInfo."""
    has = {capability.get("type") for capability in info.get("capabilities", ())}
    return Capabilities(*(name.upper() in has for name in Capabilities._fields))


def framework_info(info: Json, principal: str) -> FrameworkInfo:
    """Convert a validated mesos.v1.FrameworkInfo, owned by `principal`."""
    roles = info.get("roles", []) if capabilities_of(info).multi_role else [info.get("role", "*")]
    return FrameworkInfo(
        name=info.get("name", ""),
        user=info.get("user", ""),
        roles=tuple(Role(role) for role in roles),
        failover_timeout_ms=round(max(0.0, info.get("failover_timeout", 0.0)) * 1_000),
        hostname=info.get("hostname", ""),
        webui_url=info.get("webui_url", ""),
        labels=dict(labels_of(info)),
        principal=Principal(principal),
        capabilities=tuple(
            dict.fromkeys(capability["type"] for capability in info.get("capabilities", ()) if "type" in capability)
        ),
    )


def present(**fields: object) -> Json:
    """Return the fields that are not empty, for a message that omits the others."""
    return {name: value for name, value in fields.items() if value}


def labels_of(message: Json) -> tuple[tuple[str, str], ...]:
    """Return the keys and values of a message's `labels`. A key may repeat."""
    return tuple((label["key"], label.get("value", "")) for label in message.get("labels", {}).get("labels", ()))


def labels_json(labels: Iterable[tuple[str, str]]) -> Json:
    """Return a mesos.v1.Labels; empty without labels."""
    return present(labels=[{"key": key, "value": value} for key, value in labels])


# -- resources --------------------------------------------------------------------------------------------------------


def resources_json(resources: Resources, role: str, has: Capabilities) -> list[Json]:
    """Convert resources allocated to `role` to mesos.v1.Resource messages, without those that `has` cannot express."""
    entries = sorted(resources, key=lambda entry: (entry.role != "*", ORDER.get(entry.name, len(ORDER))))
    found = []
    for resource in entries:
        if (resource.is_shared and not has.shared_resources) or (
            is_refined(resource.details) and not has.reservation_refinement
        ):
            continue
        entry = json_of(resource, "new" if has.reservation_refinement else "old")
        if has.multi_role:
            entry["allocation_info"] = {"role": role}
        found.append(entry)
    return found


def resources_of(entries: Iterable[Json]) -> Resources:
    """Convert mesos.v1.Resource messages of either reservation format. Raises InvalidInput with Mesos' text."""
    packed = msgspec.msgpack.encode(list(entries))  # most tasks of a framework have equal resources
    return (_resources_in if len(packed) <= MAX_CACHED_BYTES else _resources_in.__wrapped__)(packed)


@lru_cache(MAX_CACHED)
def _resources_in(packed: bytes) -> Resources:
    entries: list[Json] = msgspec.msgpack.decode(packed)
    found = []
    for resource in entries:
        value = resource.get("scalar", {}).get("value", 1.0)
        if value < 0 or value != value:
            raise InvalidInput(
                f"Resource '{resource['name']}:{value:g}' is invalid: Invalid scalar resource: value <= 0"
            )
        entry = {name: field for name, field in resource.items() if name not in UNUSED_RESOURCE_FIELDS}
        if "scalar" in entry:
            entry["scalar"] = {"value": round(value, 3)}  # as Mesos does; Toil asks for bytes divided by 2**20
        if resource.get("reservations"):
            entry.pop("role", None)
        found.append(entry)
    return Resources.from_json(found)


def attributes_json(attributes: Attributes) -> list[Json]:
    found = []
    for attribute in attributes:
        if attribute.scalar is not None:
            value: Json = {"type": "SCALAR", "scalar": {"value": attribute.scalar / MILLI}}
        elif attribute.ranges:
            value = {"type": "RANGES", "ranges": {"range": [{"begin": b, "end": e} for b, e in attribute.ranges]}}
        else:
            value = {"type": "TEXT", "text": {"value": attribute.text}}
        found.append({"name": attribute.name, **value})
    return found


# -- offers -----------------------------------------------------------------------------------------------------------


def url_json(host: str, address: str, port: int) -> Json:
    """Return the mesos.v1.URL of an agent. The IP address is taken from its actor's `address`."""
    ip = host_of(Address(address))
    return {"scheme": "http", "address": {"hostname": host, "ip": ip, "port": port}, "path": "/slave(1)"}


def unavailability_json(period: Unavailability) -> Json:
    """A mesos.v1.Unavailability."""
    duration = {} if period.duration_ns is None else {"duration": {"nanoseconds": period.duration_ns}}
    return {"start": {"nanoseconds": period.start_ns}, **duration}


def offer_json(offer: Offer, framework_id: str, has: Capabilities) -> Json:
    """A mesos.v1.Offer."""
    found: Json = {
        "id": {"value": offer.offer_id},
        "framework_id": {"value": framework_id},
        "agent_id": {"value": offer.agent_id},
        "hostname": offer.hostname,
        "url": url_json(offer.hostname, offer.agent_address, offer.http_port),
        "resources": resources_json(offer.resources + offer.shared_volumes, offer.role, has),
    }
    if offer.attributes.entries:
        found["attributes"] = attributes_json(offer.attributes)
    if offer.unavailability is not None:
        found["unavailability"] = unavailability_json(offer.unavailability)
    if offer.executor_ids:
        found["executor_ids"] = [{"value": executor_id} for executor_id in offer.executor_ids]
    if has.multi_role:
        found["allocation_info"] = {"role": offer.role}
    return found


# -- tasks ------------------------------------------------------------------------------------------------------------


def task_of(info: Json) -> Task:
    """Convert a mesos.v1.TaskInfo. Raises InvalidInput if the task is invalid or needs an unsupported feature."""
    if ("command" in info) == ("executor" in info):
        raise InvalidInput("Task should have at least one (but not both) of CommandInfo or ExecutorInfo present")
    resources = resources_of(info.get("resources", ()))
    if not resources and "command" in info:
        raise InvalidInput("Task uses no resources")
    if problem := id_error(info["task_id"]["value"]):
        raise InvalidInput(problem)
    if info.get("max_completion_time", {}).get("nanoseconds", 0) < 0:
        raise InvalidInput("Task's `max_completion_time` must be non-negative")
    if info.get("kill_policy", {}).get("grace_period", {}).get("nanoseconds", 0) < 0:
        raise InvalidInput("Task's 'kill_policy.grace_period' must be non-negative")
    grace = info.get("kill_policy", {}).get("grace_period")
    return Task(
        task_id=TaskId(info["task_id"]["value"]),
        resources=resources,
        command=command_of(info["command"], info.get("container")) if "command" in info else None,
        executor=executor_of(info["executor"]) if "executor" in info else None,
        name=info["name"],
        discovery=discovery_of(info["discovery"]) if "discovery" in info else None,
        data=info.get("data", b""),
        kill_grace_ms=DEFAULT_KILL_GRACE_MS if grace is None else duration_ms(grace),
        max_completion_ms=duration_ms(info["max_completion_time"]) if "max_completion_time" in info else 0,
        labels=dict(labels_of(info)),
        limits=limits_of(info.get("limits", {})),
        health_check=check_of(info, "health_check"),
        check=check_of(info, "check"),
    )


def limits_of(limits: Json) -> TaskLimits:
    """Convert TaskInfo.limits, in which infinity means no limit. Raises InvalidInput."""
    values = {name: limit["value"] for name, limit in limits.items()}
    if values.keys() - {"cpus", "mem"} or not all(value > 0 for value in values.values()):
        raise InvalidInput("Only cpus and mem may be included in a task's resource limits, and must be positive")
    cpus = values.get("cpus", MAX_LIMIT)
    mem_mib = values.get("mem")
    cpus_milli = round(cpus * MILLI) if cpus < MAX_LIMIT else None
    if mem_mib is None:
        return TaskLimits(cpus_milli=cpus_milli)
    mem_bytes = round(mem_mib * (1 << 20)) if mem_mib < MAX_LIMIT else UNLIMITED
    return TaskLimits(cpus_milli=cpus_milli, mem_bytes=mem_bytes)


def duration_ms(duration: Json) -> int:
    return max(0, int(duration.get("nanoseconds", 0)) // MILLISECOND_NS)


def executor_of(info: Json) -> ExecutorInfo:
    """Convert a mesos.v1.ExecutorInfo. Raises InvalidInput."""
    if info.get("type", "CUSTOM") == "DEFAULT" or "command" not in info:
        raise InvalidInput("An executor of LAUNCH needs a command; the default executor is for LAUNCH_GROUP")
    if info.get("shutdown_grace_period", {}).get("nanoseconds", 0) < 0:
        raise InvalidInput("ExecutorInfo's 'shutdown_grace_period' must be non-negative")
    return ExecutorInfo(
        executor_id=ExecutorId(info["executor_id"]["value"]),
        command=command_of(info["command"], info.get("container")),
        resources=resources_of(info.get("resources", ())),
        shutdown_grace_ms=duration_ms(info["shutdown_grace_period"]) if "shutdown_grace_period" in info else 5_000,
        data=info.get("data", b""),
        name=info.get("name", ""),
        source=info.get("source", ""),
        labels=dict(labels_of(info)),
    )


def command_of(info: Json, container: Json | None) -> Command:
    """Convert a mesos.v1.CommandInfo and its ContainerInfo. Raises InvalidInput."""
    shell = info.get("shell", True)
    value = info.get("value")
    arguments = info.get("arguments", [])
    if shell and value is None:
        raise InvalidInput("Shell command is not specified")
    # Except with Docker, Mesos' `arguments` include argv[0]; this cluster always uses the program's path for it.
    first = 0 if container is not None and container.get("type") == "DOCKER" else 1
    if shell:
        argv = (info["value"],)
    elif value is not None:
        argv = (value, *arguments[first:])
    else:
        argv = tuple(arguments)
    variables = {
        variable["name"]: variable.get("value", "") for variable in info.get("environment", {}).get("variables", ())
    }
    command = Command(
        argv=argv,
        shell=shell,
        env=variables,
        uris=tuple(uri_of(uri) for uri in info.get("uris", ())),
        user=info.get("user", ""),
    )
    return with_secrets(command if container is None else in_container(command, container), info, container or {})


def uri_of(info: Json) -> Uri:
    return Uri(
        path=info["value"],
        output_file=info.get("output_file", ""),
        executable=info.get("executable", False),
        cache=info.get("cache", False),
        auto_extract=info.get("extract", True) and not info.get("executable", False),
    )


# -- states -----------------------------------------------------------------------------------------------------------


def state_name(state: TaskState, has: Capabilities) -> str:
    """Return the state's name for a framework with these capabilities."""
    if not has.partition_aware and state in LOST_STATES:
        return "TASK_LOST"
    if state is TaskState.KILLING and not has.task_killing_state:
        return "TASK_RUNNING"
    return f"TASK_{state}"


@lru_cache(MAX_CACHED)
def uuid_of(update_id: str) -> bytes:
    """An RFC 4122 UUID that is always the same for an update."""
    return _as_uuid(hashlib.blake2b(update_id.encode(), digest_size=16).digest())


def shown_uuid(random: bytes) -> str:
    """An RFC 4122 UUID of 16 random bytes, as text."""
    digits = _as_uuid(random).hex()
    return "-".join((digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]))


def _as_uuid(data: bytes) -> bytes:
    """Set the version (4) and variant bits."""
    marked = bytearray(data)
    marked[6] = marked[6] & 0x0F | 0x40
    marked[8] = marked[8] & 0x3F | 0x80
    return bytes(marked)


def status_json(status: Status, has: Capabilities) -> Json:
    """A mesos.v1.TaskStatus."""
    found: Json = {"task_id": {"value": status.task_id}, "state": state_name(status.state, has)}
    if status.data:
        found["data"] = status.data
    if status.message:
        found["message"] = status.message
    if status.agent_id:
        found["agent_id"] = {"value": status.agent_id}
    found["timestamp"] = status.timestamp_us / 1_000_000
    if status.healthy is not None:
        found["healthy"] = status.healthy
    if status.check_status is not None:
        found["check_status"] = check_status_json(status.check_status)
    found["source"] = f"SOURCE_{status.source}"
    reason = CHECK_REASONS.get(status.changed_check) or REASONS.get(status.reason, status.reason)
    if status.killed_by in (DRAIN, SHUTDOWN):
        reason = "AGENT_DRAINING"
    elif status.is_preempted:
        reason = "CONTAINER_PREEMPTED"
    if reason:
        found["reason"] = f"REASON_{reason}"
    if status.update_id:
        found["uuid"] = uuid_of(status.update_id)
    if status.update_id or status.executor_id:
        found["executor_id"] = {"value": status.executor_id or status.group_executor or status.task_id}
    if status.labels:
        found["labels"] = labels_json(status.labels)
    if status.container_id:
        found["container_status"] = {"container_id": {"value": status.container_id}}
    if status.unreachable_since_us:
        found["unreachable_time"] = {"nanoseconds": status.unreachable_since_us * 1_000}
    return found


def wait_status(exit_status: int | None, signal: int | None) -> int:
    """Return a wait(2) status: the exit status in the upper byte, or the signal."""
    return signal if signal is not None else (exit_status or 0) << 8


# -- the addresses in statuses -----------------------------------------------------------------------------------------


@lru_cache(10_000)
def _ip_address(agent_address: str) -> Json | None:
    try:
        ip = ipaddress.ip_address(host_of(Address(agent_address)))
    except ValueError:
        return None
    return {"protocol": f"IPv{ip.version}", "ip_address": str(ip)}


def add_address(status: Json, agent_address: str) -> Json:
    """Add `network_infos` to the status of a container, unless the agent advertises a name. Returns `status`."""
    if "container_status" in status and (address := _ip_address(agent_address)):
        status["container_status"]["network_infos"] = [{"ip_addresses": [address]}]
    return status


# -- fault domains: the attributes `region` and `zone` -----------------------------------------------------------------


REMOTE_REFUSE_MS = 60_000
"""How long the gateway declines an agent that a framework must not see, such as one in another region."""
REMOTE = "the agent is in another region than the masters, and the framework is not REGION_AWARE"


def domain_field(attributes: Attributes) -> Json:
    """Return `{"domain": a mesos.v1.DomainInfo}`, or no field unless the host has both attributes."""
    region = attributes.get("region")
    zone = attributes.get("zone")
    if region is None or zone is None:
        return {}
    return {"domain": {"fault_domain": {"region": {"name": region.value}, "zone": {"name": zone.value}}}}


def is_remote(attributes: Attributes, master: Json) -> bool:
    """Whether an agent is in another region than the mesos.v1.MasterInfo. A host without a domain is local."""
    hosts = (master, domain_field(attributes))
    return len({host["domain"]["fault_domain"]["region"]["name"] for host in hosts if "domain" in host}) > 1


# -- discovery ---------------------------------------------------------------------------------------------------------


def discovery_of(info: Json) -> Discovery:
    """Convert a mesos.v1.DiscoveryInfo. Raises InvalidInput."""
    ports = (NamedPort(**port | {"labels": labels_of(port)}) for port in info.get("ports", {}).get("ports", ()))
    fields: Json = info | {"ports": tuple(ports), "labels": labels_of(info)}
    discovery = Discovery(**fields)
    if problem := discovery_error(discovery):
        raise InvalidInput(problem)
    return discovery


def discovery_json(discovery: Discovery) -> Json:
    """Return a mesos.v1.DiscoveryInfo."""
    ports = {"ports": {"ports": [_discovery_message(port) for port in discovery.ports]}} if discovery.ports else {}
    return _discovery_message(discovery) | ports


def _discovery_message(value: Discovery | NamedPort) -> Json:
    found = {name: field for name, field in msgspec.structs.asdict(value).items() if field not in ("", ())}
    return found | present(labels=labels_json(value.labels))


# -- checks ------------------------------------------------------------------------------------------------------------


CHECK_REASONS = {HEALTH: "TASK_HEALTH_CHECK_STATUS_UPDATED", GENERAL: "TASK_CHECK_STATUS_UPDATED"}
"""Mesos' reason for a status that reports a changed result, by the kind of check."""
_TIMES = {
    "delay_seconds": "delay_ms",
    "interval_seconds": "interval_ms",
    "timeout_seconds": "timeout_ms",
    "grace_period_seconds": "grace_ms",
}
_RESULTS = {COMMAND: "exit_code", HTTP: "status_code", TCP: "succeeded"}
_SHELL = ("/bin/sh", "-c")


def check_of(task: Json, purpose: str) -> Check | None:
    """Convert the field `purpose` of a TaskInfo; None if it is not set. Raises InvalidInput, with Mesos' texts."""
    if purpose not in task:
        return None
    noun = purpose.replace("_", " ")
    try:
        check = Check(**_probe_fields(task[purpose], purpose, noun), **_schedule_fields(task[purpose]))
    except InvalidInput as error:
        raise InvalidInput(f"Task uses invalid {noun}: {error}") from None
    if problem := check_error(check, None):
        raise InvalidInput(f"Task uses invalid {noun}: {problem}")
    return check


def _probe_fields(info: Json, purpose: str, noun: str) -> Json:
    kind = info.get("type", "").lower()
    if not kind and purpose == HEALTH and (COMMAND in info) != (HTTP in info):
        kind = COMMAND if COMMAND in info else HTTP  # the form before Mesos 1.1
    if not kind:
        raise InvalidInput(f"{'HealthCheck' if purpose == HEALTH else 'CheckInfo'} must specify 'type'")
    if kind not in _RESULTS:
        raise InvalidInput(f"'{kind.upper()}' is not a valid {noun} type")
    if kind not in info:
        raise InvalidInput(f"Expecting '{kind}' to be set for {kind.upper()} {noun}")
    own = info[kind]
    if kind == COMMAND:
        return _command_fields(own if purpose == HEALTH else own[COMMAND], noun)
    if kind == HTTP and (kind := own.get("scheme", HTTP)) not in (HTTP, HTTPS):
        raise InvalidInput(f"Unsupported HTTP {noun} scheme: '{kind:.100}'")
    return {"kind": kind, "port": own["port"], "path": own.get("path", "/"), "ipv6": own.get("protocol") == "IPv6"}


def _command_fields(info: Json, noun: str) -> Json:
    shell = info.get("shell", True)
    if "value" not in info:
        raise InvalidInput(f"Command {noun} must contain '{'shell command' if shell else 'executable path'}'")
    argv = (*_SHELL, info["value"]) if shell else (info["value"], *info.get("arguments", ())[1:])
    variables = info.get("environment", {}).get("variables", ())
    return {
        "kind": COMMAND,
        "argv": argv,
        "env": tuple((variable["name"], variable.get("value", "")) for variable in variables),
    }


def _schedule_fields(info: Json) -> Json:
    """Mesos accepts any time that is not negative, so times are moved into their ranges here."""
    found = {"consecutive_failures": max(1, info["consecutive_failures"])} if "consecutive_failures" in info else {}
    for theirs, ours in _TIMES.items():
        if theirs in info:
            if not info[theirs] >= 0:
                raise InvalidInput(f"Expecting '{theirs}' to be non-negative")
            least, most = RANGES[ours]
            found[ours] = math.ceil(min(max(least, info[theirs] * 1_000), most))
    return found


def check_json(check: Check, purpose: str) -> Json:
    """Return the HealthCheck or CheckInfo, for a custom executor."""
    own: Json = {"port": check.port}
    kind = HTTP if check.kind == HTTPS else check.kind
    if kind == COMMAND:
        is_shell = check.argv[:-1] == _SHELL
        own = {"value": check.argv[-1]} if is_shell else {"value": check.argv[0], "arguments": list(check.argv)}
        own["shell"] = is_shell
        if check.env:
            own["environment"] = {"variables": [{"name": name, "value": value} for name, value in check.env]}
    elif kind == HTTP:
        own["path"] = check.path
    found: Json = {theirs: getattr(check, ours) / 1_000 for theirs, ours in _TIMES.items()}
    if purpose == HEALTH:
        found["consecutive_failures"] = check.consecutive_failures
        if check.kind == HTTPS:
            own["scheme"] = HTTPS
        if check.ipv6 and kind != COMMAND:
            own["protocol"] = "IPv6"
    else:
        del found["grace_period_seconds"]
        own = {COMMAND: own} if kind == COMMAND else own
    return {"type": kind.upper(), kind: own, **found}


def check_status_json(status: CheckStatus) -> Json:
    """Return the CheckStatusInfo."""
    kind = HTTP if status.kind == HTTPS else status.kind
    code = status.code
    if kind not in _RESULTS:  # a native executor may report any kind and any code
        return {"type": "UNKNOWN"}
    if code is None or not 0 <= code < 1 << 31:
        return {"type": kind.upper(), kind: {}}
    return {"type": kind.upper(), kind: {_RESULTS[kind]: code == 0 if kind == TCP else code}}


def check_status_of(info: Json) -> CheckStatus | None:
    """Convert a CheckStatusInfo; None if it has no known type."""
    kind = info.get("type", "").lower()
    if kind not in _RESULTS:
        return None
    code = info.get(kind, {}).get(_RESULTS[kind])
    return CheckStatus(kind, int(not code) if kind == TCP and code is not None else code)
