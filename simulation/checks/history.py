"""Invariants of task history: an ended task stays known as long as its output exists."""

from __future__ import annotations

from itertools import islice

from ...actors.master import Master
from ...actors.master_parts.membership.recall import SAME_CLOCK_US
from ...actors.master_parts.tables.entries import TaskEntry
from ...protocol.ids import ContainerId, FrameworkId, TaskId
from ...protocol.messages.agents import AcknowledgeUpdate, Pong, RegisterAgent
from ...protocol.messages.containers import ContainersRecovered
from ...protocol.messages.values import TaskReport
from ..cluster.agents import SimAgent
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant

SURE_AFTER_US = 60_000_000
"""If a task ended this long before a master became leader, the master can only have learned of it from an agent."""

Launch = tuple[FrameworkId, TaskId, ContainerId]


class EndsAreRemembered(ClusterInvariant):
    """An ended task whose sandbox exists is known to its agent after any crash, and to the leader, with the same
    outcome and timestamps."""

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
                if entry.reports != agent.actor.reports.unasked != self._reports.get(agent.agent_id, 0):
                    continue  # a report was lost, and the Pong that reveals the loss has not arrived yet
                for task in agent.actor.workload.ended:
                    self._judge(master, task, since_us)

    def _judge(self, master: Master, task: TaskReport, since_us: int) -> None:
        cluster = master.cluster
        everyone = {
            framework.framework_id: framework for framework in (*cluster.completed, *cluster.frameworks.values())
        }
        framework = everyone.get(task.framework_id)
        if framework is None or len(framework.completed) == framework.completed.maxlen:
            return  # the framework was removed long ago, or its oldest tasks were evicted
        known = [*framework.completed, *framework.tasks.values()]
        found = next(
            (one for one in known if (one.task_id, one.container_id) == (task.task_id, task.container_id)), None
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


HISTORY: tuple[type[ClusterInvariant], ...] = (EndsAreRemembered,)
"""The task history invariants that `cluster` checks."""
