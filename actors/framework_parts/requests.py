"""A framework's operations and file reads: each gets one reply, or is reported as unknown after a timeout."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.built_in_framework import no_instructions_text
from mesos_actor.actors.framework_parts.link import LeaderLink
from mesos_actor.protocol.backoff import Repeats
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import Address, AgentId, ExecutorId, Node, OperationId, TaskId, address, node_of
from mesos_actor.protocol.message_sizes import encoded
from mesos_actor.protocol.messages.clients import Query
from mesos_actor.protocol.messages.containers import FileData, PullImage, ReadFile, SampleJob, WriteFile
from mesos_actor.protocol.messages.exec_sessions import ExecResult, SignalContainer
from mesos_actor.protocol.messages.jobs import SubmitJob
from mesos_actor.protocol.messages.scheduler import (
    EditTemplates,
    Instruction,
    InstructionDone,
    OperationResult,
    RequestStops,
    StopExecutor,
    Teardown,
    ToExecutor,
)
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.senders import Sender

MAX_INSTRUCTIONS = 1_000
"""The most operator's instructions that are remembered. The oldest are forgotten first."""
MAX_ANSWERS_BYTES = 16 << 20
"""Limit on the data of the remembered answers to instructions. The oldest are forgotten first."""
MAX_OPERATIONS = 10_000
"""Limit on pending operations, and separately on pending file reads."""
MAX_AGENTS = 100_000
"""Limit on cached agent addresses; beyond it the oldest is evicted."""
ANSWER_LIMIT_US = 60 * SECOND_US
"""Timeout of an operation or a file read."""
FIRST_QUERY_REPEAT_US = SECOND_US
"""The first pause before an unanswered query is passed on again."""
MAX_QUERY_REPEAT_US = 16 * SECOND_US
"""The longest pause before an unanswered query is passed on again. Schedulers poll by timers. While a query is
unanswered, the same query is passed on ever more rarely. Otherwise thousands of waiting jobs would fill the queue of a
slow leader faster than the leader empties it.
"""


# Deduplicates operators' instructions, which are retried until they are answered. Pure.
#
# Without it, a retried rollback would be rolled back again, and a retried `apply` could undo a later `remove`.


class RecentInstructions:
    """The latest instructions that operators have sent to a framework, each with its answer once there is one."""

    def __init__(self) -> None:
        self.answers: dict[OperationId, InstructionDone | None] = {}
        self._size_bytes = 0

    def note(self, operation_id: OperationId, answer: InstructionDone | None = None) -> None:
        """Remember an instruction, or its answer. A refused instruction is forgotten, so it may be tried again."""
        self._forget(operation_id)
        if answer is None or answer.ok:
            self.answers[operation_id] = answer
            self._size_bytes += 0 if answer is None else len(answer.data)
        while len(self.answers) > MAX_INSTRUCTIONS or self._size_bytes > MAX_ANSWERS_BYTES:
            self._forget(next(iter(self.answers)))

    def _forget(self, operation_id: OperationId) -> None:
        answer = self.answers.pop(operation_id, None)
        if answer is not None:
            self._size_bytes -= len(answer.data)


