"""Converts between mesos.v1.ContainerInfo and a command's container, and names the fields that have no effect."""

import re
from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS
from mesos_actor.protocol.messages.values import (
    UNLIMITED,
    Command,
    ContainerSpec,
    GroupVolume,
    PortMapping,
    RLimit,
    SecretUse,
    Volume,
)
from mesos_actor.protocol.validation import capabilities
from mesos_actor.protocol.validation.network import BRIDGE, MAX_PORTS
from mesos_actor.protocol.validation.rlimits import rlimits_error
from mesos_actor.protocol.validation.secrets import MAX_TASK_SECRETS, secrets_error

type Json = dict[str, Any]

BRIDGE_NAMES = (BRIDGE, "mesos-bridge")
"""The names of networks that stand for the agent's bridge."""
PARAMETERS = ("cap-drop", "env", "hostname", "read-only", "ulimit", "user", "workdir")
"""The options of `docker run` that are applied. Many others would bypass the operator's limits and grants."""
CAPABILITY_SETS = ("effective_capabilities", "capability_info", "bounding_capabilities")
"""The fields of LinuxInfo that name capabilities. A container gets only the capabilities that all given sets hold."""
MAX_IGNORED_CHARS = 300
"""Limit on the text that lists a task's fields which have no effect."""


def in_container(command: Command, info: Json) -> Command:
    """Return `command` with the settings of a mesos.v1.ContainerInfo. Raises InvalidInput."""
    docker = info.get("type") == "DOCKER"
    own = info.get("docker", {}) if docker else info.get("mesos", {}).get("image", {}).get("docker", {})
    parameters = {parameter["key"]: parameter["value"] for parameter in own.get("parameters", ())}
    variables = (text.partition("=") for text in _repeated(info, "env"))
    network, ports = _network_of(info, own)
    spec = ContainerSpec(
        image=own.get("image" if docker else "name", ""),
        type="docker" if docker else "",
        volumes=tuple(
            volume_of(volume)
            for volume in info.get("volumes", ())
            if not (_group_volume_of(volume) or is_secret_volume(volume))
        ),
        network=network,
        ports=ports,
        pull="always" if own.get("force_pull_image") else "missing",
        pull_secret=_name_of(own["config"]) if "reference" in own.get("config", {}) else "",
        read_only_root=parameters.get("read-only", "0").lower() not in ("0", "f", "false"),
        hostname=parameters.get("hostname") or info.get("hostname") or "",
        dropped_capabilities=_dropped_capabilities(info),
    )
    confined = spec.image or spec.volumes or network != "host" or spec.hostname or spec.dropped_capabilities
    return replace(
        command,
        env=command.env | {name: value for name, equals, value in variables if equals},
        user=parameters.get("user", command.user),
        cwd=parameters.get("workdir", ""),
        container=spec if confined else None,
        rlimits=_rlimits_of(info),
        terminal="tty_info" in info and not docker,
        group_volumes=tuple(filter(None, map(_group_volume_of, info.get("volumes", ())))),
    )


def _repeated(info: Json, key: str) -> list[str]:
    """Return all values of one of Docker's parameters."""
    return [parameter["value"] for parameter in info.get("docker", {}).get("parameters", ()) if parameter["key"] == key]


def _dropped_capabilities(info: Json) -> tuple[str, ...]:
    kept = set(capabilities.remaining(_repeated(info, "cap-drop")))
    kept.update(name.upper().removeprefix("CAP_") for name in _repeated(info, "cap-add"))
    for field in CAPABILITY_SETS:
        if field in info.get("linux_info", {}):
            kept &= set(info["linux_info"][field].get("capabilities", ()))
    return tuple(name for name in capabilities.DOCKER if name not in kept)


def _rlimits_of(info: Json) -> tuple[RLimit, ...]:
    """Convert `rlimit_info` and Docker's `ulimit` parameters. As in Mesos, a limit without values means unlimited."""
    limits = []
    for rlimit in info.get("rlimit_info", {}).get("rlimits", ()):
        kind = rlimit.get("type", "").removeprefix("RLMT_").lower()
        if ("soft" in rlimit) != ("hard" in rlimit):
            raise InvalidInput(f"Invalid resource limits: '{kind}' needs both 'soft' and 'hard', or neither")
        limits.append(RLimit(kind, rlimit.get("soft", UNLIMITED), rlimit.get("hard", UNLIMITED)))
    for text in _repeated(info, "ulimit"):
        found = re.fullmatch(r"([a-z]{1,16})=(-1|[0-9]{1,18})(?::(-1|[0-9]{1,18}))?", text)
        if found is None:
            raise InvalidInput(f"Docker's parameter ulimit '{text:.100}' is not NAME=SOFT or NAME=SOFT:HARD")
        limits.append(RLimit(found[1], int(found[2]), int(found[3] or found[2])))
    if problem := rlimits_error(limits):
        raise InvalidInput(f"Invalid resource limits: {problem}")
    return tuple(limits)


