"""Invariants of tasks: none is lost or run twice; groups, queues and health checks keep their rules."""

from collections import Counter

from mesos_actor.actors.agent_parts.workload import TaskRun
from mesos_actor.actors.master import Master
from mesos_actor.actors.master_parts.state.entries import TaskEntry
from mesos_actor.protocol.ids import Address, AgentId, ContainerId, FrameworkId, TaskId, Term
from mesos_actor.protocol.messages.agents import RegisterAgent, RunTasks
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    LaunchContainer,
    ProbeResult,
    StartCheck,
    UpdateContainer,
)
from mesos_actor.protocol.messages.executors import LaunchTasks
from mesos_actor.protocol.messages.scheduler import Accept, ExecutorLost, Update
from mesos_actor.protocol.messages.values import GENERAL, HEALTH, READINESS, Check, Status
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TERMINAL, Source, TaskState
from mesos_actor.simulation.checks.base import AGENT, ClusterInvariant, TaskKey, tasks_in, tasks_of
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.trace import Event


class HealthFollowsProbes(ClusterInvariant):
    """Invariant: a task is reported healthy only after its health check and its readiness check have passed, and is
    killed as unhealthy only after enough failed probes.
    """

    name = "health-follows-probes"
    looks_at = (Update,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._checks: dict[ContainerId, dict[str, Check]] = {}
        #: Results by container, purpose and whether the probe passed.
        self._results: Counter[tuple[ContainerId, str, bool]] = Counter()
        sim.world.listen(StartCheck, self._note)
        sim.world.listen(ProbeResult, self._note)

    def _note(self, host: str, message: Message) -> None:
        """Record a task's checks. Any host may send any message, so the checks are taken from the agent's own task."""
        agent = next((agent for agent in self.sim.agents if agent.name == host and agent.up), None)
        if agent is None:
            return
        if isinstance(message, StartCheck):
            if isinstance(run := agent.actor.workload.containers.get(message.launch.container_id), TaskRun):
                self._checks[run.container_id] = run.task.checks()
                if run.stream.checks is not None and run.stream.checks.image_check is not None:
                    self._checks[run.container_id][READINESS] = run.stream.checks.image_check
        elif isinstance(message, ProbeResult):
            check = self._checks.get(message.container_id, {}).get(message.purpose)
            if check is not None:
                self._results[message.container_id, message.purpose, check.passes(message.code)] += 1

    def look(self, event: Event) -> None:
        if self._checks and isinstance(event.message, Update):
            self._judge(event.message.status)

    def _judge(self, status: Status) -> None:
        for purpose, check in self._checks.get(status.container_id, {}).items():
            if status.healthy and purpose != GENERAL and not self._results[status.container_id, purpose, True]:
                self.fail(f"{status.task_id} is reported healthy although its {purpose} has never passed")
            failures = self._results[status.container_id, purpose, False]
            if purpose == HEALTH and status.is_killed_as_unhealthy and failures < check.consecutive_failures:
                self.fail(f"{status.task_id} was killed as unhealthy after only {failures} failed probes")


class QueuedTasksTakeTurns(ClusterInvariant):
    """Invariant: a queued task starts only in the place of a container of its queue that has exited: with status 0,
    unless its task tolerates failures and was not killed. With `queued_after`, that very task has exited with status 0.
    """

    name = "queued-tasks-take-turns"
    looks_at = (RunTasks, LaunchContainer, ContainerExited)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: (host, task) -> how many of its queue may run at once, and the containers of that queue which may still run
        self._started: dict[tuple[str, TaskKey], tuple[int, set[str]]] = {}
        self._succeeded: set[str] = set()
        #: The containers whose tasks tolerate failures, and those that another may follow.
        self._tolerant: set[str] = set()
        self._vacated: set[str] = set()
        self._containers: dict[tuple[str, TaskKey], str] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, RunTasks):
            self._note_queues(event.host, message)
        elif isinstance(message, ContainerExited):
            if self._started and message.exit_status == 0:
                self._succeeded.add(message.container_id)
            is_tolerated = message.container_id in self._tolerant and not (message.killed or message.limitation)
            if message.container_id in self._succeeded or is_tolerated:
                self._vacated.add(message.container_id)
        elif isinstance(message, LaunchContainer) and self._started and event.sender == AGENT:
            self._judge(event.host, message)

    def _note_queues(self, host: str, request: RunTasks) -> None:
        """Record each task's queue. A task id can be used again, so the newest request that names the id decides."""
        if self._started:
            for task in request.tasks:
                self._started.pop((host, (request.framework_id, task.task_id)), None)
        for before, task in zip(request.tasks, request.tasks[1:], strict=False):
            if task.queued:
                started = self._started.setdefault((host, (request.framework_id, before.task_id)), (1, set()))
                self._started[host, (request.framework_id, task.task_id)] = started
        if request.queued_indexes:
            keys = [(host, (request.framework_id, task.task_id)) for task in tasks_in(request)]
            self._started |= dict.fromkeys(keys, (len(request.tasks), set()))

    def _judge(self, host: str, launch: LaunchContainer) -> None:
        agent = self.agent_on(host)
        run = agent.actor.workload.containers.get(launch.container_id) if agent and agent.up else None
        if not isinstance(run, TaskRun):
            return
        slots, started = self._started.get((host, (run.framework_id, run.task.task_id)), (1, set()))
        started -= started & self._vacated
        if len(started) >= slots:
            self.fail(f"{host} starts {run.task.task_id}, although {min(started)} before it has not finished")
        started.add(launch.container_id)

        awaited = run.task.queued_after
        if awaited and self._containers.get((host, (run.framework_id, awaited))) not in self._succeeded:
            self.fail(f"{host} starts {run.task.task_id}, although {awaited} has not finished")
        self._containers[host, (run.framework_id, run.task.task_id)] = launch.container_id
        if run.task.tolerated_failures:
            self._tolerant.add(launch.container_id)


