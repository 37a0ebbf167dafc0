"""This host's own addresses, as the kernel knows them now. Nothing here sends a packet or asks a name server."""

import contextlib
import ipaddress
import socket

from mesos_actor.protocol.validation.network import is_loopback
from mesos_actor.transport.routing.routes import Route, Routes, probe, split

_IPV6_ADDR_PREFERENCES = 72
_PREFER_SRC_PUBLIC = 2
"""The flag of RFC 5014 that prefers a public source address. Python has no name for it or for its option."""


def bracketed(host: str) -> str:
    """Return `host` as it is written before a port: an IPv6 address in brackets."""
    return f"[{host}]" if ":" in host and not host.startswith("[") else host


def every_interface() -> str:
    """Return the address that listens on all interfaces: in both families if the host has IPv6."""
    return "[::]" if socket.has_dualstack_ipv6() else "0.0.0.0"


def is_ip(host: str) -> bool:
    """Whether `host` is an IP address, with or without brackets, and not a name."""
    try:
        ipaddress.ip_address(host.strip("[]"))
    except ValueError:
        return False
    return True


def source_towards(ip: str) -> str:
    """Return this host's address on the route to `ip`, as written before a port; empty if there is no route."""
    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as unused:
        if family == socket.AF_INET6:  # a temporary address would end within days
            with contextlib.suppress(OSError):
                unused.setsockopt(socket.IPPROTO_IPV6, _IPV6_ADDR_PREFERENCES, _PREFER_SRC_PUBLIC)
        unused.connect((ip.strip("[]"), 1))
        return bracketed(unused.getsockname()[0])
    return ""


def is_own(host: str) -> bool:
    """Whether `host` is an IP address that this host has now."""
    if not is_ip(host):
        return False
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as unused:
        unused.bind((host.strip("[]"), 0))
        unused.connect((host.strip("[]"), 1))  # with ip_nonlocal_bind, any address can be bound
        return True
    return False


def listening_at(announced: str) -> str:
    """Return where a worker listens whose agent announces this host. Empty, for every interface, if it is not ours, as
    behind NAT, or a name, which may mean another address here than elsewhere."""
    if is_own(announced):
        return bracketed(announced)
    if is_loopback(announced):
        return "127.0.0.1"
    return ""


class RoutesToAgent(Routes):
    """The routes from an executor to its agent. If its agent's address does not lead to this host, or no longer,
    loopback does.
    """

    _loopback: Route | None = None

    def usual(self, node: str) -> Route | None:
        return self._loopback or super().usual(node)

    async def find_other(self, node: str, tried: Route | None) -> Route | None:
        found = None if self._loopback else await probe(Route(f"127.0.0.1:{split(node)[1]}"))
        self._loopback = found
        return found or await super().find_other(node, tried)
