"""Steps on other hosts than that of `srun`. Each node's part is an exec session in the job's task there, so it has the
job's limits, and the cluster's encryption, rights and relays."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING

from ....protocol.environment import PYTHON
from ....protocol.errors import InvalidInput, MesosActorError
from ....protocol.ids import id_number
from ....protocol.messages.exec_sessions import ControlExec, StartExec, Window
from ....protocol.messages.scheduler import Teardown
from ....protocol.messages.values import Command
from ....runtime.agent_client import AgentFull, agent_of
from ....runtime.client import Client, new_id
from ....runtime.loop_signals import loop_signals
from ...commands.shell.exec_session import SIGNALS, ExecSession, raw_terminal, window
from ...jobs.summary import CANCELLED
from ..allocation import Allocation
from ..listing import RUNNING, parse_ids
from ..options import Options
from . import cluster, inherited, sandbox
from .nodes.step import PLAN, Lines, Step, copy_input, write_all

if TYPE_CHECKING:
    from ....protocol.rows.tasks import TaskRow


START_S = 60.0
"""How long an agent may take to answer. It may not know a new job's key yet."""
TELL_AFTER_S = 1.0
END_S = 5.0
FULL_PAUSE_S = 1.0
_OF_THE_JOB = ("exclude", "nodelist", "time")


async def _start(session: ExecSession, task: TaskRow, mode: str, plan: object, terminal: Window | None = None) -> None:
    line = f'exec "${PYTHON}" -E -P -m mesos_actor.slurm {mode}'
    command = Command(("/bin/sh", "-c", line), env={PLAN: sandbox.pack(plan)}, input=True)
    await session.ask(StartExec(new_id(), session.name, task["container_id"], command, terminal), START_S)


async def _start_when_free(session: ExecSession, task: TaskRow, step: Step, may_wait: Callable[[], bool]) -> None:
    """Start a node's part of a step. While `may_wait()`, try again if its agent has no session left."""
    while True:
        try:
            await _start(session, task, "step", step)
            return
        except AgentFull:
            if not may_wait():
                raise
            await asyncio.sleep(FULL_PAUSE_S)


def run_on_nodes(job: Allocation, step: Step) -> int:
    """Run a step from inside its job, and return the highest exit status. Raises MesosActorError."""
    return cluster.connection(is_patient=True).call(lambda client: _run_on_nodes(client, job, step))


async def _run_on_nodes(client: Client, job: Allocation, step: Step) -> int:
    group = job.request.instance(job.array_index)[0]
    tasks = await cluster.running_tasks(client, job.framework_id, [f"{group}.{node}" for node in step.nodes])
    sessions: list[ExecSession] = []
    signals: asyncio.Queue[int] = asyncio.Queue()
    may_wait = len(tasks) == 1  # steps on several nodes could wait for each other's sessions

    async def run(task: TaskRow, source: int) -> int:
        lines = {} if "unbuffered" in step.flags else {1: Lines(), 2: Lines()}
        session = ExecSession(client, agent_of(task), lambda to, data: lines[to].feed(data) if lines else data, source)
        await _start_when_free(session, task, step, lambda: may_wait)
        sessions.append(session)

        status = await session.run(interactive=True)
        sessions.remove(session)
        os.close(source)  # or the other nodes would wait for this one to read its input
        for descriptor, rest in lines.items():
            write_all(descriptor, rest.feed(b""))

        if status and "kill-on-bad-exit" in step.flags:
            signals.put_nowait(signal.SIGTERM)
        return status

    async def forward() -> None:
        nonlocal may_wait
        while number := await signals.get():
            may_wait = False
            while len(sessions) + sum(part.done() for part in parts) < len(parts):  # some are still starting
                await asyncio.sleep(0.05)
            controls = (
                session.ask(ControlExec(new_id(), session.name, signal=int(number)), START_S) for session in sessions
            )
            await asyncio.gather(*controls, return_exceptions=True)  # `run` reports a session that has failed

    with loop_signals(sandbox.FORWARDED, signals.put_nowait):
        parts = [asyncio.create_task(run(*part)) for part in zip(tasks, copy_input(len(tasks)), strict=True)]
        forwarding = asyncio.create_task(forward())
        try:
            return max(await asyncio.gather(*parts))
        finally:
            forwarding.cancel()
            kills = (
                session.ask(ControlExec(new_id(), session.name, signal=int(signal.SIGKILL)), END_S)
                for session in sessions
            )
            await asyncio.gather(*kills, return_exceptions=True)  # else the agents end them when their leases run out


