"""The watch of uncounted socket memory, on real network namespaces with limits of 1 MiB and a few MiB of data."""

from __future__ import annotations

import itertools
import os
import socket
import struct
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.confinement.namespaces import loopback_up
from mesos_actor.isolation.confinement.syscalls import CLONE_NEWNET, setns
from mesos_actor.isolation.network import memory_watch
from mesos_actor.isolation.network.memory_watch import GROWTH_BYTES, SocketMemoryWatch
from mesos_actor.isolation.pipeline.periodic import PeriodicIsolator
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.values import PortMapping
from tests.isolation.network.test_isolator import of_team

PORT, OTHER_HOST = 8_080, "10.99.0.2"


class Host:
    """Containers that consist of one process with a network namespace."""

    def __init__(self, work_dir: Path, stack: ExitStack) -> None:
        self.stack = stack
        self.pids: dict[str, int] = {}
        self.spare_bytes = 1 << 40
        self.network = Mock(**{"joined.return_value": None, "endpoints.return_value": ()})
        self.watch = SocketMemoryWatch(work_dir, self.network, self._cgroup_of)
        self.watch.start(Mock())

    def _cgroup_of(self, name: ContainerId) -> Mock:
        return Mock(**{"pids.return_value": (self.pids[name],), "node.memory.max": 1 << 20})

    def add(self, name: str, team: str = "lab", joins: str = "", is_only_team: bool = False) -> None:
        self.watch.prepare(replace(of_team(name, team), is_only_team=is_only_team), "")
        if joins:
            self.pids[name] = self.pids[joins]
            return
        argv = ["unshare", "-n", "sh", "-c", "echo; exec cat"]
        process = self.stack.enter_context(subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        if not (process.stdout and process.stdout.readline()):
            pytest.skip("may not make a network namespace")
        self.pids[name] = process.pid

    def hold(self, name: str, kind: str, count: int) -> None:
        """Leave `count` times 30 KB unread in the container."""
        with ThreadPoolExecutor(1) as thread, Path(f"/proc/{self.pids[name]}/ns/net").open("rb") as namespace:
            thread.submit(setns, namespace.fileno(), CLONE_NEWNET).result()
            thread.submit(self._hold, kind, count).result()

    def _hold(self, kind: str, count: int) -> None:
        keep, data = self.stack.enter_context, bytes(30_000)
        loopback_up()
        if kind == "netlink":
            get_loopback = struct.pack("=IHH8x 4xi8x", 32, 18, 1, 1)  # RTM_GETLINK
            for _ in range(count):
                keep(socket.socket(socket.AF_NETLINK, socket.SOCK_RAW)).send(get_loopback * 15)
            return
        server = keep(socket.create_server(("", PORT)))
        if kind == "remote":
            subprocess.run(["ip", "address", "add", OTHER_HOST, "dev", "lo"], check=True)
        for index in range(count):
            source = (OTHER_HOST if kind == "remote" else "127.0.0.1", 0)
            client = keep(socket.create_connection(("127.0.0.1", PORT), source_address=source))
            client.sendall(data)
            if kind == "accepted" and index:  # one waits, or the connections would not be listed
                keep(server.accept()[0])
            elif kind == "reset":
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                client.close()

    def terminated(self, growth_bytes: int = GROWTH_BYTES) -> list[str]:
        self.spare_bytes -= growth_bytes
        context = Mock()
        for action in self.watch.take_turns():
            action(context)
        assert context.log.call_args_list == []
        assert {call.args[1].kind for call in context.limit.call_args_list} <= {"memory"}
        return [call.args[0] for call in context.limit.call_args_list]


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    if os.geteuid():
        pytest.skip("needs root")
    with ExitStack() as stack:
        made = Host(tmp_path, stack)
        monkeypatch.setattr(memory_watch, "spare_bytes", lambda: made.spare_bytes)
        monkeypatch.setattr(memory_watch, "TURN_S", 60.0)
        monkeypatch.setattr(memory_watch, "MAX_TURN_S", 60.0)
        yield made


@pytest.mark.parametrize(
    ("kind", "is_published", "is_counted"),
    [
        ("waiting", True, True),
        ("reset", False, True),
        ("remote", False, True),
        ("netlink", False, True),
        ("accepted", False, False),
        ("remote", True, False),
        ("reset", True, False),
    ],
)
def test_only_what_no_cgroup_counts_and_no_outsider_can_cause_terminates(
    host: Host, kind: str, is_published: bool, is_counted: bool
) -> None:
    if is_published:
        endpoint = Mock(
            container_id="large", ports=(PortMapping(host_port=31_000, container_port=PORT),), port_ranges=()
        )
        host.network.endpoints.return_value = (endpoint,)
    for name, count in (("small", 4), ("large", 50)):
        host.add(name)
        host.hold(name, kind, count)
    assert host.terminated() == ["large"] * is_counted


def test_a_group_shares_its_memory_and_a_single_team_is_not_watched(host: Host) -> None:
    host.add("alone", is_only_team=True)
    host.add("first")
    host.add("second", joins="first")
    for name in ("alone", "first"):
        host.hold(name, "waiting", 45)
    assert host.terminated() == []
    host.hold("first", "netlink", 45)
    assert host.terminated() == ["first", "second"]


def test_a_look_waits_for_growth_and_a_restarted_agent_looks_too(host: Host, tmp_path: Path) -> None:
    host.add("a")
    assert host.terminated() == []
    host.hold("a", "waiting", 50)
    assert (host.terminated(GROWTH_BYTES - 1), host.terminated(1)) == ([], ["a"])

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(PeriodicIsolator, "start", start := Mock())
        second = Host(tmp_path, host.stack)
    second.pids = host.pids
    assert (start.call_count, second.terminated(), set(second.watch.recover(()))) == (1, ["a"], {"a"})
    second.watch.cleanup(ContainerId("a"))
    assert not Host(tmp_path, host.stack).watch.recover(())


def test_an_endless_look_at_one_team_does_not_stop_that_at_another(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    host.add("a", "lab")
    host.add("b", "ads")
    endless = Path(f"/proc/{host.pids['a']}/ns/net").stat()

    def measure(namespace: int, _: object) -> Iterator[int]:
        return itertools.repeat(0 if os.path.samestat(os.fstat(namespace), endless) else 1 << 30)

    monkeypatch.setattr(memory_watch, "uncounted_bytes", measure)
    monkeypatch.setattr(memory_watch, "MAX_TURN_S", 0.002)
    assert any(host.terminated() == ["b"] for _ in range(100))
