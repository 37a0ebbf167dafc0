"""The isolator of network `bridge`, with pretended programs: what it makes, takes back, recovers and refuses."""

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from mesos_actor.isolation.confinement.isolator import RootIsolator
from mesos_actor.isolation.network import isolator as connections
from mesos_actor.isolation.network.commands import Connection, NetworkError, NetworkHost, Ran, run_program
from mesos_actor.isolation.network.isolator import ConnectionSweeper, NetworkIsolator
from mesos_actor.isolation.network.plan import Endpoint, NetworkPlan
from mesos_actor.isolation.pipeline.isolator import IsolatorError
from mesos_actor.isolation.pipeline.records import ContainerRecords
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command, PortMapping
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.network.network_bench import (
    ALL,
    KEY,
    A,
    B,
    C,
    Log,
    agent,
    launch,
    of_team,
    refused,
)
from tests.isolation.network.pretended_network import PretendedNetwork


@pytest.fixture
def host(tmp_path: Path) -> PretendedNetwork:
    return PretendedNetwork(tmp_path / "host")


def test_container_gets_an_address_and_its_ports(host: PretendedNetwork) -> None:
    isolator = agent(host)
    wanted = launch(A, PortMapping(31_000, 80), PortMapping(31_001, 53, "udp"))

    assert isolator.slow(wanted)
    assert isolator.prepare(wanted, "/sandbox").env == {
        "MESOS_CONTAINER_IP": "172.30.0.2",
        "MESOS_ACTOR_PORTS": "31000:80/tcp,31001:53/udp",
    }
    assert host.left() == sorted(ALL)
    assert "tcp . 31000 : 172.30.0.2 . 80" in host.table
    assert host.inside["ma0123abcd-2"][-1] == "route add default via 172.30.0.1"
    assert host.text("proc/sys/net/ipv4/ip_forward") == "1"
    assert host.text("proc/sys/net/ipv4/conf/ma0123abcd-br/route_localnet") == "1"
    joined = isolator.joined(A)
    assert joined is not None
    assert joined.namespace == str(host.spaces / "ma0123abcd-2")
    assert Path(joined.resolver).read_text() == "nameserver 10.0.0.53\n"
    isolator.started(A, 1)
    watch = isolator._watch
    assert isinstance(watch, Log)
    assert watch.events == ["forwarding_allowed"]

    isolator.cleanup(A)
    isolator.cleanup(A)
    assert host.left() == []
    assert list((host.root.parent / "work" / "networks").iterdir()) == []
    assert isolator.joined(A) is None


def test_containers_without_a_bridge_are_left_alone(host: PretendedNetwork) -> None:
    isolator = agent(host)
    wanted = LaunchContainer(A, FrameworkId("f"), Command(("x",)), Resources())
    assert isolator.slow(launch(A, type="docker"))
    assert not isolator.slow(wanted)
    assert isolator.prepare(wanted, "/sandbox").env == {}
    isolator.cleanup(A)
    assert host.left() == []
    assert host.transactions == 0


def test_the_bridge_is_shared_and_removed_with_its_last_container(host: PretendedNetwork) -> None:
    isolator = agent(host)
    isolator.prepare(launch(A, PortMapping(31_000, 80)), "/sandbox")
    # The port is offered again before its last owner is cleaned up.
    isolator.prepare(launch(B, PortMapping(31_000, 81)), "/sandbox")
    assert [line for line in host.lines if "type bridge" in line] == [host.lines[0]]
    assert "{ tcp . 31000 : 172.30.0.3 . 81 }" in host.table
    isolator.cleanup(A)
    assert "{ tcp . 31000 : 172.30.0.3 . 81 }" in host.table
    assert host.left() == ["ma0123abcd-3", "ma0123abcd-3", "ma0123abcd-br", "rules"]
    isolator.prepare(launch(C), "/sandbox")
    isolator.cleanup(B)
    assert host.left() == ["ma0123abcd-4", "ma0123abcd-4", "ma0123abcd-br", "rules"], (
        "no address is given out again soon"
    )
    isolator.cleanup(C)
    assert host.left() == []


