"""Serves PMI-1 and PMIx to the ranks of one node, and connects them with the hub.

PMIx's wire format is private to libpmix, so those connections are relayed to the library's own server. Standing in
between lets us load it only when it is needed, and end the world if it is missing.
"""

import asyncio
import contextlib
import os
import socket
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping

from mesos_actor.features.pmi import pmi1
from mesos_actor.features.pmi.coordinator import Abort, Exited, Fence, Finalized, Initialized, Message
from mesos_actor.features.pmi.shell import libpmix
from mesos_actor.features.pmi.shell.hub import MAX_UNAUTHENTICATED, Hub, open_listener
from mesos_actor.features.pmi.shell.link import HANDSHAKE_S, Link
from mesos_actor.features.pmi.world import World

JOIN_WITHIN_S = 600
"""How long a node tries to connect to the hub. The hub of a gang opens only when its last rank calls MPI_Init."""
MAX_PAUSE_S = 1.0
"""The longest pause of the exponential back-off between attempts to connect to the hub."""
LEAVE_WITHIN_S = 10
"""How long a node that ends waits for the hub to close the link."""
CHUNK_BYTES = 64 << 10
"""The size of one read of a relayed PMIx connection."""


class NodeServer:
    """The server of PMI-1 and PMIx for the MPI ranks of one node; see `Endpoints.serve`."""

    def __init__(
        self, world: World, node: int, env: Mapping[str, str], on_abort: Callable[[int, str], None], *, has_hub: bool
    ) -> None:
        self._world = world
        self._node = node
        self._env = env
        self._on_abort = on_abort
        self._has_hub = has_hub
        self._is_aborted = False
        self._tasks: set[asyncio.Task[None]] = set()

        #: Kept also if nothing calls it: the event loop holds the hub's tasks only weakly.
        self._hub: Hub | None = None
        self._hub_task: asyncio.Task[None] | None = None
        self._has_joined = asyncio.Event()
        self._link: Link | None = None
        #: What has happened before the hub was reached: a few messages for each rank.
        self._unsent: list[Message] = []
        self._is_in_fence = False
        #: Our rank -> the number of programs that it has begun.
        self._begun: Counter[int] = Counter()
        self._ranks_in_mpi: set[int] = set()
        #: The number of programs that the rank beside the hub has finalized.
        self._finalized_at_hub = 0

        self._space = pmi1.KeyValueSpace(world)
        self._in_barrier: list[asyncio.StreamWriter] = []
        self._pmix: libpmix.PmixServer | None = None
        self._pmix_handshakes = asyncio.Semaphore(world.rank_counts[node] + MAX_UNAUTHENTICATED)

    def run(self, pmi1_sockets: Mapping[int, socket.socket], pmix_listener: socket.socket, exits: int) -> None:
        """Serve until the pipe `exits` is closed. Each of its lines has a rank and its status."""
        asyncio.run(self._run(pmi1_sockets, pmix_listener, exits))

    async def _run(self, pmi1_sockets: Mapping[int, socket.socket], pmix_listener: socket.socket, exits: int) -> None:
        for rank, connection in pmi1_sockets.items():
            self._spawn(self._serve_pmi1(rank, connection))
        self._spawn(self._accept_pmix(pmix_listener))

        lines = asyncio.StreamReader()
        with os.fdopen(exits, "rb", closefd=False) as pipe:
            await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), pipe)
            async for line in lines:
                rank, status = map(int, line.split())
                self._send(Exited(rank, status))

        await self._leave()

    def _spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._check_result)
        return task

    def _check_result(self, task: asyncio.Task[None]) -> None:
        self._tasks.remove(task)
        if not task.cancelled() and task.exception() is not None:
            self._send(Abort(1, f"the PMI server on {self._world.hosts[self._node]} has failed: {task.exception()!r}"))

    def _end_ranks(self, abort: Abort) -> None:
        if not self._is_aborted:
            self._is_aborted = True
            self._on_abort(abort.status, abort.reason)

    # -- the hub ------------------------------------------------------------------------------------------------------

    def _send(self, message: Message) -> None:
        """Tell the hub. The first sign of MPI makes the connection."""
        if self._link is not None:
            self._link.send(message)
        elif not self._has_joined.is_set():
            self._unsent.append(message)

        if self._hub_task is None and not isinstance(message, Exited):
            self._hub_task = self._spawn(self._follow_hub())

        self._note_own(message)
        self._check_hub_is_not_missed()

    def _note_own(self, message: Message) -> None:
        match message:
            case Abort():
                self._end_ranks(message)
            case Fence():
                self._is_in_fence = True
            case Initialized(rank):
                self._begun[rank] += 1
                self._ranks_in_mpi.add(rank)
            case Finalized(rank):
                self._ranks_in_mpi.discard(rank)
                # Before the rank gets its answer: in a gang, we are killed as soon as the rank exits.
                if self._has_hub and self._hub is not None:
                    self._hub.broadcast(message)
            case Exited(rank):
                self._ranks_in_mpi.discard(rank)

    def _check_hub_is_not_missed(self) -> None:
        """The hub of a gang ends with the last rank, which is no error as long as nobody needs either."""
        if self._link is not None or not self._has_joined.is_set():
            return

        if self._is_in_fence or any(self._begun[rank] > self._finalized_at_hub for rank in self._ranks_in_mpi):
            self._end_ranks(Abort(1, f"{self._world.hub_host} has left the MPI world without MPI_Finalize"))

    async def _follow_hub(self) -> None:
        try:
            link = await self._join()
        except OSError as error:
            self._end_ranks(Abort(1, str(error)))
            return

        self._link = link
        self._has_joined.set()
        for message in self._unsent:
            link.send(message)

        with contextlib.closing(link.writer), contextlib.suppress(OSError):
            while True:
                self._apply(await link.receive())
        self._link = None
        self._check_hub_is_not_missed()

    async def _join(self) -> Link:
        """Connect to the hub. Raises OSError with a text for the user."""
        world = self._world
        if len(world.hosts) > 1 and not world.hub_port:
            raise OSError("the ranks of an MPI program need a port each to find each other; set ports = 1")
        if len(world.hosts) == 1 or self._has_hub:
            return await self._start_hub()

        deadline_s = time.monotonic() + JOIN_WITHIN_S
        pause_s = 0.02
        while True:
            try:
                return await self._greet(*await asyncio.open_connection(world.hub_host, world.hub_port))
            except OSError as error:
                if time.monotonic() > deadline_s:
                    cause = f"cannot join the MPI world at {world.hub_host}, port {world.hub_port}: {error!r}"
                    raise OSError(f"{cause}; all ranks must call MPI_Init, and their hosts reach each other") from None
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, MAX_PAUSE_S)

    async def _start_hub(self) -> Link:
        hub = Hub(self._world, self._end_ranks)
        if len(self._world.hosts) > 1:
            try:
                await hub.listen(open_listener(self._world.hub_port))
            except OSError as error:
                cause = f"MPI_Init needs the last rank's port {self._world.hub_port}: {error.strerror}"
                raise OSError(f"{cause}; call it before you use that port") from None
            asyncio.get_running_loop().call_later(JOIN_WITHIN_S, hub.stop_waiting)

        self._hub = hub
        ours, theirs = socket.socketpair()
        hub.accept(*await asyncio.open_connection(sock=theirs))
        return await self._greet(*await asyncio.open_connection(sock=ours))

    async def _greet(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Link:
        link = Link(reader, writer)
        try:
            await link.greet(self._world.key, self._node)
        except OSError:
            writer.close()
            raise
        return link

    def _apply(self, message: Message) -> None:
        if isinstance(message, Abort):
            self._end_ranks(message)
            return
        if isinstance(message, Finalized):
            self._finalized_at_hub += 1
            return

        assert isinstance(message, Fence)
        self._is_in_fence = False
        if message.protocol == pmi1.PROTOCOL:
            self._leave_barrier(message.data)
        elif self._pmix is not None:
            self._pmix.complete_fence(message.data)

    async def _leave(self) -> None:
        """Wait for the hub to close the link, because it may answer the last exit with an abort."""
        link = self._link
        if link is None or self._hub_task is None:
            return

        self._link = None
        with contextlib.suppress(OSError):  # it has closed it already
            link.writer.write_eof()
        await asyncio.wait([self._hub_task], timeout=LEAVE_WITHIN_S)

    # -- PMI-1 --------------------------------------------------------------------------------------------------------

    async def _serve_pmi1(self, rank: int, connection: socket.socket) -> None:
        reader, writer = await asyncio.open_connection(sock=connection)
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):  # a rank's end is reported by its exit
            async for line in reader:
                answer = await self._answer_pmi1(rank, line.decode("latin-1"), writer)
                if isinstance(answer, Abort):
                    self._send(answer)
                    return
                if answer is not None:
                    writer.write(f"{answer}\n".encode("latin-1"))
                    await writer.drain()

    async def _answer_pmi1(self, rank: int, line: str, writer: asyncio.StreamWriter) -> str | Abort | None:
        request = pmi1.parse_request(line)
        match request:
            case {"cmd": "init", "pmi_version": "1"}:
                self._send(Initialized(rank))
                await self._has_joined.wait()
                return "cmd=response_to_init rc=0 pmi_version=1 pmi_subversion=1"
            case {"cmd": "init"}:
                return Abort(1, f"rank {rank} asks for PMI-2; let its MPI library use PMI-1 or PMIx")
            case {"cmd": "barrier_in"}:
                self._enter_barrier(writer)
                return None
            case {"cmd": "finalize"}:
                self._send(Finalized(rank))
                return "cmd=finalize_ack rc=0"
            case {"cmd": "abort"}:
                return Abort.by_rank(rank, int(request.get("exitcode", 1)))
            case _:
                refusal = f"rank {rank} asks for {line.strip()[:80]!r}, which is not supported; start it with mpirun"
                return self._space.answer(request) or Abort(1, refusal)

    def _enter_barrier(self, writer: asyncio.StreamWriter) -> None:
        self._in_barrier.append(writer)
        if len(self._in_barrier) == self._world.rank_counts[self._node]:
            self._send(Fence(pmi1.PROTOCOL, self._space.take_unshared()))

    def _leave_barrier(self, contributions: bytes) -> None:
        self._space.merge(contributions)
        for writer in self._in_barrier:
            writer.write(b"cmd=barrier_out rc=0\n")
        self._in_barrier.clear()

    # -- PMIx ---------------------------------------------------------------------------------------------------------

    async def _accept_pmix(self, listener: socket.socket) -> None:
        listener.settimeout(0)
        while True:
            await self._pmix_handshakes.acquire()
            connection, _ = await asyncio.get_running_loop().sock_accept(listener)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._spawn(self._relay_pmix(connection))

    async def _relay_pmix(self, connection: socket.socket) -> None:
        reader, writer = await asyncio.open_connection(sock=connection)
        with contextlib.closing(writer):
            try:
                greeting = await asyncio.wait_for(reader.readuntil(self._world.name.encode()), HANDSHAKE_S)
            except OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError:
                return  # a rank begins with its namespace
            finally:
                self._pmix_handshakes.release()

            try:
                port = self._start_pmix().port
            except libpmix.PmixError as error:
                self._send(Abort(1, str(error)))
                await asyncio.Event().wait()  # if we hung up, the rank would go on alone until it is killed
                return

            library_reader, library_writer = await asyncio.open_connection("127.0.0.1", port)
            library_writer.write(greeting)
            await asyncio.gather(_copy(reader, library_writer), _copy(library_reader, writer))

    def _start_pmix(self) -> libpmix.PmixServer:
        loop = asyncio.get_running_loop()

        def send_from_thread(message: Message) -> None:
            with contextlib.suppress(RuntimeError):  # the loop has ended with the ranks
                loop.call_soon_threadsafe(self._send, message)

        if self._pmix is None:
            self._pmix = libpmix.PmixServer(self._world, self._node, self._env, send_from_thread)
        return self._pmix


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):  # the other side sees the end
        while data := await reader.read(CHUNK_BYTES):
            writer.write(data)
            await writer.drain()
