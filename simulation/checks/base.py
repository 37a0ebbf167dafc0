"""The base class of cluster invariants, and the basic invariants.

After each event an invariant checks only the affected state; `finish` checks everything. Each invariant has a test
which proves that it can fail (tests/simulation/checks/test_base.py).
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import ClassVar, NamedTuple, NoReturn
from weakref import WeakSet

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.agent_parts.arrays import with_stand_ins
from mesos_actor.actors.agent_parts.workload import TaskRun as AgentRun
from mesos_actor.actors.agent_parts.workload import acknowledged_streams
from mesos_actor.actors.framework import Framework
from mesos_actor.actors.framework_parts.driver import FrameworkActor
from mesos_actor.actors.master import Master
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.features.jobs.hosting.hosted import HostedScheduler
from mesos_actor.protocol import arrays
from mesos_actor.protocol.errors import DiskFull, InternalError
from mesos_actor.protocol.ids import Address, AgentId, FrameworkId, TaskId
from mesos_actor.protocol.messages.agents import AcknowledgeUpdate, RegisterAgent, RunTasks
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ContainersRecovered, LaunchContainer
from mesos_actor.protocol.messages.records import StreamRecord
from mesos_actor.protocol.messages.scheduler import Accept, AcceptGang, Subscribe, Update
from mesos_actor.protocol.messages.values import Launch, Status, Task
from mesos_actor.protocol.resources.bundle import Resources, total
from mesos_actor.protocol.resources.operations import as_declared
from mesos_actor.protocol.task_state import TERMINAL, TaskState
from mesos_actor.protocol.validation.task_queue import array_error
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.trace import ABBREVIATIONS, Event, abbreviated
from mesos_actor.simulation.world.world import InvariantViolation, World

LOOK_AT_ALL_EVERY = 50
"""The number of a master's timer events between two full checks of its tables."""
MANY = 1_000
"""The most new offers that are read from the master at once."""

AGENT = "/agent"
"""The address of the local agent, which is the only sender that a containerizer obeys."""

_COMPOUND = frozenset({"timer", AcceptGang, *ABBREVIATIONS})
"""The kinds of event that also count as other kinds: as the timer of one name, or as the messages that they contain."""

type TaskKey = tuple[FrameworkId, TaskId]


class RunningScheduler(NamedTuple):
    """A running scheduler in a simulated cluster: a user's program, or the scheduler of a submitted job."""

    host: str
    actor: str
    """The name of the scheduler's mailbox on its host."""
    driver: FrameworkActor


class ClusterInvariant:
    """The base class of invariants, each of which checks one property of a SimCluster. Subclasses check each event, and
    the whole state at the end or on request.

    Args:
        sim: The cluster to check.
    """

    name: ClassVar[str] = ""
    """The name with which its violations begin."""
    looks_at: ClassVar[tuple[type[Message] | str, ...]] = ()
    """The classes of messages, and the kinds of other events (`timer`, `start`), that `look` is called with.
    `timer NAME` stands for one timer; do not list it beside `timer`."""

    def __init__(self, sim: SimCluster) -> None:
        self.sim = sim

    def look(self, event: Event) -> None:
        """Check the state that this event affected.

        Args:
            event: The event that has just happened.
        """

    def finish(self) -> None:
        """Check the whole state."""

    def fail(self, text: str) -> NoReturn:
        """Raise InvariantViolation with this invariant's name and `text`."""
        raise InvariantViolation(f"{self.name}: {text}")

    def fail_as_slow(self, text: str) -> None:
        """Like `fail`, for a violation of the grade *slow*. A cluster that tolerates those notes it and runs on.

        Args:
            text: What is slow.
        """
        if not self.sim.tolerates_slowness:
            self.fail(text)
        self.sim.slowness.setdefault(self.name, f"{self.name}: {text}")

    def fail_later(self, text: str) -> None:
        """Fail after the current event. For listeners, whose exception would count as the sender's own.

        Args:
            text: What is wrong.
        """
        self.sim.world.invariants.append(lambda _world, _event: self.fail(text))

    def schedulers(self) -> Iterator[RunningScheduler]:
        """Yield the schedulers that run now: first the users' programs, then those that masters run for jobs."""
        for framework in self.sim.frameworks:
            if framework.up and not framework.ended:
                yield RunningScheduler(framework.name, "framework", framework.driver)

        for host in (host for master in self.sim.masters for host in master.schedulers.running.values()):
            for name, cell in host.process.cells.items() if host.process else ():
                if isinstance(cell.actor, HostedScheduler) and cell.actor.driver is not None:
                    yield RunningScheduler(host.name, name, cell.actor.driver)

    def author_of(self, framework_id: FrameworkId) -> Framework | None:
        """The framework that schedules for this id now, if any.

        Args:
            framework_id: The id that the master has given it.
        """
        authors = (scheduler.driver.author for scheduler in self.schedulers())
        return next((author for author in authors if author.framework_id == framework_id), None)

    def leader_on(self, host: str) -> Master | None:
        """The leading master, if it runs on `host`."""
        master = self.sim.master_on.get(host)
        actor = None if master is None else master.running
        if actor is None or actor.leadership is None or self.sim.leading_host() is not master:
            return None
        return actor

    def agent_on(self, host: str) -> SimAgent | None:
        """The agent on the host of this name, if any.

        Args:
            host: A host's name.
        """
        for agent in self.sim.agents:
            if agent.name == host:
                return agent
        return None


