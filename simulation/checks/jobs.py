"""Invariants of jobs and of `Commands`: schedulers, the order of batches, and the updates, placement and discovery
of services."""

from __future__ import annotations

from collections import Counter

from ...actors.agent_parts.workload import TaskRun
from ...actors.constraints import Operator, Site, site_of
from ...actors.leader_term import LeaderTerm
from ...actors.tables.entries import FrameworkEntry
from ...features.commands.runs import CommandRun
from ...features.jobs.batch.attempts import LOST
from ...features.jobs.batch.scheduler import Batch
from ...features.jobs.cron import SCHEDULED_TIME
from ...features.jobs.hosting.dormancy import DormantJobs
from ...features.jobs.hosting.log import JobLog
from ...features.jobs.hosting.pools import SchedulerPools
from ...features.jobs.hosting.submission import read_state
from ...features.jobs.service.scheduler import Service
from ...features.jobs.specs.dependencies import ENDED, FAILED, FINISHED, SAME_INDEX, Dependency
from ...features.jobs.specs.jobs import BatchSpec
from ...features.jobs.specs.services import START_FIRST
from ...features.jobs.summary import CRON_LABEL
from ...protocol.arrays import task_ids
from ...protocol.environment import INDEX
from ...protocol.ids import AgentId, ContainerId, FrameworkId
from ...protocol.messages.agents import KillTask
from ...protocol.messages.base import Message
from ...protocol.messages.containers import KillContainer, LaunchContainer, TaskSampled
from ...protocol.messages.jobs import ReportProgress, ScaleDecision, SubmitJob, WriteJob
from ...protocol.messages.scheduler import Accept, AcceptGang, Kill, Offers, Subscribe, Update
from ...protocol.messages.values import Launch, Task
from ...protocol.task_state import TERMINAL, TaskState
from ..cluster.cluster import SimCluster
from ..cluster.frameworks import SimFramework
from ..cluster.sample_frameworks import JOB, CommandRecord, CommandUser
from ..world.trace import Event
from .base import AGENT, ClusterInvariant, TaskKey, tasks_of

CLOCK_TOLERANCE = 0.9
"""The share of a delay that must pass in true time: an agent's clock may run fast."""
GroupKey = tuple[FrameworkId, str]


class NoCommandTwice(ClusterInvariant):
    """The command of a job starts at most once, plus once for each of its retries. Counted on the agents' hosts."""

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
    """The jobs of a gang are launched by one message, which the master carries out for all of them or for none."""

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


class GangsHaveOneFate(ClusterInvariant):
    """A batch launches a gang only at its full size, and takes it for finished only if all ranks of one attempt have
    finished. It does not fail a gang whose last attempt lost a rank to a preemption, a drain or an operator."""

    name = "gangs-have-one-fate"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: gang -> the ranks of its latest attempt
        self._attempts: dict[GroupKey, set[str]] = {}
        sim.world.listen(AcceptGang, self._sent)

    def _sent(self, host: str, message: object) -> None:
        assert isinstance(message, AcceptGang)
        if (mine := self.framework_on(host)) is not None and isinstance(mine.framework, Batch):
            ranks = [task for task in tasks_of(message) if not task.sidecar]
            spec = mine.framework.state.groups[ranks[0].name.partition("/")[2].partition(" ")[0]].spec
            self._attempts[message.framework_id, spec.name] = {task.task_id for task in ranks}
            if len(ranks) != spec.instances:
                self.fail_later(f"{host} has launched {len(ranks)} of the {spec.instances} ranks of {spec.name}")

    def finish(self) -> None:
        for mine in self.sim.frameworks:
            for name, group in mine.framework.state.groups.items() if isinstance(mine.framework, Batch) else ():
                ranks = self._attempts.get((mine.framework_id, name), set())
                told = [status for status in mine.statuses if status.task_id in ranks]
                unfinished = ranks - {status.task_id for status in told if status.state is TaskState.FINISHED}
                if group.result == FINISHED and unfinished:
                    self.fail(f"the gang {name} of {mine.name} counts as finished without {min(unfinished)}")
                if group.failed and any(status.killed_by for status in told):
                    self.fail(f"the gang {name} of {mine.name} has failed because a rank was taken away")


