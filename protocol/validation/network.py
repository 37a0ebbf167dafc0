"""Validates container network modes, published ports and an agent's subnet. Pure.

Mesos: src/slave/containerizer/mesos/isolators/network (cni, port_mapping); ContainerInfo.DockerInfo.PortMapping.
"""

import ipaddress
from collections.abc import Iterable

lazy from mesos_actor.protocol.messages.values import Command, ContainerSpec, PortMapping
lazy from mesos_actor.protocol.resources.bundle import Resources

BRIDGE = "bridge"
"""The network mode in which a container has its own address on the agent's bridge."""
MAX_SEGMENT = 15
"""The highest number of a network segment. IP has 16 code points for local use (RFC 2474, pool 2), and containers
without a segment need one too.
"""
MARKS = tuple(number << 2 | 0b11 for number in range(MAX_SEGMENT + 1))
"""Each segment's DSCP. RFC 2474 leaves these values to local use, so clients outside the cluster do not send them."""
SEGMENTS = {"": 0, "open": 0} | {str(number): number for number in range(1, MAX_SEGMENT + 1)}
"""`AccessRule.segment` -> `LaunchContainer.segment`."""
NETWORKS = ("host", BRIDGE, "own", "none")
"""The valid network modes of a container."""
PROTOCOLS = ("tcp", "udp")
"""The valid protocols of a published port."""
MAX_PORTS = 100
"""The most published ports per container; also the maximum for a task of the built-in frameworks."""
MAX_PORT = 65_535
"""The highest TCP or UDP port number."""
EVERY_ADDRESS = "0.0.0.0"
"""The `host_ip` that publishes a port on all of the host's addresses."""

_PRIVATE = tuple(map(ipaddress.IPv4Network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")))
"""The private IPv4 networks (RFC 1918)."""
DEFAULT_SUBNET = "172.30.0.0/16"
"""The default subnet of an agent's containers, which is private (RFC 1918). Avoids Docker Engine's first choices
(172.17 to 172.20) and common home and cloud subnets.
"""
WIDEST = 16
"""The shortest prefix length of the containers' subnet, for 65,533 containers."""
NARROWEST = 29
"""The longest prefix length of the containers' subnet, for 5 containers."""


def mapping_text(mapping: PortMapping) -> str:
    """Format a port mapping like `31000:8080/tcp`, as a task reads it in its environment."""
    return f"{mapping.host_port}:{mapping.container_port}/{mapping.protocol}"


def ports_text(ports: Iterable[PortMapping]) -> str:
    return ",".join(map(mapping_text, ports))


def ports_error(spec: ContainerSpec) -> str | None:
    """Validate port mappings independently of any agent. Returns an error naming the field, value and fix, or None."""
    if not spec.ports:
        return None
    if spec.network != BRIDGE:
        return f"'ports' lead into a network of the container's own: set 'network' to 'bridge', not {spec.network!r}"
    if len(spec.ports) > MAX_PORTS:
        return f"{len(spec.ports)} 'ports'; at most {MAX_PORTS} are accepted: publish fewer"
    seen: set[tuple[int, str]] = set()
    for mapping in spec.ports:
        for field, number in (("host_port", mapping.host_port), ("container_port", mapping.container_port)):
            if not 1 <= number <= MAX_PORT:
                return f"port: '{field}' must be from 1 to {MAX_PORT}, not {number}"
        if mapping.protocol not in PROTOCOLS:
            return f"port: 'protocol' must be one of 'tcp', 'udp', not {mapping.protocol!r}"
        if mapping.host_ip and not _is_ipv4(mapping.host_ip):
            return f"port: {mapping.host_ip!r} is no IPv4 address; write one of the host's, or {EVERY_ADDRESS} for all"
        where = mapping.host_port, mapping.protocol
        if where in seen:
            return f"port: two ports have 'host_port' {mapping.host_port}/{mapping.protocol}: publish each port once"
        seen.add(where)
    return None


def _is_ipv4(text: str) -> bool:
    try:
        ipaddress.IPv4Address(text)
    except ValueError:
        return False
    return True


def port_taken_text(port: int) -> str:
    """Return the message of a task that is dropped because of this port."""
    return f"Port {port} is in use by another program on its host; stop that program, or choose another port"


def published_error(command: Command, resources: Resources) -> str | None:
    """Check that `resources` or the command's own ports include every published one. Returns the error, or None."""
    spec = command.container
    if spec is None or not spec.ports:
        return None
    ranges = resources.ranges("ports")
    for mapping in spec.ports:
        number = mapping.host_port
        if number not in command.ports and not any(first <= number <= last for first, last in ranges):
            held = ", ".join(f"{first}-{last}" for first, last in ranges[:MAX_PORTS]) or "none"
            return (
                f"port: 'host_port' {number} is not among the 'ports' resources, which are {held}: "
                "take it from the offer, or publish one of those"
            )
    return None


def is_loopback(host: str) -> bool:
    """Whether a host name or address, with or without brackets, always refers to the local host."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False


def unmapped(ip: str) -> str:
    """Return an IP address in its usual form. A socket of both families reports 10.0.0.1 as ::ffff:10.0.0.1."""
    return ip.removeprefix("::ffff:") if "." in ip else ip


def parse_subnet(text: str) -> ipaddress.IPv4Network:
    """Parse the subnet for an agent's containers. Raises ValueError naming the problem and the fix."""
    fix = f"write a private network like {DEFAULT_SUBNET}"
    try:
        subnet = ipaddress.IPv4Network(text)
    except ValueError as problem:
        raise ValueError(f"is no IPv4 network ({problem}); {fix}") from None
    if not WIDEST <= subnet.prefixlen <= NARROWEST:
        raise ValueError(f"has a prefix of {subnet.prefixlen} bits; {fix}, with {WIDEST} to {NARROWEST} bits")
    if not any(subnet.subnet_of(private) for private in _PRIVATE):
        raise ValueError(f"is not one for private use (RFC 1918); {fix}")
    return subnet
