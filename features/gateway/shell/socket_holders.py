"""Finds the executor that holds the client's socket of a connection, by searching /proc on a thread.

Anybody who can connect causes a search. So one search serves all waiting connections of a Unix user, and a pause
follows it. It begins with that user's executors, so other users' descriptors and connections do not delay an executor.
An executor on its team's network is known by its address, and is never searched.
"""

import asyncio
import contextlib
import ipaddress
import os
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import islice
from pathlib import Path
from weakref import WeakKeyDictionary

from mesos_actor.features.gateway.shell.http_connection import HttpConnection
from mesos_actor.isolation.launcher.process_tree import children_of
from mesos_actor.protocol.ids import ContainerId

MAX_PROCESSES = 64
"""The most processes of one executor that are searched for a socket. A larger executor needs the token."""
MAX_DESCRIPTORS = 4_096
"""Limit on the file descriptors that are searched in one executor. A larger executor needs the token."""
PAUSE_FACTOR = 4
"""The pause after a search, as a multiple of its CPU time. A user's searches take at most a fifth of a processor."""

type Endpoints = tuple[tuple[str, int], tuple[str, int]]
"""Host and port of a connection's client, and of its server."""


class SocketHolders:
    """A background search for the executor whose processes hold the client's end of a connection. `executors` returns
    the main process of each running executor, oldest first; 0 if it is not known yet. It must return a new object after
    a change, and should not otherwise. `address_of` returns the address that only this started executor can use, or an
    empty one.
    """

    def __init__(
        self,
        executors: Callable[[], Mapping[ContainerId, int]],
        address_of: Callable[[ContainerId], str] = lambda _: "",
    ) -> None:
        self.executors = executors
        self._address_of = address_of
        #: The result of `executors` from which the next three were derived.
        self._indexed: Mapping[ContainerId, int] = {}
        self._addresses: dict[ContainerId, str] = {}
        self._by_address: dict[str, ContainerId] = {}
        self._without_address: dict[ContainerId, int] = {}
        #: The connections that belong to executors.
        self.found: WeakKeyDictionary[HttpConnection, ContainerId] = WeakKeyDictionary()
        #: Open connections that are not authenticated yet, so at most http_server.MAX_UNAUTHENTICATED; by their
        #: `_user_of`.
        self._waiting: dict[int, dict[HttpConnection, Callable[[], None]]] = {}
        self._searching: dict[int, asyncio.Task[None]] = {}

    def search(self, connection: HttpConnection, then: Callable[[], None]) -> None:
        """Add the connection to `found` if it is an executor's, and call `then` in a later turn of the loop."""
        self._update_index()
        if holder := self._by_address.get(connection.peer[0].removeprefix("::ffff:")):
            self.found[connection] = holder
            asyncio.get_running_loop().call_soon(then)
            return
        user = _user_of(connection)
        self._waiting.setdefault(user, {})[connection] = then
        if user not in self._searching:
            self._searching[user] = asyncio.create_task(self._serve(user))

    def forget(self, connection: HttpConnection) -> None:
        """Drop a closed connection from the next search."""
        self._waiting.get(_user_of(connection), {}).pop(connection, None)

    def _update_index(self) -> None:
        if (executors := self.executors()) is self._indexed:
            return
        self._indexed = executors
        known = self._addresses
        started = (name for name, pid in executors.items() if pid)
        self._addresses = {name: known[name] if name in known else self._address_of(name) for name in started}
        self._by_address = {address: name for name, address in self._addresses.items() if address}
        self._without_address = {name: pid for name, pid in executors.items() if not self._addresses.get(name)}

    async def _serve(self, user: int) -> None:
        try:
            while batch := self._waiting.pop(user, None):
                cpu_s = 0.0
                self._update_index()
                if executors := self._without_address:
                    connections = {_endpoints_of(question): question for question in batch if question.peer[0]}
                    holders, cpu_s = await asyncio.to_thread(_timed_search, connections, executors, user)
                    self.found.update({connections[endpoints]: holder for endpoints, holder in holders.items()})
                for then in batch.values():
                    asyncio.get_running_loop().call_soon(then)
                await asyncio.sleep(cpu_s * PAUSE_FACTOR)
        finally:
            del self._searching[user]


