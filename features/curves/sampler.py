"""The agent's sampler of usage curves: has running containers measured, and passes the samples to the sandbox port.

A young task is measured often, and an old one rarely. Intervals are powers of two on one grid, so containers share
their measurements. Nothing is persisted here: after a restart, the port goes on with the curves that it finds.
"""

from collections.abc import Mapping

from msgspec import Struct

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.agent import Agent
from mesos_actor.actors.agent_parts.client_requests import SANDBOX
from mesos_actor.actors.agent_parts.launches import TaskOutcome
from mesos_actor.actors.agent_parts.workload import Executor, TaskRun
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import AddSamples, Usage
from mesos_actor.protocol.messages.values import Status, UseSample

TIMER = "curves"
"""The timer of the next measurement."""
MIN_INTERVAL_US = 2 * SECOND_US
"""The shortest time between two samples of a container."""
MAX_INTERVAL_US = 32 * SECOND_US
"""The longest time between two samples that a container's age alone leads to."""
SAMPLES_PER_AGE = 10
"""The ratio of a container's age to the time between its samples."""
INTERVAL_PER_CONTAINER_US = SECOND_US // 4
"""The least time between a container's samples, for each container on the host, so that a full host costs no more. It
applies after the first sample.
"""
IDLE_FACTOR = 2
"""The multiple of INTERVAL_PER_CONTAINER_US that applies to a container that has used no CPU between its last two
samples.
"""


class _Sampled(Struct):
    started_us: int
    due_us: int
    has_curve: bool = False
    cpu_time_ms: int = 0
    is_idle: bool = False


def interval_us(age_us: int, containers: int, is_idle: bool = False) -> int:
    """Return the time between the samples of a container of this age, on a host with so many."""
    turn_us = containers * INTERVAL_PER_CONTAINER_US * (IDLE_FACTOR if is_idle else 1)
    wanted_us = max(min(age_us // SAMPLES_PER_AGE, MAX_INTERVAL_US), turn_us)
    rounded_us = MIN_INTERVAL_US
    while rounded_us < wanted_us:
        rounded_us *= 2
    return rounded_us


def _next_on_grid(time_us: int, step_us: int) -> int:
    return (time_us // step_us + 1) * step_us


def _started_us(container: TaskRun | Executor) -> int:
    """When the container's first task began to run; 0 if none runs."""
    runs = (container,) if isinstance(container, TaskRun) else container.runs.values()
    return min(filter(None, (run.stream.running_since_us for run in runs if not run.stream.terminal)), default=0)


class CurveSampler:
    """The extension of an agent that samples the resource use of running containers. It has a timer only while a
    container runs.
    """

    def __init__(self, agent: Agent) -> None:
        self._workload = agent.workload
        self._requests = agent.requests
        self._gpu_use = agent.gpu_use
        self._sampled: dict[ContainerId, _Sampled] = {}
        self._timer_us = 0

    @on_event("recovered")
    def look_soon(self, ctx: Context, _records: object = None) -> None:
        """Make sure that the containers are looked at within MIN_INTERVAL_US."""
        self._wake_at(ctx, _next_on_grid(ctx.now_us, MIN_INTERVAL_US))

    def _wake_at(self, ctx: Context, due_us: int) -> None:
        if not self._timer_us or due_us < self._timer_us:
            self._timer_us = due_us
            ctx.set_timer(TIMER, due_us - ctx.now_us)

    @on_event("task_updated")
    def note_task(self, ctx: Context, run: TaskRun, status: Status | TaskOutcome) -> None:
        """Notice a task that has begun to run. Give an ended one its last point, which has a fatal spike."""
        if not run.stream.terminal:
            self.look_soon(ctx)
            return

        if run.executor is not None:  # the container goes on, and the task's statistics are only a part of its use
            return

        sampled = self._sampled.get(run.container_id)
        if sampled is None or not sampled.has_curve or status.statistics is None:
            return

        del self._sampled[run.container_id]
        last = UseSample(
            framework_id=run.framework_id,
            container_id=run.container_id,
            started_us=ctx.wall_clock().to_wall_us(sampled.started_us),
            time_us=ctx.wall_clock().to_wall_us(ctx.now_us),
            cpu_time_ms=status.statistics.cpu_time_ms,
            memory_peak_bytes=status.statistics.memory_peak_bytes,
        )
        ctx.send(SANDBOX, AddSamples((last,)))

    @timer(TIMER)
    def measure_due(self, ctx: Context, _rest: str) -> None:
        now_us = max(ctx.now_us, self._timer_us)  # a timer may fire a moment early
        self._timer_us = 0
        self._follow_containers()

        due = []
        for container_id, sampled in self._sampled.items():
            if sampled.due_us <= now_us:
                due.append(container_id)
                step_us = interval_us(now_us - sampled.started_us, len(self._sampled), sampled.is_idle)
                sampled.due_us = _next_on_grid(now_us, step_us)

        if due:
            self._requests.measure_some(ctx, due, self._store)
        if self._sampled:
            self._wake_at(ctx, min(sampled.due_us for sampled in self._sampled.values()))

    def _follow_containers(self) -> None:
        known = self._sampled
        self._sampled = {}
        for container_id, container in self._workload.containers.items():
            if container_id in known:
                self._sampled[container_id] = known[container_id]
            elif started_us := _started_us(container):
                first_us = _next_on_grid(started_us + MIN_INTERVAL_US, MIN_INTERVAL_US)
                self._sampled[container_id] = _Sampled(started_us, first_us)

    def _store(self, ctx: Context, usages: Mapping[ContainerId, Usage]) -> None:
        clock = ctx.wall_clock()
        samples = []
        for container_id, usage in usages.items():
            container = self._workload.containers.get(container_id)
            sampled = self._sampled.get(container_id)
            if container is None or sampled is None:
                continue

            sampled.is_idle = sampled.has_curve and usage.cpu_time_ms == sampled.cpu_time_ms
            sampled.cpu_time_ms = usage.cpu_time_ms
            sampled.has_curve = True

            gpus = self._gpu_use.of(container_id, ctx.now_us)
            sample = UseSample(
                framework_id=container.framework_id,
                container_id=container_id,
                started_us=clock.to_wall_us(sampled.started_us),
                time_us=clock.to_wall_us(ctx.now_us),
                cpu_time_ms=usage.cpu_time_ms,
                other_cpu_time_ms=usage.orphans_cpu_time_ms,
                memory_bytes=usage.rss_bytes,
                memory_peak_bytes=usage.memory_peak_bytes,
                gpu_percent=None if gpus is None else gpus.busy_percent,
                pid=container.pid if isinstance(container, TaskRun) else 0,
                is_shared=isinstance(container, Executor),
            )
            samples.append(sample)

        if samples:
            ctx.send(SANDBOX, AddSamples(tuple(samples)))
