"""ContainerInfo is applied, refused, or reported as ignored."""

from __future__ import annotations

from typing import Any

import pytest

from mesos_actor.actors.gateway_parts.container_translation import container_json
from mesos_actor.actors.gateway_parts.translation import Json, command_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.mesos.codec import read_protobuf, write_protobuf
from tests.actors.gateway_parts.mesos_client import Client

TRUE = {"value": "true"}
BRIDGE = {"name": "mesos-bridge", "port_mappings": [{"host_port": 1, "container_port": 80}]}


def docker(parameters: Json, **fields: Any) -> Json:
    pairs = [{"key": key, "value": value} for key, value in parameters.items()]
    return {"type": "DOCKER", "docker": {"image": "i", "parameters": pairs, **fields}}


def test_docker_gets_all_arguments_and_the_supported_parameters() -> None:
    info = docker({"user": "7:7", "workdir": "/w", "env": "A=b=c", "read-only": "true"})
    command = command_of({"shell": False, "value": "echo", "arguments": ["a"]}, info)
    assert (command.argv, command.user, command.cwd, command.env) == (("echo", "a"), "7:7", "/w", {"A": "b=c"})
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
    assert (state, message.partition("them: ")[2]) == ("TASK_RUNNING", "docker.privileged, docker.parameters[volume]")
