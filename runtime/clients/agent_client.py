"""A client's requests that go directly to a task's agent: signals, and reading and listing the task's sandbox."""

import json
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, aclosing, closing, nullcontext, suppress

from msgspec.structs import replace

from mesos_actor.actors.file_cursor import FileCursor
from mesos_actor.protocol.durations import rounded_up
from mesos_actor.protocol.errors import InvalidInput, MesosActorError, NotFound, Unavailable
from mesos_actor.protocol.flow import MIN_PIECE_BYTES, PIECE_BYTES, SLOWEST_BYTES_PER_S, STORE_WINDOW_BYTES, Flow
from mesos_actor.protocol.ids import Address, FrameworkId, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.protocol.messages.containers import (
    FileData,
    FileList,
    FindRemovals,
    ListFiles,
    ReadFile,
    RemovalsFound,
)
from mesos_actor.protocol.messages.exec_sessions import ExecResult, SignalContainer
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.values import DirectoryEntry, DirectOutput
from mesos_actor.protocol.task_state import TERMINAL, TaskState
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.read_ahead import find_read_ahead
from mesos_actor.runtime.clients.removal_text import removal_error, utc_text
from mesos_actor.runtime.fan_out import OUT_OF_TURN_BYTES, await_turn, crowding_s
from mesos_actor.runtime.progress import tell, tell_once
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.tasks import LocatedTask, TaskRow
lazy from mesos_actor.runtime.clients.direct_output import OutputElsewhere, read_direct
lazy from mesos_actor.runtime.clients.pipeline import Pipeline

MAX_SILENCES = 3
"""How often a client with a failover timeout asks a silent agent. After a short outage, two requests can be lost."""
START_POLL_S = 0.2
"""The interval at which a client checks whether a task has started."""
OUTAGE_POLL_S = 0.5
"""The pause between two attempts while an agent does not answer."""


def check_path(path: str, option: str) -> None:
    """Raise InvalidInput, naming `option`, for a path that cannot be in a sandbox."""
    if path.startswith("/") or ".." in path.split("/"):
        raise InvalidInput(f"{option} {path}: give a path relative to the sandbox, without '..'")


def not_started_text(task_id: str) -> str:
    """Say why a staging task has no output."""
    return f"{task_id} has not started yet: it waits for its image, its files, its init steps or a service"


class ResultLost(NotFound):
    """The error for a file whose host has left or has removed the sandbox, and of which the masters have no copy."""


