"""The hub of an MPI world: the server that admits the nodes, and runs the coordinator on their messages."""

import asyncio
import contextlib
import socket
from collections.abc import Callable

from mesos_actor.features.pmi.coordinator import Abort, Coordinator, Exited, Message
from mesos_actor.features.pmi.shell.link import Link
from mesos_actor.features.pmi.world import World

MAX_UNAUTHENTICATED = 64
"""Limit on the connections in their handshake, beside one for each node. A further one displaces the oldest."""


def open_listener(port: int = 0) -> socket.socket:
    """Listen on all addresses, since the one that other hosts know may be that of a NAT. Raises OSError."""
    if socket.has_dualstack_ipv6():
        return socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True)
    return socket.create_server(("", port))


class Hub:
    """The central server of an MPI world, to which all its nodes connect. It lives until `close`, or as long as its
    event loop. `on_abort` is called at most once.
    """

    def __init__(self, world: World, on_abort: Callable[[Abort], None]) -> None:
        self._world = world
        self._on_abort = on_abort
        self._coordinator = Coordinator(world)
        self._listener: asyncio.Server | None = None
        self._absent = set(range(len(world.hosts)))
        self._unauthenticated: list[Link] = []
        self._links: dict[int, Link] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def listen(self, listener: socket.socket) -> None:
        """Accept connections from now on. The port is given up when all nodes have joined."""
        self._listener = await asyncio.start_server(self.accept, sock=listener, backlog=socket.SOMAXCONN)

    def close(self) -> None:
        """Give up the port and all connections."""
        if self._listener is not None:
            self._listener.close()
        for task in self._tasks:
            task.cancel()

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve a new connection."""
        task = asyncio.create_task(self._serve(Link(reader, writer)))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def end_node(self, node: int, status: int) -> None:
        """Note that a node's ranks have ended. One that has joined says so itself, after its other messages."""
        if node in self._absent:
            self._mark_present(node)
            self._end_ranks(node, status)

    def stop_waiting(self) -> None:
        """Abort the world unless all nodes have joined. In a gang, nobody calls `end_node`."""
        if self._absent:
            node = min(self._absent)
            rank = self._world.ranks_of(node)[0]
            self._handle(node, Abort(1, f"rank {rank} has not called MPI_Init in time, or cannot reach the last rank"))

    def broadcast(self, message: Message) -> None:
        """Send to all nodes that have joined."""
        for link in self._links.values():
            link.send(message)

    async def _serve(self, link: Link) -> None:
        with contextlib.closing(link.writer):
            node = await self._admit(link)
            if node is None or node not in self._absent:
                return

            self._mark_present(node)
            self._links[node] = link
            if self._coordinator.abort is not None:
                link.send(self._coordinator.abort)

            with contextlib.suppress(OSError):  # the coordinator knows whether it was time to leave
                while True:
                    self._handle(node, await link.receive())
            del self._links[node]
            self._end_ranks(node, status=0)

    async def _admit(self, link: Link) -> int | None:
        limit = len(self._world.hosts) + MAX_UNAUTHENTICATED
        self._unauthenticated.append(link)
        for displaced in self._unauthenticated[:-limit]:
            displaced.writer.close()

        try:
            return await link.admit(self._world.key)
        except OSError:
            return None
        finally:
            self._unauthenticated.remove(link)

    def _mark_present(self, node: int) -> None:
        self._absent.remove(node)
        if not self._absent and self._listener is not None:
            self._listener.close()

    def _end_ranks(self, node: int, status: int) -> None:
        for rank in self._world.ranks_of(node):
            self._handle(node, Exited(rank, status))

    def _handle(self, node: int, message: Message) -> None:
        answer = self._coordinator.handle(node, message)
        if answer is None:
            return

        self.broadcast(answer)
        if isinstance(answer, Abort):
            self._on_abort(answer)
