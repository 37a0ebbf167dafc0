"""Invariants of jobs and of `Commands`: schedulers, signals and scaling. What becomes of a job's work is for the judge
(simulation/judge).
"""

from collections import Counter

from mesos_actor.actors.agent_parts.workload import TaskRun
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.features.commands.runs import CommandRun
from mesos_actor.features.jobs.cron import SCHEDULED_TIME, Cron
from mesos_actor.features.jobs.hosting.dormancy import DormantJobs
from mesos_actor.features.jobs.hosting.log import JobLog
from mesos_actor.features.jobs.hosting.processes import SchedulerProcesses
from mesos_actor.features.jobs.hosting.submission import read_state
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.summary import AGAIN_LABEL, CRON_LABEL
from mesos_actor.protocol.ids import AgentId, ContainerId, FrameworkId, TaskId, is_sidecar
from mesos_actor.protocol.messages.agents import KillTask
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import ReleaseRestored
from mesos_actor.protocol.messages.containers import KillContainer, LaunchContainer, TaskSampled
from mesos_actor.protocol.messages.jobs import ReportProgress, ScaleDecision, SubmitJob, WriteJob
from mesos_actor.protocol.messages.scheduler import Accept, AcceptGang, EditTemplates, Subscribe
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.checks.base import AGENT, ClusterInvariant, TaskKey, tasks_of
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.sample_frameworks import JOB, CommandRecord, CommandUser
from mesos_actor.simulation.world.trace import Event

CLOCK_TOLERANCE = 0.9
"""The share of a delay that must pass in true time: an agent's clock may run fast."""