def test_a_restarted_agent_recovers_its_containers_networks(host: PretendedNetwork) -> None:
    first = agent(host)
    for name, port in ((A, 31_000), (B, 31_001)):
        first.prepare(launch(name, PortMapping(port, 80)), "/sandbox")
    broken = host.root.parent / "work" / "networks" / "broken"
    broken.write_bytes(b"{")
    os.utime(broken, (0, 0))  # the host has crashed since

    second = NetworkIsolator(host.root.parent / "work", KEY, host=host)
    second.start(Log())
    assert second.recover((A,)) == [B]
    assert not broken.exists()
    second.cleanup(B)
    assert "{ tcp . 31000 : 172.30.0.2 . 80 }" in host.table
    assert second.prepare(launch(C), "/sandbox").env["MESOS_CONTAINER_IP"] == "172.30.0.4"
    assert second.recover((A, C)) == []
    assert second.recover((C,)) == [A]
    second.cleanup(A)
    second.cleanup(C)
    assert host.left() == []


def test_a_restarted_agent_recreates_lost_networks(host: PretendedNetwork) -> None:
    first = agent(host)
    for name, port in ((A, 31_000), (B, 31_001)):
        first.prepare(launch(name, PortMapping(port, 80)), "/sandbox")
    there, rules = host.left(), host.table
    host.table = ""
    (host.links / "ma0123abcd-br").rmdir()
    host.lines.clear()

    second = NetworkIsolator(host.root.parent / "work", KEY, host=host)
    second.start(Log())
    assert second.recover((A, B)) == []

    assert host.left() == there
    assert host.table == rules
    joined = [line for line in host.lines if "master" in line]
    assert sorted(joined) == [f"link set dev ma0123abcd-{number} master ma0123abcd-br up" for number in (2, 3)]


def test_bridge_that_somebody_took_away_is_made_again_for_all(host: PretendedNetwork) -> None:
    isolator = agent(host)
    isolator.prepare(launch(A), "/sandbox")
    (host.links / "ma0123abcd-br").rmdir()
    host.lines.clear()
    isolator.prepare(launch(B), "/sandbox")

    assert [line for line in host.lines if line.endswith("-2 master ma0123abcd-br up")]


def test_network_that_cannot_be_restored_is_reported(host: PretendedNetwork) -> None:
    agent(host).prepare(launch(A), "/sandbox")
    host.refuse["nft"] = "no such kernel"
    second, log = NetworkIsolator(host.root.parent / "work", KEY, host=host), Log()
    second.start(log)

    assert second.recover((A,)) == []
    assert log.events == ["network_not_restored"]


def test_unrecorded_networks_are_removed_before_the_first_launch(host: PretendedNetwork) -> None:
    agent(host).prepare(launch(A), "/sandbox")
    ContainerRecords(host.root.parent / "work" / "networks", Endpoint).remove(A)
    (host.spaces / "somebody-else").touch()

    isolator = agent(host)
    isolator.prepare(launch(B), "/sandbox")
    assert sorted(host.left()) == sorted([*ALL, "somebody-else"])
    assert len(host.inside) == 1


def test_after_a_crash_of_the_host_nothing_is_there_to_take_back(host: PretendedNetwork) -> None:
    records = ContainerRecords(host.root.parent / "work" / "networks", Endpoint)
    records.start()
    records.write(A, Endpoint(container_id=A, number=9, subnet="172.30.0.0/16", made_ns=1))
    isolator = NetworkIsolator(host.root.parent / "work", KEY, host=host)
    isolator.start(Log())
    assert isolator.recover(()) == [A]
    isolator.cleanup(A)
    assert isolator.recover(()) == []