class GroupsShareTheirFate(ClusterInvariant):
    """Invariant: a task group reaches its agent whole. Once the agent has reported a member's failure, it is ending all
    other members. Sidecars are ended after the last other task. The default executor ends only after a whole group.
    """

    name = "groups-share-their-fate"
    looks_at = (Accept, RunTasks, Update, ExecutorLost)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._members: dict[tuple[FrameworkId, TaskId], list[TaskId]] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Accept):
            for launch in message.operations:
                members = [task.task_id for task in launch.tasks if task.group]
                self._members |= {(message.framework_id, task_id): members for task_id in members}
        elif isinstance(message, RunTasks) and self._members:
            sent = [task.task_id for task in message.tasks if task.group]
            if sent and sent != self._members.get((message.framework_id, sent[0]), sent):
                self.fail(f"{event.host} was sent only {sent} of a group")
        elif isinstance(message, ExecutorLost) and self._members:
            self._judge_executor(message)
        elif isinstance(message, Update) and self._members:
            status = message.status
            if status.update_id and status.state in (TaskState.FAILED, TaskState.KILLED, TaskState.FINISHED):
                self._judge_others(message.framework_id, status)

    def _judge_others(self, framework_id: FrameworkId, ended: Status) -> None:
        for agent in (agent for agent in self.sim.agents if agent.up):
            members = self._members.get((framework_id, ended.task_id), ())
            runs = (agent.actor.workload.run(framework_id, task_id) for task_id in members)
            live = [run for run in runs if run is not None and not run.stream.terminal]
            only_sidecars = all(run.task.sidecar for run in live)
            for run in live:
                must_end = only_sidecars if run.task.sidecar else ended.state is not TaskState.FINISHED
                if must_end and run.stream.state is not TaskState.KILLING:
                    self.fail(f"{run.task.task_id} goes on although {ended.task_id} of its group is {ended.state}")

    def _judge_executor(self, lost: ExecutorLost) -> None:
        for agent in (agent for agent in self.sim.agents if agent.agent_id == lost.agent_id):
            workload = agent.actor.workload
            for run in workload.runs():
                if (run.framework_id, run.task.group_executor) == (lost.framework_id, lost.executor_id):
                    # A group that is still whole may have been launched after the report.
                    members = self._members.get((run.framework_id, run.task.task_id), ())
                    if not run.stream.terminal and not all(
                        workload.run(run.framework_id, member) for member in members
                    ):
                        self.fail(f"executor {lost.executor_id} has ended although {run.task.task_id} runs")


