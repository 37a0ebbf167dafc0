"""At which addresses of its host a container's port answers."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import PortMapping
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.confinement.needs import NEEDS_IMAGES
from tests.isolation.network.network_bench import A, agent, launch, refused
from tests.isolation.network.pretended_network import PretendedNetwork
from tests.structure.sources import ROOT


@NEEDS_IMAGES
@pytest.mark.slow
def test_only_a_fixed_port_is_public_and_containers_have_the_hosts_mtu(tmp_path: Path) -> None:
    program = [sys.executable, "-m", "tests.isolation.network.two_networks", str(tmp_path)]

    before, after, mtus = json.loads(subprocess.check_output(["unshare", "--net", "--mount", *program], cwd=ROOT))

    private = "loopback private"
    public = "loopback private public"
    assert before == [private, public, "loopback", public, private, public]
    assert after == "loopback public"
    assert mtus == [1_400, 1_400]


def test_an_address_that_the_host_lacks_is_refused(tmp_path: Path) -> None:
    wanted = launch(A, PortMapping(31_000, 80, host_ip="198.51.100.7"))

    assert "this host has no address 198.51.100.7" in refused(agent(PretendedNetwork(tmp_path / "host")), wanted)


def test_a_job_file_names_addresses_and_fixed_ports() -> None:
    container = {"image": "app", "network": "bridge", "publish": ["0.0.0.0:PORT0:53/udp", "31080:80"]}
    spec = service_spec({"name": "web", "ports": 1, "container": container})

    command, _ = spec.port_command(spec.to_command(), Resources.parse("ports:[31000-31000,31080-31080]"))

    assert command.container is not None
    assert command.container.ports == (PortMapping(31_000, 53, "udp", "0.0.0.0"), PortMapping(31_080, 80))
    assert command.fixed_ports == (31_080,)
    with pytest.raises(InvalidInput, match="no IPv4 address"):
        service_spec({"name": "web", "container": container | {"publish": ["10.0.0.256:80:80"]}})
