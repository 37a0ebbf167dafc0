"""Invariants of ended tasks: each stays known as long as its output exists, is stored, and is counted once."""

from itertools import islice

from mesos_actor.actors.master import Master
from mesos_actor.actors.master_parts.membership.history import SAME_CLOCK_US
from mesos_actor.actors.master_parts.state.entries import TaskEntry
from mesos_actor.features.history.shell.store import TASKS
from mesos_actor.features.history.usage import MAX_MESSAGE_CHARS
from mesos_actor.protocol.ids import ContainerId, FrameworkId, TaskId
from mesos_actor.protocol.messages.agents import AcknowledgeUpdate, Pong, RegisterAgent
from mesos_actor.protocol.messages.containers import ContainersRecovered
from mesos_actor.protocol.messages.history import HistoryConfirmed, HistoryRows, ReportHistory, TaskHistory
from mesos_actor.protocol.messages.registry import Committed, FrameworkRecord, key_of
from mesos_actor.protocol.messages.scheduler import Update
from mesos_actor.protocol.messages.values import TaskReport
from mesos_actor.protocol.task_state import TERMINAL
from mesos_actor.simulation.checks.base import ClusterInvariant
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.masters import SimMaster
from mesos_actor.simulation.world.trace import Event

ROUNDING_MS = 100
"""The tolerance in each task's recorded usage, since every charge is rounded down to a millisecond."""
SURE_AFTER_US = 60_000_000
"""The age of a task's end, at an election, from which the new leader can only have learned of that end from
an agent.
"""
Launch = tuple[FrameworkId, TaskId, ContainerId]


