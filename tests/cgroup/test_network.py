"""Containers of network `bridge`, by the whole linux containerizer on a real kernel: who reaches whom, what is left."""

import os
import shutil
import socket
import struct
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from urllib.error import URLError
from urllib.request import urlopen

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.containerizer import ContainerizerConfig
from mesos_actor.isolation.linux import LinuxContainerizer, tree_name
from mesos_actor.isolation.network.commands import NetworkHost
from mesos_actor.isolation.network.isolator import ConnectionSweeper, NetworkIsolator
from mesos_actor.isolation.network.metadata import METADATA_IPV4
from mesos_actor.isolation.network.plan import Endpoint
from mesos_actor.isolation.pipeline.records import ContainerRecords
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    ContainerStarted,
    ForgetContainer,
    KillContainer,
    LaunchContainer,
    RecoverContainers,
)
from mesos_actor.protocol.messages.values import Command, ContainerSpec, PortMapping
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.validation.network import MARKS
from mesos_actor.runtime.system import syscalls as linux_calls
from tests.isolation.benches import RealBench
from tests.isolation.network.network_bench import Log, of_team

pytestmark = [pytest.mark.cgroup, pytest.mark.whole_kernel]

HOST, OUTSIDE = "10.99.0.1", "10.99.0.2"
SUBNET = "172.30.0.0/16"
FIRST = "172.30.0.2"
GET = "get() {{ printf 'GET /name HTTP/1.0\\r\\n\\r\\n' | busybox nc -w {0} $1 $2 | grep '^[a-z]*$' || echo nothing; }}"
"""A function of the shell. Not busybox' wget: linked statically, it dies when it looks up what `http` is."""
SERVE = "mkdir www; echo {0} >www/name; busybox httpd -p 8080 -h www; busybox httpd -p 8081 -h www; echo up; sleep 1000"


def do(line: str) -> str:
    return subprocess.run(line.split(), check=True, capture_output=True, text=True).stdout


def inside(namespace: str, script: str) -> str:
    argv = ["ip", "netns", "exec", namespace, "sh", "-c", script]
    return subprocess.run(argv, check=True, capture_output=True, text=True).stdout


def socket_at(namespace: str, port: int = 0, kind: int = socket.SOCK_DGRAM, protocol: int = 0) -> socket.socket:
    """A socket of ours that stands in another network namespace: only the thread that made it was there."""

    def make() -> socket.socket:
        with Path(f"/run/netns/{namespace}").open("rb") as file:
            linux_calls.setns(file.fileno(), linux_calls.CLONE_NEWNET)
        made = socket.socket(type=kind, proto=protocol)
        made.settimeout(20)
        made.bind(("", port))
        return made

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(make).result()