def tasks_of(accept: Accept | AcceptGang) -> list[Task]:
    """All tasks that the message launches."""
    accepts = accept.accepts if isinstance(accept, AcceptGang) else (accept,)
    return [task for accept in accepts for launch in accept.operations for task in tasks_in(launch)]


def tasks_in(launch: Launch | RunTasks) -> list[Task]:
    """The tasks of the launch, with those of a valid array."""
    indexes = () if not launch.queued_indexes or array_error(launch) else arrays.indexes_in(launch.queued_indexes)
    return [*launch.tasks, *(arrays.instance(launch.tasks[-1], index) for index in indexes)]


class Watch:
    """Dispatches each event of a world to the invariants that subscribe to its kind.

    Args:
        invariants: The invariants to check.
    """

    def __init__(self, invariants: Iterable[ClusterInvariant]) -> None:
        self._looks: dict[type[Message] | str, list[Callable[[Event], None]]] = {}
        for invariant in invariants:
            for like in invariant.looks_at:
                self._looks.setdefault(like, []).append(invariant.look)

    def __call__(self, world: World, event: Event) -> None:
        like = event.kind if event.message is None else type(event.message)
        for look in self._looks.get(like, ()):
            look(event)
        if like in _COMPOUND:
            self._look_at_parts(world, event)

    def _look_at_parts(self, world: World, event: Event) -> None:
        if event.kind == "timer":
            for look in self._looks.get(f"timer {event.detail}", ()):
                look(event)
        elif type(event.message) is AcceptGang:
            for accept in event.message.accepts:
                self(world, replace(event, message=accept))
        else:
            for part in abbreviated(event.message):
                self(world, replace(event, message=part))


