"""The address that a process announces: how it is found, and how an agent follows its changes."""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from collections.abc import Callable, Iterable, Iterator

from ...protocol.errors import ConfigError
from ...protocol.ids import Address, Principal, host_of, local
from ...protocol.messages.base import Message
from ...protocol.messages.containers import ReportCondition
from ...protocol.ports import Outlet
from ...protocol.validation.network import is_loopback
from ...runtime.config_values import host_and_port
from ...transport.own_host import bracketed, is_own, source_towards
from ...transport.routes import known_addresses, split
from ...transport.zmq import ZmqTransport
from .start_config import resolved

CHECK_S = 3.0
_ELSEWHERE = ("192.0.2.1", "2001:db8::1")
"""Addresses for documentation (RFC 5737, RFC 3849), to which only a default route leads."""


def first_address(masters: tuple[str, ...]) -> str:
    """Return `own_address` for masters given as `host:port`. Waits for the name server. Raises ConfigError."""
    if found := own_address(ip for one in masters for ip in resolved(host_and_port("masters", one)[0])):
        return found
    raise ConfigError(
        f"advertise: no route to any of {', '.join(masters) or 'no masters'} tells under which address others reach "
        "this host; give it with --advertise"
    )


def own_address(master_ips: Iterable[str]) -> str:
    """Return this host's address on the route to the first master that has one; empty if none has.

    A route over loopback tells nothing: Debian gives a host's own name the address 127.0.1.1. If there is no other, the
    default route decides, and then the order of the interfaces.
    """
    loopback = ""
    for source in filter(None, map(source_towards, master_ips)):
        if not is_loopback(source):
            return source
        loopback = source
    return loopback and next(filter(None, _outward_addresses()), loopback)


def _outward_addresses() -> Iterator[str]:
    yield from map(source_towards, _ELSEWHERE)
    import psutil

    running = {name for name, link in psutil.net_if_stats().items() if link.isup}
    found = [one for name, some in psutil.net_if_addrs().items() if name in running for one in some]
    for family in (socket.AF_INET, socket.AF_INET6):
        for ip in (ipaddress.ip_address(one.address) for one in found if one.family == family):
            if not (ip.is_loopback or ip.is_link_local):
                yield bracketed(str(ip))


class AddressWatch:
    """An agent's port that notices when the host loses the announced address.

    It then calls `move(host)` with the new one. If `obstacle` says why the agent cannot move, or while the host has no
    new address, that is a condition. An address stays as long as the host has it, wherever the routes lead by then.
    """

    def __init__(self, transport: Callable[[], ZmqTransport], move: Callable[[str], None], obstacle: str) -> None:
        self._transport, self._move, self._obstacle = transport, move, obstacle
        self._timer: asyncio.TimerHandle | None = None
        self._trouble = ""

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        host = split(outlet.node)[0]
        if is_own(host) and not is_loopback(host):  # a name, or the address of a NAT, is the operator's word
            self._check()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(CHECK_S, self._check)
        host, trouble = split(self._outlet.node)[0], ""
        if not is_own(host):
            masters = self._transport().routes.masters
            new = "" if self._obstacle else own_address(ip for one in masters for ip in known_addresses(host_of(one)))
            if new and not is_loopback(new):
                self._outlet.log("address_changed", "warning", before=host, now=new)
                self._move(new)
            else:
                trouble = f"this host no longer has {host}, and {self._obstacle or 'has no other address yet'}"
        if trouble or self._trouble:  # repeated, because an actor that restarts forgets its conditions
            self._outlet.send(local("agent"), ReportCondition("address", trouble, blocks_launches=False))
        self._trouble = trouble