def run_from_outside(options: Options, argv: list[str], job_id: str) -> int:
    """Run a step in the job `job_id`, or else in a new one, and return its exit status. Raises MesosActorError."""
    if job_id:
        return cluster.connection().call(lambda client: _join(client, options, argv, job_id))
    return cluster.connection().call(lambda client: _run_job(client, options, argv))


async def _join(client: Client, options: Options, argv: list[str], job_id: str) -> int:
    ids = parse_ids(job_id)
    entries = cluster.entries_of(await cluster.read_jobs(client, ids), ids)
    running = [entry for entry in entries if entry.state == RUNNING and job_id in (entry.id, str(entry.raw_id))]
    if not running:
        raise InvalidInput(f"job {job_id} does not run; see squeue, or unset SLURM_JOB_ID to start a new job")
    (task,) = await cluster.running_tasks(client, running[0].job.framework_id, running[0].instances[:1])
    return await _enter(client, task, options, argv, ends_job=False)


async def _enter(client: Client, task: TaskRow, options: Options, argv: list[str], ends_job: bool) -> int:
    """Run `srun.enter` in the task."""
    used = ["chdir", "export"]
    if ends_job:
        used += _OF_THE_JOB

    plan = [{name: options[name] for name in options if name not in used}, argv, inherited.passed(options), ends_job]
    has_terminal = "pty" in options and os.isatty(0)
    session = ExecSession(client, agent_of(task), lambda _, data: data)
    await _start(session, task, "enter", plan, window() if has_terminal else None)
    with (
        loop_signals((*SIGNALS, signal.SIGUSR1, signal.SIGUSR2), session.signals.put_nowait),
        raw_terminal() if has_terminal else contextlib.nullcontext(),
    ):
        return await session.run(interactive=True)


async def _run_job(client: Client, options: Options, argv: list[str]) -> int:
    from .sbatch import submit

    framework_id = await submit(client, {"job-name": argv[0].rpartition("/")[2]} | options, argv[0])
    client.failover_timeout_s = cluster.connection(is_patient=True).failover_timeout_s
    number = id_number(framework_id)
    waiting = asyncio.ensure_future(cluster.running_tasks(client, framework_id, ["batch.0"]))
    try:
        with loop_signals((signal.SIGINT, signal.SIGTERM, signal.SIGHUP), lambda _: waiting.cancel()):
            if not (await asyncio.wait([waiting], timeout=TELL_AFTER_S))[0] and "quiet" not in options:
                print(f"srun: job {number} queued and waiting for resources", file=sys.stderr)
                if await asyncio.wait([waiting]) and not waiting.cancelled() and not waiting.exception():
                    print(f"srun: job {number} has been allocated resources", file=sys.stderr)
            await asyncio.wait([waiting])
        if waiting.cancelled():
            raise MesosActorError(f"Job allocation {number} has been revoked")
        status = await _enter(client, waiting.result()[0], options, argv, ends_job=True)
    except MesosActorError:
        client.failover_timeout_s = 0
        with contextlib.suppress(MesosActorError):  # it has ended already, or will for lack of us
            await client.order(Teardown(framework_id, new_id(), CANCELLED))
        raise

    client.failover_timeout_s = 0
    with contextlib.suppress(MesosActorError):  # only so that sacct has the end, and to explain it
        job = await client.wait_for(framework_id, "over", END_S)
        outcome = job.get("outcome", "finished") if job else "finished"
        if outcome != "finished" and " FAILED " not in outcome:
            print(f"srun: error: job {number} {outcome or CANCELLED}", file=sys.stderr)
    return status
