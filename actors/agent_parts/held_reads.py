"""Long polling of sandbox files: the agent holds a read at a file's end until there is news (`ReadFile.wait_ms`).

The sandbox port watches the file before it reads it, so no write is missed. An empty answer is kept back, and the file
is read again when the port reports a change, when the task ends, or when the time is up. Nothing is stored: after a
restart, the readers notice the lost link and ask again.
"""

from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts.workload import Executor, TaskRun, Workload
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.protocol.ids import Address, ContainerId, OperationId, Principal, local
from mesos_actor.protocol.messages.containers import MAX_WAIT_MS, FileChanged, FileData, ReadFile
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.senders import Sender

SANDBOX = local("sandbox")
"""The address of the port that reads sandboxes."""
MAX_HELD = 10_000
"""The most reads that are held. Further ones are answered at once. A client gets half of what the others leave."""
GATHER_US = 25_000
"""The least time between two looks at a file for one read. A task that prints all the time costs an answer in this
time, and not one for each line."""
TIMER = "held-read:"


class _Held(msgspec.Struct):
    sender: Address
    principal: Principal
    request: ReadFile
    deadline_us: int
    read_us: int = 0
    """When the port was last asked."""
    is_reading: bool = False
    has_changed: bool = False
    """Whether there has been news since the port was last asked."""
    is_final: bool = False
    """Whether the task had ended when the port was last asked."""


class HeldReads:
    """The agent's part that holds reads until their files grow. `refusal` returns why a principal may not read a file,
    or "".
    """

    def __init__(self, workload: Workload, refusal: Callable[[Principal, ReadFile], str]) -> None:
        self._workload = workload
        self._refusal = refusal
        self._held: dict[OperationId, _Held] = {}
        self._by_container: dict[ContainerId, dict[OperationId, _Held]] = {}
        self._count = 0

    def takes(self, principal: Principal, request: ReadFile) -> bool:
        """Whether a read wants to be held, and there is space for it."""
        if request.wait_ms <= 0 or request.whole_files or request.others or request.wants_digest:
            return False
        owners = (held.principal for held in self._held.values())
        return not self._workload.access.is_full_for(principal, len(self._held), MAX_HELD, owners)

    def hold(self, ctx: Context, sender: Address, request: ReadFile) -> None:
        """Begin a read that `takes` has accepted."""
        self._count += 1
        name = OperationId(f"h{self._count}")
        deadline_us = ctx.now_us + min(request.wait_ms, MAX_WAIT_MS) * 1_000
        held = self._held[name] = _Held(sender, ctx.principal, request, deadline_us)
        self._by_container.setdefault(request.container_id, {})[name] = held
        self._read(ctx, name, held)

    def _read(self, ctx: Context, name: OperationId, held: _Held) -> None:
        held.read_us = ctx.now_us
        held.is_reading = True
        held.has_changed = False
        held.is_final = self._has_ended(held.request)
        may_wait = not held.is_final and ctx.now_us < held.deadline_us
        ctx.send(SANDBOX, replace(held.request, operation_id=name, wait_ms=held.request.wait_ms if may_wait else 0))

    def _has_ended(self, request: ReadFile) -> bool:
        container = self._workload.containers.get(request.container_id)
        if isinstance(container, Executor) and request.task_id:
            return request.task_id not in container.runs
        return container is None

    def on_file(self, ctx: Context, answer: FileData) -> None:
        """Pass on the port's answer if it has news for a held read, or the time is up. Otherwise go on waiting."""
        name = answer.operation_id
        held = self._held.get(name)
        if held is None:
            return

        held.is_reading = False
        request = held.request
        has_news = answer.error or answer.direct or answer.data or answer.size_bytes != request.offset_bytes
        if answer.is_watched and not has_news:
            self._set_timer(ctx, name, held)
            return

        del self._held[name]
        del self._by_container[request.container_id][name]
        if not self._by_container[request.container_id]:
            del self._by_container[request.container_id]

        if problem := self._refusal(held.principal, request):  # the right may have been withdrawn meanwhile
            ctx.send(held.sender, Refused("unauthorized", problem, operation_id=request.operation_id, about="ReadFile"))
        else:
            has_waited = held.read_us >= held.deadline_us
            answer = replace(answer, operation_id=request.operation_id, is_watched=has_waited, is_final=held.is_final)
            ctx.send(held.sender, answer)

    def _set_timer(self, ctx: Context, name: OperationId, held: _Held) -> None:
        due_us = min(held.deadline_us, held.read_us + GATHER_US) if held.has_changed else held.deadline_us
        ctx.set_timer(TIMER + name, 0 if self._has_ended(held.request) else max(0, due_us - ctx.now_us))

    @timer(TIMER)
    def read_again(self, ctx: Context, name: str) -> None:
        self._read(ctx, OperationId(name), self._held[OperationId(name)])

    def _wake(self, ctx: Context, name: OperationId, held: _Held) -> None:
        held.has_changed = True
        if not held.is_reading:
            self._set_timer(ctx, name, held)

    @handles(FileChanged, sender=Sender.PORT)
    def on_changed(self, ctx: Context, _sender: Address, message: FileChanged) -> None:
        for name, held in self._by_container.get(message.container_id, {}).items():
            if held.request.path == message.path:
                self._wake(ctx, name, held)

    @on_event("task_updated")
    def on_task_updated(self, ctx: Context, run: TaskRun, _status: object) -> None:
        for name, held in self._by_container.get(run.container_id, {}).items():
            if self._has_ended(held.request):
                self._wake(ctx, name, held)

    @on_event("array_finished")
    def on_array_finished(self, ctx: Context, ended: Sequence[tuple[TaskRun, object]]) -> None:
        for run, status in ended:
            self.on_task_updated(ctx, run, status)