def _network_of(info: Json, docker: Json) -> tuple[str, tuple[PortMapping, ...]]:
    mode = docker.get("network", "HOST")
    if mode == "BRIDGE":
        return BRIDGE, port_mappings_of(docker)
    if mode == "USER" or info.get("type") != "DOCKER":
        if bridge := bridge_of(info):
            return BRIDGE, port_mappings_of(docker) or port_mappings_of(bridge)
        if mode == "USER":
            raise InvalidInput("Docker's network USER is not supported: use HOST, BRIDGE or NONE")
    return mode.lower(), ()


def bridge_of(container: Json) -> Json | None:
    """Return the ContainerInfo's named NetworkInfo, if any. Raises InvalidInput unless that is the agent's bridge."""
    named: list[Json] = [network for network in container.get("network_infos", ()) if "name" in network]
    if named and (len(named) > 1 or named[0]["name"] not in BRIDGE_NAMES):
        name = named[-1]["name"]
        raise InvalidInput(f"Network '{name:.100}' of 'network_infos' is not supported: name only 'mesos-bridge'")
    return named[0] if named else None


def port_mappings_of(network: Json) -> tuple[PortMapping, ...]:
    """Convert the `port_mappings` of a NetworkInfo or DockerInfo. Raises InvalidInput if there are too many."""
    mappings = network.get("port_mappings", ())
    if len(mappings) > MAX_PORTS:
        raise InvalidInput(f"The network has {len(mappings)} 'port_mappings'; at most {MAX_PORTS} are accepted")
    return tuple(
        PortMapping(mapping["host_port"], mapping["container_port"], mapping.get("protocol", "tcp"))
        for mapping in mappings
    )


def _port_mapping_json(mapping: PortMapping) -> Json:
    """Convert a port mapping, without the host's address, for which Mesos has no field."""
    return {"host_port": mapping.host_port, "container_port": mapping.container_port, "protocol": mapping.protocol}


def _group_volume_of(info: Json) -> GroupVolume | None:
    source = info.get("source", {}).get("sandbox_path", {})
    if source.get("type") != "PARENT":
        return None
    return GroupVolume(source["path"], info["container_path"], info.get("mode") == "RO")


def volume_of(info: Json) -> Volume:
    """Convert a mesos.v1.Volume. Raises InvalidInput."""
    target = info["container_path"]
    read_only = info.get("mode") == "RO"
    source = info.get("source", {})
    if "host_path" in info:
        return Volume(info["host_path"], target, read_only)
    if (named := source.get("docker_volume")) is None:
        raise InvalidInput(f"Volume at '{target}' needs a 'host_path' or a PARENT sandbox path or a 'docker_volume'")
    if named.get("driver_options", {}).get("parameter"):
        raise InvalidInput(f"Volume at '{target}' has 'driver_options'; give them to `docker volume create` instead")
    return Volume("", target, read_only, name=named["name"], driver=named.get("driver", ""))


def ignored_fields(task: Json) -> str:
    """Return the names of a valid TaskInfo's fields that have no effect; never their values, which may be secret."""
    launched = task.get("executor", task)
    found = ["the task's container"] if "executor" in task and "container" in task else []
    if container := launched.get("container"):
        docker = container.get("docker", {})
        found += [f"linux_info.{name}" for name in _ignored_linux_fields(container.get("linux_info", {}))]
        found += ["tty_info"] if docker and "tty_info" in container else []
        found += [f"docker.{name}" for name in ("privileged", "volume_driver") if docker.get(name)]
        image = container.get("mesos", {}).get("image", {}).get("docker", {})
        found += ["image.docker.credential"] if "credential" in image else []
        found += ["image.docker.config.value"] if "value" in image.get("config", {}) else []
        keys = dict.fromkeys(parameter["key"] for parameter in docker.get("parameters", ()))
        if all(name.upper().removeprefix("CAP_") in capabilities.DOCKER for name in _repeated(container, "cap-add")):
            keys.pop("cap-add", None)
        found += [f"docker.parameters[{key}]" for key in keys if key not in PARAMETERS]
    return ", ".join(found)[:MAX_IGNORED_CHARS]