class EveryJobEnds(ClusterInvariant):
    """A job gets one result, as its last news, before its scheduler stops; `settle` waits for that stop. A finished
    job's output has arrived by then, or its loss was reported."""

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
    """A kill request for a running task leads to a signal only after the task's shutdown delay, unless the kill is
    forced."""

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
    """A task of a group is launched only when the init steps before it have finished."""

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


class AtMostOneCopy(ClusterInvariant):
    """No copy of a service with `at_most_one` is launched while an earlier task of it runs, on whichever machine."""

    name = "at-most-one-copy"
    looks_at = (LaunchContainer,)

    def look(self, event: Event) -> None:
        if not isinstance(launch := event.message, LaunchContainer) or not (copy := self._copy(launch)):
            return
        running = (
            container
            for agent in self.sim.agents
            for container in agent.survivors.containers.values()
            if not container.ended
        )
        for other in (container.launch for container in running):
            if other.container_id != launch.container_id and self._copy(other) == copy:
                self.fail(f"{launch.container_id} is launched while {other.container_id} runs")

    def _copy(self, launch: LaunchContainer) -> str:
        """Return the name of the copy, if it belongs to such a service."""
        task_id = launch.env.get("MESOS_TASK_ID", "")
        for scheduler in (mine.framework for mine in self.sim.frameworks if mine.host.up):
            if (
                isinstance(scheduler, Service)
                and scheduler.state.spec.at_most_one
                and task_id.startswith(f"{scheduler.name}.")
            ):
                return "" if ":" in task_id else task_id.rpartition(".")[0]
        return ""


class ScalingFollowsSamples(ClusterInvariant):
    """A service scales by itself only after an agent has read a number for it. It goes down no sooner than `down_after`
    from when it went up, also under another leader."""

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
            self.fail_later(f"{message.framework_id} went to {decision.to_copies} copies without a number")

        since_us = decision.at_us - scaling.down_after_ms * 1_000 * CLOCK_TOLERANCE
        rises = (rise for rise in earlier if rise.at_us > since_us and rise.to_copies > rise.from_copies)
        if decision.to_copies < decision.from_copies and any(decision.to_copies < rise.to_copies for rise in rises):
            self.fail_later(f"{message.framework_id} went down to {decision.to_copies} copies before its down_after")
        earlier.append(decision)


