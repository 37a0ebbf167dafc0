"""Messages of exec sessions: commands that a client runs in the container of a running task, attachments, forwards and
signals.

A client sends requests to the agent, which checks them and forwards them to its port `exec`. Every request is answered
by ExecResult or Refused, and can be repeated safely.
"""

from mesos_actor.protocol.ids import ContainerId, OperationId
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import Data, Id, Text
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command

CHUNK_BYTES = 64 << 10
"""The usual size of a piece of input or output, and the limit for a step."""
BATCH_BYTES = 256 << 10
"""Limit on the input of one WriteExec, and on the output for one ReadExec."""
MAX_READS = 16
"""How many pieces of a session's output may be asked for beyond `ReadExec.offset_bytes`."""
MAX_WRITES = 8
"""How many WriteExec of a session may be unanswered."""


class Window(Value, frozen=True):
    """The size of a terminal in characters."""

    rows: int = 0
    columns: int = 0


class StartExec(Message, frozen=True):
    """A client's request to start a session that runs a command in a task's container. Only the framework's principal,
    the container's executor and operators may send it.
    """

    operation_id: Id[OperationId]
    session: Id[str]
    """A name that the client chooses, unique on the agent."""
    container_id: Id[ContainerId]
    command: Command
    """Only `argv`, `shell`, `env`, `input` and `cwd` may be set; the rest is the task's. `cwd` is relative to its."""
    terminal: Window | None = None
    """The size of the session's terminal. None: the standard streams are pipes."""
    is_step: bool = False
    """It is part of the task's own work. A task may have some of these, by its CPUs, beside its team's sessions."""
    keeps_detached: bool = False
    """The processes that the command leaves behind stay until the task ends, and a command whose client is gone gets
    SIGHUP. Otherwise all of them are killed with the session.

    Such a session's wait status is always the command's own, or 126 or 127 if the program cannot be started. If the
    task is stopped or ends first, the session ends with an error."""
    is_repeat: bool = False
    """The client has sent this before. An agent that has just restarted refuses it, since its command may have run."""


class AttachContainer(Message, frozen=True):
    """A client's request to attach a session to the streams of a container's own command, from now on. Authorized like
    StartExec. A signal to this session ends only the session.
    """

    operation_id: Id[OperationId]
    session: Id[str]
    container_id: Id[ContainerId]
    input: bool = False
    """Whether the session writes to the container's terminal and resizes it. Needs `Command.terminal`."""
    from_start: bool = False
    """Whether the session also gets the earlier output."""


class StartForward(Message, frozen=True):
    """A client's request to start a session that forwards TCP connections to a port of a command task. Authorized like
    StartExec. Its input and output are the batches of runtime/multiplexer.py, and a signal ends it. The answer's `data`
    is the port, as a NamedPort in JSON.
    """

    operation_id: Id[OperationId]
    session: Id[str]
    container_id: Id[ContainerId]
    port: Id[str] = ""
    """The name or the number of one of the task's ports; empty: the first. In a network of its own, any number."""
    as_task: bool = False
    """Connect with the ids of the task's user. Then any number is allowed, as it is for a command in the task."""


class SignalContainer(Message, frozen=True):
    """A client's request to send a signal to a container's command. Authorized like StartExec. A repeated request
    repeats the signal.
    """

    operation_id: Id[OperationId]
    container_id: Id[ContainerId]
    signal: int


class ReadExec(Message, frozen=True):
    """A client's request for the next output of an exec session. The answer waits until there is output or the command
    has exited.
    """

    operation_id: Id[OperationId]
    session: Id[str]
    offset_bytes: int
    """Output received so far, both streams together."""
    max_bytes: int = CHUNK_BYTES
    """How much of a command's output the answer may have."""
    number: int | None = None
    """Which piece of the output, from 0, so that several reads can be open; not for a step. A numbered piece may be
    empty. None: the piece at `offset_bytes`."""
    may_wait: bool = True
    """False: if no output comes at once, the piece is empty. So a quiet command takes no space in a client's window."""


class WriteExec(Message, frozen=True):
    """A client's request to write to the standard input of an exec session's command. The answer waits until all of
    `data` is written. Up to MAX_WRITES may be unanswered, and they may arrive in any order.
    """

    operation_id: Id[OperationId]
    session: Id[str]
    offset_bytes: int
    """The input that comes before `data`."""
    data: Data = b""
    """Empty: closes the input, unless it is a terminal."""


class ControlExec(Message, frozen=True):
    """A client's request to resize an exec session's terminal, or to signal its command. A repeated request repeats the
    signal.
    """

    operation_id: Id[OperationId]
    session: Id[str]
    window: Window | None = None
    signal: int = 0
    hang_up: bool = False
    """End the session now, as its client's silence would."""


class ExecResult(Message, frozen=True):
    """The reply to any request of an exec session."""

    operation_id: Id[OperationId]
    session: Id[str]
    data: Data = b""
    is_stderr: bool = False
    wait_status: int | None = None
    """The command's status as wait(2) encodes it; set in the answer to ReadExec after all output."""
    error: Text = ""
    """Why the request failed."""
    notice: Text = ""
    """What the person in the session must know about the task's idle limit. Each answer repeats it while it holds."""
    is_cut_short: bool = False
    """From the port, with `wait_status`: the task has ended under `exec` or ssh. The agent makes an error of that."""


class SpawnExec(Message, frozen=True):
    """A request to the port `exec` to start a session that the agent has authorized. Answer: ExecResult."""

    operation_id: OperationId
    session: str
    launch: LaunchContainer
    """The launch of the task's container, with the session's command."""
    pid: int
    """The container's main process."""
    terminal: Window | None = None
    nested_id: str = ""
    """If set, the command's sandbox is `containers/<nested_id>` in the task's, and the output goes to files there."""
    keeps_detached: bool = False
    cwd: str = ""
    """The command's directory, absolute or relative to the task's."""

    @property
    def is_of_a_person(self) -> bool:
        """True for `exec` and ssh. Checks, steps and nested containers are the task's own work."""
        return self.keeps_detached


class OpenAttachment(Message, frozen=True):
    """An agent's request to its port `exec` to attach to a container, after it has authorized an AttachContainer.
    Answer: ExecResult.
    """

    operation_id: OperationId
    session: str
    launch: LaunchContainer
    pid: int
    input: bool = False
    from_start: bool = False


class OpenForward(Message, frozen=True):
    """An agent's request to its port `exec` to forward a port, after it has authorized a StartForward. Answer:
    ExecResult.
    """

    operation_id: OperationId
    session: str
    launch: LaunchContainer
    pid: int
    port: int
    """The port's number in the task's network."""
    refusal_on_host: str = ""
    """Set if that port of the host is not the task's. Only the port `exec` knows which network the task was given."""
    as_task: bool = False


class EndAttachment(Message, frozen=True):
    """A message to the port `exec` that the container of an attachment or a forward has exited. The session ends after
    its last output.
    """

    session: str
    wait_status: int


class SendSignal(Message, frozen=True):
    """An agent's request to its port `exec` to signal a command, after it has authorized a SignalContainer. Answer:
    ExecResult.
    """

    operation_id: OperationId
    launch: LaunchContainer
    pid: int
    signal: int
    to_programs: bool = False
    """If the command is a shell without a trap for the signal, the programs that it runs get it instead."""


class CloseExec(Message, frozen=True):
    """An agent's request to its port `exec` to end and forget a session. For its processes, see
    `StartExec.keeps_detached`.
    """

    session: str
