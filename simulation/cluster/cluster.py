"""A whole cluster in one thread, on virtual time: real master, agents, frameworks and executors, simulated hosts.

    from mesos_actor.testing import cluster

    def test_my_framework_survives_its_agents():
        sim = cluster(agents=3, seed=7)
        mine = sim.add_framework(MyFramework)
        sim.run(20)
        sim.agents[0].crash()
        sim.until(lambda: mine.ended, within_s=300)
        sim.check()

The framework and executor classes are those that run on a real cluster, unchanged. Commands are not run: `sleep 3`
takes three virtual seconds, `false` fails, a service runs on, and everything else succeeds at once, unless `runs` says
otherwise. A run is determined by the arguments, the seed and the plan; the invariants (checks/) are checked throughout.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, overload

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.executor import Executor
from mesos_actor.actors.framework import Framework
from mesos_actor.actors.master import Master
from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.actors.master_parts.state.failures import LeaderFailures
from mesos_actor.actors.master_parts.state.master_process import MasterProcess
from mesos_actor.actors.settings import AgentSettings, MasterSettings
from mesos_actor.features.agent_extensions import AGENT_EXTENSIONS
from mesos_actor.features.extensions import MASTER_EXTENSIONS
from mesos_actor.features.history.shell.port import Retention
from mesos_actor.features.pools.survey import describe_host
from mesos_actor.features.user_actors.api import checked_name
from mesos_actor.features.user_actors.supervisor import NamespaceSpec
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import AgentId, ContainerId, FrameworkId, Node, TaskId
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.raft.node_settings import NodeSettings
from mesos_actor.simulation.cluster.agents import Runs, SimAgent, SimExecutors
from mesos_actor.simulation.cluster.clients import Clients, History
from mesos_actor.simulation.cluster.cloud import FakeProviders, Instance, SimCloud
from mesos_actor.simulation.cluster.fault_builder import Faults
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.simulation.cluster.masters import SimMaster
from mesos_actor.simulation.cluster.play import Play
from mesos_actor.simulation.cluster.user_actors import SimActors, SimProgram
from mesos_actor.simulation.cluster.workload import AnyStep
from mesos_actor.simulation.judge.promises import Breach
from mesos_actor.simulation.judge.record import Guest, Process, Record
from mesos_actor.simulation.judge.unfit import find_unfit_jobs
from mesos_actor.simulation.judge.verdict import judge
from mesos_actor.simulation.world.host import Host
from mesos_actor.simulation.world.machine import Disk
from mesos_actor.simulation.world.world import InvariantViolation, NotReached, World

MAX_MASTERS = 7
"""The most masters that a simulated cluster can have."""
LAST_WORDS_S = 1
"""Time allowed for the last messages to arrive after all work has ended."""
MAX_UNREST = 6
"""Maximum reasons listed for why a cluster is not idle."""


class SimCluster:
    """A simulated cluster. Create one with `cluster` (simulation/build.py).

    Args:
        world: The world in which its hosts are made.
        master_settings: The settings of every master.
        runs: Says how each command behaves; see `run_of`.
        masters: The number of masters.
        registry_settings: The settings of their replicas.
    """

    def __init__(
        self,
        world: World,
        master_settings: MasterSettings,
        runs: Runs,
        masters: int = 1,
        registry_settings: NodeSettings | None = None,
    ) -> None:
        if not 0 < masters <= MAX_MASTERS or masters % 2 == 0:
            raise ConfigError(f"masters: {masters} must be an odd number from 1 to {MAX_MASTERS}")
        self.world = world
        self.runs = runs
        self.master_settings = master_settings
        self.when_calm: list[Callable[[], None]] = []
        self.agent_settings: Mapping[str, Any] = {}
        """Fields of AgentSettings that agents have by default."""
        self.agent_extensions = AGENT_EXTENSIONS
        """The extensions of the agents that are added from now on."""
        self.agents: list[SimAgent] = []
        self.frameworks: list[SimFramework] = []
        self.executors = SimExecutors(world)
        self.cloud = SimCloud(world, self._boot)
        """The provider of all pools."""
        self.user_actors = SimActors(world, self.executors)
        self.guests: list[Guest] = []
        """What the frameworks of the steps `RunGuest` want, for the judge."""
        self.final_checks: list[Callable[[], None]] = []
        """Called by `check`. Each raises InvariantViolation when something does not hold."""
        self.when_agent_added: list[Callable[[SimAgent], None]] = []
        """Called before the agent's first start."""
        self.read_record: Callable[[], Record] = lambda: Record(end_s=self.now_s)
        """Returns what the judge knows of the run so far. It is empty in a cluster without invariants."""
        self.tolerates_unfit_jobs = False
        """Whether a job that can never start is allowed. Set this in a test that submits such a job on purpose."""
        self.tolerates_slowness = False
        """Whether a failure of the grade *slow* is only noted in `slowness`, so that the run goes on."""
        self.slowness: dict[str, str] = {}
        """The name of a promise or an invariant -> its first failure that was tolerated."""
        self.plays: list[Play] = []
        self.faults = Faults(world, self.frameworks)
        """Adds faults to the run."""
        self.cluster_keys = [b"the simulated cluster's key"]
        """The valid keys, the current one first. They encrypt secrets."""

        def make_master(failures: LeaderFailures) -> Master:
            keeps_history = master_settings.history_max_age_ms > 0
            process = MasterProcess(
                keeps_history=keeps_history, cluster_keys=lambda: self.cluster_keys, failures=failures
            )
            return Master(master_settings, SchedulerCore, process, MASTER_EXTENSIONS)

        registry = (registry_settings or NodeSettings()).with_master(master_settings)
        self.registry_settings = registry
        history = Retention(master_settings.history_max_age_ms * 1_000, master_settings.history_max_bytes)
        results = Retention(master_settings.results_max_age_ms * 1_000, master_settings.results_max_bytes)

        def new_master(number: int) -> SimMaster:
            name = "master" if (masters, number) == (1, 0) else f"master{number}"
            master = SimMaster(world, name, number, masters, partial(make_master, LeaderFailures()), registry)
            master.host.add_port("providers", lambda: FakeProviders(self.cloud))
            master.keep_results(results)
            if history.max_age_us:
                master.keep_history(history)
            return master

        self._new_master = new_master
        self.masters = [new_master(number) for number in range(masters)]
        self.master_on = {master.name: master for master in self.masters}
        """The masters by the names of their hosts."""
        self.clients = Clients(world, self.masters)
        """The clients other than frameworks that workloads start."""
        for master in self.masters:
            master.start()

    # -- set-up -----------------------------------------------------------------------------------------------------

    def add_master(self) -> SimMaster:
        """Start a further master as with `--join`. It has no vote until an operator sends ChangeMasters."""
        master = self._new_master(len(self.masters))
        self.masters.append(master)
        self.master_on[master.name] = master
        master.start()
        return master

    def add_agent(
        self,
        resources: str | Resources = "cpus:4;mem:1024",
        attributes: Mapping[str, str] | None = None,
        settings: Mapping[str, Any] | None = None,
        runs: Runs | None = None,
        *,
        invited: bool = False,
        has_health_check: bool = False,
    ) -> SimAgent:
        """Add and start an agent, and return it.

        Args:
            resources: What an agent has, such as `cpus:4;mem:1024`, with memory in MiB.
            attributes: An agent's attributes, for constraints.
            settings: Fields of AgentSettings.
            runs: Says how each command behaves; see `run_of`.
            invited: Whether it has joined by an invitation, so that no master can dial it.
            has_health_check: Whether it runs a health check, which passes unless `FallSick` says otherwise.
        """
        number = len(self.agents)
        total = resources if isinstance(resources, Resources) else Resources.parse(resources)
        attributes_text = ";".join(f"{name}:{value}" for name, value in (attributes or {}).items())
        fields: dict[str, Any] = {"attributes": Attributes.parse(attributes_text), **(settings or {})}
        masters = tuple(master.address for master in self.masters)
        name = f"agent{number}"
        fields.setdefault("hostname", name)
        fields.setdefault("image_types", ("linux", "docker"))
        own = AgentSettings(masters=masters, resources=total, **fields)
        node = f"tcp://10.0.1.{number}:5051"
        if invited:
            self.world.network.refusals[Node(node)] = self.master_on
        agent = SimAgent(self.world, name, node, own, runs or self.runs, self.executors, self.agent_extensions)
        agent.health.has_check = has_health_check
        return self._begin(agent)

    def _boot(self, instance: Instance) -> SimAgent:
        info = describe_host(instance.pool)
        settings = {"hostname": instance.name, "attributes": info.attributes, "ephemeral": True}
        settings["isolation"] = instance.pool.isolation
        if instance.pool.lifetime_ms:
            settings["ends_us"] = self.world.schedule.now_us + instance.pool.lifetime_ms * 1_000
        return self.add_agent(info.resources, settings={**self.agent_settings, **settings}, invited=True)

    def add_copy(self, agent: SimAgent) -> SimAgent:
        """Add a machine with a clone of this agent's current disk.

        Args:
            agent: The agent whose disk is cloned.
        """
        number = len(self.agents)
        name = f"{agent.name}-copy{number}"
        node = f"tcp://10.0.2.{number}:5051"
        copy = SimAgent(self.world, name, node, agent.settings, agent.runs, self.executors, self.agent_extensions)
        copy.host.disk = Disk(dict(agent.host.disk.rows))
        return self._begin(copy)

    def _begin(self, agent: SimAgent) -> SimAgent:
        agent.host.when_copied = lambda: self.add_copy(agent)
        agent.neighbours = self.agents
        self.agents.append(agent)
        for listener in self.when_agent_added:
            listener(agent)
        agent.start()
        return agent

    def add_framework(
        self, framework: Framework | Callable[[], Framework], *, name: str = "", principal: str = "", start: bool = True
    ) -> SimFramework:
        """Run a framework in its own process. Pass a class, a factory function, or an instance if the process never
        restarts. `name` is the host name (by default `framework0`, `framework1`, ...).

        Args:
            framework: A class or a function that makes the instance for each process; or an instance, if it never
                restarts.
            name: The name of its host. Empty: `framework0`, `framework1`, ...
            principal: The user whose key it has.
            start: Whether its process starts at once.
        """
        name = name or f"framework{len(self.frameworks)}"
        make = _only_once(framework, name) if isinstance(framework, Framework) else framework
        masters = [master.address for master in self.masters]
        added = SimFramework(self.world, masters, make, name, principal or name, self.executors)
        added.host.restartable = not isinstance(framework, Framework)
        self.frameworks.append(added)
        if start:
            added.start()
        return added

    @overload
    def spawn[F: Framework](self, framework: F, *, name: str = "", principal: str = "") -> F: ...
    @overload
    def spawn[F: Framework](
        self, framework: Callable[[], F], *, name: str = "", principal: str = ""
    ) -> SimFramework[F]: ...
    def spawn(
        self, framework: Framework | Callable[[], Framework], *, name: str = "", principal: str = ""
    ) -> Framework | SimFramework:
        """Run a framework. An instance is returned unchanged; it has one process, which no fault terminates. For a
        class or factory function, return its SimFramework, whose `framework` is the latest instance.

        Args:
            framework: A class or a function that makes the instance for each process; or an instance, if it never
                restarts.
            name: The name of its host. Empty: `framework0`, `framework1`, ...
            principal: The user whose key it has.
        """
        added = self.add_framework(framework, name=name, principal=principal)
        return framework if isinstance(framework, Framework) else added

    def add_executor(self, executor_id: str, make: Callable[[], Executor]) -> None:
        """Register the factory of every executor that is launched with this id. A `PythonExecutor` needs none.

        Args:
            executor_id: The id in the executor's `ExecutorInfo`.
            make: Makes the instance for each process.
        """
        self.executors.makers[executor_id] = make

    def actors(self, *, namespace: str = "default", role: str = "*", principal: str = "ada") -> SimProgram:
        """Start a program on a host of its own (`program0`, `program1`, ...), and return its `mesos_actor.Cluster`.

        Args:
            namespace: As for `Cluster`.
            role: As for `Cluster`.
            principal: The user whose key it has.
        """

        spec = NamespaceSpec(checked_name("namespace", namespace), role)
        return SimProgram(self.user_actors, [master.address for master in self.masters], spec, principal)

    def play(self, work: Iterable[AnyStep]) -> Play:
        """Schedule the steps of a workload.

        Args:
            work: The steps of a workload.
        """
        played = Play(self, work)
        self.plays.append(played)
        return played

    # -- time -------------------------------------------------------------------------------------------------------

    def run(self, for_s: float) -> None:
        """Run for `for_s` virtual seconds."""
        self.world.run(round(for_s * SECOND_US))

    def until(self, reached: Callable[[], bool], within_s: float = 60) -> None:
        """Run until `reached()` is true after some event. Raises NotReached, with the end of the trace, if it is not
        within this virtual time.

        Args:
            reached: The condition, which is checked after every event.
            within_s: The most virtual seconds to run for.
        """
        __tracebackhide__ = True
        self.world.until(reached, round(within_s * SECOND_US))

    def calm(self) -> None:
        """End all faults as `end_faults` does, and remove the workloads' services, cron jobs and pools."""
        self.end_faults()
        for played in self.plays:
            played.wind_up()

    def end_faults(self) -> None:
        """End all faults and restart everything that is down, except finished frameworks and permanently failed hosts.
        Forming the Raft group needs every master (docs/operate/production.md), so all restart if one is still forming
        it. A pause with a duration runs to its end."""
        if any(master.replica.state == "founding" for master in self.masters if master.up):
            for master in self.masters:
                master.host.gone = False
        self.world.calm()
        for listener in self.when_calm:
            listener()
        for agent in self.agents:
            agent.recover()

    def settle(self, within_s: float = 1_200) -> None:
        """End all faults, run until the cluster is idle and the workloads' frameworks have ended, then check the
        invariants. On timeout, raises NotReached, which lists what is still active.

        The timeout covers the slowest recovery: the 15 minutes after which frameworks reconcile all tasks, and the 10
        minutes that a lost agent has to return.

        Args:
            within_s: The most virtual seconds to run for.
        """
        self.calm()
        try:
            self.until(lambda: all(played.over for played in self.plays) and self.is_idle(), within_s)
        except NotReached as error:
            waits = "; ".join(self.unrest()[:MAX_UNREST])
            raise NotReached(f"{within_s:g} s after all went well: {waits}\n{error}") from error
        self.run(LAST_WORDS_S)
        self.check()

    @property
    def now_s(self) -> float:
        """Virtual seconds since the start."""
        return self.world.elapsed_us / SECOND_US

    # -- state ------------------------------------------------------------------------------------------------------

    @property
    def executor_hosts(self) -> Mapping[ContainerId, Host]:
        """Container -> the host of its executor's process, also after its end."""
        return self.executors.hosts

    @property
    def launched(self) -> Sequence[tuple[FrameworkId, TaskId]]:
        """(framework, task) of every call of an executor's `on_launch`, in order."""
        return self.executors.launched

    @property
    def asked(self) -> History:
        """The requests of registry users and their results (workload.UseRegistry)."""
        return self.clients.asked

    @property
    def master(self) -> Host:
        """The host of the first master, which by default is the only one."""
        return self.masters[0].host

    def is_master(self, host: str) -> bool:
        """Whether `host` is a master's."""
        return host in self.master_on

    @property
    def leader(self) -> Master:
        """The only master, or the leader if there are several. Raises LookupError while there is none."""
        if len(self.masters) == 1:
            return self.masters[0].actor
        found = self.leading()
        if found is None:
            raise LookupError("no master leads")
        return found

    def leading(self) -> Master | None:
        """Return the leading master; if two claim to lead, the one with the higher term. A deposed leader that wakes
        from a long pause does not count, even if its successor has died."""
        found = self.leading_host()
        return None if found is None else found.actor

    def leading_host(self) -> SimMaster | None:
        """Like `leading`, but return the SimMaster."""
        found = None
        found_term = -1
        newest_term = 0
        for master in self.masters:  # a plain loop: invariants ask this after most events
            if master.newest_term > newest_term:
                newest_term = master.newest_term
            actor = master.running
            if actor is not None and actor.leadership is not None and actor.leadership.facts.number > found_term:
                found = master
                found_term = actor.leadership.facts.number
        return found if found_term >= newest_term else None

    def live_tasks(self) -> Iterator[tuple[str, str]]:
        """Yield (observer, task) for every task that the master, an agent or a framework considers alive. Tasks on a
        machine whose agent never returns are excluded."""
        leader = self.leading()
        if leader is not None:
            for framework in leader.cluster.frameworks.values():
                yield from (("master", task.task_id) for task in framework.tasks.values())
        for agent in self.agents:
            if agent.up:
                yield from ((agent.name, run.task.task_id) for run in agent.actor.workload.runs())
            if not agent.host.gone:
                yield from ((f"{agent.name}'s launcher", container) for container in agent.running())
        for mine in self.frameworks:
            if not mine.ended and mine.up:
                for task_id, task in mine.driver.known.tasks.items():
                    if task.state is not TaskState.UNREACHABLE or not self._is_lost_for_good(task.agent_id):
                        yield mine.name, task_id

    def _is_lost_for_good(self, agent_id: AgentId) -> bool:
        """A stopped agent tells no id, so this holds once all that can return have done so under other ids."""
        returning = [agent for agent in self.agents if not agent.host.gone]
        has_loss = len(returning) < len(self.agents)
        return has_loss and all(agent.agent_id not in ("", agent_id) for agent in returning)

    def in_use(self) -> Resources:
        """What the master counts as used by tasks and executors, on all agents."""
        empty = Resources()
        return sum((self.leader.cluster.in_use(agent) for agent in self.leader.cluster.agents.values()), empty)

    def is_idle(self) -> bool:
        """Whether no task and no executor is left anywhere, everything is free, and all agents are registered."""
        leader = self.leading()
        if leader is None or next(self.live_tasks(), None) is not None:
            return False
        return self._is_everybody_back(leader) and not self.in_use()

    def is_steady(self) -> bool:
        """Whether the cluster is idle apart from the test's own frameworks, of which at least one goes on. Everybody
        must agree that the tasks which are left are running."""
        leader = self.leading()
        if leader is None or not self._is_everybody_back(leader) or not all(played.over for played in self.plays):
            return False

        own_ids = {mine.framework_id for mine in self.own_frameworks if mine.up and not mine.ended}
        entries = (entry for entry in leader.cluster.frameworks.values() if entry.framework_id in own_ids)
        running = {
            task.task_id for entry in entries for task in entry.tasks.values() if task.state is TaskState.RUNNING
        }
        # A launcher knows containers, and not tasks.
        live = {task_id for observer, task_id in self.live_tasks() if not observer.endswith("launcher")}
        return bool(own_ids) and live <= running

    @property
    def own_frameworks(self) -> list[SimFramework]:
        """The frameworks that the test has added, without those that a step of `play` has started."""
        of_steps = [framework for played in self.plays for framework in played.frameworks]
        return [framework for framework in self.frameworks if framework not in of_steps]

    def _is_everybody_back(self, leader: Master) -> bool:
        taking_part = sum(agent.connected for agent in leader.cluster.agents.values())
        return taking_part == sum(agent.up for agent in self.agents) and next(self._not_yet_back(leader), None) is None

    def _not_yet_back(self, leader: Master) -> Iterator[SimFramework]:
        """Yield the running frameworks that have not yet registered or re-registered with the leader."""
        known = leader.cluster.frameworks
        for mine in self.frameworks:
            if mine.up and not mine.ended and not mine.host.gone:
                entry = known.get(mine.framework_id)
                if entry is None or not entry.connected:
                    yield mine

    def unrest(self) -> list[str]:
        """List the reasons why the cluster is not idle."""
        found = [f"{who} has {task} going on" for who, task in self.live_tasks()]
        found += [f"{name} has not ended" for played in self.plays for name in played.unfinished()]
        leader = self.leading()
        if leader is None:
            return [*found, "no master leads"]
        for agent in self.agents:
            known = leader.cluster.agents.get(agent.agent_id)
            if agent.up and not (known is not None and known.connected):
                found.append(f"{agent.name} is up and not with the master")
            elif agent.up and agent.accountant.enabled and not agent.accountant.is_settled:
                found.append(f"the history of {agent.name} is not confirmed")
        found += [f"{mine.name} is up and not with the master" for mine in self._not_yet_back(leader)]
        for entry in leader.cluster.agents.values():
            if used := leader.cluster.in_use(entry):
                found.append(f"the master counts {used} of {entry.agent_id} as used")
        return found

    def ledger(self) -> list[Process]:
        """Every process of a task that has run so far, in the order of the starts: its job, index and host, its start
        and end in seconds, and who ended it. It is empty in a cluster without invariants."""
        return self.read_record().processes

    def breaches(self) -> list[Breach]:
        """Every breach of a promise to the owners of batches and services so far."""
        return judge(self.read_record())

    def check_promises(self) -> None:
        """Raise BrokenPromise for the first breach that is not tolerated."""
        __tracebackhide__ = True
        for breach in self.breaches():
            if not (breach.is_slow and self.tolerates_slowness):
                self.world.violation = BrokenPromise(breach)
                raise self.world.violation
            self.slowness.setdefault(breach.promise, str(breach))

    def check_jobs_can_start(self) -> None:
        """Raise UnfitJob for a job that the cluster has refused, or that can never start on the hosts so far."""
        __tracebackhide__ = True
        if self.tolerates_unfit_jobs:
            return
        reasons = [refusal for played in self.plays for refusal in played.refusals()]
        reasons += find_unfit_jobs(self.read_record())
        if reasons:
            self.world.violation = UnfitJob(reasons[0])
            raise self.world.violation

    def check(self) -> None:
        """Check all invariants, all tables of the master and all promises once. Raises InvariantViolation,
        UnfitJob, and ConfigError for a fault that cannot strike."""
        if self.world.violation is None:
            for check in self.final_checks:
                check()
            self.check_promises()
            self.faults.check()
            self.check_jobs_can_start()


class UnfitJob(InvariantViolation):
    """The error for a test's job that can never start, so that the test shows nothing about that job."""


class BrokenPromise(InvariantViolation):
    """The error for a simulated cluster that has broken one of the promises of docs/reference/promises.md.

    Args:
        breach: Which promise, when, and how.
    """

    def __init__(self, breach: Breach) -> None:
        super().__init__(str(breach))
        self.breach = breach


def _only_once(framework: Framework, name: str) -> Callable[[], Framework]:
    left = [framework]

    def make() -> Framework:
        if not left:
            raise ConfigError(
                f"{name}: a framework object serves one process; give its class, or a function that makes one, to let "
                "it be started again"
            )
        return left.pop()

    return make
