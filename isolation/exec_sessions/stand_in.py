"""Replaces an exec session that would ask a task's wrapper to send a signal, if a shortcut has started the task without
that wrapper.

The session's own command cannot send the signal, because Landlock may keep it apart from the task.
"""

from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.isolation.exec_sessions.session import SessionProcess
from mesos_actor.isolation.exec_sessions.target import Targets
from mesos_actor.isolation.launcher.process_tree import signal_session
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.messages.exec_sessions import ExecResult, SpawnExec
from mesos_actor.protocol.messages.values import Command
from mesos_actor.runtime.system.portable_calls import pidfd_send_signal

ASKS_FOR_SIGNAL = 3
"""The exit status by which a stand-in says that there is no wrapper. The client sees 0."""


class StandIn(NamedTuple):
    """A substitute for an exec session's command, and the signal for the task's command that the substitute may
    request.
    """

    argv: tuple[str, ...]
    signal: int
    to_session: bool
    """Whether the other processes in the Unix session of the task's command get the signal too."""


type FindStandIn = Callable[[Command], StandIn | None]


def start_stand_in(
    stand_in: StandIn, request: SpawnExec, targets: Targets, send: Callable[[ExecResult], None]
) -> SessionProcess:
    """Start the session, and answer `request`. Raises MesosActorError or OSError."""
    error: str | None = None

    def pass_on(result: ExecResult) -> None:
        nonlocal error
        if result.wait_status != ASKS_FOR_SIGNAL << 8:
            send(result)
            return

        if error is None:  # a repeated request gets the status again
            error = _send_signal(stand_in, request, targets)
        send(replace(result, wait_status=0, error=error))

    command = replace(request.launch.command, argv=stand_in.argv)
    launch = replace(request.launch, command=command)
    return SessionProcess(replace(request, launch=launch), targets, pass_on)


def _send_signal(stand_in: StandIn, request: SpawnExec, targets: Targets) -> str:
    """Signal the task's command. Returns the error, if any."""
    try:
        with targets.open(request.launch, request.pid) as target:
            if stand_in.to_session:
                signal_session(target.pid, stand_in.signal)
            else:
                pidfd_send_signal(target.pidfd, stand_in.signal)
    except ProcessLookupError:
        return ""  # what the stand-in did has ended the task
    except (MesosActorError, OSError) as error:
        return f"cannot send the signal: {error!s:.1000}"
    return ""
