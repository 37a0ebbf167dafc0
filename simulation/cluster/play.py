"""Plays a workload on a simulated cluster: does each of its steps when it is due."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from ...actors.executor import Executor
from ...actors.framework import Framework
from ...actors.master import Master
from ...features.jobs.batch.scheduler import Batch
from ...features.jobs.hosting.runner import make_scheduler
from ...features.jobs.hosting.submission import Submission
from ...features.jobs.service.scheduler import Service
from ...features.jobs.shell.cron_schedule import CronSchedule
from ...features.jobs.specs.services import service_spec
from ...protocol.errors import ConfigError
from ...protocol.ids import FrameworkId, OperationId, Role, node_of
from ...protocol.messages.base import Message
from ...protocol.messages.clients import Instruct, KillByOperator, MarkAgentGone, SetRoleWeight
from ...protocol.messages.hosts import CordonAgent, Drain, UncordonAgent
from ...protocol.messages.quotas import UpdateQuotas
from ...protocol.messages.raft import TransferLeadership
from ...protocol.messages.scheduler import Teardown
from ..world.agent_ports import passes_by_default
from ..world.schedule import START_US
from ..world.world import World
from . import workload
from .agents import SimAgent
from .clients import Clients, RegistryUser
from .frameworks import SimFramework
from .intruder import Intruder
from .masters import SimMaster
from .sample_frameworks import CommandUser, Reserver, SampleFramework, Worker
from .workload import AnyStep

if TYPE_CHECKING:
    from .sample_actors import ActorUser
    from .user_actors import SimActors


class Cluster(Protocol):
    """Implemented and documented by SimCluster."""

    world: World
    masters: list[SimMaster]
    agents: list[SimAgent]
    frameworks: list[SimFramework]
    clients: Clients
    user_actors: SimActors
    agent_settings: Mapping[str, Any]

    def add_agent(self, resources: str = ..., *, settings: Mapping[str, Any] | None = ...) -> SimAgent: ...

    def add_framework(
        self, framework: Callable[[], Framework], *, name: str = ..., principal: str = ...
    ) -> SimFramework: ...

    def leading(self) -> Master | None: ...

    def add_executor(self, executor_id: str, make: Callable[[], Executor]) -> None: ...


class Play:
    """Runs each step of a workload when it is due. Created by `SimCluster.play`. Raises ConfigError for a transfer to a
    master that does not exist."""

    def __init__(self, sim: Cluster, work: Iterable[AnyStep]) -> None:
        self._sim = sim
        self._clients = sim.clients
        self.frameworks: list[SimFramework] = []
        """The frameworks that the steps started, including services."""
        self.services: list[SimFramework] = []
        self._users: list[RegistryUser | Intruder] = []
        self._programs: list[ActorUser] = []
        #: The requests that submit jobs.
        self._submissions: list[OperationId] = []
        #: Of those, the jobs that run until they are removed, and have not been asked to.
        self._endless: list[tuple[OperationId, str]] = []
        self._removed: set[str] = set()
        self._gone: set[int] = set()
        self._left = 0
        for step in work:
            _check_step(step, len(sim.masters))
            self._left += 1
            sim.world.schedule.at(max(sim.world.now_us, START_US + step.at_us), self._do, step)

    @property
    def over(self) -> bool:
        """Whether all steps are done and every framework that can end has ended."""
        return not self._left and next(self.unfinished(), None) is None

    def unfinished(self) -> Iterator[str]:
        """Yield the names of those of its frameworks and jobs that can end, and have not."""
        yield from (mine.name for mine in self.frameworks if not mine.ended and not mine.host.gone)
        yield from (program.name for program in self._programs if program.host.up)
        yield from (
            f"the job of {submission}" for submission in self._submissions if self._clients.answer(submission) is None
        )
        if (self._submissions or self._programs) and (leader := self._sim.leading()) is not None:  # also cron's runs
            yield from (
                framework.info.name for framework in leader.cluster.frameworks.values() if framework.job is not None
            )

    def wind_up(self) -> None:
        """Ask the services to stop, and silence the registry users and hostile clients."""
        self._remove_jobs()
        for user in self._users:
            user.resting = True
        for service in self.services:
            if service.name not in self._removed and not service.host.gone:
                self._removed.add(service.name)
                self._clients.ask(partial(_instruction, service, {"do": "remove"}))

    def _do(self, step: AnyStep) -> None:
        sim = self._sim
        self._left -= 1
        name = f"framework{len(sim.frameworks)}"
        match step:
            case workload.Submit():
                principal = step.team.replace("/", "-")
                self.frameworks.append(
                    sim.add_framework(lambda: Batch(step.spec(name)), name=name, principal=principal)
                )
            case workload.Serve():
                self.services.append(sim.add_framework(lambda: Service(service_spec(step.spec(name))), name=name))
                self.frameworks.append(self.services[-1])
                if sim.world.plan.calm:
                    self.wind_up()
            case workload.Reserve():
                self.frameworks.append(sim.add_framework(lambda: Reserver(step.roles, step.offers), name=name))
            case workload.RunCommands():
                self.frameworks.append(sim.add_framework(lambda: CommandUser(step.jobs), name=name))
            case workload.UseActors():
                from .sample_actors import ActorUser

                self._programs.append(ActorUser(sim.user_actors, [master.address for master in sim.masters], step))
            case workload.DoChores():
                sim.add_executor("a", Worker)
                sim.add_executor("b", Worker)
                self.frameworks.append(sim.add_framework(lambda: SampleFramework(instructed=True), name=name))
            case _:
                self._operate(step)

    def _operate(self, step: AnyStep) -> None:
        """Carry out a step that starts no framework or program."""
        sim = self._sim
        match step:
            case workload.Redefine():
                self._redefine(step)
            case workload.RunJob():
                self._run_job(step)
            case workload.FailProbes():
                self._fail_probes(step)
            case workload.DrainAgent():
                self._drain(step)
            case workload.AddAgent():
                sim.add_agent(f"cpus:{step.cpus};mem:1024", settings=sim.agent_settings)
            case workload.KillTask():
                self._kill(step.nth)
            case workload.MarkGone():
                self._write_off(step.agent)
            case workload.Weigh():
                self._clients.ask(lambda operation_id: SetRoleWeight(operation_id, Role("*"), step.weight_milli))
            case workload.SetQuota():
                self._clients.ask(lambda operation_id: UpdateQuotas(operation_id, (step.quota(),), force=True))
            case workload.Transfer():
                target = "" if step.to is None else node_of(sim.masters[step.to].address).removeprefix("tcp://")
                self._clients.ask(lambda operation_id: TransferLeadership(operation_id, target))
            case workload.UseRegistry():
                self._users += self._clients.use_registry(step.users, step.pace_us, step.patience_us)
            case workload.Intrude():
                self._users.append(self._clients.intrude(step.pace_us))

    def _drain(self, step: workload.DrainAgent) -> None:
        """Cordon or drain the agent, unless it is down, and uncordon it later."""
        agent_id = self._sim.agents[step.agent % len(self._sim.agents)].agent_id
        if not agent_id:
            return
        drain = Drain(deadline_ms=step.deadline_ms, force=step.force) if step.evicts else None
        order = self._clients.ask(lambda operation_id: CordonAgent(operation_id, agent_id, "", drain))
        end_us = self._sim.world.now_us + step.lasts_us

        def uncordon(operation_id: OperationId) -> Message | None:
            is_due = self._sim.world.now_us >= end_us and self._clients.answer(order) is not None
            return UncordonAgent(operation_id, agent_id) if is_due else None

        self._clients.ask(uncordon)

    def _fail_probes(self, step: workload.FailProbes) -> None:
        """Let the probes of one agent fail or hang for a time."""
        world = self._sim.world
        end_us = world.now_us + step.lasts_us
        result = None if step.hangs else False
        agent = self._sim.agents[step.agent % len(self._sim.agents)]
        agent.probes = lambda order: result if world.now_us < end_us else passes_by_default(order)

    def _run_job(self, step: workload.RunJob) -> None:
        """Submit the job as an operator."""
        job = Submission(step.kind, step.spec(f"job{len(self._submissions)}"))
        scheduler = make_scheduler(CronSchedule, job)
        self._submissions.append(self._clients.ask(lambda operation_id: job.message(operation_id, scheduler)))
        if step.kind != "batch":
            self._endless.append((self._submissions[-1], step.kind))
        if self._sim.world.plan.calm:
            self._remove_jobs()

    def _remove_jobs(self) -> None:
        """Remove the services and cron jobs that `_run_job` has submitted."""
        while self._endless:
            self._remove(*self._endless.pop())

    def _remove(self, submission: OperationId, kind: str) -> None:
        def removal(operation_id: OperationId) -> Message | None:
            answer = self._clients.answer(submission)
            if answer is None or not answer.ok:
                return None
            job = FrameworkId(answer.data.decode())
            if kind == "cron":
                return Teardown(job, operation_id, "removed")
            return Instruct(operation_id, job, json.dumps({"do": "remove"}).encode())

        self._clients.ask(removal)

    def _redefine(self, step: workload.Redefine) -> None:
        running = [service for service in self.services if service.name not in self._removed and service.up]
        if running:
            service = running[step.nth % len(running)]
            # Use a different command each time, because applying the same definition twice changes nothing.
            command = ("exit", "1") if step.fails else ("sleep", f"{100_001 + step.at_us}")
            spec = msgspec.structs.replace(service.framework.state.spec, command=command)
            wanted = {"do": "apply", "spec": msgspec.to_builtins(spec)}
            self._clients.ask(partial(_instruction, service, wanted))

    def _kill(self, nth: int) -> None:
        known = [task_id for mine in self._sim.frameworks if mine.up for task_id in mine.driver.known.tasks]
        if known:
            task_id = known[nth % len(known)]
            self._clients.ask(lambda operation_id: KillByOperator(operation_id, task_id))

    def _write_off(self, number: int) -> None:
        """Mark an agent gone, unless it is the last one, which is needed to finish the work."""
        agents = self._sim.agents
        number %= max(1, len(agents))
        if len(agents) - len(self._gone) < 2 or number in self._gone or not agents[number].agent_id:
            return
        self._gone.add(number)
        agent_id = agents[number].agent_id
        agents[number].host.gone = True
        self._clients.ask(lambda operation_id: MarkAgentGone(operation_id, agent_id))


def _check_step(step: AnyStep, masters: int) -> None:
    if isinstance(step, workload.Transfer) and step.to is not None and step.to not in range(masters):
        raise ConfigError(f"to {step.to!r} of a transfer: must be the number of a master, below {masters}, or None")


def _instruction(service: SimFramework, wanted: Mapping[str, object], operation_id: OperationId) -> Message | None:
    if not service.up or service.ended or not service.framework.framework_id:
        return None
    return Instruct(operation_id, service.framework.framework_id, json.dumps(wanted).encode())
