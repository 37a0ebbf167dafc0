"""`mesos-actor exec`, `attach` and `signal`: commands that act in the container of a running task."""

from __future__ import annotations

from typing import Annotated

import typer

from ...runtime.connection import Connection
from .options import CLUSTER

TaskName = Annotated[str, typer.Argument(help="The task's id, or a copy of a service (web.0).")]
OfFramework = Annotated[str, typer.Option(help="The task's framework, when two have a task of this id.")]
Raw = Annotated[
    bool, typer.Option("--raw", help="Pass the control characters of another principal's task to the terminal.")
]


def register(app: typer.Typer) -> None:
    """Add this module's commands."""
    app.command("exec")(exec_command)
    app.command("attach")(attach_command)
    app.command("signal")(signal_command)


def exec_command(
    task: TaskName,
    command: Annotated[list[str], typer.Argument(help="The program and its arguments, after --.")],
    interactive: Annotated[bool, typer.Option("--interactive", "-i", help="Pass standard input on.")] = False,
    tty: Annotated[bool, typer.Option("--tty", "-t", help="Give the command a terminal.")] = False,
    raw: Raw = False,
    framework: OfFramework = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Run a command in a running task's container, as the task's user, and exit with the command's status."""
    from .exec_client import run_session

    raise typer.Exit(cluster.call(lambda client: run_session(client, task, framework, command, interactive, tty, raw)))


def attach_command(
    task: TaskName,
    interactive: Annotated[
        bool, typer.Option("--interactive", "-i", help="Type into the task's terminal. Ctrl-P Ctrl-Q detaches.")
    ] = False,
    raw: Raw = False,
    framework: OfFramework = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Show a running task's output from now on, and exit with the task's status. Detaching leaves the task running."""
    from .exec_client import attach

    raise typer.Exit(cluster.call(lambda client: attach(client, task, framework, interactive, raw)))


def signal_command(
    task: TaskName,
    signal: Annotated[str, typer.Argument(help="A name or a number: HUP, SIGUSR1, 15.")],
    framework: OfFramework = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Send a signal to a running task's command, but not to that command's children."""
    from ...runtime.agent_client import send_signal
    from .exec_client import signal_number

    number = signal_number(signal)
    cluster.call(lambda client: send_signal(client, task, framework, number))
