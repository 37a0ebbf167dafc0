"""What a team's executor may keep after its tasks have ended, with plain files for its cgroup."""

from __future__ import annotations

import asyncio
import os
import socket
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.cgroups import reclaim
from mesos_actor.isolation.cgroups.cgroup import Cgroup
from mesos_actor.isolation.cgroups.host import cgroup_of
from mesos_actor.isolation.cgroups.reclaim import ReclaimIsolator
from mesos_actor.isolation.cgroups.sockets import served_ports
from mesos_actor.isolation.pipeline.isolator import Limitation
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources

NAME = ContainerId("c")
pytestmark = pytest.mark.skipif(not cgroup_of(os.getpid()), reason="needs a mounted cgroup v2 hierarchy")


class Watch(list[str]):
    def limit(self, container_id: ContainerId, limitation: Limitation) -> None:
        self.append(limitation.kind)

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        self.append(event)


@pytest.mark.parametrize(
    ("has_port", "kind", "ephemeral", "kills"),
    [
        (True, socket.SOCK_STREAM, "1 65535", []),
        (False, socket.SOCK_STREAM, "1 65535", ["ports"]),
        (False, socket.SOCK_DGRAM, "1 65535", []),
        (False, socket.SOCK_DGRAM, "1 2", ["ports"]),
    ],
)
def test_the_last_size_is_enforced_and_a_kept_port_ends_the_container(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_port: bool, kind: int, ephemeral: str, kills: list[str]
) -> None:
    (tmp_path / "ephemeral").write_text(ephemeral)
    monkeypatch.setattr(reclaim, "EPHEMERAL_PORTS", tmp_path / "ephemeral")
    own_id = Path(cgroup_of(os.getpid())).stat().st_ino
    monkeypatch.setattr(reclaim, "served_ports", lambda _id, protocol: served_ports(own_id, protocol))
    for name, content in (("memory.current", 300 << 20), ("memory.max", 512 << 20), ("memory.stat", "file 1")):
        (tmp_path / name).write_text(f"{content}\n")
    isolator, watch = ReclaimIsolator(lambda _: Cgroup(NAME, str(tmp_path)), grace_s=0), Watch()

    async def shrink(port: int) -> None:
        isolator.start(watch)
        own = Resources.of(ports=f"[{port}-{port}]")
        for size in (Resources.of(mem=512) + own, Resources.of(mem=128) + (own if has_port else Resources())):
            closed = ((port, port),)
            launch = LaunchContainer(NAME, FrameworkId("f"), Command(()), size, closed_ports=closed, team_name="lab")
            isolator.update(NAME, launch)
        while (tmp_path / "memory.max").read_text().strip() != str(128 << 20):
            await asyncio.sleep(0.001)
        isolator.close()

    with socket.socket(type=kind) as server:
        server.bind(("127.0.0.1", 0))
        if kind == socket.SOCK_STREAM:
            server.listen()
        asyncio.run(asyncio.wait_for(shrink(server.getsockname()[1]), 30))
    assert watch == kills


def test_the_sockets_of_other_cgroups_are_not_listed() -> None:
    own_id = Path(cgroup_of(os.getpid())).stat().st_ino
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]

        assert [port in served_ports(one, socket.IPPROTO_TCP) for one in (own_id, own_id + 1)] == [True, False]