class NothingPromisedTwice(ClusterInvariant):
    """Invariant: an agent's used plus offered resources never exceed its total, nor do the resources of its running
    containers.
    """

    name = "nothing-promised-twice"
    looks_at = ("timer", Accept, RegisterAgent, Update, LaunchContainer)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._offers_seen = -1
        self._master: Master | None = None

    def look(self, event: Event) -> None:
        if self.sim.is_master(event.host):
            master = self.sim.leading()
            if master is not None and (event.message is not None or master.offers):
                for agent in self._touched(master, event):
                    self._judge(master, agent)
        elif isinstance(event.message, LaunchContainer) and event.sender == AGENT:
            machine = self.agent_on(event.host)
            if machine is not None and machine.up:
                self._judge_machine(machine)

    def finish(self) -> None:
        master = self.sim.leading()
        if master is not None:
            for agent in master.cluster.agents.values():
                self._judge(master, agent)
        for machine in self.sim.agents:
            if machine.up:
                self._judge_machine(machine)

    def _touched(self, master: Master, event: Event) -> Iterator[AgentEntry]:
        """The agents whose accounts this event may have changed."""
        cluster = master.cluster
        if master is not self._master:
            self._master = master
            self._offers_seen = -1
        for outstanding in master.offers.after(self._offers_seen, MANY):
            self._offers_seen = int(outstanding.offer.offer_id.rpartition("-O")[2])
            yield cluster.agents[outstanding.offer.agent_id]
        message = event.message
        if isinstance(message, Accept):
            framework = cluster.frameworks.get(message.framework_id)
            for task in tasks_of(message):
                entry = framework.tasks.get(task.task_id) if framework is not None else None
                if entry is not None:
                    yield cluster.agents[entry.agent_id]
        elif isinstance(message, RegisterAgent | Update):
            agent = cluster.agent_at.get(Address(event.sender))
            if agent is not None:
                yield agent

    def _judge(self, master: Master, agent: AgentEntry) -> None:
        promised = total(outstanding.offer.resources for outstanding in master.offers.on_agent(agent.agent_id))
        used = master.cluster.in_use(agent)
        if agent.ledger is not None and agent.ledger.reset_at:
            used = used.without(self._doomed(master, agent, agent.ledger.reset_at))
        used = used - used.revocable()
        promised = promised - promised.revocable()  # see checks/sharing.py
        if not agent.total.contains(used + promised):
            self.fail(f"agent {agent.agent_id} has {agent.total}; used are {used}, and offered {promised}")

    def _doomed(self, master: Master, agent: AgentEntry, before: int) -> Resources:
        """What the master still counts for launches that followed a lost operation, which the agent never starts."""
        early = [task for task in agent.tasks if task.number < before and task.state is TaskState.STAGING]
        freed = [
            bundle
            for key, bundles in master.cluster.unflushed.items()
            if key[1] == agent.agent_id
            for bundle in bundles
        ]
        return total([*(task.resources for task in early), *freed])

    def _judge_machine(self, machine: SimAgent) -> None:
        """Check one machine. Removed frameworks are excluded: their resources are free while their tasks terminate."""
        master = self.sim.leading()
        if master is None:
            return
        alive = set(machine.running())
        workload = machine.actor.workload
        held: list[Resources] = []
        for framework in workload.frameworks.values():
            if framework.leaving or framework.framework_id not in master.cluster.frameworks:
                continue
            held += [e.info.resources for e in framework.executors.values() if e.container_id in alive]
            held += [run.task.resources for run in framework.runs.values() if _runs(run, alive)]
        if not machine.settings.resources.contains(as_declared(total(bundle - bundle.revocable() for bundle in held))):
            self.fail(f"{machine.name} has {machine.settings.resources}, and runs {total(held)}")


def _runs(run: AgentRun, alive: set[str]) -> bool:
    return run.container_id in alive and not run.stream.terminal


class _Told(msgspec.Struct):
    """The updates that one process of a framework has received for one launch."""

    number: int = -1
    end: TaskState | None = None


class NoStepBack(ClusterInvariant):
    """Invariant: a framework process receives the updates of one task launch in order: no duplicate, no older update
    after a newer one, and no non-terminal state after a terminal one.
    """

    name = "no-step-back"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._watched: WeakSet[FrameworkActor] = WeakSet()
        sim.world.listen(Subscribe, self._watch_new_schedulers)

    def _watch_new_schedulers(self, _host: str, _message: Message) -> None:
        for host, _, driver in self.schedulers():
            if driver not in self._watched:
                self._watched.add(driver)
                author = driver.author
                author.on_update = partial(self._on_update, host, {}, author.on_update)  # type: ignore[method-assign]

    def _on_update(
        self, host: str, told: dict[tuple[str, TaskId], _Told], on_update: Callable[[Status], None], status: Status
    ) -> None:
        """Check the update against what this process was told of the same launch, and pass the update on."""
        launch, _, number = status.update_id.rpartition(":")
        before = told.setdefault((status.container_id or launch, status.task_id), _Told())  # a drop has no container
        if before.end is not None and status.container_id and status.state not in TERMINAL:
            self.fail_later(f"{host} was told that {status.task_id} is {status.state} after it was {before.end}")
        if status.state in TERMINAL:
            before.end = status.state

        if number.isdigit():
            if int(number) <= before.number:
                self.fail_later(f"{host} was told {status.update_id} ({status.state}) again, or too late")
            before.number = int(number)
        on_update(status)


