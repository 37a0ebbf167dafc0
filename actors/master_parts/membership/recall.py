"""Merges the ended tasks that agents remember from earlier terms into the leader's tables.

The registry does not store tasks. Data that only the previous leader had (refused launches, decline reasons, tasks that
never reached an agent) is lost.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence

from ....protocol.ids import FrameworkId
from ....protocol.messages.values import TaskReport
from ....protocol.task_state import TERMINAL
from ...task_history import Change
from ..tables.cluster_state import ClusterState
from ..tables.entries import AgentEntry, FrameworkEntry, TaskEntry

SAME_CLOCK_US = 1_000_000
"""Smaller clock offsets are ignored: they are mostly message latency."""


def shift_us(said_us: int, now_us: int) -> int:
    """The offset that converts an agent's timestamps to our clock. `said_us`: its time when it sent; 0 if unknown."""
    difference = now_us - said_us if said_us else 0
    return difference if abs(difference) > SAME_CLOCK_US else 0


def shifted(history: Sequence[Change], by_us: int) -> list[Change]:
    """The history with `by_us` added to its timestamps."""
    return [(at_us + by_us, state, reason, text) for at_us, state, reason, text in history] if by_us else [*history]


def recall(cluster: ClusterState, agent: AgentEntry, tasks: Iterable[TaskReport], by_us: int) -> None:
    """Add an agent's ended tasks to their frameworks' histories."""
    found: dict[FrameworkId, list[TaskReport]] = {}
    for task in tasks:
        if task.state in TERMINAL and task.history:
            found.setdefault(task.framework_id, []).append(task)
    for framework_id, reports in found.items():
        framework = cluster.frameworks.get(framework_id) or _removed(cluster, framework_id)
        if framework is not None:
            _enter(cluster, framework, agent, reports, by_us)


def _removed(cluster: ClusterState, framework_id: FrameworkId) -> FrameworkEntry | None:
    """The entry of a framework that was removed before this term, built from its registry record. None if the registry
    has forgotten it, or if it is older than the removed frameworks that are shown."""
    for known in cluster.completed:
        if known.framework_id == framework_id:
            return known
    record = cluster.removed.get(framework_id)
    if record is None or not cluster.completed.maxlen:
        return None
    entry = FrameworkEntry(cluster.next_number(), record, cluster.settings.max_completed_tasks_per_framework)

    def since_us(framework: FrameworkEntry) -> int:
        known = cluster.removed.get(framework.framework_id)
        return 0 if known is None else known.since_us

    entry.unregistered_us = record.since_us
    everyone = sorted((*cluster.completed, entry), key=since_us)
    cluster.completed = deque(everyone, cluster.completed.maxlen)
    for framework in (entry, everyone[0]):  # the oldest may have been evicted
        cluster.changes.note(("framework", framework.framework_id))
    return entry if everyone[0] is not entry or len(everyone) <= len(cluster.completed) else None


def _enter(
    cluster: ClusterState, framework: FrameworkEntry, agent: AgentEntry, reports: Sequence[TaskReport], by_us: int
) -> None:
    # The cost must not grow with the framework's running tasks, and most pages are older than a full history.
    ring = framework.completed
    if ring and len(ring) == ring.maxlen:
        oldest_us = ring[0].history[-1][0] - by_us
        reports = [one for one in reports if one.history[-1][0] >= oldest_us or one.task_id in framework.tasks]
    if not reports:
        return
    everyone = (*ring, *filter(None, (framework.tasks.get(report.task_id) for report in reports)))
    known = {(task.task_id, task.container_id) for task in everyone}
    # Only ended tasks: a staging task without a container is a new launch that reuses the id.
    unheard = {task.task_id: task for task in ring if not task.container_id and task.agent_id == agent.agent_id}
    entries = []
    for report in reports:
        if (report.task_id, report.container_id) in known:
            continue
        if (silent := unheard.pop(report.task_id, None)) is not None:
            silent.container_id = report.container_id  # the task was removed before its first update
            cluster.changes.note(silent)
            continue
        history = shifted(report.history, by_us)
        if len(ring) == ring.maxlen and history[0][0] > agent.registered_us > 0:
            continue  # this leader launched it and has evicted it; watchers would take it for a new task
        entry = TaskEntry(
            cluster.next_number(),
            framework.framework_id,
            agent.agent_id,
            report.role,
            report,
            history[0][0],
            report.state,
        )
        entry.container_id, entry.history = report.container_id, history
        entries.append(entry)
    if not entries:
        return
    by_end = sorted((*framework.completed, *entries), key=lambda task: task.history[-1][0])
    framework.completed = deque(by_end, framework.completed.maxlen)
    kept = set(framework.completed)
    for task in by_end:
        if task not in kept:
            cluster.changes.note(task.number)
    for task in entries:
        if task in kept:
            cluster.changes.note(task)