class NoTaskLost(ClusterInvariant):
    """Invariant: an accepted task stays known until its framework receives a terminal update: to the master, to an
    agent, in a message in flight, or at least among the tasks that the framework will reconcile. While the same master
    leads and the agent stays registered, one of the two knows the task until the master has sent the terminal update.
    """

    name = "no-task-lost"
    looks_at = (Accept, Update, RegisterAgent)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._accepted: dict[TaskKey, None] = {}
        #: agent -> task whose end the accepting leader has not reported yet -> (that leader, its term)
        self._taken: dict[AgentId, dict[TaskKey, tuple[Master, Term]]] = {}
        self._agent_of: dict[TaskKey, AgentId] = {}
        sim.world.listen(Update, self._told)

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Accept) and self.sim.is_master(event.host):
            master = self.sim.leading()
            framework = master.cluster.frameworks.get(message.framework_id) if master is not None else None
            for task in tasks_of(message):
                entry = framework.tasks.get(task.task_id) if framework is not None else None
                if master is not None and entry is not None:
                    self._accepted[message.framework_id, task.task_id] = None
                    self._track(master, entry)
        elif isinstance(message, RegisterAgent):
            master = self.sim.leading()
            agent = master.cluster.agent_at.get(Address(event.sender)) if master is not None else None
            if agent is not None:
                self._judge_taken(agent.agent_id)
        elif isinstance(message, Update) and not self.sim.is_master(event.host) and _is_over(message.status):
            self._accepted.pop((message.framework_id, message.status.task_id), None)

    def _track(self, master: Master, entry: TaskEntry) -> None:
        if entry.state in TERMINAL:
            return  # duplicate id: this launch was rejected, and the earlier task's end is reported
        key = (entry.framework_id, entry.task_id)
        self._drop(key)
        self._taken.setdefault(entry.agent_id, {})[key] = (master, master.term)
        self._agent_of[key] = entry.agent_id

    def _told(self, host: str, message: Message) -> None:
        """Record that a master reported a task's end, or that its agent is no longer registered."""
        if not isinstance(message, Update) or not self.sim.is_master(host):
            return
        if _is_over(message.status) or message.status.state is TaskState.UNREACHABLE:
            self._drop((message.framework_id, message.status.task_id))

    def _drop(self, key: TaskKey) -> None:
        agent_id = self._agent_of.pop(key, None)
        if agent_id is not None:
            del self._taken[agent_id][key]

    def _judge_taken(self, agent_id: AgentId) -> None:
        """Check that the leader or the agent knows each task that the leader accepted for this agent."""
        master = self.sim.leading()
        for key, (leader, term) in list(self._taken.get(agent_id, {}).items()):
            framework = leader.cluster.frameworks.get(key[0])
            goes_on = leader is master and leader.term == term and agent_id in leader.cluster.agents
            if not goes_on or framework is None or not framework.connected:  # it reconciles when it reconnects
                self._drop(key)
            elif not (key[1] in framework.tasks or key[1] in framework.unreachable or self._may_tell(agent_id, key)):
                self.fail(f"the master has forgotten task {key[1]} of {key[0]}, and told nobody how it ended")

    def _may_tell(self, agent_id: AgentId, key: TaskKey) -> bool:
        """Whether the agent still reports a task, or may after a restart. An agent that is down has no id."""
        agent = next((agent for agent in self.sim.agents if agent.agent_id == agent_id), None)
        return agent is None or key in agent.actor.streams.streams

    def finish(self) -> None:
        for agent_id in list(self._taken):
            self._judge_taken(agent_id)
        # The code of a user's program may have forgotten the task in a restart.
        restarted = {framework.name for framework in self.sim.frameworks if framework.host.incarnation > 1}
        schedulers = {scheduler.driver.author.framework_id: scheduler for scheduler in self.schedulers()}
        for framework_id, task_id in self._accepted:
            scheduler = schedulers.get(framework_id)
            if scheduler is None or scheduler.host in restarted:
                continue
            if task_id not in scheduler.driver.known.tasks and not self._is_somewhere(framework_id, task_id):
                self.fail(f"task {task_id} of {scheduler.host} was launched, did not end, and nobody knows it")

    def _is_somewhere(self, framework_id: FrameworkId, task_id: TaskId) -> bool:
        master = self.sim.leading()
        if master is None:
            return True  # cannot be decided without a leader
        known = master.cluster.frameworks.get(framework_id)
        if known is None or task_id in known.tasks or task_id in known.unreachable:
            return True
        for agent in self.sim.agents:
            if not agent.up or (framework_id, task_id) in agent.actor.streams.streams:
                return True
        name = task_id.encode()
        heap = self.sim.world.schedule.heap
        return any(isinstance(part, bytes) and name in part for entry in heap for part in entry[3])


def _is_over(status: Status) -> bool:
    return status.state in TERMINAL or status.state is TaskState.UNKNOWN


