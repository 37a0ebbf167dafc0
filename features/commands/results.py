"""The values that describe a command of `Commands`: its state, its location and its result."""

import enum

import msgspec

from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import AgentId, FrameworkId, TaskId
from mesos_actor.protocol.messages.values import Statistics
from mesos_actor.protocol.task_state import Reason

NO_EXIT_STATUS = 255
"""The return code of a command that has neither an exit status nor a signal. (ssh uses it for its own errors.)"""


class CommandState(enum.StrEnum):
    """The state of a command. One that is retried returns to PENDING.

    Example:
        if handle.state is CommandState.PENDING:
            handle.kill()
    """

    PENDING = "PENDING"
    """Waiting for resources."""
    STARTING = "STARTING"
    """Sent to an agent, which prepares its files and its container."""
    RUNNING = "RUNNING"
    """Its process has started."""
    FINISHED = "FINISHED"
    """Exited with status 0."""
    FAILED = "FAILED"
    """Exited with another status, crashed, exceeded a limit, or could not be started."""
    KILLED = "KILLED"
    """Ended by `kill`, by `close`, by an operator, by a drain or by preemption."""
    LOST = "LOST"
    """The outcome is unknown, because the agent or the connection to the cluster was lost."""

    @property
    def is_terminal(self) -> bool:
        """Whether the command has ended."""
        return self not in (CommandState.PENDING, CommandState.STARTING, CommandState.RUNNING)


class CommandLocation(msgspec.Struct, frozen=True):
    """The host, ports and task of one attempt of a command.

    Example:
        there = commands.start("python3 -m http.server $PORT0", ports=1).started.result()
        url = f"http://{there.ip}:{there.ports[0]}"
    """

    hostname: str
    """The agent's host name, as constraints use it."""
    ip: str
    """The host part of the agent's address, which the master can reach."""
    ports: tuple[int, ...]
    """The values of PORT0, PORT1, ... in the command's environment."""
    agent_id: AgentId
    """The id of that agent."""
    task_id: TaskId
    """The attempt's id for `mesos-actor logs`, `why` and `exec`."""
    framework_id: FrameworkId
    """The framework of its `Commands`."""


class CommandResult(msgspec.Struct, frozen=True):
    """The outcome of a command's last attempt.

    Example:
        result = commands.start("exit 3").done.result()
        assert (result.state, result.exit_status) == (CommandState.FAILED, 3)
    """

    state: CommandState
    """FINISHED, FAILED, KILLED or LOST."""
    message: str
    """The cause of the end, as a sentence for people."""
    exit_status: int | None = None
    """0 to 255, if the command exited."""
    signal: int | None = None
    """The number of the signal that ended the command, if one did."""
    reason: Reason = Reason.NONE
    """The cause for programs, such as MAX_COMPLETION_TIME_REACHED."""
    attempts: int = 0
    """How often the command was tried. Launches that are known not to have started it do not count."""
    statistics: Statistics | None = None
    """The CPU time and peak memory, if the agent measures them."""
    evicted: bool = False
    """Whether the cluster has KILLED it for a preemption, a drain or a host's stop, so that it is not at fault."""

    @property
    def ok(self) -> bool:
        """Whether the command has FINISHED."""
        return self.state is CommandState.FINISHED

    @property
    def out_of_memory(self) -> bool:
        """Whether the command was killed at its memory limit."""
        return self.reason is Reason.CONTAINER_LIMITATION_MEMORY

    @property
    def returncode(self) -> int:
        """As in `subprocess`: the exit status, or the negated signal.

        It is 0 only if the command is `ok`, and 255 if there is no other number.
        """
        return 0 if self.ok else self.exit_status or -(self.signal or 0) or NO_EXIT_STATUS

    def check(self) -> CommandResult:
        """Make sure that the command has finished.

        Example:
            handle.done.result().check()

        Returns:
            This result.

        Raises:
            CommandFailed: The result is not `ok`.
        """
        if not self.ok:
            raise CommandFailed(self)
        return self


class CommandFailed(MesosActorError):
    """The error for a command that has ended in another state than FINISHED.

    Example:
        try:
            handle.done.result().check()
        except CommandFailed as error:
            print(error.result.exit_status)

    Args:
        result: How it ended.
    """

    def __init__(self, result: CommandResult) -> None:
        super().__init__(result)
        self.result = result
        """How the command ended."""

    def __str__(self) -> str:
        return f"{self.result.state.lower()}: {self.result.message}"