class NetworkBench(RealBench):
    """With another host at this one, that knows the way to the containers' network."""

    def __init__(self, work_dir: Path) -> None:
        self.serial = 0
        # The kernel loads them by itself, one after the other, which takes 15 s in the emulated machine.
        modules = "nf_tables nft_chain_nat nft_nat nft_masq nft_fib_ipv4 nft_ct nf_conntrack_netlink"
        do(f"modprobe -a bridge veth {modules}")
        do("ip link set lo up")
        do("ip netns add outside")
        do("ip link add wire type veth peer name eth0 netns outside")
        do(f"ip address add {HOST}/24 dev wire")
        do("ip link set wire up")
        do(f"ip -n outside address add {OUTSIDE}/24 dev eth0")
        do("ip -n outside link set eth0 up")
        do(f"ip -n outside route add {SUBNET} via {HOST}")
        www = work_dir.parent / "www"
        www.mkdir(parents=True)
        (www / "name").write_text("outside\n")
        do(f"ip netns exec outside busybox httpd -p 80 -h {www}")

        def make(path: Path) -> LinuxContainerizer:
            config = ContainerizerConfig(
                work_dir=path, executor_environment=lambda _: {}, container_subnet=SUBNET, find_address=lambda: HOST
            )
            return LinuxContainerizer(config, launcher_idle_s=5, exit_repeat_us=400_000)

        super().__init__(work_dir, make)
        self.prefix = f"ma{tree_name(work_dir)[-8:]}-"

    def run(self, script: str, *ports: PortMapping) -> ContainerId:
        self.serial += 1
        name = ContainerId(f"c.{self.serial:012}")
        command = Command((script,), shell=True, container=ContainerSpec(network="bridge", ports=ports))
        resources = Resources.parse("cpus:0.1;mem:64;ports:[31000-31009]")
        self.send(LaunchContainer(name, FrameworkId("c1-0001"), command, resources))
        return name

    def drop_agent(self) -> None:
        getattr(self.port, "_isolation").close()  # noqa: B009 - a dead agent restores no rules
        super().drop_agent()

    def serving(self, name: str, *ports: PortMapping) -> ContainerId:
        container_id = self.run(SERVE.format(name), *ports)
        heard = self.inbox.messages
        self.until(lambda: any(getattr(one, "container_id", "") == container_id for one in heard), "an answer")
        assert self.inbox.take(ContainerStarted, container_id), heard
        self.until(lambda: "up" in self.said(container_id), f"the service: {self.said(container_id, 'stderr')}")
        return container_id

    def said(self, container_id: ContainerId, stream: str = "stdout") -> str:
        path = self.sandbox(container_id) / stream
        return path.read_text() if path.exists() else ""

    def end(self, *containers: ContainerId) -> None:
        for name in containers:
            self.send(KillContainer(name, 0))
            self.expect(ContainerExited, name)
            self.send(ForgetContainer(name))

    def until_unpublished(self, port: int) -> None:
        """Wait for the cleanup thread. A connection that begins earlier is sent to a link that is about to vanish."""
        self.until(lambda: str(port) not in do("nft list ruleset").replace(self.prefix[2:-1], ""), f"{port} is free")

    def links(self) -> set[str]:
        """Ours, and our network namespaces."""
        places = Path("/run/netns"), Path("/sys/class/net")
        return {str(path) for place in places for path in place.iterdir() if path.name.startswith(self.prefix)}

    def left(self) -> list[str]:
        """What there is of ours on this host. The rules are asked for last, because that starts a program."""
        found = [*self.links(), *map(str, (self.work_dir / "networks").iterdir())]
        return found or [line for line in do("nft list tables").splitlines() if "mesos_actor" in line]


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NetworkBench]:
    made = NetworkBench(tmp_path_factory.mktemp("network") / "agent")
    yield made
    made.close()


@pytest.fixture
def bench(_only_in_the_machine: None, request: pytest.FixtureRequest) -> Iterator[NetworkBench]:
    made: NetworkBench = request.getfixturevalue("machine")
    yield made
    if request.session.testsfailed:
        print("launcher:", (made.work_dir / "launcher/launcher.log").read_text(), do("nft list ruleset"), do("ip addr"))
    shutil.rmtree(made.work_dir / "sandboxes", ignore_errors=True)


def fetched(address: str, port: int) -> str:
    """From the host itself."""
    try:
        with urlopen(f"http://{address}:{port}/name", timeout=20) as answer:
            return str(answer.read().decode().strip())
    except URLError as error:
        return type(error.reason).__name__


def test_containers_reach_each_other_and_are_reached_by_their_ports_alone(bench: NetworkBench) -> None:
    server = bench.serving("one", PortMapping(31_000, 8080), PortMapping(31_001, 9000, "udp"))
    asked = f"{GET.format(20)}; get {FIRST} 8080; get {HOST} 31000; get {OUTSIDE} 80; ip -o link | cut -d: -f2"
    client = bench.run(f"echo $MESOS_CONTAINER_IP $MESOS_ACTOR_PORTS; {asked}", PortMapping(31_002, 1))

    # By its own address, by the host's port though it is a neighbour, and out into the world.
    assert bench.expect(ContainerExited, client).exit_status == 0, bench.said(client, "stderr")
    assert bench.said(client).split() == ["172.30.0.3", "31002:1/tcp", "one", "one", "outside", "lo", "eth0@if5"], (
        bench.said(client, "stderr")
    )
    bench.send(ForgetContainer(client))
    bench.until_unpublished(31_002)
    # From the host, by any address of it.
    assert fetched("127.0.0.1", 31_000) == "one"
    assert fetched(HOST, 31_000) == "one"
    assert fetched(FIRST, 8081) == "one"
    assert fetched(HOST, 31_002) == "ConnectionRefusedError"
    assert fetched(HOST, 8080) == "ConnectionRefusedError"
    # From outside: what is published, and nothing else, even for one who knows the way.
    asked = f"{GET.format(20)}; get {HOST} 31000; get {HOST} 8081; {GET.format(1)}; get {FIRST} 8080"
    assert inside("outside", asked).split() == ["one", "nothing", "nothing"]
    # A service reaches itself by its own published port.
    name = f"{bench.prefix}2"
    assert inside(name, f"{GET.format(20)}; get {HOST} 31000") == "one\n"
    # Datagrams.
    with socket_at(name, 9000) as service, socket.socket(type=socket.SOCK_DGRAM) as client_socket:
        client_socket.settimeout(20)
        client_socket.sendto(b"question", (HOST, 31_001))
        question, sender = service.recvfrom(100)
        service.sendto(b"answer", sender)
        assert question == b"question"
        assert client_socket.recvfrom(100) == (b"answer", (HOST, 31_001))

    bench.end(server)
    bench.until(lambda: bench.left() == [], lambda: f"nothing is left: {bench.left()}")
    assert fetched(HOST, 31_000) == "ConnectionRefusedError"


