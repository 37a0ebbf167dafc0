"""Runs emulated hosts on which real jobs can run, for large.py.

    python -m benchmarks.cluster.job_hosts MASTERS KEY_DIR HOSTS ENDS_FILE

They run nothing. Each task of a job that is called `for50ms` takes 50 ms, and so on; any other task runs until it is
killed. Unlike the plain emulated agents, they repeat to a new leader what was not acknowledged, and they work off the
queues of an array. Each task's end adds a line `JOB STATE` to ENDS_FILE, so that the masters' account can be checked.
"""

from __future__ import annotations

import asyncio
import itertools
import re
import sys
from typing import TextIO

from msgspec.structs import replace

import mesos_actor
from benchmarks.cluster.emulated_agents import EmulatedAgent, emulate
from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts.registration import Registration
from mesos_actor.protocol import arrays
from mesos_actor.protocol.ids import Address, FrameworkId, TaskId, UpdateId
from mesos_actor.protocol.messages.agents import AcknowledgeUpdate, KillTask, RegisterAgent, RunTasks, ShutdownFramework
from mesos_actor.protocol.messages.scheduler import AcknowledgeArray, ArrayFinished, Update
from mesos_actor.protocol.messages.values import ArrayName, InstanceEnd, Status, TaskReport
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Source, TaskState
from mesos_actor.runtime.credentials import credentials

CPUS = 50
RESOURCES = Resources.parse(f"cpus:{CPUS};mem:262144;disk:1000000")
ENDS_IN_A_MESSAGE = 200


class JobHost(EmulatedAgent):
    """One emulated host."""

    serials = itertools.count(1)

    def __init__(self, masters: tuple[Address, ...], name: str, total: int, ends: TextIO) -> None:
        super().__init__(masters, name, total, hold=True)
        self.ends = ends
        self.running: dict[tuple[FrameworkId, TaskId], TaskReport] = {}
        self.unacknowledged: dict[tuple[FrameworkId, UpdateId], Update] = {}
        #: A timer's name -> the launch whose tasks end then, and the time that each of them takes.
        self.due: dict[str, tuple[RunTasks, int]] = {}

    def _introduction(self, ctx: Context, registration: Registration) -> RegisterAgent:
        plain = super()._introduction(ctx, registration)
        info = replace(plain.info, resources=RESOURCES, version=mesos_actor.__version__, isolation="cgroups")
        jobs = {job: self.frameworks[job] for job, _task in self.running}
        tasks = tuple(self.running.values())
        return replace(plain, info=info, tasks=tasks, frameworks=tuple(jobs.items()), time_us=ctx.now_us)

    def on_new_term(self, ctx: Context) -> None:
        for update in self.unacknowledged.values():
            self._send(ctx, update)
        super().on_new_term(ctx)

    def on_timer(self, ctx: Context, name: str) -> None:
        if name in self.due:
            self._finish(ctx, *self.due.pop(name))
        else:
            super().on_timer(ctx, name)

    @handles(RunTasks)
    def on_run(self, ctx: Context, sender: Address, message: RunTasks) -> None:
        job = message.framework_id
        self.frameworks[job] = message.framework
        slots = [task for task in message.tasks if not task.queued]
        for task in slots:
            report = TaskReport(job, task.task_id, task.resources, message.role, TaskState.RUNNING, name=task.name)
            report = replace(report, labels=task.labels, max_completion_ms=task.max_completion_ms)
            self.running[job, task.task_id] = report
            self._report(ctx, job, task.task_id, TaskState.RUNNING)

        duration = re.fullmatch(r"for(\d+)ms", message.framework.name)
        if duration and slots:
            each_us = int(duration[1]) * 1_000
            count = len(message.tasks) + len(list(arrays.indexes_in(message.queued_indexes)))
            timer = f"end-{next(self.serials)}"
            self.due[timer] = (message, each_us)
            ctx.set_timer(timer, each_us * count // len(slots))

    def _finish(self, ctx: Context, launch: RunTasks, each_us: int) -> None:
        """Report the end of a launch's tasks, and of all that was queued behind them."""
        job = launch.framework_id
        for task in launch.tasks:
            if task.queued:
                self._report(ctx, job, task.task_id, TaskState.FINISHED)
            else:
                self._end(ctx, job, task.task_id, TaskState.FINISHED)

        indexes = list(arrays.indexes_in(launch.queued_indexes))
        end = InstanceEnd(ctx.now_us - each_us, ctx.now_us - each_us, ctx.now_us)
        for first in range(0, len(indexes), ENDS_IN_A_MESSAGE):
            part = indexes[first : first + ENDS_IN_A_MESSAGE]
            array = ArrayName(arrays.prefix_of(launch.tasks[-1]), next(self.serials))
            ends = (end,) * len(part)
            self._send(ctx, ArrayFinished(job, self.registration.agent_id, array, arrays.ranges_of(part), ends))

    @handles(KillTask)
    def on_kill(self, ctx: Context, sender: Address, message: KillTask) -> None:
        self._end(ctx, message.framework_id, message.task_id, TaskState.KILLED)

    @handles(ShutdownFramework)
    def on_shutdown(self, ctx: Context, sender: Address, message: ShutdownFramework) -> None:
        for job, task_id in list(self.running):
            if job == message.framework_id:
                self._end(ctx, job, task_id, TaskState.KILLED)

    @handles(AcknowledgeUpdate)
    def on_acknowledged(self, ctx: Context, sender: Address, message: AcknowledgeUpdate) -> None:
        self.unacknowledged.pop((message.framework_id, message.update_id), None)

    @handles(AcknowledgeArray)
    def on_array_acknowledged(self, ctx: Context, sender: Address, message: AcknowledgeArray) -> None:
        """Nothing was kept: no benchmark kills the leader while an array's queues run."""

    def _end(self, ctx: Context, job: FrameworkId, task_id: TaskId, state: TaskState) -> None:
        if self.running.pop((job, task_id), None) is not None:
            print(job, state.value, file=self.ends)
            self._report(ctx, job, task_id, state)

    def _report(self, ctx: Context, job: FrameworkId, task_id: TaskId, state: TaskState) -> None:
        update_id = UpdateId(f"{task_id}:{1 if state is TaskState.RUNNING else 2}")
        status = Status(
            task_id=task_id,
            state=state,
            source=Source.AGENT,
            agent_id=self.registration.agent_id,
            timestamp_us=ctx.now_us,
            update_id=update_id,
            exit_status=0 if state is TaskState.FINISHED else None,
        )
        update = Update(job, status, latest_state=state.value)
        self.unacknowledged[job, update_id] = update
        self._send(ctx, update)

    def _send(self, ctx: Context, message: Update | ArrayFinished) -> None:
        if self.registration.connected and self.registration.master is not None:
            ctx.send(self.registration.master, message)


def main() -> None:
    given_masters, key_dir, count, ends_file = sys.argv[1:]
    masters, keys = credentials(given_masters, key_dir)
    with open(ends_file, "a", buffering=1) as ends:
        hosts = [JobHost(tuple(masters), f"host-{number}", int(count), ends) for number in range(int(count))]
        asyncio.run(emulate(hosts, keys))


if __name__ == "__main__":
    main()
