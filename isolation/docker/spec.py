"""Converts launches to Docker Engine HTTP requests, and engine states to exit messages. Pure.

Requests and limits are converted too. CPU requests become shares, as in Mesos. Memory becomes a limit with no extra
swap. Limits that the engine cannot enforce are rejected, never ignored. Disk is accepted because it is a request, but
the engine does not limit it.

Source: Docker Engine API v1.41 (ContainerCreate, ContainerInspect, ContainerUpdate); Mesos src/docker/docker.cpp.
"""

import hashlib
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from mesos_actor.isolation.cgroups.limits import MEM_MIN_BYTES, QUOTA_MIN_US
from mesos_actor.isolation.network.host_address import find_cluster_address
from mesos_actor.isolation.pipeline.command import CommandError, directory_of, launch_environment
from mesos_actor.isolation.pipeline.paths import SANDBOX_INSIDE
from mesos_actor.isolation.pipeline.time_zones import find_zone_mount
from mesos_actor.isolation.pipeline.volumes import hand_over, sandbox_owner
from mesos_actor.isolation.privacy.plan import SECRETS_INSIDE, secret_mounts
from mesos_actor.isolation.privacy.secret_files import SecretFiles
from mesos_actor.protocol import environment
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import ContainerExited, LaunchContainer
from mesos_actor.protocol.messages.values import (
    NO_LIMITS,
    UNLIMITED,
    Command,
    ContainerSpec,
    PortMapping,
    RLimit,
    TaskLimits,
    Volume,
)
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.validation import capabilities
from mesos_actor.protocol.validation.container import container_error
from mesos_actor.protocol.validation.image_reference import DOCKER_ARCHIVE, parse_image_reference
from mesos_actor.protocol.validation.limits import PERIOD_US
from mesos_actor.protocol.validation.network import BRIDGE, ports_text, published_error
from mesos_actor.protocol.validation.rlimits import rlimits_error
from mesos_actor.protocol.validation.team_limits import default_pids

SHARES_A_CPU = 1_024
"""The CPU shares that a container gets for each requested cpu."""
SHARES_MIN = 2
"""The fewest CPU shares of a container."""
_NOT_KEPT = ("cpus_burst_us", "mem_high_bytes", "io_weight", "hugetlb", "pinned_cpus")
"""Unsupported limits. CpusetCpus could pin processors, but could not keep the engine's other containers off them."""
_RATES = {
    "io_read_bytes": "BlkioDeviceReadBps",
    "io_write_bytes": "BlkioDeviceWriteBps",
    "io_reads": "BlkioDeviceReadIOps",
    "io_writes": "BlkioDeviceWriteIOps",
}
_NO_ULIMITS = ("as",)
"""The rlimits that the engine does not accept (go-units, ulimit.go)."""
NO_QUOTA = -1
"""The value that means "unlimited" for a quota or a process count."""


