"""Finds the address of this host at which the cluster reaches its containers' private ports."""

import socket
import time
from collections.abc import Callable, Sequence

from mesos_actor.protocol.validation.network import is_loopback

LOOK_UP_INTERVAL_S = 60.0
"""How long the host's address is cached before it is looked up again."""


def find_cluster_address(hosts: Sequence[str]) -> str:
    """Return the host's IPv4 address on the cluster's network; empty if that is loopback or unknown. Blocks.

    `hosts` is the agent's advertised name or address, followed by the masters'. Behind NAT the advertised address is
    another machine's or only a label, and connections arrive at the address that leads to it or to the masters.
    """
    if not hosts or is_loopback(hosts[0]):
        return ""

    for host in hosts:
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            try:
                probe.connect((host, 1))  # sends nothing
            except OSError, TypeError, UnicodeError:
                continue
            peer = str(probe.getpeername()[0])
            source = str(probe.getsockname()[0])
        if not is_loopback(source):
            return peer if has_address(peer) else source
    return ""


def has_address(address: str) -> bool:
    """Whether a program on this host could listen at this IPv4 address."""
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((address, 0))
        except OSError:
            return False
    return True


class ClusterAddress:
    """A cache of this host's address on the cluster's network: `find_cluster_address` for the hosts that `list_hosts`
    returns.
    """

    def __init__(self, list_hosts: Callable[[], Sequence[str]]) -> None:
        self._list_hosts = list_hosts
        self._hosts: Sequence[str] = ()
        self._address = ""
        self._expires_s = 0.0

    def get(self) -> str:
        """Return the address, or the last known one while no name can be resolved. May block."""
        hosts = self._list_hosts()
        if hosts != self._hosts or not self._address or time.monotonic() >= self._expires_s:
            self._address = find_cluster_address(hosts) or self._address
            self._hosts = hosts
            self._expires_s = time.monotonic() + LOOK_UP_INTERVAL_S
        return self._address
