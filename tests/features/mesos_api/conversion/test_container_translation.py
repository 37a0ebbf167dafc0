"""ContainerInfo is applied, refused, or reported as ignored."""

from typing import Any

import pytest

from mesos_actor.features.mesos_api.conversion.container_translation import container_json, ignored_fields
from mesos_actor.features.mesos_api.conversion.translation import Json, command_of
from mesos_actor.features.mesos_api.encoding.codec import read_protobuf, write_protobuf
from mesos_actor.features.mesos_api.encoding.schema import normal
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import RLimit
from mesos_actor.protocol.validation.capabilities import DOCKER, remaining
from tests.features.mesos_api.mesos_client import Client

TRUE = {"value": "true"}
BRIDGE = {"name": "mesos-bridge", "port_mappings": [{"host_port": 1, "container_port": 80}]}


def docker(parameters: Json, **fields: Any) -> Json:
    pairs = [{"key": key, "value": value} for key, value in parameters.items()]
    return {"type": "DOCKER", "docker": {"image": "i", "parameters": pairs, **fields}}


def test_docker_gets_all_arguments_and_the_supported_parameters() -> None:
    info = docker({"user": "7:7", "workdir": "/w", "env": "A=b=c", "read-only": "true"})
    command = command_of({"shell": False, "value": "echo", "arguments": ["a"]}, info)
    assert command.argv == ("echo", "a")
    assert command.user == "7:7"
    assert command.cwd == "/w"
    assert command.env == {"A": "b=c"}
    assert command.container is not None and command.container.read_only_root


@pytest.mark.parametrize(
    ("info", "network"),
    [(docker({}, network="NONE"), "none"), ({"type": "MESOS", "network_infos": [BRIDGE]}, "bridge")],
)
def test_the_network_is_kept_in_both_directions(info: Json, network: str) -> None:
    spec = command_of(TRUE, info | {"volumes": [{"host_path": "/a", "container_path": "/b", "mode": "RO"}]}).container
    assert spec is not None and spec.network == network
    shown = read_protobuf("ContainerInfo", write_protobuf("ContainerInfo", container_json(spec)))
    assert command_of(TRUE, shown).container == spec


@pytest.mark.parametrize("info", [docker({}, network="USER"), {"type": "MESOS", "network_infos": [{"name": "vlan"}]}])
def test_another_network_is_refused(info: Json) -> None:
    with pytest.raises(InvalidInput, match="not supported"):
        command_of(TRUE, info)


def test_the_scheduler_is_told_of_ignored_fields() -> None:
    client = Client().subscribe().launch(container=docker({"volume": "/:/host", "env": "A=b"}, privileged=True))
    state, message = client.all("UPDATE", "state", "message")[-1].split("|")
    assert state == "TASK_RUNNING"
    assert message.partition("them: ")[2] == "docker.privileged, docker.parameters[volume]"


def linux(**sets: list[str]) -> Json:
    return {"type": "MESOS", "linux_info": {name: {"capabilities": names} for name, names in sets.items()}}


@pytest.mark.parametrize(
    ("info", "kept", "ignored"),
    [
        (docker({"cap-drop": "all", "cap-add": "cap_chown"}), {"CHOWN"}, ""),
        (docker({"cap-drop": "MKNOD", "cap-add": "SYS_TIME"}), set(DOCKER) - {"MKNOD"}, "docker.parameters[cap-add]"),
        (linux(bounding_capabilities=[]), set(), ""),
        (linux(bounding_capabilities=["KILL", "CHOWN"], effective_capabilities=["KILL"]), {"KILL"}, ""),
        (linux(capability_info=["KILL", "SYS_TIME"]), {"KILL"}, "linux_info.capability_info[SYS_TIME]"),
    ],
)
def test_capabilities_can_be_dropped_but_not_added(info: Json, kept: set[str], ignored: str) -> None:
    spec = command_of(TRUE, info).container

    assert spec is not None and set(remaining(spec.dropped_capabilities)) == kept
    assert ignored_fields({"command": TRUE, "container": normal("ContainerInfo", info)}) == ignored
    assert command_of(TRUE, normal("ContainerInfo", container_json(spec))).container == spec


def test_resource_limits_and_the_hostname_are_applied() -> None:
    limits = {"rlimits": [{"type": "RLMT_CORE"}, {"type": "RLMT_CPU", "soft": 1, "hard": 2}]}
    command = command_of(TRUE, docker({"ulimit": "nofile=64"}) | {"rlimit_info": limits, "hostname": "db"})

    assert command.rlimits == (RLimit("core", -1, -1), RLimit("cpu", 1, 2), RLimit("nofile", 64, 64))
    assert command.container is not None and command.container.hostname == "db"


@pytest.mark.parametrize("given", ["soft", "hard"])
def test_half_a_resource_limit_is_refused_instead_of_lifting_the_other_half(given: str) -> None:
    with pytest.raises(InvalidInput, match="both 'soft' and 'hard'"):
        command_of(TRUE, {"type": "MESOS", "rlimit_info": {"rlimits": [{"type": "RLMT_NOFILE", given: 64}]}})


@pytest.mark.parametrize(
    ("parameter", "text"),
    [
        ({"ulimit": "nofile"}, "NAME=SOFT"),
        ({"ulimit": "nofile=2:1"}, "above its hard"),
        ({"cap-drop": "CHWON"}, "did you mean CHOWN"),
        ({"hostname": "a b"}, "letters, digits"),
    ],
)
def test_an_invalid_restriction_is_a_task_error(parameter: Json, text: str) -> None:
    client = Client().subscribe().launch(container=docker(parameter))
    state, message = client.all("UPDATE", "state", "message")[-1].split("|")
    assert state == "TASK_ERROR" and text in message
