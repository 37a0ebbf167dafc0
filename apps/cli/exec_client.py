"""The commands that act in a running task: `exec`, `attach`, `forward`, `signal`, `ssh-config` and `ssh-proxy`."""

import asyncio
import contextlib
import os
import signal
import socket
from collections.abc import AsyncIterator
from functools import partial
from typing import Annotated

from typer import Argument, Option

from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.file_transfer import Filter, output_filter
from mesos_actor.apps.cli.options import CLUSTER, JobOrTask, OfJob, Raw, TaskName, number_option
from mesos_actor.apps.cli.output import fail, note
from mesos_actor.apps.terminal.cells import printable
from mesos_actor.features.commands.shell.exec_session import (
    SIGNALS,
    DetachKeys,
    ExecSession,
    Notices,
    raw_terminal,
    window,
    write_output,
)
from mesos_actor.features.commands.shell.ssh.config import SUFFIX, config_text
from mesos_actor.features.job_client.shell.finding.lookup import label
from mesos_actor.features.job_client.shell.finding.names import find_job, find_task, resolve, restore_case
from mesos_actor.features.job_client.shell.finding.tasks import JobTarget, chosen_tasks, tasks_of
from mesos_actor.features.job_client.shell.job_requests import signal_number
from mesos_actor.features.jobs.summary import count_waiting, has_ended, instance_of, state_of
from mesos_actor.protocol.errors import InvalidInput, MesosActorError, NotFound, Unavailable
from mesos_actor.protocol.ids import is_sidecar
from mesos_actor.protocol.messages.exec_sessions import (
    AttachContainer,
    ControlExec,
    StartExec,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.task_state import TERMINAL, TaskState
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.agent_client import agent_of, send_signal
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.loop_signals import loop_signals, without_double_sigterms
lazy from mesos_actor.apps.cli.views.why_view import waiting_reason
lazy from mesos_actor.features.commands.shell.forwarding import Forwarder
lazy from mesos_actor.features.commands.shell.ssh.server import serve_standard_streams
lazy from mesos_actor.protocol.rows.tasks import TaskRow

LOOK_S = 2.0
"""The interval at which the ssh proxy checks whether a waiting job runs."""


def exec_command(
    task: TaskName,
    command: Annotated[list[str], Argument(help="The program and its arguments, after --.")],
    interactive: Annotated[bool, Option("--interactive", "-i", help="Pass standard input on.")] = False,
    tty: Annotated[bool, Option("--tty", "-t", help="Give the command a terminal.")] = False,
    raw: Raw = False,
    job: OfJob = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Run a command in a running task's container, as the task's user, and exit with the command's status.

    The status is 125 if the cluster has failed or the task has ended, 126 if the program cannot be executed, 127 if it
    does not exist, and 69 if no master answers.
    """
    is_typed = tty and interactive and os.isatty(0)
    env = {"TERM": os.environ.get("TERM", "xterm")} if tty else {}
    program = Command(tuple(command), env=env, input=interactive)

    async def run(client: Client) -> int:
        found = await find_task(client, task, job, must_run=True)
        # Another principal's output is escaped on a terminal, unless the user types into the command's own terminal.
        async with _opened(client, found, raw or is_typed) as session:
            terminal = window() if tty else None
            start = StartExec(new_id(), session.name, found["container_id"], program, terminal, keeps_detached=True)
            try:
                await session.ask(start, client.timeout_s)
                with raw_terminal() if is_typed else contextlib.nullcontext():
                    return await session.run(interactive)
            except Unavailable as error:  # the command may have run, so this is no case for trying again later
                raise MesosActorError(str(error)) from None

    try:
        status = cluster.call(run)
    except MesosActorError as error:
        fail(str(error), Exit.AWAY if isinstance(error, Unavailable) else Exit.NO_STATUS)
    raise SystemExit(status)


def attach_command(
    task: TaskName,
    interactive: Annotated[
        bool, Option("--interactive", "-i", help="Type into the task's terminal. Ctrl-P Ctrl-Q detaches.")
    ] = False,
    raw: Raw = False,
    job: OfJob = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Show a running task's output from now on, and exit with the task's status. Detaching leaves the task running."""
    raise SystemExit(cluster.call(lambda client: attach(client, task, job, interactive, raw)))


def forward_command(
    name: JobOrTask,
    port: Annotated[
        str, Argument(metavar="[PORT]", help="The name or number of the job's port; by default its first.")
    ] = "",
    local_port: Annotated[int, number_option("The port to listen on at 127.0.0.1; 0: any free port.", 0, 65_535)] = 0,
    job: OfJob = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Print an address on this machine that leads to a TCP port of a job, and serve it until Ctrl-C.

    Forwarding needs only the masters' port, and the same rights as `exec`. When the instance is replaced or moves, new
    connections go to the new instance. Every user of this machine can connect to the address.
    """

    async def serve(client: Client) -> None:
        target = await resolve(client, name, job)
        find_tasks = partial(_running_tasks, client, target, "forward to")
        forwarder = Forwarder(client, find_tasks, port, _tell)
        tunnel = await forwarder.open_tunnel()
        print(f"http://127.0.0.1:{listener.getsockname()[1]}", flush=True)
        await forwarder.serve(listener, tunnel)

    try:
        listener = socket.create_server(("127.0.0.1", local_port), backlog=socket.SOMAXCONN)
    except OSError as error:
        cause = os.strerror(error.errno or 0)
        raise InvalidInput(f"--local-port {local_port}: {cause}; choose another, or leave it out") from None
    with listener:
        listener.settimeout(0)
        cluster.call(serve)


def ssh_config_command(cluster: Connection = CLUSTER) -> None:
    """Print the lines for ~/.ssh/config with which `ssh JOB.mesos` enters a job. So do scp, sftp and rsync.

    You need no sshd and no SSH key, but only the masters' port and the same rights as `exec`. The lines keep the
    masters and the keys that are named now, by options or variables. Otherwise the lines follow the current context.

    Example: mesos-actor ssh-config >> ~/.ssh/config
    """
    print(config_text(cluster))


def ssh_proxy_command(
    address: Annotated[str, Argument(metavar="JOB.mesos", help="A job with one task, or a task: web.0.mesos.")],
    cluster: Connection = CLUSTER,
) -> None:
    """Wait until a job runs, and serve SSH for it on standard input and output. ssh runs this; see `ssh-config`."""
    if os.isatty(0):
        raise InvalidInput("only ssh runs this command; set that up with: mesos-actor ssh-config >> ~/.ssh/config")

    async def serve(client: Client) -> None:
        task = await _wait_for_task(client, address.removesuffix(SUFFIX))
        await serve_standard_streams(client, task, _tell)

    cluster.call(serve)


def _tell(text: str) -> None:
    note(printable(f"mesos-actor: {text}"))


async def _wait_for_task(client: Client, name: str) -> TaskRow:
    """Return the one task that `name` means, once it runs, and say why it waits. Raises NotFound if it will not run,
    InvalidInput if there are several, and Unavailable if no leader answers or ssh has ended."""
    ssh_pid = os.getppid()
    target = await resolve(client, await restore_case(client, name))

    last_reason = ""
    while os.getppid() == ssh_pid:
        try:
            tasks = await _running_tasks(client, target, "enter")
        except Unavailable:
            reason = await _waiting_reason(client, target)
            if reason != last_reason:
                _tell(f"waiting for {target.part or label(target.job)}: {reason}")
            last_reason = reason
            await asyncio.sleep(LOOK_S)
            continue

        if len(tasks) > 1:
            example = instance_of(tasks[0]["task_id"]) + SUFFIX
            raise InvalidInput(f"{name!r} runs {len(tasks)} tasks, and ssh enters one; say which, such as {example}")
        return tasks[0]
    raise Unavailable("ssh has ended")


async def _waiting_reason(client: Client, target: JobTarget) -> str:
    """Return why the target waits. Raises NotFound if the target is an instance that has ended or does not exist."""
    job = await find_job(client, target.job["framework_id"])
    if target.part and "progress" in job and job["progress"]["running"] and not count_waiting(job["progress"]):
        await chosen_tasks(client, target, must_run=True)

    for task in await tasks_of(client, target, most=None):
        if task["state"] not in TERMINAL:
            return f"{task['task_id']} is {task['state'].lower()} on {task['hostname']}"

    rows = await client.query("why", {"framework_id": target.job["framework_id"]})
    return waiting_reason(rows)


async def _running_tasks(client: Client, target: JobTarget, purpose: str) -> list[TaskRow]:
    """Return the running tasks of the target's job or instance. Raises Unavailable if there are none now, and NotFound
    if the job has ended."""
    job = await find_job(client, target.job["framework_id"])
    if has_ended(job):
        raise NotFound(f"{label(job)} is {state_of(job)}, so there is nothing to {purpose}")

    tasks = await tasks_of(client, JobTarget(job, instance_of(target.part)), most=None)
    running = [task for task in tasks if task["state"] == TaskState.RUNNING and not is_sidecar(task["task_id"])]
    if not running:
        raise Unavailable(f"{target.part or label(job)} does not run now; see: {command('why', job['number'])}")
    return running


def signal_command(
    name: JobOrTask,
    signal: Annotated[str, Argument(help="A name or a number: HUP, SIGUSR1, 15.")],
    job: OfJob = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Send a signal to the command of a running task, or of every running task of a job, but not to its children."""
    number = signal_number(signal)

    async def send(client: Client) -> None:
        tasks = await chosen_tasks(client, await resolve(client, name, job), must_run=True)
        errors = []
        for task in tasks:
            try:
                await send_signal(client, task, number)
            except MesosActorError as error:
                errors.append(error)
        if errors and len(tasks) > 1:
            raise MesosActorError(f"{len(errors)} of {len(tasks)} tasks did not get the signal: {errors[0]}")
        if errors:
            raise errors[0]

    cluster.call(send)


async def attach(client: Client, task_id: str, job: str, interactive: bool, is_raw: bool) -> int:
    """Follow the task's own streams. Returns its exit status, 0 after the detach keys, or 128 + N after signal N to
    this process. Escapes like `exec`.

    Raises NotFound if the task does not run, Unavailable if its agent does not answer, MesosActorError for a refusal.
    """
    task = await find_task(client, task_id, job, must_run=True)
    is_typed = interactive and os.isatty(0)
    async with _opened(client, task, is_raw or is_typed) as session:
        await session.ask(AttachContainer(new_id(), session.name, task["container_id"], interactive), client.timeout_s)
        if not is_typed:
            return await session.run(interactive)
        note(f"attached to {task_id}; Ctrl-P Ctrl-Q detaches")
        await session.ask(ControlExec(new_id(), session.name, window()), client.timeout_s)
        session.keys = keys = DetachKeys()
        with raw_terminal():
            status = await session.run(interactive)
    if keys.are_typed:
        note("")
        note(f"detached; {task_id} runs on")
    return 0 if keys.are_typed else status


async def type_into(client: Client, task: TaskRow, shown: Filter) -> None:
    """Pass keys and window sizes to the task's terminal, and all its output to `shown`, until the task ends. Raises
    like `attach`."""
    session = ExecSession(client, agent_of(task), shown)
    start = AttachContainer(new_id(), session.name, task["container_id"], input=True, from_start=True)
    with loop_signals([signal.SIGWINCH], session.signals.put_nowait):
        await session.ask(start, client.timeout_s)
        await session.ask(ControlExec(new_id(), session.name, window()), client.timeout_s)
        with raw_terminal():
            await session.run(interactive=True)


@contextlib.asynccontextmanager
async def _opened(client: Client, task: TaskRow, is_raw: bool) -> AsyncIterator[ExecSession]:
    async with output_filter(client, task["framework_id"], (1, 2), is_raw) as shown:
        session = ExecSession(client, agent_of(task), shown)
        session.notices = Notices(partial(write_output, 2))
        with loop_signals(SIGNALS, without_double_sigterms(session.signals.put_nowait)):
            yield session