def engine_limits(
    resources: Resources, limits: TaskLimits, pids_limit: int = 0, disk: str | None = None
) -> dict[str, Any]:
    """Build the HostConfig fields. `pids_limit`: the default process limit; 0: none. `disk`: the device node of the
    sandbox's disk, or None if not needed. Raises CommandError for limits that the engine cannot enforce."""
    for field in _NOT_KEPT:
        value = getattr(limits, field)
        if value != getattr(NO_LIMITS, field):
            shown = "set" if field == "hugetlb" else value
            raise CommandError(
                f"limits: {field} is {shown}, which Docker Engine cannot keep; leave it out, or use container.type "
                "'linux'"
            )
    if resources.scalar("gpus"):
        raise CommandError(
            "gpus: a container of Docker Engine gets no GPU; use container.type 'linux', on an agent with cgroups"
        )

    found: dict[str, Any] = {}
    if resources.millicpus():
        millicpus = (resources - resources.revocable()).millicpus()  # revocable cpus get the least weight
        found["CpuShares"] = max(SHARES_MIN, millicpus * SHARES_A_CPU // 1_000)
    if limits.cpus_milli is not None and limits.cpus_milli != UNLIMITED:
        found["CpuPeriod"] = PERIOD_US
        found["CpuQuota"] = max(QUOTA_MIN_US, limits.cpus_milli * PERIOD_US // 1_000)
    found |= _memory(resources, limits)
    pids = limits.pids if limits.pids is not None else resources.scalar("pids") // 1_000 or pids_limit
    if pids > 0:
        found["PidsLimit"] = pids
    for field, name in _RATES.items():
        rate = getattr(limits, field)
        if rate is not None:
            if not disk:
                raise CommandError(f"limits: {field} is {rate}, and the sandbox's disk has no device node to name")
            found[name] = [{"Path": disk, "Rate": rate}]
    return found


def _memory(resources: Resources, limits: TaskLimits) -> dict[str, int]:
    """The memory fields. MemorySwap is memory plus swap."""
    swap = limits.mem_swap_bytes or 0
    memory = resources.mem_bytes() if limits.mem_bytes is None else limits.mem_bytes
    if not memory or memory == UNLIMITED:
        if swap > 0:
            raise CommandError(
                f"limits: mem_swap_bytes is {swap}, which Docker Engine keeps beside a limit on memory only; limit mem "
                "too, or use container.type 'linux'"
            )
        return {}
    memory = max(MEM_MIN_BYTES, memory)
    return {"Memory": memory, "MemorySwap": UNLIMITED if swap == UNLIMITED else memory + swap}


def engine_ulimits(rlimits: Sequence[RLimit]) -> list[dict[str, Any]]:
    """Build HostConfig.Ulimits. The daemon sets them, so permissions are not checked here. Raises CommandError."""
    if problem := rlimits_error(rlimits):
        raise CommandError(f"rlimits: {problem}")
    for limit in rlimits:
        if limit.kind in _NO_ULIMITS:
            raise CommandError(
                f"rlimits: '{limit.kind}' is not a limit that Docker Engine sets; leave it out, or use container.type "
                "'linux'"
            )
    return [{"Name": limit.kind, "Soft": limit.soft, "Hard": limit.hard} for limit in rlimits]


def engine_update(resources: Resources, limits: TaskLimits, pids_limit: int = 0) -> dict[str, Any]:
    """Build the ContainerUpdate body: like engine_limits, but removed limits are reset explicitly. I/O limits stay as
    at launch: the engine cannot change them on a running container, and an executor's never change."""
    limits = replace(limits, **dict.fromkeys(_RATES))
    none = {"CpuQuota": NO_QUOTA, "MemorySwap": NO_QUOTA, "PidsLimit": NO_QUOTA}
    return none | engine_limits(resources, limits, pids_limit)


CONTAINER_LABEL = "mesos-actor.container"
"""The Docker label that holds our id of a container."""
FRAMEWORK_LABEL = "mesos-actor.framework"
"""The Docker label that holds the id of a container's framework."""
AGENT_LABEL = "mesos-actor.agent"
"""The Docker label that holds the key of a container's agent."""
MAX_NAME = 63
"""The most characters of a container's id that its name in the engine includes."""
ENGINE_FIELDS = frozenset(
    (
        *("argv", "shell", "env", "user", "container", "rlimits", "cwd", "stop_signal"),
        # The agent carries these out, around the engine's container.
        *("uris", "output", "mounts", "secrets", "secret_uses", "ports", "expands", "templates", "given_endpoints"),
        "rendered_endpoints",
        *("credential", "fresh_container", "results", "fixed_ports"),
        # These have errors of their own: the first two at the launch, and `input` at the first write.
        *("terminal", "group_volumes", "input"),
        # The output stays in the sandbox, and the missing receipt tells the submitter to fetch it.
        "output_files",
    )
)
"""The fields of a Command that are taken care of with Docker Engine. A command that sets any other is refused."""
_PLAIN_COMMAND = Command(())
_NETWORKS = {"host": "host", "none": "none", "own": "bridge", BRIDGE: "bridge"}
_UNSAFE = re.compile(r"[^a-zA-Z0-9_.-]").sub


class EngineState(msgspec.Struct, frozen=True):
    """The state of one container, as reported by Docker Engine."""

    engine_id: str
    status: str
    """`created`, `running`, `paused`, `exited`, `dead` ..."""
    pid: int = 0
    exit_code: int = 0
    oom: bool = False
    error: str = ""
    stop_signal: str = ""
    labels: dict[str, str] = {}
    mem_limit_bytes: int = 0

    @property
    def has_started(self) -> bool:
        return self.status not in ("created", "configured", "initialized")

    @property
    def has_ended(self) -> bool:
        return self.status in ("exited", "dead", "removing", "stopped")


def agent_key(work_dir: str) -> str:
    """The key that distinguishes this agent's containers from others on the same engine."""
    return hashlib.sha256(os.fsencode(work_dir)).hexdigest()[:16]


def engine_name(key: str, container_id: ContainerId) -> str:
    """A readable, unique name for the container in the engine."""
    digest = hashlib.sha256(f"{key}/{container_id}".encode()).hexdigest()[:16]
    return f"mesos-actor-{_UNSAFE('-', container_id)[:MAX_NAME]}-{digest}"


def labels_of(launch: LaunchContainer, key: str) -> dict[str, str]:
    """The labels by which a restarted agent finds the launch's container."""
    return {CONTAINER_LABEL: launch.container_id, FRAMEWORK_LABEL: launch.framework_id, AGENT_LABEL: key}


def spec_of(command: Command) -> ContainerSpec:
    """The command's container spec. Raises CommandError if it does not describe a Docker container."""
    spec = command.container
    if spec is None or not spec.image:
        raise CommandError("container.image: is empty; name the image that the container is made of")
    if command.terminal:
        raise CommandError("terminal: is not supported in Docker Engine; leave it or the container's type out")
    _check_fields(command)
    if problem := container_error(spec):
        raise CommandError(f"container: {problem}")
    reference = parse_image_reference(spec.image)
    if reference.is_on_disk and reference.transport != DOCKER_ARCHIVE:
        raise CommandError(f"container.image: {spec.image!r}: Docker Engine loads docker-archive: tarballs only")
    return spec


def _check_fields(command: Command) -> None:
    for name in command.__struct_fields__:
        if name not in ENGINE_FIELDS and getattr(command, name) != getattr(_PLAIN_COMMAND, name):
            raise CommandError(f"{name}: Docker Engine cannot apply it; leave it out, or use container.type 'linux'")


def volume_error(volume: Volume, roots: Iterable[str]) -> str | None:
    """An error message if the volume's resolved host path is outside the allowed `roots`, else None."""
    roots = tuple(roots)
    path = volume.host_path
    if any(path == root or path.startswith(root.rstrip("/") + "/") for root in roots):
        return None
    allowed = ", ".join(roots) or "no directory at all"
    return f"volume: this agent lets tasks use {allowed}, not {path!r}"


def _check_network(launch: LaunchContainer, spec: ContainerSpec) -> None:
    if launch.replaces_host_network:
        raise CommandError(
            "network: the access table keeps this task off the host's network; in Docker Engine, set the network "
            "'bridge' and publish its ports, or use the type 'linux'"
        )
    if launch.command.group_volumes or (launch.group_container and spec.network == "bridge"):
        raise CommandError("container: Docker Engine shares no network or volume in a task group; use the type 'linux'")
    if problem := published_error(launch.command, launch.resources):
        raise CommandError(f"container: {problem}")


def create_parameters(
    launch: LaunchContainer,
    image: str,
    sandbox: str,
    key: str,
    extra: Mapping[str, str],
    pids_limit: int = 0,
    disk: str | None = None,
) -> dict[str, Any]:
    """Build the ContainerCreate body. `pids_limit`: the default process limit. `disk`: the device node of the sandbox's
    disk. Raises CommandError."""
    command = launch.command
    spec = spec_of(launch.command)
    _check_network(launch, spec)
    ours = {environment.SECRETS: SECRETS_INSIDE} if launch.secrets else {}
    if spec.ports:
        ours[environment.PORTS] = ports_text(spec.ports)
    env = launch_environment(launch, SANDBOX_INSIDE, {**extra, **ours})
    mounts = [_mount(volume) for volume in (Volume(sandbox, SANDBOX_INSIDE), *spec.volumes)]
    host: dict[str, Any] = {
        "NetworkMode": _NETWORKS[spec.network],
        "Mounts": mounts,
        "ReadonlyRootfs": spec.read_only_root,
        "RestartPolicy": {"Name": "no"},
    }
    if launch.is_of_a_team:  # its root could leave a set-user-ID program in the sandbox, which is on the host
        host["SecurityOpt"] = ["no-new-privileges"]
    pids = default_pids(launch.resources, launch.team_name, pids_limit)
    host |= engine_limits(launch.resources, launch.limits, pids, disk)
    if "Memory" in host:
        host["ShmSize"] = host["Memory"]
    if spec.dropped_capabilities:
        kept = capabilities.remaining(spec.dropped_capabilities)
        host["CapDrop"] = [name for name in capabilities.DOCKER if name not in kept]
    if command.rlimits:
        host["Ulimits"] = engine_ulimits(command.rlimits)
    body: dict[str, Any] = {
        "Image": image,
        "Env": [f"{name}={value}" for name, value in env.items()],
        "Labels": labels_of(launch, key),
        "HostConfig": host,
        "OpenStdin": False,
        "Tty": False,
    }
    if spec.ports:
        host["PortBindings"] = _port_bindings(launch, spec)
        body["ExposedPorts"] = {port: {} for port in host["PortBindings"]}
    if command.stop_signal:
        body["StopSignal"] = f"SIG{command.stop_signal}"
    if spec.hostname:
        body["Hostname"] = spec.hostname
    if command.cwd:
        body["WorkingDir"] = directory_of(command, SANDBOX_INSIDE)
    if user := _user_of(launch, spec):
        body["User"] = user
    if spec.init is not None:
        host["Init"] = spec.init
    if command.shell:
        body["Entrypoint"] = ["/bin/sh", "-c"]
        body["Cmd"] = list(command.argv)
    elif command.argv:
        body["Cmd"] = list(command.argv)
    if spec.entrypoint is not None:
        body["Entrypoint"] = list(spec.entrypoint) or [""]  # [""] clears the image's entrypoint
    return body


def _user_of(launch: LaunchContainer, spec: ContainerSpec) -> str:
    if spec.user and launch.command.user and launch.is_of_a_team:  # the engine's users are the host's
        raise CommandError("container.user: Docker Engine runs a team's image as its Unix user; use the type 'linux'")
    return spec.user or launch.command.user


def _port_bindings(launch: LaunchContainer, spec: ContainerSpec) -> dict[str, list[dict[str, str]]]:
    bindings: dict[str, list[dict[str, str]]] = {}
    for mapping in spec.ports:
        of_port = bindings.setdefault(f"{mapping.container_port}/{mapping.protocol}", [])
        of_port += ({"HostIp": ip, "HostPort": str(mapping.host_port)} for ip in _host_ips(launch, mapping))
    return bindings


def _host_ips(launch: LaunchContainer, mapping: PortMapping) -> list[str]:
    """The addresses at which a published port answers; an empty one means all. May block on a name server."""
    if mapping.host_ip or mapping.host_port in launch.command.fixed_ports:
        return [mapping.host_ip]

    advertised = launch.default_env.get(environment.HOST_IP, "localhost")
    masters = [master.rpartition(":")[0] for master in launch.default_env.get(environment.MASTERS, "").split(",")]
    address = find_cluster_address([advertised, *masters])
    return ["127.0.0.1", address] if address else ["127.0.0.1"]


def persistent_mounts(launch: LaunchContainer, sandbox: str) -> list[dict[str, Any]]:
    """The mounts of the launch's persistent volumes, which get the owner of its sandbox. Raises CommandError."""
    try:
        sources = [hand_over(volume, sandbox, sandbox_owner(sandbox)) for volume in launch.volumes]
    except (InvalidInput, OSError) as error:
        raise CommandError(str(error)) from None
    pairs = zip(sources, launch.volumes, strict=True)
    return [
        _mount(Volume(str(source), str(Path(SANDBOX_INSIDE, mount.path)), mount.read_only)) for source, mount in pairs
    ]


def mounted_secrets(launch: LaunchContainer, sandbox: str) -> list[dict[str, Any]]:
    """Write the launch's secrets into memory, and return their mounts. Raises CommandError."""
    if not launch.secrets:
        return []
    try:
        directory = SecretFiles(Path(sandbox).parents[2]).write_for_all_users(launch.container_id, launch.secrets)
    except (InvalidInput, OSError) as error:
        raise CommandError(f"secrets: cannot be stored: {error}") from None
    return [_mount(Volume(*pair, read_only=True)) for pair in secret_mounts(launch, str(directory), SANDBOX_INSIDE)]


def zone_mounts(launch: LaunchContainer) -> list[dict[str, Any]]:
    """Return the mount of the job's time zone, unless a volume has that file. Only the engine sees the image's."""
    zone = find_zone_mount(launch.command)
    if zone is None:
        return []
    file, target = zone
    if any(Path(target).is_relative_to(volume.container_path) for volume in spec_of(launch.command).volumes):
        return []
    return [_mount(Volume(str(file), target, read_only=True))]


def _mount(volume: Volume) -> dict[str, Any]:
    kind, source = ("volume", volume.name) if volume.name else ("bind", volume.host_path)
    return {"Type": kind, "Source": source, "Target": volume.container_path, "ReadOnly": volume.read_only}


def exited_of(container_id: ContainerId, state: EngineState) -> ContainerExited:
    """Build the exit message. Like a shell, the engine reports signal N as 128 + N, so `exit 137` looks like KILL."""
    code = state.exit_code
    if state.oom:
        limit = f" of {state.mem_limit_bytes} bytes" if state.mem_limit_bytes else ""
        text = f"out of memory: it went past its limit{limit}"
        signal = code - 128 if code > 128 else 9
        return ContainerExited(container_id, signal=signal, text=text, limitation="memory")
    if 128 < code <= 128 + 64:
        return ContainerExited(container_id, signal=code - 128, text=state.error)
    if not 0 <= code <= 255:
        return ContainerExited(container_id, text=f"the engine tells the exit status {code}")
    return ContainerExited(container_id, exit_status=code, text=state.error)