class NothingKeptIsForgotten(ClusterInvariant):
    """Invariant: after any crash an agent still has every task that it reported, until the terminal update is
    acknowledged. It never resends an update whose acknowledgement it has persisted.
    """

    name = "nothing-kept-is-forgotten"
    looks_at = ("start", Update, AcknowledgeUpdate, ContainersRecovered)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: agent -> the launches it has reported, by run id
        self._told: dict[str, dict[str, TaskKey]] = {}
        #: agent -> runs whose end was acknowledged
        self._closed: dict[str, set[str]] = {}
        #: agent -> updates that were acknowledged
        self._acknowledged: dict[str, set[str]] = {}
        #: agent -> updates whose acknowledgement is persisted
        self._noted: dict[str, set[str]] = {}

    def look(self, event: Event) -> None:
        message = event.message
        agent = self.agent_on(event.host)
        if isinstance(message, Update) and self.sim.is_master(event.host):
            self._heard(event, message)
        elif agent is None:
            return
        elif isinstance(message, AcknowledgeUpdate):
            self._acknowledge(agent, message)
        elif event.kind == "start":
            self._restarted(agent)
        elif isinstance(message, ContainersRecovered) and agent.up:
            self._recovered(agent)

    def finish(self) -> None:
        for agent in self.sim.agents:
            if agent.up and not agent.actor.recovery.running:
                self._judge_pending(agent)

    def _heard(self, event: Event, message: Update) -> None:
        sender = next((a for a in self.sim.agents if event.sender.startswith(f"{a.host.node}/")), None)
        run, _, number = message.status.update_id.rpartition(":")
        if sender is not None and number and run not in self._closed.get(sender.name, ()):
            self._told.setdefault(sender.name, {})[run] = (message.framework_id, message.status.task_id)

    def _acknowledge(self, agent: SimAgent, message: AcknowledgeUpdate) -> None:
        key = (message.framework_id, message.task_id)
        stream = agent.actor.streams.streams.get(key)
        if stream is None or all(status.update_id != message.update_id for status in stream.pending):
            self._acknowledged.setdefault(agent.name, set()).add(message.update_id)
        if stream is None:
            run = message.update_id.rpartition(":")[0]
            self._told.get(agent.name, {}).pop(run, None)
            self._closed.setdefault(agent.name, set()).add(run)

    def _restarted(self, agent: SimAgent) -> None:
        records, _ = with_stand_ins(agent.host.disk.load("agent"), AgentId(""))
        over = acknowledged_streams(records)
        streams = [record for key, record in records.items() if isinstance(record, StreamRecord) and key not in over]
        waiting = {status.update_id for stream in streams for status in stream.pending}
        acknowledged = self._acknowledged.setdefault(agent.name, set())
        self._noted.setdefault(agent.name, set()).update(acknowledged - waiting)
        acknowledged &= waiting

    def _recovered(self, agent: SimAgent) -> None:
        self._judge_pending(agent)
        for run, (framework_id, task_id) in list(self._told.get(agent.name, {}).items()):
            if (framework_id, task_id) in agent.actor.streams.streams:
                continue
            if self._nobody_asks(agent, framework_id):
                del self._told[agent.name][run]
            else:
                self.fail(f"{agent.name} told of {task_id} ({run}), was restarted, and does not know it any more")

    def _nobody_asks(self, agent: SimAgent, framework_id: FrameworkId) -> bool:
        """Whether the agent may forget this framework's tasks, even in a crash: the framework was removed, or an
        operator marked the agent gone and that was announced."""
        master = self.sim.leading()
        if master is None or framework_id not in master.cluster.frameworks:
            return True
        if master.led.chunks.is_removed(framework_id):  # it stays in the table until its last task is forgotten
            return True
        return master.cluster.is_gone(agent.actor.registration.agent_id)

    def _judge_pending(self, agent: SimAgent) -> None:
        noted = self._noted.get(agent.name, set())
        for stream in agent.actor.streams.streams.values():
            for status in stream.pending:
                if status.update_id in noted and not self._nobody_asks(agent, stream.framework_id):
                    self.fail(f"{agent.name} brings up {status.update_id} again, which was acknowledged before")


class TablesAgree(ClusterInvariant):
    """Invariant: the master's tables do not contradict each other, nor does the scheduler core contradict itself."""

    name = "tables-agree"
    looks_at = ("timer",)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._timers = 0

    def look(self, event: Event) -> None:
        if self.sim.is_master(event.host):
            self._timers += 1
            if self._timers % LOOK_AT_ALL_EVERY == 0:
                self.finish()

    def finish(self) -> None:
        master = self.sim.leading()
        if master is None:
            return
        try:
            master.check()
        except (InternalError, AssertionError) as error:
            raise InvariantViolation(f"{self.name}: {error}") from error


class AFullDiskEndsNobody(ClusterInvariant):
    """Invariant: no agent and no master exits because its disk is full, however long the disk stays full."""

    name = "a-full-disk-ends-nobody"
    looks_at = ("failed",)

    def look(self, event: Event) -> None:
        failure = self.sim.world.hosts[event.host].failure
        if isinstance(failure, DiskFull):
            self.fail(f"{event.host}: {failure}")