@pytest.mark.thorough
def test_network_survives_its_agent_and_leftovers_go(bench: NetworkBench) -> None:
    kept = bench.serving("kept", PortMapping(31_000, 8080))
    living = bench.links()
    orphan = bench.serving("orphan", PortMapping(31_001, 8080))
    # What a dead agent had only prepared.
    ContainerRecords(bench.work_dir / "networks", Endpoint).write(
        ContainerId("left"), Endpoint(container_id=ContainerId("left"), number=0x77, subnet=SUBNET, made_ns=1)
    )
    do(f"ip netns add {bench.prefix}77")
    # And what somebody took away from those that live.
    do("nft flush ruleset")
    do(f"ip link delete dev {bench.prefix}br")
    bench.restart_agent()
    bench.send(RecoverContainers((kept,)))
    (found,) = bench.expect(ContainersRecovered).containers
    assert found.running
    bench.until(lambda: bench.links() == living, f"only what lives is left, of {orphan}: {bench.links()}")
    bench.until_unpublished(31_001)

    assert fetched(HOST, 31_000) == "kept"
    assert fetched(HOST, 31_001) == "ConnectionRefusedError"
    another = bench.serving("another", PortMapping(31_001, 8080))
    assert fetched(HOST, 31_000) == "kept"
    assert fetched(HOST, 31_001) == "another"
    refused = bench.run("true", PortMapping(32_000, 8080))
    assert "'host_port' 32000 is not among the 'ports' resources" in bench.expect(ContainerFailed, refused).text
    bench.end(kept, another)
    bench.until(lambda: bench.left() == [], lambda: f"nothing is left: {bench.left()}")


