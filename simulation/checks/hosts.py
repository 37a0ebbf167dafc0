"""Invariants of hosts: cordons and drains, quarantine, and agents that start from a cloned disk."""

from mesos_actor.features.jobs.batch.output_names import result_path
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.results.shell.store import ResultStore
from mesos_actor.protocol.environment import INDEX
from mesos_actor.protocol.ids import Address, AgentId, ContainerId, FrameworkId, TaskId, id_number, node_of
from mesos_actor.protocol.messages.agents import KillTask, RunTasks, ShutdownFramework, Vacated
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.checkpoints import ROLE as CHECKPOINTS
from mesos_actor.protocol.messages.containers import (
    STREAMS,
    CollectGarbage,
    FileData,
    GarbageCollected,
    LaunchContainer,
    ReadFile,
    ResultsFetched,
)
from mesos_actor.protocol.messages.jobs import KIND_LABEL
from mesos_actor.protocol.messages.scheduler import Subscribed, Teardown, Update
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.ownership import DRAIN, TRUSTED
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.checks.base import ClusterInvariant, TaskKey, tasks_in
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.trace import Event

NOT_HERE = (TaskState.DROPPED, TaskState.ERROR)
"""The task states with which an agent may report a task that was never launched on its machine."""


class QuarantineNeedsEvidence(ClusterInvariant):
    """Invariant: a host is withheld only from frameworks whose own tasks failed on it and ran on another. It is
    quarantined only if that holds for two frameworks that are not of one client key. No task is launched against either
    measure.
    """

    name = "quarantine-needs-evidence"
    looks_at = ("timer", RunTasks)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: what agents have reported, and the owner of each framework
        self._failed: dict[AgentId, dict[FrameworkId, set[tuple[TaskId, str]]]] = {}
        self._ran_on: dict[FrameworkId, set[AgentId]] = {}
        self._owners: dict[FrameworkId, str] = {}
        for kind in (Update, RunTasks, Subscribed):
            sim.world.listen(kind, self._sent)

    def _sent(self, host: str, message: Message) -> None:
        if isinstance(message, Update):
            status = message.status
            if status.state is TaskState.FAILED:
                failed = self._failed.setdefault(status.agent_id, {}).setdefault(message.framework_id, set())
                failed.add((status.task_id, status.update_id))  # a framework may use a task's id again
            elif status.state in (TaskState.RUNNING, TaskState.FINISHED):
                self._ran_on.setdefault(message.framework_id, set()).add(status.agent_id)
            return
        assert isinstance(message, RunTasks | Subscribed)
        master = self.sim.master_on.get(host)
        cluster = master.actor.cluster if master and master.leads else None
        if cluster is None or (framework := cluster.frameworks.get(message.framework_id)) is None:
            return
        self._owners[message.framework_id] = framework.info.principal
        if isinstance(message, RunTasks) and message.tasks and cluster.withheld:
            task = framework.tasks.get(message.tasks[0].task_id)
            if task is not None and (agent := cluster.agents.get(task.agent_id)) is not None:
                is_barred = agent.quarantine or task.framework_id in cluster.withheld.get(task.agent_id, ())
                if is_barred:
                    self.fail_later(f"{host} launches {task.task_id} on {task.agent_id}, which is set aside")

    def look(self, event: Event) -> None:
        self.finish()

    def finish(self) -> None:
        for master in self.sim.masters:
            actor = master.running
            if actor is None or actor.leadership is None:
                continue

            cluster = actor.leadership.cluster
            for agent_id, frameworks in cluster.withheld.items():
                witnesses = {
                    framework_id
                    for framework_id, tasks in self._failed.get(agent_id, {}).items()
                    if len(tasks) >= cluster.settings.quarantine_failures
                    and self._ran_on.get(framework_id, set()) - {agent_id}
                }
                if others := frameworks - witnesses:
                    self.fail(f"{agent_id} is withheld from {min(others)} without evidence against the host")
                owners = {self._owners.get(witness, "") for witness in witnesses}
                is_proved = len(owners) > 1 or (len(witnesses) > 1 and owners <= TRUSTED)
                if agent_id in cluster.agents and cluster.agents[agent_id].quarantine and not is_proved:
                    self.fail(f"{agent_id} is quarantined on the word of {', '.join(owners)} alone")


class OnlyOnesOwnTasks(ClusterInvariant):
    """Invariant: an agent reports only on tasks that were launched on its machine, except to report a task as
    missing.
    """

    name = "only-ones-own-tasks"
    looks_at = (RunTasks, Update)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: agent's host -> the tasks it was asked to run
        self._told: dict[str, set[TaskKey]] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, RunTasks):
            told = self._told.setdefault(event.host, set())
            told.update((message.framework_id, task.task_id) for task in tasks_in(message))
        elif isinstance(message, Update) and self.sim.is_master(event.host):
            host = self.sim.world.nodes.get(node_of(Address(event.sender)), "")
            if self.agent_on(host) is None:
                return  # not from an agent; the task's outcome shows whether it was ignored
            status = message.status
            if status.state not in NOT_HERE and (message.framework_id, status.task_id) not in self._told.get(host, ()):
                self.fail(f"{host} says that {status.task_id} is {status.state}, which another machine was told to run")