@pytest.mark.parametrize(
    ("piece", "said", "expected"),
    [
        ("netns add", "Operation not permitted", "give the agent CAP_NET_ADMIN"),
        ("type bridge", "Error: Unknown device type.", "modprobe -a bridge veth"),
        ("type veth", "RTNETLINK answers: File exists", "cannot connect the container with the bridge: `ip -batch -`"),
        ("route add default", "Nexthop has invalid gateway.", "cannot give the container its address"),
        ("map published", "Error: Could not process rule: No such file or directory", "modprobe -a nft_chain_nat"),
        ("route show", "", "cannot read this host's routes: `ip -json -4 route show table all` says: exit status 1"),
    ],
)
def test_what_the_kernel_refuses_is_said_and_undone(
    host: PretendedNetwork, piece: str, said: str, expected: str
) -> None:
    isolator = agent(host)
    host.refuse[piece] = said

    text = refused(isolator, launch(A, PortMapping(31_000, 80)))
    assert expected in text
    assert "not taken back" not in text
    assert host.left() == []
    host.refuse.clear()
    isolator.prepare(launch(A, PortMapping(31_000, 80)), "/sandbox")


def test_a_failed_cleanup_is_retried(host: PretendedNetwork) -> None:
    isolator = agent(host)
    isolator.prepare(launch(A), "/sandbox")
    host.refuse["netns delete"] = "busy"
    with pytest.raises(IsolatorError, match=r"network: cannot remove a network namespace.*busy"):
        isolator.cleanup(A)
    host.refuse.clear()
    isolator.cleanup(A)
    assert host.left() == []


def test_what_can_be_known_is_refused_before_anything_is_made(host: PretendedNetwork) -> None:
    isolator = agent(host)
    assert "'host_port' 32000 is not among the 'ports' resources" in refused(
        isolator, launch(A, PortMapping(32_000, 1))
    )
    host.routes.append({"dst": "172.16.0.0/12", "dev": "vpn0"})
    assert "overlaps with the route 172.16.0.0/12 dev vpn0" in refused(isolator, launch(A))
    host.routes.clear()
    host.absent = ["nft"]
    assert "needs the program `nft`" in refused(isolator, launch(A))
    watch = Log()
    isolator.start(watch)
    assert watch.events == ["no_bridge_network"]
    assert host.left() == []
    for subnet in ("172.30.0.0", "172.30.0.1/16", "10.0.0.0/8", "8.8.0.0/16", "127.0.0.0/16", "x"):
        with pytest.raises(InvalidInput, match="container_subnet"):
            NetworkIsolator(host.root, KEY, subnet, host)


def test_full_and_changed_subnets_are_reported(host: PretendedNetwork) -> None:
    isolator = agent(host, "10.1.0.0/29")
    for number in range(5):
        isolator.prepare(launch(ContainerId(f"c{number}")), "/sandbox")
    assert "all addresses of 10.1.0.0/29 are taken by 5 containers" in refused(isolator, launch(A))
    changed = agent(host, "10.2.0.0/29")
    changed.cleanup(ContainerId("c4"))
    before = host.table
    assert "10.2.0.0/29 is new, and 4 containers" in refused(changed, launch(A, PortMapping(31_000, 80)))
    assert host.table == before
    assert "10.1.0.0/29" in before


def test_namespaces_that_only_look_like_ours_are_left_alone(host: PretendedNetwork) -> None:
    (host.spaces / f"ma{KEY}-mine").touch()
    agent(host).prepare(launch(A), "/sandbox")
    assert f"ma{KEY}-mine" in host.left()


def test_host_without_ipv6_and_without_nameserver(host: PretendedNetwork) -> None:
    (host.root / "proc/sys/net/ipv6").rmdir()
    (host.root / "etc/resolv.conf").unlink()
    isolator = agent(host)
    isolator.prepare(launch(A), "/sandbox")
    assert not any("addrgenmode" in line for line in (*host.lines, *host.inside["ma0123abcd-2"]))
    joined = isolator.joined(A)
    assert joined is not None
    assert joined.resolver == ""


def test_agent_without_bridge_says_why(tmp_path: Path) -> None:
    for user_id, why in ((1000, "is for agents of root"), (0, "has no isolator here")):
        root = RootIsolator(tmp_path, user_id=user_id)
        with pytest.raises(IsolatorError, match=rf"^container: network: 'bridge' {why}.*start the agent as root"):
            root.prepare(launch(A), "/sandbox")