class NoCommandTwice(ClusterInvariant):
    """Invariant: the command of a job starts at most once, plus once for each of its retries. Counted on the agents'
    hosts.
    """

    name = "no-command-twice"
    looks_at = (LaunchContainer,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._started: dict[str, set[ContainerId]] = {}

    def look(self, event: Event) -> None:
        launch = event.message
        assert isinstance(launch, LaunchContainer)
        if (command_id := launch.command.env.get(JOB)) is None or event.sender != AGENT:
            return
        agent = self.agent_on(event.host)
        if agent is None or launch.container_id not in agent.survivors.containers:
            return  # the launch has failed
        started = self._started.setdefault(command_id, set())
        started.add(launch.container_id)
        for mine in self.sim.frameworks:
            for run in mine.framework.records if isinstance(mine.framework, CommandUser) else ():
                if run.command_id == command_id and len(started) > 1 + run.spec.retries:
                    self.fail(f"{command_id} was started {len(started)} times, and has {run.spec.retries} retries")


class JobsOfAGangGoTogether(ClusterInvariant):
    """Invariant: the jobs of a gang are launched by one message, which the master carries out for all of them or for
    none.
    """

    name = "jobs-of-a-gang-go-together"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        sim.world.listen(Accept, self._sent)
        sim.world.listen(AcceptGang, self._sent)

    def _sent(self, _host: str, message: object) -> None:
        assert isinstance(message, Accept | AcceptGang)
        launched = {task.command.env.get(JOB) for task in tasks_of(message) if task.command is not None} - {None}
        for mine in self.sim.frameworks if launched else ():
            for run in mine.framework.records if isinstance(mine.framework, CommandUser) else ():
                gang = {member.command_id for member in run.gang}
                if gang & launched and not (isinstance(message, AcceptGang) and gang == launched):
                    self.fail_later(f"the gang {sorted(gang)} was launched as {sorted(map(str, launched))}")


class EveryJobEnds(ClusterInvariant):
    """Invariant: a job of `Commands` gets one result, as its last notification, before its scheduler stops; `settle`
    waits for that stop. A finished job's output has arrived by then, or its loss was reported.
    """

    name = "every-job-ends"

    def finish(self) -> None:
        for mine in self.sim.frameworks:
            if isinstance(mine.framework, CommandUser):
                for run, record in mine.framework.records.items():
                    self._judge(run, record, mine.ended)

    def _judge(self, run: CommandRun, record: CommandRecord, has_ended: bool) -> None:
        if not record.results:
            if has_ended:
                self.fail(f"{run.command_id} has no result, and its scheduler has stopped")
        elif len(record.results) > 1 or not record.states[-1].is_terminal:
            self.fail(f"{run.command_id} had news after its result: {', '.join(record.states)}")
        elif record.results[0].ok and run.streams and run.spec.command[0] == "echo" and not record.output_lost:
            written = " ".join(run.spec.command[1:]).encode() + b"\n"
            if not record.output["stdout"].endswith(written):
                self.fail(f"{run.command_id} wrote {written!r}, and was done after {record.output['stdout']!r}")


class SignalledAfterTheDelay(ClusterInvariant):
    """Invariant: a kill request for a running task leads to a signal only after the task's shutdown delay, unless the
    kill is forced.
    """

    name = "signalled-after-the-delay"
    looks_at = (KillContainer,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._not_before_us: dict[TaskKey, int] = {}
        sim.world.listen(KillTask, self._requested)

    def _requested(self, _host: str, message: object) -> None:
        assert isinstance(message, KillTask)
        for agent in (agent for agent in self.sim.agents if agent.up):
            run = agent.actor.workload.run(message.framework_id, message.task_id)
            if run is not None and run.task.shutdown_delay_ms and run.stream.state is TaskState.RUNNING:
                delay_us = int(run.task.shutdown_delay_ms * 1_000 * CLOCK_TOLERANCE)
                self._not_before_us.setdefault((run.framework_id, message.task_id), self.sim.world.now_us + delay_us)

    def look(self, event: Event) -> None:
        message = event.message
        agent = self.agent_on(event.host) if self._not_before_us else None
        if not isinstance(message, KillContainer) or event.sender != AGENT or agent is None or not agent.up:
            return
        workload = agent.actor.workload
        run = workload.containers.get(message.container_id)
        if not isinstance(run, TaskRun) or workload.frameworks[run.framework_id].leaving:
            return
        early_us = self._not_before_us.pop((run.framework_id, run.task.task_id), 0) - self.sim.world.now_us
        if early_us > 0 and message.grace_ms and not run.task.max_completion_ms:
            self.fail(f"{run.task.task_id} is signalled {early_us} us before the end of its shutdown delay")


class InitStepsComeFirst(ClusterInvariant):
    """Invariant: a task of a group is launched only when the init steps before it have finished."""

    name = "init-steps-come-first"
    looks_at = (LaunchContainer,)

    def look(self, event: Event) -> None:
        message = event.message
        agent = self.agent_on(event.host)
        if not isinstance(message, LaunchContainer) or not message.group_container or agent is None or not agent.up:
            return
        run = agent.actor.workload.containers.get(message.container_id)
        if not isinstance(run, TaskRun):
            return
        for other in agent.actor.workload.frameworks[run.framework_id].groups.get(run.task.group, {}).values():
            if other is run and run.task.init:
                break
            if other.task.init and other.stream.state is not TaskState.FINISHED:
                self.fail(f"{run.task.task_id} is launched while {other.task.task_id} is {other.stream.state.value}")


class ScalingFollowsSamples(ClusterInvariant):
    """Invariant: a service autoscales only after an agent has sampled its load. The service scales down no sooner than
    `down_after` after it scaled up, also under another leader.
    """

    name = "scaling-follows-samples"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._samples: Counter[FrameworkId] = Counter()
        self._decisions: dict[FrameworkId, list[ScaleDecision]] = {}
        sim.world.listen(TaskSampled, self._sampled)
        sim.world.listen(ReportProgress, self._reported)

    def _sampled(self, _host: str, message: Message) -> None:
        if isinstance(message, TaskSampled) and message.value_milli is not None:
            self._samples[message.service_id] += 1

    def _reported(self, host: str, message: Message) -> None:
        assert isinstance(message, ReportProgress)
        scaling = message.progress.scaling
        if scaling is None or scaling.decision is None:
            return

        schedulers = (process.name for master in self.sim.masters for process in master.schedulers.running.values())
        decision = scaling.decision
        earlier = self._decisions.setdefault(message.framework_id, [])
        if decision in earlier or host not in schedulers:
            return

        if len(earlier) >= self._samples[message.framework_id]:
            self.fail_later(f"{message.framework_id} went to {decision.to_copies} instances without a number")

        since_us = decision.at_us - scaling.down_after_ms * 1_000 * CLOCK_TOLERANCE
        rises = (rise for rise in earlier if rise.at_us > since_us and rise.to_copies > rise.from_copies)
        if decision.to_copies < decision.from_copies and any(decision.to_copies < rise.to_copies for rise in rises):
            self.fail_later(f"{message.framework_id} went down to {decision.to_copies} instances before its down_after")
        earlier.append(decision)


class EditsReachTasks(ClusterInvariant):
    """Invariant: an instance that its service counts as up to date has the templates of the wanted version, also after
    an edit of them was interrupted or taken back.
    """

    name = "edits-reach-tasks"
    looks_at = (EditTemplates, ReportProgress)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._edited: set[FrameworkId] = set()

    def look(self, event: Event) -> None:
        assert isinstance(event.message, EditTemplates | ReportProgress)
        service_id = event.message.framework_id
        if isinstance(event.message, EditTemplates):
            self._edited.add(service_id)
        service = self.author_of(service_id) if service_id in self._edited else None
        if not (isinstance(service, Service) and service.connected):
            return

        state = service.state
        wanted = [template.text for template in state.spec.template]
        current = [instance.task_id for instance in state.slots() if instance.index not in state.behind]
        workloads = [agent.actor.workload for agent in self.sim.agents if agent.up]
        for run in (workload.run(service_id, task_id) for workload in workloads for task_id in current):
            if run and run.task.command and [template.text for template in run.task.command.templates] != wanted:
                self.fail(f"{run.task.task_id} counts as version {state.version}, but has other templates")


class OneSchedulerPerJob(ClusterInvariant):
    """Invariant: the leader accepts a job's subscription only from the scheduler that it assigned last."""

    name = "one-scheduler-per-job"
    looks_at = (Subscribe, WriteJob)

    def look(self, event: Event) -> None:
        assert isinstance(event.message, Subscribe | WriteJob)
        master = self.sim.leading()
        entry = None if master is None else master.cluster.frameworks.get(event.message.framework_id)
        if entry is not None and entry.job is not None and entry.connected and entry.address != entry.scheduler:
            self.fail(f"{entry.address} acts for {entry.framework_id}, which is assigned to {entry.scheduler!r}")


class DormantJobsMissNothing(ClusterInvariant):
    """Invariant: a job is dormant, that is without a scheduler, only while a scheduler would have nothing to do."""

    name = "dormant-jobs-miss-nothing"
    looks_at = ("timer batch",)

    def look(self, event: Event) -> None:
        master = self.leader_on(event.host)
        if master is None or not master.cluster.batch_count:
            return

        assignments = master.led.extensions.get(SchedulerProcesses).assignments
        for framework_id, framework in master.cluster.frameworks.items():
            if framework.job is not None and framework.job.is_complete and framework_id not in assignments:
                missed = self._missed(master.led, framework)
                if missed:
                    self.fail(f"{framework_id} gets no scheduler, although {missed}")

    def _missed(self, term: LeaderTerm, framework: FrameworkEntry) -> str:
        framework_id = framework.framework_id
        wait = term.extensions.get(DormantJobs).waits.get(framework_id)
        if wait is None or not framework.is_dormant:
            return "it is not dormant"
        if term.tables.outstanding.count_of(framework_id):
            return "it has an offer"
        if news := self._news_of_tasks(term, framework, dict(wait.running)):
            return news
        if term.operators.instructions.get(framework_id):
            return "it has an instruction"
        if not term.cluster.frameworks.keys() >= set(wait.awaited):
            return "a job that it awaits has ended"
        if wait.until_us and not term.tables.timers.is_armed(f"wake:{framework_id}"):
            return "nothing will wake it at its start time"
        return ""

    def _news_of_tasks(self, term: LeaderTerm, framework: FrameworkEntry, running: dict[TaskId, AgentId]) -> str:
        for task_id, task in framework.tasks.items():
            if task.state is not TaskState.RUNNING or task.waiting:
                return f"its task {task_id} is {task.state.value}, with {len(task.waiting)} unacknowledged updates"
            if running.get(task_id) != task.agent_id and not is_sidecar(task_id):
                return f"it does not know of its task {task_id} on {task.agent_id}"

        for task_id, agent_id in running.items():
            if task_id not in framework.tasks and agent_id not in term.cluster.not_reregistered:
                return f"{agent_id} does not have its task {task_id}"
        return ""


class JobsRepeatNothing(ClusterInvariant):
    """Invariant: the successive schedulers of a job never launch one task id twice, or start two runs for one time.
    Only the release after a restore lets them launch again what no connected agent remembers. A run that a user has
    triggered is an extra one, even in the very second of a scheduled run.
    """

    name = "jobs-repeat-nothing"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._launched: set[TaskKey] = set()
        self._released_restores = 0
        #: (cron job, scheduled time, definition) -> the operation that submits its batch
        self._runs: dict[tuple[FrameworkId, str, str], str] = {}
        sim.world.listen(Accept, self._sent)
        sim.world.listen(SubmitJob, self._sent)
        sim.world.listen(ReleaseRestored, self._released)

    def _released(self, _host: str, _message: Message) -> None:
        restores = len(self.sim.masters[0].restores)
        if restores == self._released_restores:
            return

        self._released_restores = restores
        agents = (agent.actor for agent in self.sim.agents if agent.up and agent.actor.registration.connected)
        remembered: set[TaskKey] = set()
        for agent in agents:
            reports = (*agent.workload.ended, *(run.report() for run in agent.workload.runs()))
            remembered.update((report.framework_id, report.task_id) for report in reports)
        self._launched &= remembered

    def _sent(self, host: str, message: Message) -> None:
        if not host.startswith("schedulers"):
            return
        if isinstance(message, Accept):
            keys = {(message.framework_id, task.task_id) for task in tasks_of(message)}
            if twice := keys & self._launched:
                self.fail_later(f"{host} launched {min(twice)} again")
            self._launched |= keys
        elif isinstance(message, SubmitJob) and CRON_LABEL in message.info.labels:
            self._check_run(host, message)

    def _check_run(self, host: str, message: SubmitJob) -> None:
        cron_id = FrameworkId(message.info.labels[CRON_LABEL])
        if AGAIN_LABEL in message.info.labels:
            return  # a rerun is a further attempt of the same run

        cron = self.author_of(cron_id)
        _, _, number = message.operation_id.rpartition("-")
        if isinstance(cron, Cron) and any(run.manual and str(run.number) == number for run in cron.runs.values()):
            return

        log = JobLog()
        log.replay(message.chunks)
        batch, _ = read_state(log.state)
        key = (cron_id, batch.spec["task"][0]["env"][SCHEDULED_TIME], repr(batch.spec))
        if self._runs.setdefault(key, message.operation_id) != message.operation_id:
            self.fail_later(f"{host} submitted a second batch for {key[:2]}")
