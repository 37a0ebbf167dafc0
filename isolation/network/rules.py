"""Computes the nftables table of an agent's bridge network. Pure.

The table is always replaced whole in one transaction, independent of its previous content. The rules are those of CNI's
bridge, ptp, portmap and firewall plugins (containernetworking/plugins, portmap/README.md), with maps in place of a
chain for each container.
"""

import re
from collections.abc import Collection, Iterable, Iterator

from mesos_actor.isolation.network.metadata import DNS_PORT, METADATA_IPV4
from mesos_actor.isolation.network.plan import GATEWAY, Endpoint, NetworkPlan
from mesos_actor.protocol.messages.values import PortMapping
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.validation.network import EVERY_ADDRESS, MARKS, MAX_PORT, PROTOCOLS

SOURCE_PORTS = (32_768, 60_999)
"""The ports that teams' connections get when they leave the host: Linux's default ephemeral range. No service may have
one of them, because a client's packet to it would pass for the reply to a team's connection to that client."""
_ONLY_OPENING = "\n    ct direction reply return\n    tcp flags & (syn | ack) != syn return"
"""The start of a chain that is only for a client's datagrams and a connection's first packet."""
_UNMARKED = re.compile(b"\0+")

type _OwnedPorts = tuple[Endpoint, list[PortMapping], list[ranges.Range]]


def no_rules(plan: NetworkPlan) -> str:
    """The nftables script that deletes the table, if it exists."""
    return f"add table ip {plan.table}\ndelete table ip {plan.table}\n"


def rules(plan: NetworkPlan, endpoints: Collection[Endpoint]) -> str:
    """The nftables script that replaces the whole table.

    A published port is forwarded (DNAT) from its `_addresses`, for external clients, the host and containers. The
    container sees the real source address, except for the subnet and 127.0.0.1, which are masqueraded because replies
    would bypass the host. Other ports of a container are open only to the host and to the containers of its team; if it
    is routed, only to root on the host. Traffic from a container is dropped if its source address is wrong or its
    destination is the host's loopback. A team can bind ports below 1024, but no server sees it connect from one: NFS
    and others would take it for root. Nor does a team reach a cloud's metadata service without that right.

    A tracked connection can outlive its container, and the address may then be another team's. So teams are compared
    for every packet. It can also outlive a port's owner and keep its translation, until the sweep deletes it. So a
    datagram or a connection's first packet reaches a team only through a port that the team has now.

    Those packets of a routed container also get its segment's mark, which it cannot forge. So any host can refuse them
    for another segment, and need not know the cluster's hosts or their tasks.
    """
    ours = f'"{plan.prefix}*"'
    bridge = f'"{plan.bridge}"'
    published, port_ranges = _forwarded(owned := list(_owned_ports(endpoints)))
    addresses = {f'"{plan.link(endpoint.number)}"': endpoint.address for endpoint in endpoints if endpoint.is_routed}
    without_metadata = {f'"{plan.link(endpoint.number)}"' for endpoint in endpoints if endpoint.avoids_metadata}
    sets, within = _team_lines(endpoints)
    private_sets, limits = _addresses(plan, owned)
    lead = (
        f"{limits}\n    "
        "fib daddr type local dnat ip to meta l4proto . th dport map @published\n"
        "    meta l4proto { tcp, udp } fib daddr type local dnat ip to th dport map @ranges"
    )
    return f"""{no_rules(plan)}table ip {plan.table} {{
  map published {{
    type inet_proto . inet_service : ipv4_addr . inet_service{_elements(published)}
  }}
  map ranges {{
    type inet_service : ipv4_addr; flags interval{_elements(port_ranges)}
  }}
  set routed {{
    type ifname{_elements(addresses)}
  }}
  set without_metadata {{
    type ifname{_elements(link for link in addresses if link in without_metadata)}
  }}
  set addresses {{
    type ifname . ipv4_addr{_elements(f"{link} . {address}" for link, address in addresses.items())}
  }}{_address_set("sources", addresses.values())}{private_sets}{sets}{_owners(owned)}{_segments(endpoints)}
  chain guard {{
    type filter hook prerouting priority -300; policy accept;
    iifname {ours} ip daddr 127.0.0.0/8 drop
    iifname @routed iifname . ip saddr != @addresses drop
    iifname @without_metadata ip daddr {{ {", ".join(map(str, METADATA_IPV4))} }} tcp dport != {DNS_PORT} drop
  }}
  chain prerouting {{
    type nat hook prerouting priority -100; policy accept;
    iifname != {ours} ip daddr {{ 127.0.0.0/8, {plan.address(GATEWAY)} }} return
    {lead}
  }}
  chain output {{
    type nat hook output priority -100; policy accept;
    {lead}
  }}
  chain from_host {{
    type filter hook output priority 0; policy accept;
    ct status dnat jump owners
    oifname != @routed accept
    ct state established,related accept
    ct status dnat accept
    meta skuid 0 accept
    drop
  }}
  chain to_host {{
    type filter hook input priority 0; policy accept;
    iifname @routed ct direction original meta l4proto {{ tcp, udp }} th sport < 1024 drop
  }}
  chain forward {{
    type filter hook forward priority 0; policy accept;
    iifname {bridge} ip saddr != {plan.subnet} drop
    iifname @routed jump marks
    ct status dnat jump segments
    ct status dnat jump owners
    ct status dnat accept{within}
    iifname @routed ip daddr {plan.subnet} drop
    ct state established,related accept
    oifname != {ours} accept
    iifname {bridge} oifname {bridge} accept
    drop
  }}
  chain translate {{
    ip saddr @sources meta l4proto {{ tcp, udp }} masquerade to :{_range_text(SOURCE_PORTS)}
    masquerade
  }}
  chain postrouting {{
    type nat hook postrouting priority 100; policy accept;
    ip saddr {plan.subnet} oifname != {ours} goto translate
    ip saddr {{ {plan.subnet}, 127.0.0.0/8 }} oifname {ours} ct status dnat goto translate
  }}
}}
"""