class EphemeralHostsTakeWhatFits(ClusterInvariant):
    """Invariant: an ephemeral host has no persistent volume, and gets no task whose time limit reaches beyond
    its end.
    """

    name = "ephemeral-hosts-take-what-fits"
    SLACK_MS = 2_000

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        sim.world.listen(RunTasks, self._sent)

    def _sent(self, host: str, message: Message) -> None:
        assert isinstance(message, RunTasks)
        leader = next((master for master in self.sim.masters if master.name == host and master.leads), None)
        for agent in leader.actor.cluster.ephemeral.values() if leader else ():
            launched = {(task.framework_id, task.task_id): task.launched_us for task in agent.tasks}
            for task in message.tasks if agent.ends_us else ():
                start_us = launched.get((message.framework_id, task.task_id))
                if start_us and task.max_completion_ms > max(0, agent.ends_us - start_us) / 1_000 + self.SLACK_MS:
                    self.fail_later(f"{host} launches {task.task_id}, whose time limit outlasts {agent.agent_id}")

    def finish(self) -> None:
        for agent in self.sim.agents:
            if agent.settings.ephemeral and any(directory.role != CHECKPOINTS for directory in agent.volumes):
                self.fail(f"{agent.name} is ephemeral, and has a volume")


class CordonsAreRespected(ClusterInvariant):
    """Invariant: a master launches no task on a cordoned agent, unless the task borrows a volume there and no drain is
    forced. It evicts a service's instance only in a forced drain.
    """

    name = "cordons-are-respected"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._evicted: set[TaskKey] = set()
        sim.world.listen(RunTasks, self._sent)
        sim.world.listen(KillTask, self._sent)

    def _sent(self, host: str, message: Message) -> None:
        assert isinstance(message, RunTasks | KillTask)
        if isinstance(message, RunTasks) and not message.tasks:
            return
        master = self.sim.master_on.get(host)
        cluster = master.actor.cluster if master and master.leads else None
        if cluster is None or (framework := cluster.frameworks.get(message.framework_id)) is None:
            return
        task = framework.tasks.get(message.task_id if isinstance(message, KillTask) else message.tasks[0].task_id)
        if task is None or (agent := cluster.agents.get(task.agent_id)) is None:
            return
        if isinstance(message, RunTasks):
            borrows = any(mount.borrowed for launched in message.tasks for mount in launched.mounts)
            is_forced = agent.drain is not None and agent.drain.force
            if agent.down or is_forced or (agent.cordon is not None and not borrows):
                self.fail_later(f"{host} launches {task.task_id} on {agent.agent_id}, which is cordoned")
        elif message.killed_by == DRAIN and (task.framework_id, task.task_id) not in self._evicted:
            self._evicted.add((task.framework_id, task.task_id))
            is_service = isinstance(self.author_of(task.framework_id), Service)
            if agent.drain is None or (is_service and not agent.drain.force):
                self.fail_later(f"{host} evicts {task.task_id}, which the drain {agent.drain} does not allow")


class RestoresEndNoWork(ClusterInvariant):
    """Invariant: an agent is told to end a framework that a restored backup lacks only after somebody has asked for
    that.
    """

    name = "restores-end-no-work"
    looks_at = (Teardown, ShutdownFramework)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._torn_down: set[FrameworkId] = set()

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Teardown):
            self._torn_down.add(message.framework_id)
        elif isinstance(message, ShutdownFramework) and message.framework_id not in self._torn_down:
            number = id_number(message.framework_id)
            records = filter(None, (master.replica.machine.state.cluster for master in self.sim.masters if master.up))
            if any(first <= number <= last for record in records for first, last in record.skipped_frameworks):
                self.fail(f"{event.host} is told to end {message.framework_id}, which is newer than the backup")


class EveryHostIsLastOut(ClusterInvariant):
    """Invariant: a drain neither kills the instance of a service with `every_host`, nor lets its scheduler stop it,
    while the host has a task of other work. Services that were updated are not judged.
    """

    name = "every-host-is-last-out"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        sim.world.listen(KillTask, self._sent)

    def _sent(self, host: str, message: Message) -> None:
        assert isinstance(message, KillTask)
        leader = self.sim.leading()
        if leader is None or not self.sim.is_master(host):
            return

        frameworks = leader.cluster.frameworks
        service = frameworks.get(message.framework_id)
        if service is None or service.progress is None or service.progress.per_host is None:
            return

        instance = service.tasks.get(message.task_id)
        if instance is None or instance.killed_by not in ("", DRAIN) or service.progress.version:
            return  # an operator or an update may stop an instance at any time

        agent = leader.cluster.agents[instance.agent_id]
        for task in agent.tasks if agent.drain is not None else ():
            if task.is_live and not frameworks[task.framework_id].is_on_every_host:
                self.fail_later(f"{instance.task_id} is stopped on a draining host where {task.task_id} still runs")


