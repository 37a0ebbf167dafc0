"""The network isolator on a pretended network."""

import os
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.network.isolator import NetworkIsolator
from mesos_actor.isolation.pipeline.isolator import BaseIsolator, Isolation, IsolatorError, Limitation
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command, ContainerSpec, PortMapping
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.network.pretended_network import PretendedNetwork

A, B, C = ContainerId("a"), ContainerId("b"), ContainerId("c")
KEY = "0123abcd"
ALL = ["ma0123abcd-2", "ma0123abcd-2", "ma0123abcd-br", "rules"]
MOUNTS = [line.split() for line in Path("/proc/self/mounts").read_text().splitlines()]
CGROUP_ROOT = next((one[1] for one in MOUNTS if one[2] == "cgroup2" and os.access(one[1], os.W_OK)), "")


class Log:
    def __init__(self) -> None:
        self.events: list[str] = []

    def limit(self, container_id: ContainerId, limitation: Limitation) -> None:
        raise AssertionError((container_id, limitation))

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        self.events.append(event)


class MakesContainers(BaseIsolator):
    makes_containers = True


def agent(host: PretendedNetwork, subnet: str = "172.30.0.0/16") -> NetworkIsolator:
    made = NetworkIsolator(host.root.parent / "work", KEY, subnet, host)
    made.start(Log())
    made.recover(())
    return made


def launch(name: ContainerId, *ports: PortMapping, **fields: Any) -> LaunchContainer:
    spec = ContainerSpec(network="bridge", ports=ports, **fields)
    resources = Resources.parse("cpus:1;ports:[31000-31009]")
    return LaunchContainer(name, FrameworkId("f"), Command(("x",), container=spec), resources)


def of_team(name: str, team: str, ports: str = "", is_executor: bool = False) -> LaunchContainer:
    """A container that asked for the host's network, and belongs to a team."""
    return replace(
        launch(ContainerId(name)),
        resources=Resources.parse(f"cpus:1;ports:[{ports}]" if ports else "cpus:1"),
        env={"MESOS_ACTOR_AGENT": "tcp://10.0.0.2:5051/agent"},
        executor=is_executor,
        private=True,
        team_name=team,
        replaces_host_network=True,
    )


def refused(isolator: NetworkIsolator, wanted: LaunchContainer) -> str:
    """As all isolators together refuse it: what was made is taken back."""
    with pytest.raises(IsolatorError) as caught:
        Isolation([isolator, MakesContainers()]).prepare(wanted, "/sandbox")
    assert caught.value.reason == "spawn"
    return caught.value.text
