"""A program for new network and mount namespaces: a host with a private and a public link, and real containers' ports.

Prints, as JSON, where each port answers before and after the host's address has changed, and the containers' MTUs.
"""

import json
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from msgspec.structs import replace

from mesos_actor.isolation.network.host_address import ClusterAddress
from mesos_actor.isolation.network.isolator import NetworkIsolator
from mesos_actor.protocol.messages.values import PortMapping
from mesos_actor.runtime.system import syscalls
from tests.isolation.network.network_bench import KEY, A, Log, launch, of_team
from tests.patience import PATIENCE_S

ADDRESSES = {"loopback": "127.0.0.1", "private": "10.9.0.1", "public": "192.0.2.1", "gateway": "172.30.0.1"}
SETUP = """mount -t tmpfs none /run; ip link set lo up; ip netns add world
ip link add private mtu 1400 up type veth peer name private netns world
ip link add public up type veth peer name public netns world
ip address add 10.9.0.1/24 dev private; ip -n world address add 10.9.0.9/24 dev private
ip address add 192.0.2.1/24 dev public; ip -n world address add 192.0.2.9/24 dev public
ip -n world link set private up; ip -n world link set public up; ip -n world route add default via 192.0.2.1"""


def socket_in(namespace: str) -> socket.socket:
    def make() -> socket.socket:
        with Path(namespace).open("rb") as file:
            syscalls.setns(file.fileno(), syscalls.CLONE_NEWNET)
        return socket.socket()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(make).result()


def answers(place: str, port: int) -> bool:
    with socket.socket() if place == "loopback" else socket_in("/run/netns/world") as client:
        client.settimeout(PATIENCE_S)
        return client.connect_ex((ADDRESSES[place], port)) == 0


def main() -> None:
    subprocess.run(["sh", "-ec", SETUP], check=True)
    hosts = ["10.9.0.1"]
    network = NetworkIsolator(Path(sys.argv[1]), KEY, find_address=ClusterAddress(lambda: tuple(hosts)).get)
    network.start(Log())

    addresses = ("", "", "127.0.0.1", "0.0.0.0")
    mappings = [PortMapping(port, port, host_ip=address) for port, address in enumerate(addresses, 31_000)]
    ports = range(31_000, 31_006)
    servers = []
    mtus = []
    for wanted in (launch(A, *mappings), of_team("b", "ads", "31004-31005")):
        network.prepare(replace(wanted, command=replace(wanted.command, fixed_ports=(31_001, 31_002, 31_005))), "")
        joined = network.joined(wanted.container_id)
        assert joined is not None
        link = subprocess.check_output(["ip", "-n", Path(joined.namespace).name, "-json", "link", "show", "eth0"])
        mtus.append(json.loads(link)[0]["mtu"])
        for port in ports:
            servers.append(socket_in(joined.namespace))
            servers[-1].bind(("", port))
            servers[-1].listen()

    before = [" ".join(place for place in ADDRESSES if answers(place, port)) for port in ports]
    hosts[:] = ["198.51.100.1", "192.0.2.9"]  # an address behind NAT, and a master's
    network.restore_rules()
    after = " ".join(place for place in ADDRESSES if answers(place, 31_000))
    print(json.dumps([before, after, mtus]))


if __name__ == "__main__":
    main()