class FinalOutputIsWhole(ClusterInvariant):
    """Invariant: a file does not grow after its agent has told a reader that the task has ended, at which the reader
    stops.
    """

    name = "final-output-is-whole"
    looks_at = (ReadFile, FileData)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: (reader, operation) -> a held read that has no answer yet
        self._held: dict[tuple[str, str], ReadFile] = {}
        #: (agent's host, framework, container, path) -> the least size that was called final
        self._sizes_bytes: dict[tuple[str, FrameworkId, ContainerId, str], int] = {}

    def look(self, event: Event) -> None:
        message = event.message
        source = self.sim.world.nodes.get(event.sender.rpartition("/")[0], "")
        if isinstance(message, ReadFile) and message.wait_ms and source and source != event.host:
            self._held[source, message.operation_id] = message
        elif isinstance(message, FileData):
            read = self._held.pop((event.host, message.operation_id), None)
            if read is not None and message.is_final and not message.error and read.path in STREAMS:
                self._sizes_bytes.setdefault(
                    (source, read.framework_id, read.container_id, read.path), message.size_bytes
                )

    def finish(self) -> None:
        for (host, framework_id, container_id, path), size_bytes in self._sizes_bytes.items():
            agent = self.agent_on(host)
            files = agent.survivors.files.get((framework_id, container_id), {}) if agent else {}
            if len(files.get(path, b"")) > size_bytes:
                self.fail(f"{path} of {container_id} has grown after {host} called its {size_bytes} bytes final")


class ResultsOutliveHosts(ClusterInvariant):
    """Invariant: when an agent reports its results as saved, a majority of the masters has the end of each declared
    file of its finished tasks, and of every other file of a batch's finished task. Runs in which a master's disk was
    wiped, or the masters changed, are not judged.
    """

    name = "results-outlive-hosts"
    looks_at = (RunTasks, LaunchContainer, Vacated)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._commands: dict[ContainerId, Command] = {}
        self._batches: set[FrameworkId] = set()
        self._founders = len(sim.masters)

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, RunTasks) and message.framework.labels.get(KIND_LABEL) == "batch":
            self._batches.add(message.framework_id)
        elif isinstance(message, LaunchContainer):
            if message.command.results or message.framework_id in self._batches:
                self._commands[message.container_id] = message.command
        elif isinstance(message, Vacated) and not message.problem:
            agent = self.agent_on(self.sim.world.nodes.get(node_of(Address(event.sender)), ""))
            has_changed = len(self.sim.masters) != self._founders or any(master.wipes for master in self.sim.masters)
            if agent is not None and agent.up and not has_changed:
                self._judge(agent)

    def _judge(self, agent: SimAgent) -> None:
        for task in agent.actor.workload.ended:
            command = self._commands.get(task.container_id)
            if command is None or task.state is not TaskState.FINISHED:
                continue

            files = agent.survivors.files.get((task.framework_id, task.container_id), {})
            paths = {result_path(pattern, command.env.get(INDEX, ""), task.task_id) for pattern in command.results}
            if task.framework_id in self._batches and not command.output.is_attached:
                paths.update(path for path, content in files.items() if content)
            for path in sorted(paths.intersection(files)):
                read = ReadFile(task.container_id, task.framework_id, path, -1, 1, agent_id=agent.agent_id)
                copies = sum(bool(ResultStore(master.results.connection).find(read)) for master in self.sim.masters)
                if 2 * copies <= len(self.sim.masters):
                    self.fail(f"{agent.agent_id} may leave, but only {copies} masters have {path} of {task.task_id}")


class UnfetchedResultsStay(ClusterInvariant):
    """Invariant: no sandbox expires while its finished task has declared files that nobody has fetched."""

    name = "unfetched-results-stay"
    looks_at = (LaunchContainer, ResultsFetched, CollectGarbage, GarbageCollected)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._unfetched: set[ContainerId] = set()
        self._finished: set[ContainerId] = set()

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, LaunchContainer) and message.command.results:
            self._unfetched.add(message.container_id)
        elif isinstance(message, ResultsFetched):
            self._unfetched.difference_update(message.containers)
        elif isinstance(message, CollectGarbage) and self._unfetched:
            agent = self.agent_on(event.host)
            ended = agent.actor.workload.ended if agent is not None and agent.up else ()
            self._finished |= {task.container_id for task in ended if task.state is TaskState.FINISHED}
            self._finished &= self._unfetched
        elif isinstance(message, GarbageCollected):
            for name in sorted(self._finished.intersection(message.removed, self._unfetched)):
                self.fail(f"the sandbox {name} has expired, and nobody has fetched its output files")
