"""Samples a metric of a running task when the leader asks. Nothing is stored or repeated: the leader asks again."""

from collections.abc import Mapping
from functools import partial

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts.client_requests import ClientRequests
from mesos_actor.actors.agent_parts.exec_sessions import ExecSessions
from mesos_actor.actors.agent_parts.status_updates import CHECKS
from mesos_actor.actors.agent_parts.workload import TaskRun, Workload
from mesos_actor.actors.composition import timer
from mesos_actor.actors.task_ports import holds_port, inner_port, listed_ports
from mesos_actor.protocol.access import AGENT_USER
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId
from mesos_actor.protocol.messages.containers import CPU, SampleTask, StartCheck, TaskSampled, Usage
from mesos_actor.protocol.messages.values import COMMAND, Task
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.gauges import gauge_error

CPU_TIMER = "cpu-sample:"
"""Timer prefix, followed by the container id: the second measurement of a CPU sample."""


class _CpuSample(msgspec.Struct, frozen=True):
    request: SampleTask
    first: Usage


class Samples:
    """The agent's part that samples a running task's metric for the leader. HTTP and commands go to the port `checks`.
    The use of CPU is the difference of two measurements.
    """

    def __init__(self, sessions: ExecSessions, requests: ClientRequests, workload: Workload) -> None:
        self._sessions = sessions
        self._requests = requests
        self._workload = workload
        self._leader = Address("")
        self._cpu_samples: dict[str, _CpuSample] = {}

    @handles(SampleTask, sender=Sender.LEADER)
    def on_sample(self, ctx: Context, sender: Address, request: SampleTask) -> None:
        self._leader = sender
        run = self._workload.containers.get(request.container_id)
        problem = gauge_error(request.gauge)
        if problem or not isinstance(run, TaskRun) or not run.pid:
            self._fail(ctx, request, problem or "the task is not a running command")
        elif request.gauge.check.kind == CPU:
            self._measure(ctx, request, None)
        else:
            try:
                ctx.send(CHECKS, self._probe_request(request, run))
            except InvalidInput as error:
                self._fail(ctx, request, str(error))

    @handles(TaskSampled, sender=Sender.PORT)
    def on_sampled(self, ctx: Context, _sender: Address, sample: TaskSampled) -> None:
        if self._leader:
            ctx.send(self._leader, sample)

    def _fail(self, ctx: Context, request: SampleTask, text: str) -> None:
        ctx.send(self._leader, request.answer(None, text))

    def _probe_request(self, request: SampleTask, run: TaskRun) -> StartCheck:
        """Return the request that samples the task through the port `checks`. Raises InvalidInput."""
        access = self._workload.access
        owner = self._workload.frameworks[run.framework_id].info.principal
        launch = replace(self._sessions.launch_of(run), principal=owner, team_name=access.team_in_role(owner, run.role))

        check = request.gauge.check
        if check.kind == COMMAND:
            # The container may be older than its owner's loss of the user.
            problem = access.user_error(owner, launch.command.user or AGENT_USER, run.role)
            if problem:
                raise InvalidInput(problem)
        else:
            check = replace(check, port=_find_port(run.task, request.gauge.port))

        # The port runs one probe for each purpose, so those of a service cannot pile up.
        return StartCheck(launch, run.pid, f"sample for {request.service_id}", check, sample=request)

    def _measure(self, ctx: Context, request: SampleTask, first: Usage | None) -> None:
        if not self._requests.measure(ctx, partial(self._on_measured, request, first)):
            self._fail(ctx, request, "its agent is busy with other measurements")

    def _on_measured(
        self, request: SampleTask, first: Usage | None, ctx: Context, usages: Mapping[ContainerId, Usage]
    ) -> None:
        usage = usages.get(request.container_id)
        if usage is None or (first is not None and usage.timestamp_us <= first.timestamp_us):
            self._fail(ctx, request, "its use of CPU could not be measured")
        elif first is None:
            self._cpu_samples[request.container_id] = _CpuSample(request, usage)
            ctx.set_timer(CPU_TIMER + request.container_id, request.gauge.check.timeout_ms * 1_000)
        else:
            used_us = max(0, usage.cpu_time_ms - first.cpu_time_ms) * 1_000
            millicpus = used_us * 1_000 // (usage.timestamp_us - first.timestamp_us)
            ctx.send(self._leader, request.answer(millicpus))

    @timer(CPU_TIMER)
    def measure_again(self, ctx: Context, container_id: str) -> None:
        sample = self._cpu_samples.pop(container_id, None)
        if sample is not None:
            self._measure(ctx, sample.request, sample.first)


def _find_port(task: Task, name: str) -> int:
    """Raises InvalidInput unless the port is the task's own: the agent must not read other programs for a user."""
    for index, port in enumerate(listed_ports(task.discovery, task.resources)):
        inner = inner_port(task, port.number)
        names = ("", port.name.lower(), f"port{index}", str(port.number), str(inner))
        if name.lower() in names and holds_port(task, port.number):
            return inner
    raise InvalidInput(f"the task has no port {name or 'PORT0'!r}; add the port to its `ports`")