def test_container_joins_its_network_and_sees_its_resolver(host: PretendedNetwork, tmp_path: Path) -> None:
    isolator = agent(host)
    isolator.prepare(launch(A), "/sandbox")
    confine = RootIsolator(tmp_path, user_id=0, joined=isolator.joined).prepare(launch(A), "/s").confine
    assert confine["joined"] == {"net": str(host.spaces / "ma0123abcd-2")}
    assert "net" not in confine["namespaces"]
    (mounted,) = confine["volumes"]
    assert mounted["target"] == "/etc/resolv.conf"
    assert mounted["read_only"] is True


def test_programs_are_told_by_their_input_and_their_words_are_kept(tmp_path: Path) -> None:
    assert run_program(["cat"], "word") == Ran(0, "word", "")
    assert run_program(["sh", "-c", "echo no >&2; exit 3"], "") == Ran(3, "", "no\n")
    with pytest.raises(NetworkError, match="cannot start `no-such-program`"):
        run_program(["no-such-program"], "")
    bare = NetworkHost(lambda argv, told: Ran(0, "words"), tmp_path, path="/nowhere")
    assert bare.namespaces("ma") == []
    assert bare.has_link("lo") is True
    assert bare.has_link("ma0123abcd-br") is False
    with pytest.raises(NetworkError, match="install iproute2"):
        bare.make_bridge(NetworkPlan(KEY, "172.30.0.0/16"))
    lazy = NetworkHost(lambda argv, told: Ran(0, "[]"), tmp_path)
    with pytest.raises(NetworkError, match="cannot set /proc/sys/net/ipv4"):
        lazy.make_bridge(NetworkPlan(KEY, "172.30.0.0/16"))


def test_a_group_shares_one_namespace_until_its_last_container_is_gone(host: PretendedNetwork) -> None:
    isolator = agent(host)
    for name, group in ((A, A), (C, C), (B, A)):
        isolator.prepare(replace(launch(name), group_container=group), "/sandbox")
    first, second, other = (Path(one.namespace) for one in map(isolator.joined, (A, B, C)) if one)
    assert first == second != other

    restarted = agent(host)
    restarted.cleanup(A)
    assert first.exists()
    restarted.cleanup(B)
    assert not first.exists()
    assert other.exists()


def test_bandwidth_is_limited_in_both_directions_or_the_launch_fails(host: PretendedNetwork) -> None:
    isolator = agent(host)
    wanted = msgspec.structs.replace(launch(A), resources=Resources.parse("cpus:1;network_bandwidth:80"))
    host.refuse["tbf"] = "Error: Specified qdisc kind is unknown."
    assert "modprobe sch_tbf" in refused(isolator, wanted)

    host.refuse.clear()
    isolator.prepare(wanted, "/sandbox")
    outside, inside = (line for line in host.lines if "tbf" in line)
    assert outside.startswith("qdisc replace dev ma0123abcd-") and " dev eth0 root tbf rate 80000kbit " in inside


def test_among_teams_no_task_can_open_the_directory_that_ip_locks(host: PretendedNetwork) -> None:
    isolator = agent(host)
    host.spaces.chmod(0o755)
    isolator.prepare(launch(A), "/sandbox")
    assert host.spaces.stat().st_mode & 0o777 == 0o755

    isolator.prepare(of_team("b", "ads"), "/sandbox")
    assert host.spaces.stat().st_mode & 0o777 == 0o711


# The sweep of tracked connections, with a pretended table. tests/cgroup/test_network.py uses the kernel's.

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

    def has_program(self, name: str) -> bool:
        return name == "conntrack" or super().has_program(name)

    def connections(self) -> Iterator[Connection]:
        self.now_s += 1
        return iter(self.entries)

    def forget_connections(self, selection: Sequence[str]) -> None:
        self.deleted.append(" ".join(selection))

    def is_local(self, address: str) -> bool:
        return address == HOST

    def sweep(self, after_s: float = 60) -> list[tuple[str, str]]:
        self.now_s += after_s
        return self.sweeper.sweep()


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
    assert host.sweep() == []
    assert host.sweep() == []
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
