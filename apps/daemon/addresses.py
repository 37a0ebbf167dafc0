"""The address that a process announces: how it is found, and how an agent follows its changes."""

import asyncio
import ipaddress
import socket
from collections.abc import Callable, Iterable, Iterator

lazy import psutil

from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Address, Principal, host_of, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.validation.network import is_loopback
from mesos_actor.runtime.config_values import host_and_port
from mesos_actor.transport.routing.own_host import bracketed, is_own, source_towards
from mesos_actor.transport.routing.routes import known_addresses, split
from mesos_actor.transport.zmq import ZmqTransport
from mesos_actor.transport.zmq_links import is_dialable

CHECK_S = 3.0
"""The interval at which an agent checks its announced address."""
CLAIMED_S = 15.0
"""How long masters must refuse an agent's address as taken before the agent gives it up. By then, a master has ended
the link of a dead agent that had the address before.
"""
_ELSEWHERE = ("192.0.2.1", "2001:db8::1")
"""Addresses for documentation (RFC 5737, RFC 3849), to which only a default route leads."""


def first_address(masters: tuple[str, ...]) -> str:
    """Return `own_address` for masters given as `host:port`. Waits for the name server. Raises ConfigError."""
    if not masters:
        return outward_address() or "127.0.0.1"
    if found := own_address(ip for master in masters for ip in resolved(host_and_port("masters", master)[0])):
        return found
    raise ConfigError(
        f"advertise: no route to any of {', '.join(masters)} tells under which address others reach "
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
    return loopback and (outward_address() or loopback)


def outward_address() -> str:
    """Return the address at which other hosts most likely reach this one; empty if it has only loopback."""
    return next(filter(None, _outward_addresses()), "")


def _outward_addresses() -> Iterator[str]:
    yield from map(source_towards, _ELSEWHERE)
    running = {name for name, link in psutil.net_if_stats().items() if link.isup}
    found = [address for name, some in psutil.net_if_addrs().items() if name in running for address in some]
    for family in (socket.AF_INET, socket.AF_INET6):
        for ip in (ipaddress.ip_address(entry.address) for entry in found if entry.family == family):
            if not (ip.is_loopback or ip.is_link_local):
                yield bracketed(str(ip))


class AddressWatch:
    """An agent's port that calls `move(host)` when the announced address is no longer this agent's.

    If the host loses it, the new one follows. An address stays as long as the host has it, wherever the routes lead by
    then. If the masters know another agent by it, as from another private network, `hostname` takes its place. If
    `obstacle` says why the agent cannot move, that is a condition.
    """

    def __init__(
        self, transport: Callable[[], ZmqTransport], move: Callable[[str], None], hostname: str, obstacle: str
    ) -> None:
        self._transport = transport
        self._move = move
        self._hostname = hostname
        self._obstacle = obstacle
        self._timer: asyncio.TimerHandle | None = None
        self._lost = self._taken = ""

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        host = split(outlet.node)[0]
        self._follows = is_own(host)  # a name, or the address of a NAT, is the operator's word
        if not is_loopback(host):
            self._check()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(CHECK_S, self._check)
        host = split(self._outlet.node)[0]
        was_lost = self._lost
        self._lost = self._follow(host) if self._follows and not is_own(host) else ""
        if not self._taken and self._transport().claimed_s > CLAIMED_S:
            self._taken = self._give_way(host)
        # Repeated, because an actor that restarts forgets its conditions.
        if self._lost or was_lost:
            self._outlet.send(local("agent"), ReportCondition("address", self._lost))
        if self._taken:
            self._outlet.send(local("agent"), ReportCondition("address-taken", self._taken))

    def _follow(self, lost: str) -> str:
        """Move to the host's new address, or return why not."""
        masters = self._transport().routes.masters
        new = "" if self._obstacle else own_address(ip for master in masters for ip in known_addresses(host_of(master)))
        if not new or is_loopback(new):
            return f"this host no longer has {lost}, and {self._obstacle or 'has no other address yet'}"
        self._outlet.log("address_changed", "warning", before=lost, now=new)
        self._move(new)
        return ""

    def _give_way(self, taken: str) -> str:
        """Move to the host's name if possible, and return the condition's text."""
        if self._obstacle or not is_dialable(f"tcp://{self._hostname}:1"):
            return f"another agent announces {taken} too; start this agent with another --advertise"
        self._follows = False
        self._move(self._hostname)
        return f"another agent announces {taken} too, so this agent announces its name, which others may not resolve"


def resolved(name: str) -> list[str]:
    """Return the addresses of a host, IPv4 first; none if it does not resolve. Waits for the name server."""
    try:
        found = socket.getaddrinfo(name, None, proto=socket.IPPROTO_TCP)
    except OSError, UnicodeError:
        return []
    return [str(entry[4][0]) for entry in sorted(found, key=lambda entry: entry[0])]
