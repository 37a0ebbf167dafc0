"""Finds the address under which other hosts reach this one."""

from __future__ import annotations

import socket

from ...protocol.errors import ConfigError
from ...runtime.config_values import host_and_port


def bracketed(host: str) -> str:
    """Return `host` as it is written before a port: an IPv6 address in brackets."""
    return f"[{host}]" if ":" in host and not host.startswith("[") else host


def own_address(masters: tuple[str, ...]) -> str:
    """Return the local address on the route to the first routable master. Sends no packets."""
    for one in masters:
        host, port = host_and_port("masters", one)
        try:
            family, kind, protocol, _, place = socket.getaddrinfo(host, port or 1, type=socket.SOCK_DGRAM)[0]
            with socket.socket(family, kind, protocol) as probe:
                probe.connect(place)
                return bracketed(str(probe.getsockname()[0]))
        except OSError:
            continue
    raise ConfigError(
        f"advertise: no route to any of {', '.join(masters) or 'no masters'} tells under which address others reach "
        "this host; give it with --advertise"
    )