def _addresses(plan: NetworkPlan, owned: Iterable[_OwnedPorts]) -> tuple[str, str]:
    """The sets and the rules that keep a port from being forwarded at an address where it must not answer."""
    private: dict[str, list[ranges.Range]] = {protocol: [] for protocol in PROTOCOLS}
    lines = []
    for endpoint, mappings, port_ranges in owned:
        for mapping in mappings:
            if not mapping.host_ip:
                private[mapping.protocol] += ranges.subtract(tuple(_host_ports([mapping])), endpoint.public_ports)
            elif mapping.host_ip != EVERY_ADDRESS:
                lines.append(f"{mapping.protocol} dport {mapping.host_port} ip daddr != {mapping.host_ip} return")
        for ports in private.values():
            ports.extend(ranges.subtract(ranges.canonical(port_ranges), endpoint.public_ports))

    own = ", ".join(filter(None, ("127.0.0.0/8", plan.address(GATEWAY), plan.cluster_address)))
    sets = ""
    for protocol, ports in private.items():
        sets += _port_set(f"private_{protocol}", ports)
        lines.append(f"{protocol} dport @private_{protocol} ip daddr != {{ {own} }} return")
    return sets, "\n    ".join(lines)


def _port_set(name: str, ports: Iterable[ranges.Range]) -> str:
    elements = _elements(map(_range_text, ranges.canonical(ports)))
    return f"\n  set {name} {{\n    type inet_service; flags interval{elements}\n  }}"


def _team_lines(endpoints: Iterable[Endpoint]) -> tuple[str, str]:
    """For all teams with routed containers: their sets, and their rules in the chain forward."""
    teams: dict[int, dict[str, None]] = {}
    for endpoint in endpoints:
        if endpoint.is_routed:
            teams.setdefault(endpoint.team_number, {})[endpoint.address] = None
    sets = within = ""
    for number, addresses in sorted(teams.items()):
        name = f"team{number}"
        sets += _address_set(name, addresses)
        within += f"\n    iifname @routed ip saddr @{name} ip daddr @{name} accept"
    return sets, within


