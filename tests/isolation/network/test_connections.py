"""The sweep of tracked connections, with a pretended table. tests/cgroup/test_network.py uses the kernel's."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from unittest.mock import Mock

import pytest

from mesos_actor.isolation.network import connections
from mesos_actor.isolation.network.commands import Connection, NetworkError, NetworkHost
from mesos_actor.isolation.network.connections import ConnectionSweeper
from tests.isolation.network.pretended_network import PretendedNetwork
from tests.isolation.network.test_isolator import A, agent, of_team

HOST, REMOTE = "10.0.0.2", "10.0.0.3"


class Tracking(PretendedNetwork):
    """Reading its table takes a second."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.entries: list[Connection] = []
        self.deleted: list[str] = []
        self.now_s = 0.0
        self.isolator = agent(self)
        self.sweeper = ConnectionSweeper(self.isolator, self, lambda: self.now_s)

    def has_conntrack(self) -> bool:
        return True

    def connections(self) -> Iterator[Connection]:
        self.now_s += 1
        return iter(self.entries)

    def forget_connections(self, selection: Sequence[str]) -> None:
        self.deleted.append(" ".join(selection))

    def is_local(self, address: str) -> bool:
        return address == HOST

    def sweep(self, after_s: float = 60) -> list[str]:
        """Returns the terminated containers."""
        self.now_s += after_s
        watch = Mock()
        for action in self.sweeper.sweep():
            action(watch)
        return [call.args[0] for call in watch.limit.call_args_list]


def opened(number: int, count: int = 1, is_closed: bool = False) -> list[Connection]:
    return [Connection(f"172.30.0.{number}", REMOTE, REMOTE, is_closed=is_closed)] * count


def test_only_entries_of_ended_containers_and_former_owners_are_deleted(tmp_path: Path) -> None:
    host = Tracking(tmp_path / "host")
    for name, ports in (("a", ""), ("b", "31000-31001"), ("c", "31001-31001")):
        host.isolator.prepare(of_team(name, "ads", ports), "")
    host.isolator.cleanup(A)
    kept = [
        *opened(3),
        *opened(9, is_closed=True),
        Connection("172.30.0.1", "172.30.0.3", "172.30.0.3", 53),
        Connection(REMOTE, HOST, "172.30.0.3", 31_000),
        Connection(REMOTE, HOST, "172.30.0.3"),
        Connection(REMOTE, HOST, HOST, 53),
        Connection(REMOTE, HOST, "172.30.0.3", tcp_port=31_000),
        Connection("172.30.0.4", "172.30.0.3", "172.30.0.3", tcp_port=31_001),
        Connection(HOST, REMOTE, REMOTE, 31_000),
        Connection(REMOTE, HOST, "172.17.0.2", 31_002),
    ]
    stale = {
        "--orig-src 172.30.0.2": opened(2)[0],
        "--reply-src 172.30.0.2": Connection(REMOTE, HOST, "172.30.0.2"),
        "--proto udp --orig-port-dst 31001 --reply-src 172.30.0.3": Connection(REMOTE, HOST, "172.30.0.3", 31_001),
        "--proto tcp --orig-port-dst 31001 --reply-src 172.30.0.3": Connection(
            REMOTE, HOST, "172.30.0.3", tcp_port=31_001
        ),
        f"--proto udp --orig-port-dst 31000 --reply-src {HOST}": Connection(REMOTE, HOST, HOST, 31_000),
    }
    host.entries = [*kept, *stale.values()]
    assert (host.sweep(), host.sweep()) == ([], [])
    assert sorted(host.deleted) == sorted(stale)


def test_sweeps_are_bounded_and_the_rest_follows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "MAX_DELETIONS", 1)
    host = Tracking(tmp_path / "host")
    host.isolator.prepare(of_team("a", "ads"), "")
    host.entries = opened(7) + opened(8, 2)
    host.sweep()
    del host.entries[1:]
    host.sweep(after_s=4)
    assert host.deleted == ["--orig-src 172.30.0.8"]
    host.sweep(after_s=1)
    assert host.deleted[1:] == ["--orig-src 172.30.0.7"]


def test_the_output_of_conntrack_is_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    lines = """\
tcp      6 431999 ESTABLISHED src=1.0.0.1 dst=1.0.0.2 sport=5 dport=6 src=1.0.0.3 dst=1.0.0.1 sport=6 dport=5 [ASSURED]
tcp      6 119 TIME_WAIT src=1.0.0.1 dst=1.0.0.2 sport=5 dport=6 src=1.0.0.2 dst=1.0.0.1 sport=6 dport=5 mark=0 use=1
udp      17 29 src=1.0.0.1 dst=1.0.0.2 sport=5 dport=6 [UNREPLIED] src=1.0.0.3 dst=1.0.0.1 sport=7 dport=5 mark=9 use=1
icmp     1 29 src=1.0.0.1 dst=1.0.0.2 type=8 code=0 id=9 src=1.0.0.2 dst=1.0.0.1 type=0 code=0 id=9 mark=0 use=1"""
    # Its message can come in the middle of a line, because the list is buffered.
    script = f"printf '{lines[:45]}'; echo 'Operation failed: not permitted' >&2; echo '{lines[45:]}'; exit 1"
    (tmp_path / "conntrack").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "conntrack").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    found = NetworkHost().connections()
    assert [next(found)[2:] for _ in range(4)] == [
        ("1.0.0.3", 0, False, 6),
        ("1.0.0.2", 0, True, 6),
        ("1.0.0.3", 6, False, 0),
        ("1.0.0.2", 0, False, 0),
    ]
    with pytest.raises(NetworkError, match="not permitted; give the agent CAP_NET_ADMIN"):
        next(found)