class Requests:
    """A framework driver's pending operations and file reads."""

    def __init__(self, link: LeaderLink) -> None:
        self.link = link
        self.instructions = RecentInstructions()
        #: Pending operation -> time of the request.
        self.operations: dict[OperationId, int] = {}
        #: Pending file read -> (target process, time of the request).
        self.reads: dict[OperationId, tuple[Node, int]] = {}
        #: Agent -> its process, as learned from offers.
        self.agents: dict[AgentId, Node] = {}
        self._reads_asked = 0
        #: The unanswered queries, and when each may be repeated.
        self._queries: dict[OperationId, Query] = {}
        self._query_repeats: Repeats[OperationId] = Repeats(FIRST_QUERY_REPEAT_US, MAX_QUERY_REPEAT_US)
        #: Pending operation that is a signal -> the agent's process.
        self._signals: dict[OperationId, Node] = {}

    def expect(self, *operation_ids: OperationId) -> None:
        """Register operation ids that need an `on_operation` callback, all or none. Empty ids are skipped."""
        wanted = [operation_id for operation_id in operation_ids if operation_id]
        if wanted and not self.link.leader:
            raise LocalError(f"operation_id {wanted[0]!r}: no master is connected; wait for on_registered")
        taken = next((i for i in wanted if i in self.operations or wanted.count(i) > 1), None)
        if taken is not None:
            raise LocalError(f"operation_id {taken!r} has no answer yet; give each operation its own")
        if len(self.operations) + len(wanted) > MAX_OPERATIONS:
            raise LocalError(f"more than {MAX_OPERATIONS} operations without an answer")
        self.operations.update(dict.fromkeys(wanted, self.link.ctx.now_us))

    def defer(self, callback: str, argument: Any) -> None:
        self.link.deferred_callbacks.append((callback, argument))
        self.link.ctx.set_timer("deferred", 0)

    def _ask_for_file(self, call: str, agent_id: AgentId, message: ReadFile | WriteFile) -> None:
        """Send a file request directly to the agent; the reply goes to `on_file`."""
        self.link.check_running()
        self._reads_asked += 1
        asked = message.operation_id or OperationId(f"read-{self._reads_asked}")
        if asked not in self.reads and len(self.reads) >= MAX_OPERATIONS:
            raise LocalError(f"{call}: {MAX_OPERATIONS} reads and writes have no answer yet")
        node = self.agents.get(agent_id)
        if node is None:
            text = f"no offer told where agent {agent_id!r} is"
            self.defer("on_file", FileData(asked, message.offset_bytes, 0, error=text))
            return
        self.reads[asked] = (node, self.link.ctx.now_us)
        self.link.ctx.watch(node)
        # Send to the agent's mailbox: the sandbox port accepts requests only from the agent.
        self.link.ctx.send(address(node, "agent"), replace(message, operation_id=asked))

    def read_file(
        self,
        status: Status,
        path: str,
        offset_bytes: int,
        length_bytes: int,
        operation_id: OperationId,
        consumed_bytes: int | None,
        wait_ms: int,
    ) -> None:
        message = ReadFile(
            status.container_id,
            self.link.framework_id,
            path,
            offset_bytes,
            length_bytes,
            operation_id,
            consumed_bytes=consumed_bytes,
            wait_ms=wait_ms,
            task_id=status.task_id if wait_ms else TaskId(""),
        )
        self._ask_for_file("read_file", status.agent_id, message)

    def write_file(
        self, status: Status, path: str, data: bytes, offset_bytes: int, end: bool, operation_id: OperationId
    ) -> None:
        message = WriteFile(status.container_id, self.link.framework_id, path, offset_bytes, data, end, operation_id)
        encoded("write_file", message)
        self._ask_for_file("write_file", status.agent_id, message)

    def message(self, agent_id: AgentId, executor_id: ExecutorId, data: bytes, direct: bool) -> None:
        self.link.check_running()
        message = ToExecutor(self.link.framework_id, agent_id, executor_id, data)
        encoded("message", message)
        node = self.agents.get(agent_id) if direct else None
        if node is not None:
            self.link.ctx.send(address(node, "agent"), message)
        else:
            self.link.send_to_leader(message)

    def shutdown(self, agent_id: AgentId, executor_id: ExecutorId) -> None:
        self.link.check_running()
        message = StopExecutor(self.link.framework_id, agent_id, executor_id)
        encoded("shut_down_executor", message)
        self.link.send_to_leader(message)

    def signal(self, status: Status, number: int, operation_id: OperationId) -> None:
        self.link.check_running()
        if status.executor_id:
            raise LocalError(f"send_signal: executor {status.executor_id!r} runs the task; send it a message instead")
        if not operation_id:
            raise LocalError("send_signal: operation_id is empty; give each signal its own")
        message = SignalContainer(operation_id, status.container_id, number)
        encoded("send_signal", message)
        if (node := self.agents.get(status.agent_id)) is None:
            text = f"no offer told where agent {status.agent_id!r} is"
            self.defer("on_operation", OperationResult(operation_id, ok=False, reason="unknown-agent", text=text))
            return
        self.expect(operation_id)
        self._signals[operation_id] = node
        self.link.ctx.send(address(node, "agent"), message)

    @handles(ExecResult, sender=Sender.ASKED)
    def on_signalled(self, ctx: Context, sender: Address, message: ExecResult) -> None:
        error = message.error
        self.finish_signal(ctx, sender, OperationResult(message.operation_id, not error, error and "failed", error))

    def finish_signal(self, ctx: Context, sender: Address, result: OperationResult) -> None:
        """Report the result of a pending signal, if `sender` is the agent that was asked."""
        if self._signals.get(result.operation_id) == node_of(sender):
            del self._signals[result.operation_id]
            if self.operations.pop(result.operation_id, None) is not None:
                self.link.call(ctx, "on_operation", result)

    def query(self, what: str, match: Mapping[str, str], operation_id: OperationId, after: str) -> None:
        self.link.check_running()
        question = Query(operation_id, what, dict(match), after)
        encoded("query", question)
        if not self.link.leader:
            return

        if self._queries.get(operation_id) != question:
            self.forget_query(operation_id)
        if len(self._queries) >= MAX_OPERATIONS:
            self.forget_query(next(iter(self._queries)))
        self._queries[operation_id] = question
        if self._query_repeats.admit(operation_id, self.link.ctx.now_us):
            self.link.send_to_leader(question)

    def forget_query(self, operation_id: OperationId) -> None:
        """Let the next query with this id pass at once."""
        self._queries.pop(operation_id, None)
        self._query_repeats.settle(operation_id)

    def forget_queries(self) -> None:
        """Forget all queries: the connection has ended, so none will be answered."""
        self._queries.clear()
        self._query_repeats.clear()

    def request(self, message: SubmitJob | Teardown | SampleJob | PullImage | RequestStops | EditTemplates) -> None:
        """Create, remove or sample a job, for the built-in schedulers; the result goes to `on_operation`."""
        self.link.check_running()
        self.expect(message.operation_id)
        self.link.send_to_leader(message)

    def answer(self, instruction: Instruction, ok: bool, reason: str, text: str, data: bytes) -> None:
        self.link.check_running()
        done = InstructionDone(
            self.link.framework_id, instruction.reply_to, instruction.operation_id, ok, reason, text, data
        )
        encoded("answer", done)
        self.instructions.note(done.operation_id, done)
        self.link.send_to_leader(done)

    @handles(Instruction, sender=Sender.LEADER)
    def on_instruction(self, ctx: Context, master: Address, instruction: Instruction) -> None:
        """Pass a new instruction to the framework. Answer a repeated one as before."""
        if self.link.built_in is None:
            text = no_instructions_text(self.link.author)
            asker = (instruction.reply_to, instruction.operation_id)
            ctx.send(master, InstructionDone(self.link.framework_id, *asker, ok=False, reason="invalid", text=text))
        elif instruction.operation_id not in self.instructions.answers:
            self.instructions.note(instruction.operation_id)
            self.link.call(ctx, "on_instruction", instruction)
        elif (done := self.instructions.answers[instruction.operation_id]) is not None:
            ctx.send(master, replace(done, reply_to=instruction.reply_to))

    def expire_operations(self, ctx: Context) -> None:
        late = [i for i, asked_us in self.operations.items() if asked_us + ANSWER_LIMIT_US <= ctx.now_us]
        for operation_id in late:
            del self.operations[operation_id]
        self._signals = {i: node for i, node in self._signals.items() if i in self.operations}
        text = f"the master did not answer within {ANSWER_LIMIT_US // SECOND_US} s"
        for operation_id in late:
            if not self.link.call(
                ctx, "on_operation", OperationResult(operation_id, ok=False, reason="unknown", text=text)
            ):
                return

    def expire_reads(self, ctx: Context) -> None:
        late = [i for i, (_, asked_us) in self.reads.items() if asked_us + ANSWER_LIMIT_US <= ctx.now_us]
        for operation_id in late:
            del self.reads[operation_id]
        text = f"the agent did not answer within {ANSWER_LIMIT_US // SECOND_US} s; read again"
        for operation_id in late:
            if not self.link.call(ctx, "on_file", FileData(operation_id, 0, 0, error=text)):
                return

    @handles(FileData, sender=Sender.ASKED)
    def on_file_data(self, ctx: Context, sender: Address, message: FileData) -> None:
        if self.is_reading(sender, message.operation_id):
            del self.reads[message.operation_id]
            self.link.call(ctx, "on_file", message)

    def is_reading(self, sender: Address, operation_id: OperationId) -> bool:
        """Whether `sender` was asked for a file under this id, and has not answered."""
        node, _ = self.reads.get(operation_id, (None, 0))
        return node == node_of(sender)

    def note_agent(self, agent_id: AgentId, where: Address) -> None:
        """Record an agent's address, which changes when the agent restarts."""
        if where:
            if agent_id not in self.agents and len(self.agents) >= MAX_AGENTS:
                del self.agents[next(iter(self.agents))]
            self.agents[agent_id] = node_of(where)
