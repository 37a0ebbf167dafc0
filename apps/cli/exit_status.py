"""The exit statuses of all commands, in one table; docs/reference/cli.md is made from it."""

import contextlib
import enum
import signal
from collections.abc import Iterator

from mesos_actor.apps.cli.output import fail
from mesos_actor.protocol.errors import ConfigError, InvalidInput, MesosActorError, NotFound, Unavailable


class Exit(enum.IntEnum):
    """The exit statuses of the commands."""

    DONE = 0
    FAILED = 1
    WRONG_USE = 2
    CRITICAL = 3
    AWAY = 69
    OUTPUT_LOST = 74
    NOT_YET = 75
    OUT_OF_TIME = 124
    NO_STATUS = 125
    NOT_EXECUTABLE = 126
    NO_PROGRAM = 127
    SIGNAL = 128
    INTERRUPTED = 130
    NO_CONNECTION = 255


MEANINGS = {
    Exit.DONE: "done; of `run` and `wait`: the work has finished",
    Exit.FAILED: "failed, or there is nothing of the name given; a line on standard error says which",
    Exit.WRONG_USE: "wrong use: an option, a value, a file or a setting is invalid",
    Exit.CRITICAL: "`status`: there is a critical problem",
    Exit.AWAY: "the cluster is unavailable: no master answered in time, or no master leads; the command may work later",
    Exit.OUTPUT_LOST: "`run`, `wait`: the work has finished, but a part of its output could not be brought here",
    Exit.NOT_YET: "`wait --for`: the time is over, and the work still runs. `apply`: the rest waits for a canary",
    Exit.OUT_OF_TIME: "`run`: the task went past its `--time-limit` and was ended",
    Exit.NO_STATUS: (
        "`run`: the task could not start, or ended with 0 only because it was told to end. `exec`, ssh: the cluster "
        "has failed or refused, or the task does not run, was stopped or has ended; a line on standard error says which"
    ),
    Exit.NOT_EXECUTABLE: "`exec`, ssh: the program cannot be executed",
    Exit.NO_PROGRAM: "`exec`, ssh: there is no such program",
    Exit.SIGNAL: "`run`, `exec`, ssh: signal N ended the task or the command; 141: nobody read its output to the end",
    Exit.INTERRUPTED: "interrupted by Ctrl-C",
    Exit.NO_CONNECTION: "ssh's own: it could not connect to the job, or has lost the connection",
}
"""The meaning of each exit status. 69, 74 and 75 are `EX_UNAVAILABLE`, `EX_IOERR` and `EX_TEMPFAIL` of sysexits.h, 124
follows timeout(1), and 125 to 127 follow docker run: a task's own status is seldom one of them.
"""


def exit_of_error(error: MesosActorError) -> Exit:
    """The exit status of a command that ends with this error."""
    if isinstance(error, Unavailable):
        return Exit.AWAY
    if isinstance(error, ConfigError | InvalidInput) and not isinstance(error, NotFound):
        return Exit.WRONG_USE
    return Exit.FAILED


def exit_of_task(exit_status: int | None, signal: int | None) -> int:
    """Return the exit status of `run` for a failed task: the task's own, as a shell reports it, but never 0."""
    return exit_status or (Exit.NO_STATUS if signal is None else Exit.SIGNAL + signal)


def signal_name(number: int) -> str:
    """Return a signal's name, such as `SIGKILL` for 9, or `signal N` if it has none."""
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"


@contextlib.contextmanager
def exit_on_error() -> Iterator[None]:
    """End the process with one line and its status if the block raises one of our errors, or is interrupted."""
    try:
        yield
    except KeyboardInterrupt:
        raise SystemExit(Exit.INTERRUPTED) from None
    except MesosActorError as error:
        fail(str(error), exit_of_error(error))
