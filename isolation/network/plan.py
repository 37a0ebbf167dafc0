"""Computes the names, addresses and links of an agent's bridge network. Pure.

    container                          host
    eth0 172.30.0.2/16  -- veth --  ma<key>-2 ┐
    eth0 172.30.0.3/16  -- veth --  ma<key>-3 ┴ bridge ma<key>-br 172.30.0.1/16  -- forwarded, masqueraded -->
    eth0 172.30.0.4/32  -- veth --  ma<key>-4 172.30.0.1/32  -- forwarded, masqueraded -->

Each agent has one bridge and one nftables table (rules.py), named after its `key`, so agents on one host do not
interfere. A team's container is routed, as the third one above: it shares no link with another container, so
all its packets pass the rules, and it can neither answer nor send ARP requests.

A container's names and MAC address are derived from its IP address, so neighbour caches stay valid when an address is
reused. The bridge has a fixed MAC address, because one inherited from its first port would change when that port is
removed.

Mesos: src/slave/containerizer/mesos/isolators/network/cni, with CNI's bridge and ptp plugins.
"""

import ipaddress
from collections.abc import Collection, Iterable, Sequence

import msgspec

from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.values import PortMapping
from mesos_actor.protocol.resources.ranges import Ranges
from mesos_actor.protocol.validation.network import MAX_PORT, is_loopback

GATEWAY = 1
"""The bridge's host number in the subnet."""
FIRST = 2
"""The lowest host number in the subnet that a container gets."""
INSIDE = "eth0"
"""The name of the network interface in a container."""
BANDWIDTH = "network_bandwidth"
"""The resource, in Mbit/s, that limits a bridged container's traffic in each direction."""
MIN_BURST_BYTES = 16 << 10
"""The smallest burst of the token bucket that limits a container's bandwidth."""
MAX_BURST_BYTES = 1 << 30
"""The largest burst of the token bucket that limits a container's bandwidth."""
EXECUTOR_PORTS = (61_000, 65_535)
"""The range of ports from which an executor that is kept off the host's network gets one. They are above Linux's
ephemeral range.
"""
MAX_NAMESERVERS = 3
"""The most name servers that the C library uses (resolv.conf(5), MAXNS)."""


class Endpoint(msgspec.Struct, frozen=True, kw_only=True):
    """A container's attachment to the bridge, persisted across agent restarts."""

    container_id: ContainerId
    number: int
    """The host number of its address in the subnet."""
    subnet: str
    """The agent's subnet at launch time."""
    ports: tuple[PortMapping, ...] = ()
    made_ns: int
    """When it got its ports. A port is forwarded to its newest owner, as the previous one may not be cleaned up yet."""
    group_container: ContainerId = ContainerId("")
    """The endpoints of one task group have the same `number`, and so the same namespace."""
    team: str = ""
    """`LaunchContainer.team`."""
    team_number: int = 0
    """Its team's number on this host, from 1; 0 if it has no team."""
    has_all_ports: bool = False
    """`LaunchContainer.replaces_host_network`: `port_ranges` follows its `ports` resources."""
    port_ranges: Ranges = ()
    """Ports of the host that lead to the same ports of the container, for TCP and UDP."""
    segment: int = 0
    """`LaunchContainer.segment`; applies only if it is routed."""
    public_ports: Ranges = ((1, MAX_PORT),)
    """The ports that answer at every address, unless their mapping names one."""
    avoids_metadata: bool = False
    """`LaunchContainer.avoids_metadata`; applies only if it is routed."""

    @property
    def is_routed(self) -> bool:
        return self.team_number > 0

    @property
    def address(self) -> str:
        return str(ipaddress.IPv4Network(self.subnet)[self.number])


