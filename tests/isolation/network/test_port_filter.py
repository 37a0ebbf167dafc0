"""The port filter in the real kernel. It needs no controller, so any cgroup v2 hierarchy will do."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.devices.filter import DEFAULT_RULES, attach
from mesos_actor.isolation.network.port_filter import PortsIsolator
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.network.network_bench import CGROUP_ROOT

BIND = """
import os, socket, sys
os.write(os.open(sys.argv[1] + "/cgroup.procs", os.O_WRONLY), b"0")
for port in range(31000, 31006):
    for family, host in ((socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::")):
        try:
            socket.socket(family).bind((host, port))
        except PermissionError:
            print(port)
        except OSError:
            pass  # in use
"""


@pytest.mark.skipif(not CGROUP_ROOT or os.geteuid() != 0, reason="needs root and cgroup v2")
def test_a_container_binds_only_the_closed_ports_that_it_has_now() -> None:
    cgroup = tempfile.mkdtemp(dir=CGROUP_ROOT)

    def refused() -> list[int]:
        return list(map(int, subprocess.check_output([sys.executable, "-S", "-c", BIND, cgroup]).split()))

    try:
        isolator, name = PortsIsolator(lambda _: cgroup), ContainerId("c")
        launch = LaunchContainer(name, FrameworkId("f"), Command(()), Resources.of(ports="[31002-31002]"))
        launch = replace(launch, closed_ports=((31_001, 31_004),))
        attach(cgroup, DEFAULT_RULES)
        isolator.prepare(launch, "")
        assert refused() == sorted(2 * [31_001, 31_003, 31_004])
        isolator.update(name, replace(launch, resources=Resources.of(ports="[31003-31004]")))
        assert refused() == sorted(2 * [31_001, 31_002])
        isolator.update(name, replace(launch, closed_ports=()))
        assert refused() == []
    finally:
        Path(cgroup).rmdir()