def test_teams_reach_only_their_own_containers_and_published_ports(bench: NetworkBench, tmp_path: Path) -> None:
    """A datagram that must not arrive is followed by one that must, so nothing waits for a timeout."""
    isolator = NetworkIsolator(tmp_path, "0123abcd", "172.29.0.0/24", find_address=lambda: HOST)
    isolator.start(Log())
    ports = Resources.parse("ports:[31005-31006]")
    launches = [replace(of_team("a", "ads"), resources=ports), of_team("b", "ads"), of_team("c", "lab")]
    with ExitStack() as stack:
        for one in launches:
            stack.callback(isolator.cleanup, one.container_id)
            isolator.prepare(one, "")
        do("nft flush table ip mesos_actor_0123abcd")
        assert [len(isolator.restore_rules()) for _ in range(2)] == [1, 0]
        private, published = (stack.enter_context(socket_at("ma0123abcd-2", port)) for port in (9_000, 31_005))
        mate, rival, forger = (stack.enter_context(socket_at(f"ma0123abcd-{number}")) for number in (3, 4, 4))
        outside = stack.enter_context(socket_at("outside", 9_000))
        root, loopback = (stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in range(2))
        os.seteuid(65_534)
        try:
            user = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        finally:
            os.seteuid(0)

        address = ("172.29.0.2", 9_000)
        rival.sendto(b"rival", address)
        forger.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
        source = (socket.SOL_IP, 8, bytes(4) + socket.inet_aton("172.29.0.3") + bytes(4))  # IP_PKTINFO
        forger.sendmsg([b"forger"], [source], 0, address)
        with pytest.raises(PermissionError):
            user.sendto(b"user", address)
        mate.sendto(b"mate", address)
        root.sendto(b"root", address)
        assert {private.recv(99), private.recv(99)} == {b"mate", b"root"}

        for client, host in ((rival, HOST), (outside, HOST), (user, HOST), (loopback, "127.0.0.1"), (private, HOST)):
            client.sendto(b"question", (host, 31_005))
            published.sendto(*published.recvfrom(99))
            assert client.recvfrom(99) == (b"question", (host, 31_005))

        for client in (mate, rival):
            client.sendto(b"question", (OUTSIDE, 9_000))
            _, sender = outside.recvfrom(99)
            outside.sendto(b"answer", sender)
            assert client.recv(99) == b"answer"
            assert sender[0] == HOST
            assert 32_768 <= sender[1] <= 60_999

        # Servers such as NFS take a port below 1024 for root's. A team answers from one, but asks from none.
        low = stack.enter_context(socket_at("ma0123abcd-3", 700))
        low.sendto(b"question", (OUTSIDE, 9_000))
        assert outside.recvfrom(99)[1][1] >= 32_768
        root.settimeout(low.gettimeout())
        low.sendto(b"as root", (HOST, root.getsockname()[1]))
        root.sendto(b"question", ("172.29.0.3", 700))
        low.sendto(b"answer", low.recvfrom(99)[1])
        assert root.recv(99) == b"answer"

        # The published port moves to the other team, while its client goes on sending from one port.
        isolator.cleanup(launches[0].container_id)
        isolator.prepare(replace(of_team("a", "lab"), resources=ports), "")
        successor = stack.enter_context(socket_at("ma0123abcd-5", 31_005))
        assert ConnectionSweeper(isolator, NetworkHost()).sweep() == []
        outside.sendto(b"again", (HOST, 31_005))
        assert successor.recv(99) == b"again"
    assert bench.left() == []


def test_a_teams_network_leads_to_a_metadata_service_only_with_that_right(bench: NetworkBench, tmp_path: Path) -> None:
    """The service is our own, at the other host. The packets are handwritten, which no filter of connect(2) sees."""
    service = str(METADATA_IPV4[0])
    isolator = NetworkIsolator(tmp_path, "0123abcd", "172.29.0.0/24", find_address=lambda: HOST)
    isolator.start(Log())
    with ExitStack() as stack:
        do(f"ip -n outside address add {service} dev eth0")
        stack.callback(do, f"ip -n outside address delete {service}/32 dev eth0")
        do(f"ip route add {service} via {OUTSIDE}")
        stack.callback(do, f"ip route delete {service}")
        for one in (of_team("a", "ads"), replace(of_team("b", "lab"), may_reach_metadata=True)):
            stack.callback(isolator.cleanup, one.container_id)
            isolator.prepare(one, "")
        ads, lab, outside = (
            stack.enter_context(socket_at(name, kind=socket.SOCK_RAW, protocol=socket.IPPROTO_TCP))
            for name in ("ma0123abcd-2", "ma0123abcd-3", "outside")
        )
        for sender, port in ((ads, 80), (ads, 53), (lab, 81)):
            sender.connect((service, 0))
            sender.send(opening_packet(sender.getsockname()[0], service, port))
        arrived = [struct.unpack_from("!H", outside.recv(99), 22)[0] for _ in range(2)]
    assert arrived == [53, 81]


def opening_packet(source: str, target: str, port: int) -> bytes:
    """The first segment of a TCP connection, with its checksum (RFC 9293, section 3.1)."""
    header = struct.pack("!HHIIHH", 40_000, port, 1, 0, 0x5002, 1_000)
    covered = socket.inet_aton(source) + socket.inet_aton(target) + struct.pack("!HH", socket.IPPROTO_TCP, 20) + header
    return header + struct.pack("!HH", -int.from_bytes(covered) % 0xFFFF, 0)


