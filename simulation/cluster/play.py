"""Plays a workload on a simulated cluster: does each of its steps when it is due."""

from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain

from msgspec.structs import replace

from mesos_actor.actors.master_parts.sharing.teams import teams_of
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import FrameworkId, OperationId, Principal, Role, TaskId, node_of
from mesos_actor.protocol.messages.access import AccessRule, ApplyTeams, ChangeAccess, PutSecret, SecretValue, Teams
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import KillByOperator, Query, ReleaseRestored, SetRoleWeight
from mesos_actor.protocol.messages.quotas import Quota, TimeLimit, UpdateQuotas, UpdateTimeLimit
from mesos_actor.protocol.messages.raft import TransferLeadership
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.validation.access import digest_of
from mesos_actor.protocol.validation.quotas import updated
from mesos_actor.raft.backup import Backup
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.clients import RegistryUser
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.simulation.cluster.interfaces.user import InterfaceUser
from mesos_actor.simulation.cluster.intruder import Intruder
from mesos_actor.simulation.cluster.masters import SimMaster
from mesos_actor.simulation.cluster.play_hosts import Hosts
from mesos_actor.simulation.cluster.play_jobs import Jobs, check_job
from mesos_actor.simulation.cluster.sample_frameworks import CommandUser, OfferHolder, Reserver, SampleFramework, Worker
from mesos_actor.simulation.cluster.stage import Stage
from mesos_actor.simulation.cluster.workload import AnyStep
from mesos_actor.simulation.world.schedule import START_US
lazy from mesos_actor.simulation.cluster.interfaces.call_user import CallUser
lazy from mesos_actor.simulation.cluster.interfaces.cron_user import CronUser
lazy from mesos_actor.simulation.cluster.interfaces.guests import GuestUser
lazy from mesos_actor.simulation.cluster.interfaces.mesos_user import MesosUser
lazy from mesos_actor.simulation.cluster.interfaces.slurm_user import SlurmUser
lazy from mesos_actor.simulation.cluster.sample_actors import ActorUser
lazy from mesos_actor.simulation.cluster.visits.play import start_visit