def _user_of(connection: HttpConnection) -> int:
    """The client's Unix user; -1 unless it is on the host's network."""
    return connection.origin if isinstance(connection.origin, int) else -1


def _endpoints_of(connection: HttpConnection) -> Endpoints:
    host, _, port = connection.here.rpartition(":")
    return connection.peer, (host.strip("[]"), int(port))


def _timed_search(
    connections: Collection[Endpoints], executors: dict[ContainerId, int], user: int
) -> tuple[dict[Endpoints, ContainerId], float]:
    began_s = time.thread_time()
    executors = dict(sorted(executors.items(), key=lambda item: _runs_as(item[1], user)))  # the last is searched first
    return holders_of(connections, executors), time.thread_time() - began_s


def _runs_as(pid: int, user: int) -> bool:
    try:
        return Path(f"/proc/{pid}").stat().st_uid == user
    except OSError:
        return False  # not started yet, or ended


def holders_of(connections: Collection[Endpoints], executors: dict[ContainerId, int]) -> dict[Endpoints, ContainerId]:
    """Return the executor of each TCP connection whose client's socket is held in an executor's process tree."""
    # The host's own table comes first: in a network namespace of its own, an executor can reproduce any addresses.
    on_host = _sockets_of(os.getpid(), connections)
    elsewhere = set(connections).difference(on_host.values())
    holders: dict[Endpoints, ContainerId] = {}
    for container, pid in reversed(executors.items()):
        try:
            is_apart = not Path(f"/proc/{pid}/ns/net").samefile("/proc/self/ns/net")
        except OSError:
            is_apart = False  # not started yet, ended, or of a user whose processes the agent cannot inspect
        wanted = on_host | _sockets_of(pid, elsewhere) if is_apart else on_host
        for file in islice(_open_files(pid), MAX_DESCRIPTORS) if wanted else ():
            if file in wanted:
                holders.setdefault(wanted[file], container)
        if len(holders) == len(connections):
            break
    return holders


def _sockets_of(pid: int, connections: Collection[Endpoints]) -> dict[str, Endpoints]:
    """Return the connections whose client is in the network namespace of `pid`, by its `socket:[inode]`."""
    rows = {
        tuple(_in_table(prefix + host, port) for host, port in endpoints): endpoints
        for endpoints in connections
        # Java connects to IPv4 addresses through IPv6 sockets.
        for prefix in (("",) if ":" in endpoints[0][0] else ("", "::ffff:"))
    }
    sockets: dict[Endpoints, str] = {}
    for table in ("tcp", "tcp6"):
        if len(sockets) < len(connections):
            with contextlib.suppress(OSError), Path(f"/proc/{pid}/net/{table}").open() as lines:  # ended, or no IPv6
                for fields in map(str.split, lines):
                    if endpoints := rows.get((fields[1], fields[2])):
                        # Closed sockets all have inode 0, and must stay distinct from each other.
                        sockets[endpoints] = str(endpoints) if fields[9] == "0" else f"socket:[{fields[9]}]"
    return {name: endpoints for endpoints, name in sockets.items()}


def _in_table(host: str, port: int) -> str:
    """Format an address as /proc/net/tcp does: 32-bit words in the processor's byte order."""
    words = memoryview(ipaddress.ip_address(host).packed).cast("I")
    return "".join(f"{word:08X}" for word in words) + f":{port:04X}"


def _open_files(pid: int) -> Iterator[str]:
    """Yield the link targets of the descriptors of `pid` and its descendants, nearest first."""
    family = [pid]
    for member in islice(family, MAX_PROCESSES):
        with contextlib.suppress(OSError), os.scandir(f"/proc/{member}/fd") as entries:  # the process has ended
            for entry in entries:
                with contextlib.suppress(FileNotFoundError):  # closed meanwhile
                    yield os.readlink(entry)  # noqa: PTH115
        family += children_of(member)