class NoTaskRunTwice(ClusterInvariant):
    """Invariant: a task starts at most once for each accepted offer that launches it and has reached the master."""

    name = "no-task-run-twice"
    looks_at = (Accept, LaunchContainer, LaunchTasks)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._accepts: dict[TaskKey, int] = {}
        self._containers: dict[TaskKey, set[ContainerId]] = {}
        self._seen = 0

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Accept) and self.sim.is_master(event.host):
            for task in tasks_of(message):
                key = (message.framework_id, task.task_id)
                self._accepts[key] = self._accepts.get(key, 0) + 1
        elif isinstance(message, LaunchContainer):
            if message.executor or event.sender != AGENT:
                return
            key = (message.framework_id, TaskId(message.env["MESOS_TASK_ID"]))
            begun = self._containers.setdefault(key, set())
            begun.add(message.container_id)
            self._judge(key, len(begun))
        elif isinstance(message, LaunchTasks):
            self._judge_executors()

    def finish(self) -> None:
        self._judge_executors()  # HTTP executors get no LaunchTasks

    def _judge_executors(self) -> None:
        for key in self.sim.launched[self._seen :]:
            self._judge(key, self.sim.launched.count(key))
        self._seen = len(self.sim.launched)

    def _judge(self, key: TaskKey, times: int) -> None:
        accepts = self._accepts.get(key, 0)
        if times > accepts:
            self.fail(f"task {key[1]} of {key[0]} was begun {times} times, and accepted {accepts} times")


class HalfIsNotFinished(ClusterInvariant):
    """Invariant: a command that was killed or exceeded a limit is never reported as FINISHED, whatever its exit status.
    Otherwise dependent tasks would use a partial result.
    """

    name = "half-is-not-finished"
    looks_at = (ContainerExited, ContainersRecovered, Update)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._interrupted_us: dict[ContainerId, int] = {}
        """When the agent first learned of each interruption."""
        self._clocks_agree = True

    def look(self, event: Event) -> None:
        host = self.sim.world.hosts[event.host]
        if host.skew_us or host.drift_ppm:
            self._clocks_agree = False

        message = event.message
        if isinstance(message, Update):
            self._judge(message.status)
            return

        assert isinstance(message, ContainerExited | ContainersRecovered)
        ended = (message,) if isinstance(message, ContainerExited) else message.containers
        for container in ended:
            if container.killed or container.limitation:
                self._interrupted_us.setdefault(container.container_id, event.time_us)

    def _judge(self, status: Status) -> None:
        if status.state is not TaskState.FINISHED or status.container_id not in self._interrupted_us:
            return
        if not self._may_have_finished_first(status):
            self.fail(f"task {status.task_id} was interrupted and is told to be FINISHED: {status.message}")

    def _may_have_finished_first(self, status: Status) -> bool:
        """An executor may be killed after it has reported its task's end, while that update is still on its way."""
        if not status.executor_id:
            return False
        if not status.update_id:
            return True  # an answer to a reconciliation lacks the time; the update that it repeats is judged
        if status.source is not Source.EXECUTOR:
            return False
        return not self._clocks_agree or status.timestamp_us <= self._interrupted_us[status.container_id]


class ExecutorsGrowWithTasks(ClusterInvariant):
    """Invariant: before an agent gives tasks to an executor, it has asked for a container that holds all the executor's
    tasks.
    """

    name = "executors-grow-with-tasks"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: (host, container) -> the resources that were last asked for
        self._sizes: dict[tuple[str, ContainerId], Resources] = {}
        #: (host, container) -> the tasks that its executor was given, and that had not ended when it last got one
        self._given: dict[tuple[str, ContainerId], set[TaskRun]] = {}
        sim.world.listen(LaunchContainer, self._note_size)
        sim.world.listen(UpdateContainer, self._note_size)
        sim.world.listen(LaunchTasks, self._check_size)

    def _note_size(self, host: str, message: Message) -> None:
        if isinstance(message, UpdateContainer):
            self._sizes[host, message.container_id] = message.resources
        elif isinstance(message, LaunchContainer):  # a repeated one changes nothing
            self._sizes.setdefault((host, message.container_id), message.resources)

    def _check_size(self, host: str, message: Message) -> None:
        assert isinstance(message, LaunchTasks)
        agent = self.agent_on(host)
        if agent is None or not agent.up:
            return

        # The message names no framework, and its tasks may have ended while it waited for the disk.
        frameworks = agent.actor.workload.frameworks.values()
        same_named = ((framework.runs.get(task.task_id), task) for framework in frameworks for task in message.tasks)
        runs = [run for run, task in same_named if run is not None and run.task is task]
        executor = runs[0].executor if runs else None
        if executor is None:
            return

        key = (host, executor.container_id)
        given = self._given[key] = self._given.get(key, set()).union(runs).intersection(executor.runs.values())
        needed = Counter(executor.info.resources.scalars())
        for run in given:
            needed.update(run.task.resources.scalars())
        size = Counter(self._sizes.get(key, Resources()).scalars())
        if any(size[name] < needed[name] for name in ("cpus", "mem")):
            self.fail_later(f"{host} gives {runs[0].task.task_id} to an executor whose container is too small")