class CopiesKeepTheirDistance(ClusterInvariant):
    """No attribute value has more copies of a service's current version than UNIQUE or MAX_PER allows. The check uses
    its own record of the agents, which outlives the scheduler."""

    name = "copies-keep-their-distance"
    looks_at = (Offers,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._sites: dict[AgentId, Site] = {}

    def look(self, event: Event) -> None:
        mine = self.framework_on(event.host)
        if mine is None or not isinstance(event.message, Offers) or not isinstance(mine.framework, Service):
            return
        if all(event.sender != master.address for master in self.sim.masters):
            return
        self._sites |= {offer.agent_id: site_of(offer) for offer in event.message.offers}
        state = mine.framework.state
        for limit in (
            constraint
            for constraint in state.wanted.constraints
            if constraint.operator in (Operator.UNIQUE, Operator.MAX_PER)
        ):
            copies = [copy for copy in state.slots() if copy.task_id and copy.version == state.version]
            values = [self._sites[copy.agent_id][limit.name] for copy in copies]
            if any(values.count(value) > int(limit.value or 1) for value in values):
                self.fail(f"{state.spec.name} has {limit}, and copies at {sorted(values)}")


class NoCopyEndedTooSoon(ClusterInvariant):
    """A `start-first` service kills a running copy only after its replacement has run, so applying a version never
    reduces the number of running copies."""

    name = "no-copy-ended-too-soon"
    looks_at = (Update,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: (framework, copy) -> number of each task reported as running -> whether it is still alive
        self._ran: dict[tuple[FrameworkId, str], dict[int, bool]] = {}
        #: Tasks that were unreachable. The service has replaced them and does not want them back.
        self._away: set[TaskKey] = set()
        #: Tasks whose checks do not pass. They serve nobody, so they count neither as copies nor as replacements.
        self._unready: set[TaskKey] = set()
        self._judged: set[TaskKey] = set()
        #: The updates that drivers have accepted. They ignore one whose predecessor is missing, until it is sent again.
        self._accepted = {""}
        sim.world.listen(Kill, self._told)

    def look(self, event: Event) -> None:
        message = event.message
        if not isinstance(message, Update) or self.sim.is_master(event.host):
            return
        task_id = message.status.task_id
        state = message.status.state
        copy, _, generation = task_id.rpartition(".")
        is_early = message.status.after_update_id not in self._accepted
        if not is_early:
            self._accepted.add(message.status.update_id)
        if state in (TaskState.UNREACHABLE, TaskState.UNKNOWN):
            self._away.add((message.framework_id, task_id))
        elif generation.isdecimal():
            ran = self._ran.setdefault((message.framework_id, copy), {})
            if state is TaskState.RUNNING and message.status.healthy is False:
                self._unready.add((message.framework_id, task_id))
            elif state is TaskState.RUNNING:
                service = self._service_on(event.host)
                is_leaving = service is not None and task_id in service.state.leaving  # its kill waits for the disk
                if not (is_early or is_leaving):
                    self._unready.discard((message.framework_id, task_id))
                ran.setdefault(int(generation), True)
            elif state is TaskState.KILLING:
                self._judged.add((message.framework_id, task_id))  # by a forced drain, say; another kill ends nothing
            elif state in TERMINAL and int(generation) in ran:
                ran[int(generation)] = False
            elif state in TERMINAL:
                self._judged.add((message.framework_id, task_id))  # its RUNNING may still arrive, and is then stale

    def _service_on(self, host: str) -> Service | None:
        mine = next((framework.framework for framework in self.sim.frameworks if framework.name == host), None)
        return mine if isinstance(mine, Service) else None

    def _told(self, host: str, message: Message) -> None:
        """Check a framework's request to kill a task."""
        service = self._service_on(host)
        if not isinstance(message, Kill) or service is None:
            return
        key = (message.framework_id, message.task_id)
        if key in self._judged or key in self._away:
            return
        self._judged.add(key)
        if key in self._unready:
            return
        state = service.state
        copy, _, generation = message.task_id.rpartition(".")
        index = int(copy.rpartition(".")[2])
        if index not in state.members or state.spec.update.order != START_FIRST:
            return
        if state.spec.sidecar and not state.copies[index].running_since_us:
            return  # one of its sidecars is not ready
        if (state.trial.stopped or state.trial.failure) and message.task_id in state.leaving:
            return  # a successor that never became a copy: its update has failed
        if message.agent_id in state.draining and state.running >= state.spec.drain_minimum:
            return  # a drain may stop copies above the minimum
        ran = self._ran.get((message.framework_id, copy), {})
        this = int(generation)
        if ran.get(this) and not any(other > this or runs for other, runs in ran.items() if other != this):
            self.fail_later(f"{host} ends {message.task_id}, and no other task of copy {index} has run")


def _result(mine: SimFramework) -> str:
    return FINISHED if mine.framework.state.outcome == "finished" else FAILED


class MaxRunningIsKept(ClusterInvariant):
    """A group never has more than `max_running` running instances, as far as its batch knows. Only the driver's view
    counts, because until it reconciles, a restarted batch assumes that every task not recorded as ended runs.
    The tasks of a queue count at most as often as it has slots; `queued-tasks-take-turns` holds agents to that."""

    name = "max-running-is-kept"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: Each task that was sent -> the tasks that were the first in the slots of its queue.
        self._slots: dict[TaskKey, tuple[str, ...]] = {}
        sim.world.listen(Accept, self._sent)

    def _sent(self, host: str, message: object) -> None:
        assert isinstance(message, Accept)
        mine = self.framework_on(host)
        if mine is None or not mine.up or not isinstance(mine.framework, Batch):
            return

        for launch in message.operations:
            self._note_slots(message.framework_id, launch)
        for group in mine.framework.spec.task:
            if group.max_running and (count := self._count_slots(mine, group.name)) > group.max_running:
                self.fail_later(
                    f"{host} has {count} of {group.name} running, and asked for {group.max_running} at most"
                )

    def _note_slots(self, framework_id: FrameworkId, launch: Launch) -> None:
        slots: tuple[str, ...] = ()
        if launch.queued_indexes:
            slots = tuple(task.task_id for task in launch.tasks)
            self._slots |= {(framework_id, task_id): slots for task_id in task_ids(launch)}
            return

        for task in launch.tasks:
            if not task.queued:
                slots = (task.task_id,)
            self._slots[framework_id, task.task_id] = slots

    def _count_slots(self, mine: SimFramework, group: str) -> int:
        known = mine.driver.known.tasks
        live = Counter(
            self._slots.get((mine.framework_id, task_id), ())
            for task_id, (name, _) in mine.framework.state.running.items()
            if name == group and task_id in known
        )
        return sum(min(len(slots), count) for slots, count in live.items())


class NothingRunsBeforeItsTurn(ClusterInvariant):
    """A task launches only after its dependencies have ended as required; if it requires success, never after a
    failure. Checked against the updates that the batch received in all of its processes."""

    name = "nothing-runs-before-its-turn"
    looks_at = (Accept, Update)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._instance_of: dict[TaskKey, tuple[GroupKey, int]] = {}
        self._over: set[TaskKey] = set()
        #: group -> its tasks without a terminal update; the indexes of its finished instances
        self._live: dict[GroupKey, set[TaskKey]] = {}
        self._finished: dict[GroupKey, set[int]] = {}
        #: Every address that a framework has launched from: an accept may arrive after its process has ended.
        self._senders: dict[str, SimFramework] = {}
        sim.world.listen(Accept, self._sent)
        sim.world.listen(AcceptGang, self._sent)

    def _sent(self, host: str, _message: object) -> None:
        self._senders.update(
            (framework.host.address("framework"), framework)
            for framework in self.sim.frameworks
            if framework.name == host
        )

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Update) and not self.sim.is_master(event.host):
            self._told((message.framework_id, message.status.task_id), message.status.state)
        elif isinstance(message, Accept) and self.sim.is_master(event.host):
            # Match by sender, because a hostile client may name any framework.
            mine = self._senders.get(event.sender)
            if mine is not None and isinstance(mine.framework, Batch):
                for task in [task for task in tasks_of(message) if not task.sidecar]:
                    self._launched(mine, task)

    def _told(self, key: TaskKey, state: TaskState) -> None:
        if state not in TERMINAL and state not in LOST:
            return
        self._over.add(key)
        if key in self._instance_of:
            group, index = self._instance_of[key]
            self._live[group].discard(key)
            if state is TaskState.FINISHED:
                self._finished[group].add(index)

    def _launched(self, mine: SimFramework, task: Task) -> None:
        assert task.command is not None
        key = (mine.framework_id, task.task_id)
        name = task.name.partition("/")[2].partition(" ")[0]  # its item may follow
        group = (mine.framework_id, name)
        index = int(task.command.env[INDEX])
        self._instance_of[key] = (group, index)
        self._finished.setdefault(group, set())
        live = self._live.setdefault(group, set())
        if key not in self._over:  # otherwise this launch is stale and has no effect
            live.add(key)
        spec = mine.framework.spec
        for framework_id, condition in spec.others():
            other = next(framework for framework in self.sim.frameworks if framework.framework_id == framework_id)
            if not other.ended or condition not in (ENDED, _result(other)):
                self.fail(f"{mine.name} has launched {task.task_id}, and runs after {framework_id}:{condition}")

        awaited = self._instance_of.get((mine.framework_id, task.queued_after))
        for dependency in spec.dependencies()[name]:
            indexes = next(other.all_indexes() for other in spec.task if other.name == dependency.name)
            is_awaited = len(indexes) == 1 and awaited == ((mine.framework_id, dependency.name), indexes[0])
            if task.queued and is_awaited and dependency.condition == FINISHED:
                continue  # `queued-tasks-take-turns` holds its agent to that
            if not self._met(mine, dependency, index):
                self.fail(f"{mine.name} has launched {task.task_id}, which runs after {':'.join(dependency)}")

    def _met(self, mine: SimFramework, dependency: Dependency, index: int) -> bool:
        name, condition = dependency
        finished, live = (known.get((mine.framework_id, name), set()) for known in (self._finished, self._live))
        if condition == SAME_INDEX:
            return index in finished
        spec: BatchSpec = mine.framework.spec
        all_finished = finished.issuperset(next(group.chosen() for group in spec.task if group.name == name))
        return {FINISHED: all_finished, FAILED: not all_finished and not live, ENDED: not live}[condition]


class OneSchedulerPerJob(ClusterInvariant):
    """The leader takes a job's subscription only from the scheduler that it assigned last."""

    name = "one-scheduler-per-job"
    looks_at = (Subscribe, WriteJob)

    def look(self, event: Event) -> None:
        assert isinstance(event.message, Subscribe | WriteJob)
        master = self.sim.leading()
        entry = None if master is None else master.cluster.frameworks.get(event.message.framework_id)
        if entry is not None and entry.job is not None and entry.connected and entry.address != entry.scheduler:
            self.fail(f"{entry.address} acts for {entry.framework_id}, which is assigned to {entry.scheduler!r}")


class DormantJobsMissNothing(ClusterInvariant):
    """A job is without a scheduler only while there is nothing for one to do."""

    name = "dormant-jobs-miss-nothing"
    looks_at = ("timer batch",)

    def look(self, event: Event) -> None:
        master = self.leader_on(event.host)
        if master is None or not master.cluster.batch_count:
            return

        assignments = master.led.extensions.get(SchedulerPools).assignments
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
        if framework.tasks or term.tables.outstanding.count_of(framework_id):
            return "it has a task or an offer"
        if term.operators.instructions.get(framework_id):
            return "it has an instruction"
        if not term.cluster.frameworks.keys() >= set(wait.awaited):
            return "a job that it awaits has ended"
        if wait.until_us and not term.tables.timers.is_armed(f"wake:{framework_id}"):
            return "nothing will wake it at its start time"
        return ""


class JobsRepeatNothing(ClusterInvariant):
    """The successive schedulers of a job never launch one task id twice, or start two runs for one time."""

    name = "jobs-repeat-nothing"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._launched: set[TaskKey] = set()
        #: (cron job, scheduled time, definition) -> the operation that submits its batch
        self._runs: dict[tuple[FrameworkId, str, str], str] = {}
        sim.world.listen(Accept, self._sent)
        sim.world.listen(SubmitJob, self._sent)

    def _sent(self, host: str, message: Message) -> None:
        if not host.startswith("schedulers"):
            return
        if isinstance(message, Accept):
            keys = {(message.framework_id, task.task_id) for task in tasks_of(message)}
            if twice := keys & self._launched:
                self.fail_later(f"{host} launched {min(twice)} again")
            self._launched |= keys
        elif isinstance(message, SubmitJob) and CRON_LABEL in message.info.labels:
            log = JobLog()
            log.replay(message.chunks)
            run, _ = read_state(log.state)
            key = (FrameworkId(run.labels[CRON_LABEL]), run.spec["task"][0]["env"][SCHEDULED_TIME], repr(run.spec))
            if self._runs.setdefault(key, message.operation_id) != message.operation_id:
                self.fail_later(f"{host} submitted a second batch for {key[:2]}")