class UsageIsCountedOnce(ClusterInvariant):
    """Invariant: a confirmed row of the task history is on a majority of the masters. Once an agent has nothing
    unconfirmed, the history has every end that the agent has reported to a framework, and the agent's usage counters
    equal the sums over its tasks.
    """

    name = "usage-is-counted-once"
    looks_at = (Update, ReportHistory, HistoryConfirmed)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: agent id -> run id -> the terminal state in its status update
        self._ends: dict[str, dict[str, str]] = {}
        self._reports: dict[int, HistoryRows] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Update):
            status = message.status
            if status.state in TERMINAL and status.update_id and status.container_id and self.sim.is_master(event.host):
                self._ends.setdefault(status.agent_id, {})[status.update_id.rpartition(":")[0]] = status.state
        elif isinstance(message, ReportHistory):
            self._reports[message.number] = message.rows
        elif isinstance(message, HistoryConfirmed):
            for row in self._reports.pop(message.number, HistoryRows()).tasks:
                copies = sum(master.wipes > 0 or _has(master, row) for master in self.sim.masters)
                if 2 * copies <= len(self.sim.masters):
                    self.fail(f"{row.task_id} was confirmed to {event.host}, and only {copies} masters have it")

    def finish(self) -> None:
        if 2 * sum(master.wipes for master in self.sim.masters) > len(self.sim.masters):
            return  # all copies of a row may have been wiped
        for agent in self.sim.agents:
            if agent.up and agent.accountant.enabled and agent.accountant.is_settled:
                self._judge(agent)

    def _judge(self, agent: SimAgent) -> None:
        ended: dict[str, TaskHistory] = {}
        usage: dict[tuple[object, ...], tuple[int, ...]] = {}
        for master in self.sim.masters:
            sql = f"SELECT {', '.join(TASKS.columns)} FROM tasks WHERE agent_id = ? AND ended_us > 0"
            ended |= {row[0]: TaskHistory(*row) for row in master.read_history(sql, agent.agent_id)}
            sql = "SELECT day, principal, role, tasks, cpu_ms FROM usage WHERE agent_id = ?"
            for row in master.read_history(sql, agent.agent_id):
                usage[row[:3]] = max(usage.get(row[:3], ()), row[3:])
        for run_id, state in self._ends.get(agent.agent_id, {}).items():
            if run_id not in ended or ended[run_id].state != state:
                self.fail(f"{run_id} ended {state} on {agent.name}, and the history says {ended.get(run_id)}")
        tasks, cpu_ms = (sum(counters[at] for counters in usage.values()) for at in (0, 1))
        if tasks != len(ended):
            self.fail(f"{len(ended)} tasks ended on {agent.name}, and its usage counts {tasks}")
        if agent.host.clock_was_set or any(not run.stream.terminal for run in agent.actor.workload.runs()):
            return
        true_ms = sum(row.cpus_milli * (row.ended_us - row.launched_us) // 1_000_000 for row in ended.values())
        least_ms = 0 if agent.survivors.boot_id else true_ms - ROUNDING_MS * len(ended)  # a reboot loses a minute
        if not least_ms <= cpu_ms <= true_ms:
            self.fail(f"the tasks of {agent.name} held {true_ms} cpu milliseconds, and its usage counts {cpu_ms}")


def _has(master: SimMaster, row: TaskHistory) -> bool:
    sql = "SELECT 1 FROM tasks WHERE run_id = ? AND agent_id = ? AND ended_us >= ?"
    return bool(master.read_history(sql, row.run_id, row.agent_id, row.ended_us))


class EndedJobsAreKept(ClusterInvariant):
    """Invariant: in a cluster with a history, the registry drops an ended job only when a majority of the masters has
    stored the job's outcome.
    """

    name = "ended-jobs-are-kept"
    looks_at = (Committed,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: The jobs that the registry holds for the history, by their keys, each with the number of masters then.
        self._held: dict[str, tuple[FrameworkRecord, int]] = {}

    def look(self, event: Event) -> None:
        message = event.message
        assert isinstance(message, Committed)
        released = list(message.removed)
        for record in message.records:
            if isinstance(record, FrameworkRecord) and record.awaits_history:
                self._held[key_of(record)] = (record, self._count_members(event))
            elif isinstance(record, FrameworkRecord) and record.removed:
                released.append(key_of(record))

        for key in released:
            if key in self._held:
                job, members = self._held.pop(key)
                self._judge(job, min(members, self._count_members(event)))  # it was stored at some time in between

    def _count_members(self, event: Event) -> int:
        _, others = self.sim.master_on[event.host].registry.own_and_others()
        return 1 + len(others)

    def _judge(self, job: FrameworkRecord, members: int) -> None:
        sql = "SELECT 1 FROM frameworks WHERE framework_id = ? AND outcome = ? AND length(record) > 0"
        values = (job.framework_id, job.outcome[:MAX_MESSAGE_CHARS])
        copies = sum(master.wipes > 0 or bool(master.read_history(sql, *values)) for master in self.sim.masters)
        if 2 * copies <= members:
            self.fail(f"the registry has let go of {job.info.name}, and only {copies} masters' histories have its end")


class EndsAreRemembered(ClusterInvariant):
    """Invariant: an ended task whose sandbox exists is known to its agent after any crash, and to the leader, with the
    same outcome and timestamps.
    """

    name = "ends-are-remembered"
    looks_at = (AcknowledgeUpdate, ContainersRecovered, RegisterAgent, Pong)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: agent -> the ended launches seen in its history
        self._ended: dict[str, dict[Launch, None]] = {}
        #: the leader, its term, and when it was first seen
        self._leader: tuple[Master | None, int, int] = (None, 0, 0)
        self._clocks_agree = True
        #: agent id -> `reports` of the last Pong that reached a master
        self._reports: dict[str, int] = {}

    def look(self, event: Event) -> None:
        self._clocks_agree &= not any(host.skew_us or host.drift_ppm for host in self.sim.world.hosts.values())
        master = self.sim.leading()
        if master is not None and self._leader[:2] != (master, master.term):
            self._leader = (master, master.term, self.sim.world.schedule.now_us)
        if isinstance(event.message, Pong | RegisterAgent):
            self._reports[event.message.agent_id] = event.message.reports if isinstance(event.message, Pong) else 0
        agent = self.agent_on(event.host)
        if agent is None or not agent.up:
            return
        if isinstance(event.message, ContainersRecovered):
            self._judge_agent(agent)
        elif isinstance(event.message, AcknowledgeUpdate):
            for task in islice(reversed(agent.actor.workload.ended), 1):
                self._ended.setdefault(agent.name, {})[_launch(task)] = None

    def _judge_agent(self, agent: SimAgent) -> None:
        """Check that the agent lost no history, except by garbage collection or eviction of old entries."""
        now = dict.fromkeys(map(_launch, agent.actor.workload.ended))
        if len(now) < agent.settings.max_completed_tasks:
            for launch in self._ended.get(agent.name, {}).keys() - now.keys():
                kept = (launch[0], launch[2]) in agent.survivors.files
                if kept and launch[:2] not in agent.actor.streams.streams:  # otherwise its end is reported again
                    self.fail(f"{agent.name} has forgotten how {launch[1]} ended, and its sandbox exists")
        self._ended[agent.name] = now

    def finish(self) -> None:
        master, _, since_us = self._leader
        if master is None or master is not self.sim.leading() or master.led.history.is_asking:
            return
        for agent in self.sim.agents:
            entry = master.cluster.agents.get(agent.agent_id) if agent.up else None
            if entry is not None and entry.connected and agent.actor.registration.connected:
                if entry.reports != agent.actor.reports.sent_end_reports != self._reports.get(agent.agent_id, 0):
                    continue  # a report was lost, and the Pong that reveals the loss has not arrived yet
                for task in agent.actor.workload.ended:
                    self._judge(master, task, since_us)

    def _judge(self, master: Master, task: TaskReport, since_us: int) -> None:
        cluster = master.cluster
        everyone = {
            framework.framework_id: framework
            for framework in (*cluster.completed.frameworks, *cluster.frameworks.values())
        }
        framework = everyone.get(task.framework_id)
        if framework is None or len(framework.completed) == framework.completed.maxlen:
            return  # the framework was removed long ago, or its oldest tasks were evicted
        known = [*framework.completed, *framework.tasks.values()]
        found = next(
            (row for row in known if (row.task_id, row.container_id) == (task.task_id, task.container_id)), None
        )
        if found is None:
            self.fail(f"the master does not know {task.task_id} of {task.framework_id}, which ended {task.state}")
        if self._clocks_agree and task.history[-1][0] + SURE_AFTER_US < since_us:
            self._compare(found, task)

    def _compare(self, found: TaskEntry, task: TaskReport) -> None:
        for told, kept in ((found.history[0], task.history[0]), (found.history[-1], task.history[-1])):
            if told[1:] != kept[1:] or abs(told[0] - kept[0]) > SAME_CLOCK_US:
                self.fail(f"the master says of {task.task_id} {told}, and its agent {kept}")


def _launch(task: TaskReport) -> Launch:
    return task.framework_id, task.task_id, task.container_id
