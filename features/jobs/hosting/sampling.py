"""The leader's side of autoscaling: finds the tasks that a service may ask for their load, and gathers their answers.

It opens no connection and runs nothing itself. Nothing is stored, since the scheduler asks again at its interval.
"""

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.state.disruption_budget import is_ready
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry
from mesos_actor.features.jobs.service.autoscaler import Reading
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ContainerId, FrameworkId, TaskId, dns_name, id_number, is_sidecar
from mesos_actor.protocol.messages.containers import SampleJob, SampleTask, TaskSampled
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.messages.values import COMMAND
from mesos_actor.protocol.ownership import may_act_for
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.gauges import MAX_VALUE, gauge_error

MAX_SAMPLES = 100
"""The most tasks that are asked for their load. Of more tasks, this many are drawn at random and stand for all."""
TRANSIT_US = 3 * SECOND_US
"""How long the leader waits for a probe's result beyond the probe's own timeout."""
RECOVERY_US = 30 * SECOND_US
"""How long a new leader assumes that the agents which have not registered yet have tasks to ask."""
TIMER = "samples:"
"""The prefix, before a service's id, of the timer that ends a round of samples."""


class _Round(msgspec.Struct):
    number: int
    request: SampleJob
    #: The ready tasks, and those of them that were asked.
    population: int
    asked: int
    awaited: dict[ContainerId, TaskEntry]
    values_milli: dict[TaskId, int] = {}
    error: str = ""

    def combined_milli(self) -> int | None:
        if not self.values_milli:
            return None
        if self.request.combine == "sum":
            return min(sum(self.values_milli.values()) * self.population // self.asked, MAX_VALUE * 1_000)
        return max(self.values_milli.values())


class Sampling:
    """The part of the master that collects load samples from tasks for autoscaled services. It has at most one round of
    samples for each service.
    """

    def __init__(self, term: LeaderTerm) -> None:
        self._tables = term.tables
        self._cluster = term.cluster
        self._rounds: dict[str, _Round] = {}

    @handles(SampleJob, sender=Sender.FRAMEWORK)
    def on_sample(self, ctx: Context, service: FrameworkEntry, request: SampleJob) -> None:
        try:
            tasks = self._find_tasks(service, request)
        except InvalidInput as error:
            self._tables.replies.refuse(ctx, service.address, request, "invalid", str(error))
            return

        count = 1 if request.combine == "any" else min(len(tasks), MAX_SAMPLES)
        awaited = {task.container_id: task for task in ctx.rng.sample(tasks, count)}
        current = _Round(ctx.rng.getrandbits(62), request, len(tasks), count, awaited)
        if self._cluster.not_reregistered and ctx.now_us < self._tables.term.since_us + RECOVERY_US:
            current.error = "not all hosts have reported to the new leader"

        service_id = service.framework_id
        self._rounds[service_id] = current
        self._tables.timers.reset(ctx, TIMER + service_id, request.gauge.check.timeout_ms * 1_000 + TRANSIT_US)
        for container_id, task in awaited.items():
            agent = self._cluster.agents[task.agent_id]
            if agent.connected:
                sample_request = SampleTask(
                    self._tables.term.number, service_id, current.number, container_id, request.gauge
                )
                ctx.send(agent.address, sample_request)

    def _find_tasks(self, service: FrameworkEntry, request: SampleJob) -> list[TaskEntry]:
        """Return at least one task. Raises InvalidInput."""
        if service.job is None:  # only our own schedulers keep to an interval
            raise InvalidInput("only a service that the cluster runs can scale by itself; use: mesos-actor apply")

        source = self._find_job(service, request.job) if request.job else service
        owner = service.info.principal
        problem = gauge_error(request.gauge) or self._cluster.access.lost_role_error(owner, source.info.roles)
        if problem:
            raise InvalidInput(problem)
        if request.gauge.check.kind == COMMAND and not may_act_for(source.info.principal, owner):
            raise InvalidInput(f"{source.info.name} is not a job of '{owner}', so no command may run in it; use `http`")

        tasks = [task for task in source.tasks.values() if is_ready(self._cluster, task)]
        if request.task_id:
            tasks = [task for task in tasks if task.task_id == request.task_id]
        else:
            tasks = [task for task in tasks if not is_sidecar(task.task_id)]
        if not tasks:
            raise InvalidInput(f"{source.info.name} has no ready task to ask")
        return tasks

    def _find_job(self, service: FrameworkEntry, name: str) -> FrameworkEntry:
        """Return the job with this id, number or name. A job that the service's owner may not read is refused like an
        unknown one. Raises InvalidInput.
        """
        frameworks = self._cluster.frameworks
        owner = service.info.principal
        if name in frameworks:
            jobs = [frameworks[FrameworkId(name)]]
        elif name.isascii() and name.isdecimal():
            jobs = [job for job in frameworks.values() if id_number(job.framework_id) == int(name)]
        else:
            jobs = self._named(service, name)

        jobs = [job for job in jobs if self._cluster.access.may_read_sandboxes(owner, job.info)]
        if not jobs:
            raise InvalidInput(f"neither '{owner}' nor the team has a job {name!r} that has not ended")
        if len(jobs) > 1:
            raise InvalidInput(f"{len(jobs)} jobs are called {name!r}; give the number of one job as scale.job")
        return jobs[0]

    def _named(self, service: FrameworkEntry, name: str) -> list[FrameworkEntry]:
        """Return the jobs with this name. Anybody can choose a name, so only the jobs of the service's owner count, and
        else those of its role.
        """
        candidates = map(self._cluster.frameworks.get, self._cluster.framework_index.named(dns_name(name)))
        jobs = [job for job in candidates if job is not None and job.info.name == name]
        own = [job for job in jobs if job.info.principal == service.info.principal]
        if own or "*" in service.info.roles:
            return [job for job in own if job.info.roles == service.info.roles] or own
        return [job for job in jobs if job.info.roles == service.info.roles]

    @handles(TaskSampled, sender=Sender.KNOWN_AGENT)
    def on_sampled(self, ctx: Context, agent: AgentEntry, sample: TaskSampled) -> None:
        current = self._rounds.get(sample.service_id)
        if current is None or current.number != sample.round_number:
            return
        task = current.awaited.get(sample.container_id)
        if task is None or task.agent_id != agent.agent_id:
            return

        del current.awaited[sample.container_id]
        if sample.value_milli is not None and sample.value_milli >= 0:
            current.values_milli[task.task_id] = sample.value_milli
        else:
            current.error = f"{task.task_id} on {agent.info.hostname}: {sample.error}"
        if not current.awaited:
            self._tables.timers.reset(ctx, TIMER + sample.service_id, 0)

    @timer(TIMER)
    def finish_round(self, ctx: Context, service_id: str) -> None:
        current = self._rounds.pop(service_id, None)
        service = self._cluster.frameworks.get(FrameworkId(service_id))
        if current is None or service is None or not service.connected:
            return

        silent = next(iter(current.awaited.values()), None)
        if silent is not None:
            current.error = f"the agent of {silent.task_id} has not answered in time"
        is_per_instance = not current.request.job and current.request.combine != "any"
        loads_milli = current.values_milli if is_per_instance else {}
        data = msgspec.msgpack.encode(Reading(current.combined_milli(), current.error, loads_milli))
        ctx.send(service.address, OperationResult(current.request.operation_id, ok=True, data=data))