def _owners(owned: Iterable[_OwnedPorts]) -> str:
    """The present ports of each team with routed containers, and the chain that drops what comes by other ports."""
    ports: dict[int, list[ranges.Range]] = {}
    for endpoint, mappings, port_ranges in owned:
        if endpoint.is_routed:
            ports.setdefault(endpoint.team_number, []).extend((*_host_ports(mappings), *port_ranges))
    sets = owners = ""
    for number, own in sorted(ports.items()):
        sets += _port_set(f"ports{number}", own)
        owners += (
            f"\n    ip daddr @team{number} meta l4proto {{ tcp, udp }} ct original proto-dst != @ports{number} drop"
        )
    return sets + _chain("owners", owners)


def _segments(endpoints: Iterable[Endpoint]) -> str:
    """The addresses of each segment, the chain that marks what they send, and the one that drops other segments'."""
    segments: dict[int, dict[str, None]] = {}
    for endpoint in endpoints:
        if endpoint.is_routed and endpoint.segment:
            segments.setdefault(endpoint.segment, {})[endpoint.address] = None
    sets = ""
    marks = f"\n    ip dscp set {MARKS[0]}"
    drops = ""
    for number, addresses in sorted(segments.items()):
        others = ", ".join(str(mark) for mark in MARKS if mark != MARKS[number])
        sets += _address_set(f"segment{number}", addresses)
        marks += f"\n    ip saddr @segment{number} ip dscp set {MARKS[number]}"
        drops += f"\n    ip daddr @segment{number} ip dscp {{ {others} }} drop"
    return sets + _chain("marks", marks) + _chain("segments", drops)


def _chain(name: str, lines: str) -> str:
    return f"\n  chain {name} {{{_ONLY_OPENING}{lines}\n  }}"


def _address_set(name: str, addresses: Iterable[str]) -> str:
    return f"\n  set {name} {{\n    type ipv4_addr{_elements(addresses)}\n  }}"


def _forwarded(owned: Iterable[_OwnedPorts]) -> tuple[list[str], list[str]]:
    """The elements of the maps `published` and `ranges`."""
    published: dict[str, str] = {}
    elements: list[str] = []
    for endpoint, mappings, port_ranges in owned:
        for mapping in mappings:
            published[f"{mapping.protocol} . {mapping.host_port}"] = f"{endpoint.address} . {mapping.container_port}"
        elements += (f"{_range_text(own)} : {endpoint.address}" for own in port_ranges)
    return [f"{key} : {target}" for key, target in published.items()], elements


def port_owners(endpoints: Iterable[Endpoint], protocol: str) -> dict[int, str]:
    """Each port that the rules forward for `protocol`, with the address that it leads to."""
    owners: dict[int, str] = {}
    for endpoint, mappings, port_ranges in _owned_ports(endpoints):
        own = (*_host_ports(mapping for mapping in mappings if mapping.protocol == protocol), *port_ranges)
        owners |= dict.fromkeys((port for first, last in own for port in range(first, last + 1)), endpoint.address)
    return owners


def _owned_ports(endpoints: Iterable[Endpoint]) -> Iterator[_OwnedPorts]:
    """Yield each endpoint with the ports that lead to it. A port that several have belongs to the newest."""
    taken = bytearray(MAX_PORT + 1)  # a list of ranges would be scanned for each endpoint
    for endpoint in sorted(endpoints, key=lambda endpoint: -endpoint.made_ns):
        mappings = [mapping for mapping in endpoint.ports if not taken[mapping.host_port]]
        yield endpoint, mappings, list(_take(taken, endpoint.port_ranges))
        for mapping in mappings:
            taken[mapping.host_port] = 1


def _host_ports(mappings: Iterable[PortMapping]) -> Iterator[ranges.Range]:
    return ((mapping.host_port, mapping.host_port) for mapping in mappings)


def _take(taken: bytearray, wanted: ranges.Ranges) -> Iterator[ranges.Range]:
    """Yield the ports of `wanted` that are not marked in `taken`, and mark them."""
    for first, last in ranges.intersect(wanted, ((1, MAX_PORT),)):
        yield from [(free.start(), free.end() - 1) for free in _UNMARKED.finditer(taken, first, last + 1)]
        taken[first : last + 1] = b"\1" * (last + 1 - first)


def _range_text(ports: ranges.Range) -> str:
    first, last = ports
    return f"{first}-{last}" if first < last else str(first)


def _elements(items: Iterable[str]) -> str:
    text = ", ".join(items)
    return f"\n    elements = {{ {text} }}" if text else ""