class SandboxClient:
    """A client that reads and lists the sandbox of `task`, a row of the query `tasks`. Raises NotFound if the sandbox
    or a path does not exist, Unavailable if the agent does not answer, and MesosActorError if the agent refuses.

    A stream that the task has written directly to a file is read from that file. A server that reads for somebody
    else forbids that by `has_local_files`.
    """

    def __init__(self, client: Client, task: LocatedTask, *, has_local_files: bool = True) -> None:
        self.task_id: str = task["task_id"]
        self.framework_id: FrameworkId = task["framework_id"]
        if not task["container_id"]:
            raise NotFound(f"task {self.task_id!r} has no sandbox to read from; it is {task['state'].lower()}")
        self.container_id = task["container_id"]
        self.client = client
        self.is_patient = False
        """Whether a silent or busy agent is awaited for the client's whole failover timeout."""
        self.takes_shared_logs = False
        """Whether a directly written file is read, with a notice, even if others have written to it later."""
        self.turns: AbstractAsyncContextManager[object] = nullcontext()
        """Entered for each read of `pieces` that is not held; a reader of many tasks shares a semaphore here."""
        self._task = task
        #: Whether the latest answer came from the masters' saved results.
        self._is_saved = False
        self._has_local_files = has_local_files
        #: The streams that have turned out to be outside the sandbox.
        self.direct: dict[str, DirectOutput] = {}

    @property
    def flow(self) -> Flow:
        """The flow control for the agent or master that has the files."""
        if self._is_saved:
            return self.client.downloads.of(self.client.known_leader, STORE_WINDOW_BYTES)
        return self.client.downloads.of(self._task["agent_address"])

    async def _refresh(self) -> None:
        task = await read_task(self.client, self.task_id, self.framework_id)
        may_return = False
        if task is None:
            # A new leader learns of a task when its agent returns, which may also happen between two questions.
            hosts = await self.client.query("agents", {"agent_id": self._task["agent_id"]})
            leader_searches = self.client.leader_searches
            for host in hosts:
                if host["state"] == "active":  # the agent may have restarted at another address
                    self._task = self._task.copy()
                    self._task["agent_address"] = host["address"]
            task = await read_task(self.client, self.task_id, self.framework_id)

            # What one leader has said about the host does not hold for the next leader.
            has_new_leader = self.client.leader_searches != leader_searches
            may_return = has_new_leader or any(host["state"] == "recovering" for host in hosts)

        if task is not None:
            self._task = task
        elif not may_return:
            self._task = self._task.copy()  # the row is the caller's
            self._task["state"] = TaskState.GONE

    async def _ask[Answer: (FileData, FileList)](self, request: ReadFile | ListFiles, kind: type[Answer]) -> Answer:
        ask = self._ask_patiently if self.is_patient else self._ask_holder
        answer = await ask(request)
        is_held = isinstance(request, ReadFile) and request.wait_ms > 0
        deadline_s = time.monotonic() + (self.client.timeout_s if is_held else crowding_s())
        while _is_busy(answer) and time.monotonic() < deadline_s:  # our other requests may have filled the agent
            await self.client.sleep(START_POLL_S)
            answer = await ask(request)

        subject = f"{request.path or '.'} of {self.task_id}"
        if isinstance(answer, Refused) and answer.reason == "unauthorized" and (removed := await self._why_removed()):
            raise ResultLost(f"{subject}: {removed}")
        if not isinstance(answer, kind):
            raise MesosActorError(f"the agent refused: {answer.text if isinstance(answer, Refused) else answer}")
        if answer.error and self._task["state"] == TaskState.STAGING:
            raise NotFound(not_started_text(self.task_id))
        if answer.problem == "not-saved":
            raise ResultLost(f"{subject}: {answer.error}{await self._when_host_left()}")
        if answer.error:
            error = ResultLost if answer.problem == "removed" else NotFound
            raise error(f"{subject}: {answer.error}")
        return answer

    async def _ask_patiently(self, request: ReadFile | ListFiles) -> Message:
        limit_s = self.client.failover_timeout_s
        deadline_s = time.monotonic() + limit_s
        while True:
            try:
                answer = await self._ask_holder(request)
            except Unavailable:
                if time.monotonic() >= deadline_s:
                    raise
                tell_once(f"no contact with the host of {self.task_id}; trying for {rounded_up(limit_s)}")
            else:
                if not _is_busy(answer) or time.monotonic() >= deadline_s:
                    return answer
            await self.client.sleep(OUTAGE_POLL_S)

    async def ask_each[Request: ReadFile | ListFiles, Answer: (FileData, FileList)](
        self, requests: Iterator[Request], kind: type[Answer]
    ) -> AsyncGenerator[tuple[Request, Answer | NotFound]]:
        """Yield each request with its answer, in order, while further ones are on their way. Needs an asyncio loop, and
        an earlier request that has found out who has the files."""
        with closing(Pipeline[Request](self.client)) as pipeline:
            while True:
                while pipeline.has_space(self.flow) and (request := next(requests, None)) is not None:
                    holder = self.client.known_leader if self._is_saved else self._task["agent_address"]
                    size_bytes = request.length_bytes if isinstance(request, ReadFile) else MIN_PIECE_BYTES
                    pipeline.send(holder, self.flow, request, size_bytes)
                if not pipeline:
                    return

                answer = await pipeline.wait()
                asked = pipeline.pop()
                if isinstance(answer, kind) and not answer.error:
                    if isinstance(answer, FileData):
                        self._warn(answer.warning)
                    yield asked, answer
                    continue
                try:  # a single request finds the files again, or the words for the error
                    yield asked, await self._ask(asked, kind)
                except NotFound as error:
                    yield asked, error

    async def _why_removed(self) -> str:
        """Find out why the sandbox was removed. An agent forgets a job's owner after the job's last sandbox, and then
        refuses even the owner's reads.
        """
        agent = self._task["agent_address"]
        if not agent or self._task["state"] not in TERMINAL:
            return ""

        request = FindRemovals(new_id(), self.framework_id, (self._task["container_id"],))
        answer = await self.client.ask(agent, request, request.operation_id, self.client.timeout_s)
        return removal_error(answer.removals[0]) if isinstance(answer, RemovalsFound) and answer.removals else ""

    async def _when_host_left(self) -> str:
        for host in await self.client.query("agents", {"agent_id": self._task["agent_id"], "state": "gone"}):
            if since_us := host.get("since_us"):
                return f" ({host['hostname']} left at {utc_text(since_us / 1e6)})"
        return ""

    async def _ask_holder(self, request: ReadFile | ListFiles) -> Message:
        """Ask the agent, or the leader if the agent has left, is silent, or no longer has the sandbox."""
        agent_id = self._task["agent_id"]
        of_leader = replace(request, agent_id=agent_id, operation_id=new_id())
        self._is_saved = True
        if not self._task["agent_address"]:
            return await self._read_saved(of_leader)
        if agent_id in self.client.silent_agents and (saved := await self._find_saved(of_leader)):
            return saved

        try:
            answer = await self._ask_agent(request)
        except Unavailable:
            saved = await self._find_saved(of_leader)
            if saved is None:
                raise
            self.client.silent_agents.add(agent_id)
            return saved

        if answer is None:
            return await self._read_saved(of_leader)
        # A new agent at the same address knows neither the sandbox nor its owner.
        if not isinstance(answer, FileData | FileList) or answer.problem == "removed":
            return await self._find_saved(of_leader) or answer
        self._is_saved = False
        return answer

    async def _read_saved(self, request: ReadFile | ListFiles) -> Message:
        await await_turn()  # the leader allows a user few reads at once, and a late answer is soon asked for again
        return await self.client.read_saved(request)

    async def _find_saved(self, request: ReadFile | ListFiles) -> Message | None:
        if self._task["state"] not in TERMINAL:
            return None
        try:
            answer = await self._read_saved(request)
        except InvalidInput, Unavailable:  # the caller reports what happened at the agent
            return None
        return answer if isinstance(answer, FileData | FileList) and answer.problem != "not-saved" else None

    async def _ask_agent(self, request: ReadFile | ListFiles) -> Message | None:
        """Send a request to the task's agent. Returns None if the agent has left the cluster."""
        agent = self._task["agent_address"]
        timeout_s = self.client.timeout_s
        flow = self.client.downloads.of(agent)
        if isinstance(request, ReadFile) and flow.heard_s > 0:  # the answer may have to wait behind others
            timeout_s = max(timeout_s, (flow.open_bytes + request.length_bytes) // SLOWEST_BYTES_PER_S)
        if isinstance(request, ReadFile):
            timeout_s += request.wait_ms / 1_000
        silences = 0
        while agent:
            answer = await self.client.ask(agent, request, request.operation_id, timeout_s + crowding_s())
            if answer is not None:
                return answer

            if isinstance(request, ReadFile) and request.wait_ms:  # a link that ends after a long time is no outage yet
                return await self._ask_agent(replace(request, wait_ms=0, operation_id=new_id()))

            outages = self.client.outages
            await self._refresh()
            silences = silences + 1 if self.client.outages == outages else 0  # else it may be our network
            most_silences = MAX_SILENCES if self.client.failover_timeout_s else 1
            if self._task["agent_address"] == agent and silences >= most_silences:
                raise Unavailable(f"the agent at {agent} did not answer within {timeout_s:g} s")
            agent = self._task["agent_address"]  # the agent restarted at another address
        self.client.silent_agents.add(self._task["agent_id"])
        return None

    async def read(self, path: str, offset_bytes: int, length_bytes: int = PIECE_BYTES, wait_ms: int = 0) -> FileData:
        """Return part of a file; a negative offset counts from the end. See `ReadFile` for `wait_ms`."""
        if (whole := find_read_ahead(self.container_id, path)) is not None and offset_bytes >= 0:
            return FileData(new_id(), offset_bytes, len(whole.data), whole.data[offset_bytes:][:length_bytes])

        if path not in self.direct:
            answer = await self._ask(self._held_request(path, offset_bytes, length_bytes, wait_ms), FileData)
            self._warn(answer.warning)
            if answer.direct is None:
                return answer
            self.direct[path] = answer.direct
            self._warn(answer.data.decode(errors="replace"))  # from before the redirection

        if not self._has_local_files:
            raise OutputElsewhere(self._task, self.direct[path], "which this server does not read")
        answer = read_direct(self._task, self.direct[path], offset_bytes, length_bytes, self.takes_shared_logs)
        self._warn(answer.warning)
        return answer

    def _warn(self, warning: str) -> None:
        """Show a warning. A server stays silent, since its notices would reach its log and not its reader."""
        if warning and warning not in self.client.told_warnings and self._has_local_files:
            self.client.told_warnings.append(warning)
            tell(f"{self.task_id}: {warning}")

    def read_request(self, path: str, offset_bytes: int, length_bytes: int, others: tuple[str, ...] = ()) -> ReadFile:
        """Return a request to read a file, for `ask_each`."""
        where = self._task["container_id"], self.framework_id, path
        return ReadFile(*where, offset_bytes, length_bytes, new_id(), agent_id=self._task["agent_id"], others=others)

    def list_request(self, path: str, after: str = "") -> ListFiles:
        """Return a request to list a directory, for `ask_each`."""
        return ListFiles(new_id(), self.framework_id, self._task["container_id"], path, after, self._task["agent_id"])

    async def await_start(self) -> None:
        """Return once the task has started or ended."""
        while self._task["state"] == TaskState.STAGING:
            await self.client.sleep(START_POLL_S)
            await self._refresh()

    async def entries(self, path: str, after: str = "") -> tuple[list[DirectoryEntry], bool]:
        """Return (the entries of a directory, True), or ([the entry of a file], False). `after` skips pages."""
        found: list[DirectoryEntry] = []
        while True:
            page = await self._ask(self.list_request(path, after), FileList)
            found += page.entries
            if not (after := page.next):
                return found, page.is_directory

    async def start_of_last(self, path: str, lines: int) -> int:
        """Return the offset in bytes at which the file's last `lines` lines begin."""
        size_bytes = (await self.read(path, 0, 0)).size_bytes
        if not lines:
            return size_bytes
        end = size_bytes - 1  # a final newline begins no line
        length_bytes = min(PIECE_BYTES, OUT_OF_TURN_BYTES) if crowding_s() else PIECE_BYTES
        while end > 0:
            start = max(0, end - length_bytes)
            data = await self._read_last_part(path, start, end)
            begin = end - len(data)
            head, *last = data.rsplit(b"\n", lines)
            lines -= len(last)
            if not lines:
                return begin + len(head) + 1
            if begin > start:
                return begin  # rotation has dropped the earlier output
            end = start
        return 0

    async def _read_last_part(self, path: str, start_bytes: int, end_bytes: int) -> bytes:
        """Return the bytes of a range, or if the range has a gap, those after the gap."""
        data = b""
        while start_bytes < end_bytes:
            piece = await self.read(path, start_bytes, end_bytes - start_bytes)
            if not piece.data:  # the file has shrunk
                return b""
            if piece.offset_bytes > start_bytes:
                data = b""
            data += piece.data[: max(0, end_bytes - piece.offset_bytes)]
            start_bytes = piece.offset_bytes + len(piece.data)
        return data

    async def pieces(
        self,
        path: str,
        offset_bytes: int,
        follow: bool,
        on_dropped: Callable[[int], None],
        on_truncated: Callable[[], None],
    ) -> AsyncIterator[bytes]:
        """Yield a file's content from an offset on; with `follow`, until the task has ended. `on_dropped` gets the
        number of bytes in a gap that rotation has left. `on_truncated` is called before a file that has shrunk is read
        again from its start."""
        cursor = FileCursor(offset_bytes)
        is_last_round = not follow or self._task["state"] in TERMINAL
        first_size_bytes = 0
        is_at_end = False
        while True:
            wait_ms = cursor.next_wait_ms() if is_at_end and not is_last_round else 0
            if wait_ms:
                answer = await self._read_while_running(path, cursor.offset_bytes, MIN_PIECE_BYTES, wait_ms)
            else:
                read = self._read_while_running if follow else self.read
                async with self.turns:
                    answer = await read(path, cursor.offset_bytes, self.flow.piece_bytes)
            first_size_bytes = first_size_bytes or answer.size_bytes
            piece = cursor.advance(answer)
            is_at_end = piece.is_at_end
            if piece.skipped_bytes:
                on_dropped(piece.skipped_bytes)

            if piece.data:
                yield piece.data
                if cursor.lag_bytes > 0 and not answer.direct:
                    async with aclosing(self._catch_up(path, cursor)) as rest:
                        async for data in rest:
                            yield data
                if not follow and cursor.offset_bytes >= first_size_bytes:
                    return  # a file that keeps growing has no other end
            elif piece.was_truncated:
                on_truncated()
            elif is_last_round or answer.is_final:
                return
            elif wait_ms and not answer.is_watched:
                is_last_round = answer.is_final is None and await self._has_ended(path)
                await self.client.sleep(0 if is_last_round else cursor.next_pause_s())

    async def _has_ended(self, path: str) -> bool:
        """Find out whether the task has ended, after an answer that did not say so."""
        if path in self.direct:  # the agent answers at once for such a stream
            with suppress(MesosActorError):  # the file may be readable all the same
                answer = await self._ask(self._held_request(path, 0, 0, wait_ms=1), FileData)
                if answer.is_final is not None:
                    return answer.is_final
        await self._refresh()
        return self._task["state"] in TERMINAL

    def _held_request(self, path: str, offset_bytes: int, length_bytes: int, wait_ms: int) -> ReadFile:
        request = self.read_request(path, offset_bytes, length_bytes)
        return replace(request, wait_ms=wait_ms, task_id=TaskId(self.task_id)) if wait_ms else request

    async def _read_while_running(self, path: str, offset_bytes: int, length_bytes: int, wait_ms: int = 0) -> FileData:
        """Like `read`, but a silent agent is awaited for the failover timeout while the leader says that the task runs.
        An agent may restart under its tasks, and the leader soon gives up a host that is really gone."""
        limit_s = self.client.failover_timeout_s
        deadline_s = time.monotonic() + limit_s
        while True:
            try:
                return await self.read(path, offset_bytes, length_bytes, wait_ms)
            except Unavailable:
                if self._task["state"] != TaskState.RUNNING or time.monotonic() >= deadline_s:
                    raise
            tell_once(f"no contact with the host of {self.task_id}; trying for {rounded_up(limit_s)}")

    def read_requests(self, path: str, begin_bytes: int, end_bytes: int) -> Iterator[ReadFile]:
        """Yield the requests for a range of a file, each of the size that suits the link by then."""
        while begin_bytes < end_bytes:
            length_bytes = min(self.flow.piece_bytes, end_bytes - begin_bytes)
            yield self.read_request(path, begin_bytes, length_bytes)
            begin_bytes += length_bytes

    async def _catch_up(self, path: str, cursor: FileCursor) -> AsyncGenerator[bytes]:
        """Yield the bytes that the file is known to have after the cursor, until it is rotated or truncated."""
        await await_turn()
        requests = self.read_requests(path, cursor.offset_bytes, cursor.offset_bytes + cursor.lag_bytes)
        async with aclosing(self.ask_each(requests, FileData)) as answers:
            async for _, answer in answers:
                if isinstance(answer, NotFound):
                    raise answer
                if answer.offset_bytes != cursor.offset_bytes or not answer.data:
                    return
                yield cursor.advance(answer).data


def _is_busy(answer: Message) -> bool:
    if isinstance(answer, FileData | FileList):
        return answer.problem == "busy"
    return isinstance(answer, Refused) and answer.reason == "full"


async def send_signal(client: Client, task: TaskRow, number: int) -> None:
    """Signal the command of `task`, a row of the query `tasks`, at most once.

    Raises NotFound if the task does not run, Unavailable if its agent does not answer, InvalidInput for an executor's
    task, and MesosActorError for a refusal.
    """
    agent = agent_of(task)
    request = SignalContainer(new_id(), task["container_id"], number)
    if executor := task["executor_id"]:
        raise InvalidInput(f"task {task['task_id']!r} has no process of its own: executor {executor!r} runs it")
    if result_of(await client.ask(agent, request, request.operation_id, client.timeout_s)) is None:
        raise Unavailable(f"the agent at {agent} did not answer; the signal may or may not have been sent")


def agent_of(task: TaskRow) -> Address:
    """Return the address of a running task's agent. Raises NotFound if the task does not run."""
    if task["state"] in TERMINAL or not task["agent_address"] or not task["container_id"]:
        raise NotFound(f"task {task['task_id']!r} is {task['state'].lower()}; this command needs a running task")
    return Address(task["agent_address"])


async def read_task(client: Client, task_id: str, framework_id: str) -> TaskRow | None:
    """Return the row of a task's latest launch; None if the leader does not remember the task."""
    rows = await client.query("tasks", {"task_id": task_id, "framework_id": framework_id})
    return max(rows, key=lambda row: row["launched_us"], default=None)


async def read_usage(client: Client, agent: Address) -> list[JsonObject] | None:
    """Return what each container of an agent uses; None if the agent does not answer."""
    rows: list[JsonObject] = []
    after = ""
    while True:
        query = Query(new_id(), "usage", after=after)
        page = await client.ask(agent, query, query.operation_id, client.timeout_s)
        if not isinstance(page, QueryResult):
            return None

        rows += map(json.loads, page.rows)
        after = page.next
        if not after:
            return rows


class AgentRefused(MesosActorError):
    """The error for a session's request that an agent has refused. `reason` is that of the message Refused, such as
    `full`.
    """

    def __init__(self, text: str, reason: str = "") -> None:
        super().__init__(text)
        self.reason = reason


def result_of(answer: Message | None) -> ExecResult | None:
    """Return the agent's result, or None if the answer is none. Raises MesosActorError for a refusal."""
    if isinstance(answer, Refused):
        raise AgentRefused(f"the agent refused: {answer.text}", answer.reason)
    if not isinstance(answer, ExecResult):
        return None
    if answer.error:
        raise MesosActorError(answer.error)
    return answer