class Play:
    """The player of a workload, which runs each step on a simulated cluster when the step is due. Created by
    `SimCluster.play`. Raises ConfigError for a transfer to a master that does not exist, and InvalidInput for an
    invalid job file.
    """

    def __init__(self, sim: Stage, work: Iterable[AnyStep]) -> None:
        self._sim = sim
        self._clients = sim.clients
        self.steps = tuple(work)
        self.frameworks: list[SimFramework] = []
        """The frameworks that the steps started as programs, including the schedulers of attached jobs."""
        self._jobs = Jobs(sim)
        self._hosts = Hosts(sim)
        self._users: list[RegistryUser | Intruder] = []
        self._programs: list[ActorUser] = []
        self.interface_users: list[InterfaceUser] = []
        """The users of Slurm's commands, cron jobs, calls and Mesos' API that the steps have started."""
        self._slurm_user: SlurmUser | None = None
        self._left = len(self.steps)
        for step in self.steps:
            _check_step(step, len(sim.masters))
        for step in self.steps:
            sim.world.schedule.at(max(sim.world.now_us, START_US + step.at_us), self._do, step)

    @property
    def over(self) -> bool:
        """Whether all steps are done and every framework that can end has ended."""
        return not self._left and next(self.unfinished(), None) is None

    def unfinished(self) -> Iterator[str]:
        """Yield the names of those of its frameworks, jobs and rented hosts that can end, and have not."""
        yield from (mine.name for mine in self.frameworks if not mine.ended and not mine.host.gone)
        yield from (program.name for program in self._programs if program.host.up)
        yield from (f"the submission of {name}" for name in self._jobs.unconfirmed())
        yield from (f"the rent of {name}" for name in self._hosts.still_rented())
        yield from (name for user in self.interface_users for name in user.unfinished())
        has_hosted = self._programs or self.interface_users or any(job.submission for job in self._jobs.all)
        if has_hosted and (leader := self._sim.leading()) is not None:  # also cron's runs
            yield from (
                framework.info.name for framework in leader.cluster.frameworks.values() if framework.job is not None
            )

    def refusals(self) -> Iterator[str]:
        """Yield a sentence for each of its jobs that the cluster has refused."""
        for job in self._jobs.all:
            answer = self._clients.answer(job.submission) if job.submission else None
            if answer is not None and not answer.ok:
                yield f"{job.step.file['name']} was refused: {answer.text}"

    def wind_up(self) -> None:
        """Remove the services, cron jobs and pools, and silence the registry users and hostile clients."""
        self._jobs.remove_endless()
        self._hosts.wind_up()
        for user in self._users:
            user.resting = True

    def cancel_jobs(self) -> None:
        """Let the operator cancel one submitted job after another, also those that a restore has lost."""

        def cancellation(operation_id: OperationId) -> Message | None:
            leader = self._sim.leading()
            if leader is None:
                return None
            jobs = (framework for framework in leader.cluster.frameworks.values() if framework.job is not None)
            job = next(chain(jobs, leader.cluster.orphans.values()), None)
            if job is None:
                return None
            return Teardown(job.framework_id, OperationId(f"{operation_id}-{job.framework_id}"), "cancelled")

        self._clients.ask(cancellation)

    def _do(self, step: AnyStep) -> None:
        self._left -= 1
        if isinstance(step, workload.SetLoad):
            self._set_load(step.number)
        elif isinstance(step, workload.OfUsers):
            self._jobs.do(step)
            if isinstance(step, workload.RunJob) and (program := self._jobs.all[-1].program):
                self.frameworks.append(program)
        elif isinstance(step, workload.OfVisitors):
            start_visit(self._sim, self._jobs, step)
        elif isinstance(step, workload.OfHosts):
            self._hosts.do(step)
        elif isinstance(step, workload.OfOperators):
            self._operate(step)
        elif isinstance(step, workload.OfInterfaces):
            self._use_interface(step)
        else:
            self._start_program(step)

        if self._sim.world.plan.calm and isinstance(step, workload.RunJob | workload.ApplyPool):
            self.wind_up()

    def _use_interface(self, step: workload.OfInterfaces) -> None:
        """Each interface is imported at its first use, since most workloads need none."""
        match step:
            case workload.KeepSchedule():
                self.interface_users.append(CronUser(self._sim, step))
            case workload.MakeCalls():
                self.interface_users.append(CallUser(self._sim, step))
            case workload.UseMesosApi():
                self.interface_users.append(MesosUser(self._sim, step))
            case workload.RunGuest():
                self.interface_users.append(GuestUser(self._sim, step))
            case workload.Sbatch() | workload.OrderSlurmJob():
                if self._slurm_user is None:
                    self._slurm_user = SlurmUser(self._sim)
                    self.interface_users.append(self._slurm_user)
                self._slurm_user.do(step)

    def _start_program(self, step: workload.OfPrograms) -> None:
        sim = self._sim
        match step:
            case workload.Reserve():
                self.frameworks.append(sim.add_framework(lambda: Reserver(step.roles, step.offers)))
            case workload.HoldOffers():
                holder = partial(OfferHolder, step.answer_after_s, step.prompt_answers)
                self.frameworks.append(sim.add_framework(holder, principal=step.user))
            case workload.RunCommands():
                self.frameworks.append(sim.add_framework(lambda: CommandUser(step.jobs)))
            case workload.UseActors():
                self._programs.append(ActorUser(sim.user_actors, [master.address for master in sim.masters], step))
            case workload.DoChores():
                sim.add_executor("a", Worker)
                sim.add_executor("b", Worker)
                self.frameworks.append(sim.add_framework(lambda: SampleFramework(instructed=True)))
            case workload.UseRegistry():
                self._users += self._clients.use_registry(step.users, step.pace_us, step.patience_us)
            case workload.Intrude():
                self._users.append(self._clients.intrude(step.pace_us))

    def _operate(self, step: workload.OfOperators) -> None:
        ask = self._clients.ask
        match step:
            case workload.KillTask():
                self._kill(step.nth)
            case workload.Weigh():
                ask(lambda operation_id: SetRoleWeight(operation_id, Role(step.role), step.weight_milli))
            case workload.SetSecret():
                secret = SecretValue(step.name, f"the value of {step.role}/{step.name}".encode())
                ask(lambda operation_id: PutSecret(operation_id, Role(step.role), secret))
            case workload.FormTeam():
                members = tuple(map(Principal, step.members))
                team = AccessRule(f"@{step.role}", members, (":own",), (Role(step.role),), step.rights)
                ask(lambda operation_id: ChangeAccess(operation_id, (team,)))
            case workload.SetQuota(by_file=True) if leader := self._sim.leading():
                ask(partial(_request_file_with, teams_of(leader.cluster), step.quota()))
            case workload.SetQuota():
                ask(lambda operation_id: UpdateQuotas(operation_id, (step.quota(),), force=True))
            case workload.SetTimeLimit():
                limit = TimeLimit("role", step.role, step.default_ms, step.max_ms)
                ask(lambda operation_id: UpdateTimeLimit(operation_id, limit))
            case workload.Transfer():
                masters = self._sim.masters
                target = "" if step.to is None else node_of(masters[step.to].address).removeprefix("tcp://")
                ask(lambda operation_id: TransferLeadership(operation_id, target))
            case workload.AskStatus():
                ask(lambda operation_id: Query(operation_id, "problems"))
            case workload.ReleaseRestored():
                ask(ReleaseRestored)
            case workload.RestoreBackup():
                self._make_backup(step)

    def _make_backup(self, step: workload.RestoreBackup) -> None:
        world = self._sim.world
        leader = next((master for master in self._sim.masters if master.leads), None)
        if leader is not None:
            world.schedule.at(world.now_us + step.after_us, partial(self._restore, step), leader.export())

    def _restore(self, step: workload.RestoreBackup, backup: Backup) -> None:
        world = self._sim.world
        for master in self._sim.masters:
            master.restore(backup)
            world.schedule.at(world.now_us + step.down_us, SimMaster.start, master)

    def _set_load(self, number: float) -> None:
        def set_gauge(agent: SimAgent) -> None:
            agent.gauge = number

        self._sim.when_agent_added.append(set_gauge)
        for agent in self._sim.agents:
            set_gauge(agent)

    def _kill(self, nth: int) -> None:
        sim = self._sim
        tasks: list[tuple[FrameworkId, TaskId]] = [
            (mine.framework_id, task_id) for mine in sim.frameworks if mine.up for task_id in mine.driver.known.tasks
        ]
        if (leader := sim.leading()) is not None:
            jobs = (framework for framework in leader.cluster.frameworks.values() if framework.job is not None)
            tasks += ((job.framework_id, task_id) for job in jobs for task_id in job.tasks)
        if tasks:
            framework_id, task_id = tasks[nth % len(tasks)]
            self._clients.ask(lambda operation_id: KillByOperator(operation_id, task_id, framework_id))


def _check_step(step: AnyStep, masters: int) -> None:
    if isinstance(step, workload.RunJob):
        check_job(step)
    if isinstance(step, workload.Transfer) and step.to is not None and step.to not in range(masters):
        raise ConfigError(f"to {step.to!r} of a transfer: must be the number of a master, below {masters}, or None")


def _request_file_with(before: Teams, quota: Quota, operation_id: OperationId) -> ApplyTeams:
    quotas = updated({known.role: known for known in before.quotas}, [quota])
    after = replace(before, quotas=tuple(quotas[role] for role in sorted(quotas)))
    return ApplyTeams(operation_id, digest_of(before), dry_run=False, force=True, teams=after)