class NetworkPlan(msgspec.Struct, frozen=True):
    """The names, addresses and setup commands of an agent's bridge network. `key` has only 8 hex digits, because
    interface names are limited to 15 bytes (IFNAMSIZ).
    """

    key: str
    subnet: str
    ipv6: bool = True
    """Whether the kernel supports IPv6. If so, it is disabled on the links, because the rules do not cover it."""
    cluster_address: str = ""
    """The host's address at which private ports answer, besides loopback and the containers' gateway."""

    @property
    def prefix(self) -> str:
        return f"ma{self.key}-"

    @property
    def bridge(self) -> str:
        return f"{self.prefix}br"

    @property
    def table(self) -> str:
        return f"mesos_actor_{self.key}"

    def link(self, number: int) -> str:
        """The name of the host end of a container's veth pair, and of its network namespace."""
        return f"{self.prefix}{number:x}"

    def address(self, number: int) -> str:
        return str(ipaddress.IPv4Network(self.subnet)[number])

    def _with_length(self, number: int) -> str:
        return f"{self.address(number)}/{ipaddress.IPv4Network(self.subnet).prefixlen}"

    def _quiet(self, link: str) -> list[str]:
        return [f"link set dev {link} addrgenmode none"] if self.ipv6 else []

    # -- for `ip -batch -` --------------------------------------------------------------------------------------------

    def bridge_lines(self) -> list[str]:
        name = self.bridge
        return [
            f"link add name {name} address {_mac(self.address(GATEWAY))} type bridge",
            *self._quiet(name),
            f"address add {self._with_length(GATEWAY)} dev {name}",
            f"link set dev {name} up",
        ]

    def cable_lines(self, number: int) -> list[str]:
        """Commands that create the veth pair between the bridge and an existing namespace."""
        name = self.link(number)
        peer = f"peer name {INSIDE} address {_mac(self.address(number))} netns {name}"
        return [
            f"link add name {name} type veth {peer}",
            *self._quiet(name),
            f"link set dev {name} master {self.bridge} up",
        ]

    def joining_lines(self, numbers: Iterable[int]) -> list[str]:
        """Commands that connect existing veth links to a new bridge."""
        return [f"link set dev {self.link(number)} master {self.bridge} up" for number in numbers]

    def inside_lines(self, number: int) -> list[str]:
        """Commands to run inside the namespace."""
        return [
            "link set dev lo up",
            *self._quiet(INSIDE),
            f"address add {self._with_length(number)} dev {INSIDE}",
            f"link set dev {INSIDE} up",
            f"route add default via {self.address(GATEWAY)}",
        ]

    def routed_lines(self, number: int) -> tuple[list[str], list[str]]:
        """Commands for the host and for an existing namespace that join them without the bridge. Without ARP, a link
        sends to its own MAC address, so both ends have the same."""
        name = self.link(number)
        gateway = self.address(GATEWAY)
        address = self.address(number)

        def end(link: str, own: str, peer: str) -> list[str]:
            return [*self._quiet(link), f"address add {own} peer {peer} dev {link}", f"link set dev {link} arp off up"]

        mac = f"address {_mac(address)}"
        outside = [f"link add name {name} {mac} type veth peer name {INSIDE} {mac} netns {name}"]
        inside = ["link set dev lo up", *end(INSIDE, address, gateway), f"route add default via {gateway}"]
        return [*outside, *end(name, gateway, address)], inside

    # -- for `tc -batch -` --------------------------------------------------------------------------------------------

    def shaping_line(self, link: str, kilobits: int) -> str:
        """The command that limits what `link` sends to this many kbit/s, with bursts of 20 ms (tc-tbf(8))."""
        burst_bytes = min(max(MIN_BURST_BYTES, kilobits * 20 // 8), MAX_BURST_BYTES)
        return f"qdisc replace dev {link} root tbf rate {kilobits}kbit burst {burst_bytes} latency 50ms"


def _mac(address: str) -> str:
    """A locally administered MAC address (IEEE 802: second bit of the first byte), unique in this network."""
    return "02:6d:" + ":".join(f"{byte:02x}" for byte in ipaddress.IPv4Address(address).packed)


def free_number(subnet: str, taken: Collection[int], last: int) -> int | None:
    """The next free host number after `last`, wrapping around; None if all are taken. A released address is reused
    last, because peers may still send to its previous owner."""
    end = ipaddress.IPv4Network(subnet).num_addresses - 1  # the broadcast address
    count = end - FIRST
    for step in range(1, count + 1):
        number = FIRST + (last - FIRST + step) % count
        if number not in taken:
            return number
    return None


def overlap(subnet: str, routes: Iterable[tuple[str, str]], own: str) -> str:
    """Describe the host route (destination, device) that overlaps `subnet`; empty if there is none. Ignores the default
    route and the routes of devices whose names start with `own`."""
    ours = ipaddress.IPv4Network(subnet)
    for destination, device in routes:
        try:
            network = ipaddress.IPv4Network(destination, strict=False)
        except ValueError:
            continue  # `default`
        if network.prefixlen and not device.startswith(own) and network.overlaps(ours):
            return f"{destination} dev {device}" if device else destination
    return ""


def resolver(own: str, upstream: str) -> str:
    """Build a container's resolv.conf from the host's (`own`). Containers cannot reach a loopback resolver such as
    systemd-resolved, so its `upstream` configuration is used instead. Empty if no reachable server is known."""
    for text in (own, upstream):
        kept: list[str] = []
        servers = 0
        for line in text.splitlines():
            words = line.split()
            if words[:1] == ["nameserver"]:
                if len(words) < 2 or is_loopback(words[1]) or servers == MAX_NAMESERVERS:
                    continue
                servers += 1
            kept.append(line)
        if servers:
            return "\n".join(kept) + "\n"
    return ""


def described(missing: Sequence[str]) -> str:
    """Why there is no bridge on this host, and what to do about it; empty: nothing is missing."""
    if not missing:
        return ""
    packages = {"ip": "iproute2", "nft": "nftables"}
    needed = " ".join(packages[name] for name in missing)
    programs = " and ".join(f"`{name}`" for name in missing)
    return (
        f"network: 'bridge' needs the program{'s' if len(missing) > 1 else ''} {programs}, not found on this agent's "
        f"PATH nor in /usr/sbin and /sbin; install there (Debian, Fedora: {needed}), or choose 'host', 'own' or 'none'"
    )
