"""Short commands that signal or measure a running Slurm step on its nodes."""

import asyncio
import os
import signal

from mesos_actor.features.commands.shell.exec_session import ask_until_answered
from mesos_actor.features.slurm.shell import cluster, sandbox
from mesos_actor.features.slurm.shell.steps.records import JobStep
from mesos_actor.protocol.environment import SANDBOX
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.messages.exec_sessions import ReadExec, StartExec
from mesos_actor.protocol.messages.values import Command
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.agent_client import agent_of
lazy from mesos_actor.protocol.rows.tasks import TaskRow

MAX_OUTPUT_BYTES = 4 << 20
"""Limit on the output that is read of one command."""
_SIGNAL_SCRIPT = f"""cd "${SANDBOX}/{sandbox.FOLDER}" || exit
for _ in $(seq 50); do
    for fifo in "srun-$1" "step-$1"-*; do [ -p "$fifo" ] && exec printf "$0" 1<>"$fifo"; done
    sleep 0.1
done"""
"""The shell script that signals a step. Takes the request as a byte, and the step's number. A step without a FIFO is
about to make one, or has just ended.
"""


async def find_tasks(client: Client, step: JobStep) -> list[TaskRow]:
    """Return the tasks of the step's job. Raises MesosActorError."""
    try:
        async with asyncio.timeout(client.timeout_s):
            return await cluster.running_tasks(client, step.entry.job.framework_id, step.entry.instances)
    except TimeoutError:
        raise MesosActorError(f"job {step.entry.id} does not run on all of its nodes; see: squeue") from None


async def read_output(client: Client, task: TaskRow, command: Command) -> bytes:
    """Run a command in a task, and return its output. Raises MesosActorError."""
    session = new_id()
    agent = agent_of(task)
    limit_s = 2 * client.timeout_s
    start = StartExec(new_id(), session, task["container_id"], command, is_step=True)
    result = await ask_until_answered(client, agent, start, limit_s)

    output = b""
    while result.wait_status is None and len(output) < MAX_OUTPUT_BYTES:
        result = await ask_until_answered(client, agent, ReadExec(new_id(), session, len(output)), limit_s)
        output += result.data

    if result.wait_status not in (0, signal.SIGKILL):  # the job may end at any time, also by what the command does
        raise MesosActorError(f"a helper failed on {task['hostname']}: {os.fsdecode(output[-200:])!r}")
    return output


async def signal_step(client: Client, step: JobStep, number: int) -> None:
    """Signal the tasks of a numbered step. Its `srun` passes that on, also to nodes that are away or still starting.
    Raises MesosActorError."""
    first_task, *_ = await find_tasks(client, step)
    request = sandbox.escape_request(sandbox.STEPS + number)
    await read_output(client, first_task, Command(("/bin/sh", "-c", _SIGNAL_SCRIPT, request, step.step_id)))
