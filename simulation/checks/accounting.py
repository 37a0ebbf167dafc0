"""The invariant of the history: every ended task is stored, and its usage is counted exactly once."""

from __future__ import annotations

from ...features.history.shell.store import TASKS
from ...protocol.messages.history import HistoryConfirmed, HistoryRows, ReportHistory, TaskHistory
from ...protocol.messages.scheduler import Update
from ...protocol.task_state import TERMINAL
from ..cluster.agents import SimAgent
from ..cluster.cluster import SimCluster
from ..cluster.masters import SimMaster
from ..world.trace import Event
from .base import ClusterInvariant

ROUNDING_MS = 100
"""The tolerance for each task: every charge is rounded down to a millisecond."""


class UsageIsCountedOnce(ClusterInvariant):
    """A confirmed row is on a majority of the masters. Once an agent has nothing unconfirmed, the history has every end
    that the agent has reported to a framework, and the agent's usage counters equal the sums over its tasks."""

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