def _ignored_linux_fields(linux: Json) -> Iterator[str]:
    for field, value in linux.items():
        if field in CAPABILITY_SETS:
            yield from (f"{field}[{name}]" for name in value.get("capabilities", ()) if name not in capabilities.DOCKER)
        elif field != "share_cgroups":  # the decoder adds its default
            yield field


def container_json(spec: ContainerSpec) -> Json:
    """Return the mesos.v1.ContainerInfo of a valid container."""
    found: Json = {"type": "MESOS", "volumes": list(map(_volume_json, spec.volumes))}
    if spec.hostname:
        found["hostname"] = spec.hostname
    if spec.dropped_capabilities:
        kept = {"capabilities": list(capabilities.remaining(spec.dropped_capabilities))}
        found["linux_info"] = {"bounding_capabilities": kept}
    ports = {"port_mappings": list(map(_port_mapping_json, spec.ports))}
    if spec.type == "docker":
        network = "BRIDGE" if spec.network == "own" else spec.network.upper()
        docker = {"image": spec.image, "network": network, "force_pull_image": spec.pull == "always", **ports}
        return found | {"type": "DOCKER", "docker": docker}
    if spec.image:
        found["mesos"] = {"image": {"type": "DOCKER", "docker": {"name": spec.image}}}
    if spec.network == BRIDGE:
        found["network_infos"] = [{"name": "mesos-bridge", **ports}]
    return found


def _volume_json(volume: Volume) -> Json:
    found: Json = {"container_path": volume.container_path, "mode": "RO" if volume.read_only else "RW"}
    if volume.name:
        return found | {"source": {"type": "DOCKER_VOLUME", "docker_volume": {"name": volume.name}}}
    return found | {"host_path": volume.host_path}


# -- secrets -----------------------------------------------------------------------------------------------------------


MAX_USES = 2 * MAX_TASK_SECRETS
"""Limit on the variables and paths in which one task uses secrets."""


def is_secret_volume(volume: Json) -> bool:
    """Whether a mesos.v1.Volume has a secret as its source."""
    return "secret" in volume.get("source", {})


def with_secrets(command: Command, info: Json, container: Json) -> Command:
    """Return `command` with the secrets of a mesos.v1.CommandInfo and its ContainerInfo. A reference names a secret of
    the task's role. A value that the message itself holds becomes an ordinary variable. Raises InvalidInput."""
    variables = [variable for variable in info.get("environment", {}).get("variables", ()) if "secret" in variable]
    volumes = list(filter(is_secret_volume, container.get("volumes", ())))
    if not (variables or volumes):
        return command
    env = dict(command.env)
    uses = []
    for variable in variables:
        if "value" in variable["secret"]:
            try:
                env[variable["name"]] = variable["secret"]["value"]["data"].decode()
            except UnicodeDecodeError:
                raise InvalidInput(f"The secret of the variable '{variable['name']:.100}' is not UTF-8 text") from None
        else:
            env.pop(variable["name"], None)
            uses.append(SecretUse(_name_of(variable["secret"]), variable=variable["name"]))
    uses += (SecretUse(_name_of(volume["source"]["secret"]), path=volume["container_path"]) for volume in volumes)
    names = tuple(dict.fromkeys(use.name for use in uses))
    if len(uses) > MAX_USES or any(len(use.variable + use.path) > MAX_ID_CHARS for use in uses):
        raise InvalidInput(f"Use secrets in at most {MAX_USES} variables and paths of up to {MAX_ID_CHARS} characters")
    if problem := secrets_error(names):
        raise InvalidInput(f"Invalid secret: {problem}")
    return replace(command, env=env, secrets=names, secret_uses=tuple(uses))


def _name_of(secret: Json) -> str:
    """The name of a referenced secret; `NAME.KEY` if the reference has a key."""
    if "reference" not in secret:
        raise InvalidInput("The secret needs a 'reference'; store its value with `mesos-actor secret set`")
    return ".".join(filter(None, (secret["reference"]["name"], secret["reference"].get("key"))))