@pytest.mark.thorough
def test_a_teams_tracked_connections_open_nothing_of_others(bench: NetworkBench, tmp_path: Path) -> None:
    isolator = NetworkIsolator(tmp_path, "0123abcd", "172.29.0.0/29", find_address=lambda: HOST)
    isolator.start(Log())
    with ExitStack() as stack:

        def start(name: str, team: str, port: int, resources: str = "") -> socket.socket:
            stack.callback(isolator.cleanup, ContainerId(name))
            launch = of_team(name, team)
            isolator.prepare(replace(launch, resources=Resources.parse(resources)) if resources else launch, "")
            joined = isolator.joined(ContainerId(name))
            assert joined is not None
            return stack.enter_context(socket_at(Path(joined.namespace).name, port))

        # The host's own service keeps its clients.
        lab, service = start("a", "lab", 5_050), stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        service.bind((HOST, 5_050))
        service.settimeout(20)
        client = stack.enter_context(socket_at("outside", 9_000))
        lab.sendto(b"lab", (OUTSIDE, 9_000))
        client.recv(99)
        client.sendto(b"client", (HOST, 5_050))
        assert service.recv(99) == b"client"

        # So does a container that gets the address of lab's.
        address, ended = ("172.29.0.3", 9_000), start("b", "lab", 9_000)
        lab.sendto(b"lab", address)
        ended.sendto(*ended.recvfrom(99))
        lab.recv(99)
        for old, new in ("bc", "cd"):
            isolator.cleanup(ContainerId(old))
            start(new, "ads", 9_000)
        isolator.cleanup(ContainerId("d"))
        mate, private = start("e", "ads", 9_000), start("f", "ads", 9_000)
        lab.sendto(b"lab", address)
        mate.sendto(b"mate", address)
        assert private.recv(99) == b"mate"
        assert Path("/proc/sys/net/ipv6/conf/ma0123abcd-2/disable_ipv6").read_text() == "1\n"

        # A port's former owner gets nothing more from its clients, although their entries lead to it.
        for name in "ef":
            isolator.cleanup(ContainerId(name))
        former = start("g", "lab", 31_000, "ports:[31000-31000]")
        client.sendto(b"before", (HOST, 31_000))
        assert former.recv(99) == b"before"
        start("h", "ads", 31_000, "ports:[31000-31000]")
        client.sendto(b"after", (HOST, 31_000))
        lab.sendto(b"lab", (isolator.endpoints()[-2].address, 31_000))
        assert former.recv(99) == b"lab"


def test_a_segments_published_ports_are_closed_to_other_segments(bench: NetworkBench, tmp_path: Path) -> None:
    """`outside` reads the mark of what leaves this host, and sends with it as another host's container would."""
    isolator = NetworkIsolator(tmp_path, "0123abcd", "172.29.0.0/24", find_address=lambda: HOST)
    isolator.start(Log())
    with ExitStack() as stack:
        for name, segment, ports in (("ads", 1, "31007-31007"), ("lab", 15, ""), ("db", 0, "31008-31008")):
            stack.callback(isolator.cleanup, ContainerId(name))
            isolator.prepare(replace(of_team(name, name, ports), segment=segment), "")
        places = {"ma0123abcd-2": 31_007, "ma0123abcd-3": 0, "ma0123abcd-4": 31_008, "outside": 9_000}
        ads, lab, db, outside = (stack.enter_context(socket_at(*place)) for place in places.items())
        reader = stack.enter_context(socket_at("outside", 9_001))
        reader.setsockopt(socket.SOL_IP, socket.IP_RECVTOS, 1)
        for client, data in ((lab, b"lab"), (db, b"db"), (ads, b"ads")):
            client.setsockopt(socket.SOL_IP, socket.IP_TOS, MARKS[1] << 2)  # forged, except for ads
            client.sendto(data, (OUTSIDE, 9_001))
            ((_, _, mark),) = reader.recvmsg(99, 99)[1]
            outside.setsockopt(socket.SOL_IP, socket.IP_TOS, mark[0])
            for sender in (client, outside):
                for port in (31_007, 31_008):
                    sender.sendto(data, (HOST, port))
                assert db.recv(99) == data
        reader.sendto(b"outside", (HOST, 31_007))
        assert [ads.recv(99) for _ in range(3)] == [b"ads", b"ads", b"outside"]
