"""Re-registration: merges the tasks and executors that an agent reports into the master's state.

Source: Mesos src/master/master.cpp `_reregisterSlave`, `reconcileKnownSlave`
"""

from __future__ import annotations

from collections.abc import Sequence

from ....protocol.ids import ExecutorId, FrameworkId, Role, TaskId, UpdateId
from ....protocol.messages.values import ExecutorReport, TaskReport
from ....protocol.resources.bundle import Resources, total
from ....protocol.task_state import TERMINAL, Reason, TaskState, may_follow
from ...task_history import Change, missed, note
from ..tables.cluster_state import ClusterState
from ..tables.entries import AgentEntry, ExecutorEntry, FrameworkEntry, TaskEntry
from .recall import shifted


class Rejoined:
    """The result of the merge: the work that remains for the caller."""

    def __init__(self) -> None:
        #: executors that the agent has, or that were launched with a missing task
        self.expected: set[tuple[FrameworkId, ExecutorId]] = set()
        #: frameworks on the agent, with the tasks that it has reported so far
        self.named: dict[FrameworkId, set[TaskId]] = {}
        #: tasks that the master has, or had when the agent became unreachable, but the agent did not report
        self.missing: list[tuple[FrameworkId, TaskId]] = []
        #: missing tasks that the master launched there and has had no update of
        self.launched: list[tuple[FrameworkId, TaskId]] = []
        #: tasks whose id is now in use on another agent: to be killed here
        self.doubles: list[TaskReport] = []
        #: tasks whose end the master learns from this report
        self.ended: list[TaskEntry] = []
        #: executors that the master had but the agent did not report
        self.lost: list[tuple[FrameworkId, ExecutorId]] = []


Held = dict[tuple[FrameworkId, Role], Resources]
"""Resources found to be in use, by framework and role."""


def take_tasks(
    result: Rejoined, cluster: ClusterState, agent: AgentEntry, tasks: Sequence[TaskReport], now_us: int, by_us: int = 0
) -> tuple[list[TaskEntry], Held]:
    """Merge some of the agent's tasks into the cluster state; the agent's report takes precedence. `by_us` is the
    offset to add to the times in `tasks` (recall.py).

    Returns the tasks that were new to the master, and their resources, which the caller reports to the allocator.
    """
    returned: list[TaskEntry] = []
    held: dict[tuple[FrameworkId, Role], list[Resources]] = {}
    for report in tasks:
        result.named.setdefault(report.framework_id, set()).add(report.task_id)
        framework = cluster.frameworks.get(report.framework_id)
        if framework is not None:
            _take_task(cluster, agent, framework, report, now_us, by_us, result, returned)
    for task in returned:
        if task.state not in TERMINAL:
            task.held = True
            held.setdefault((task.framework_id, task.role), []).append(task.resources)
    return returned, _hold(cluster, agent, held)


def take_rest(
    result: Rejoined,
    cluster: ClusterState,
    agent: AgentEntry,
    executors: Sequence[ExecutorReport],
    now_us: int,
) -> Held:
    """Merge the agent's executors, after all tasks are merged and the missing ones found. Returns their resources."""
    held: dict[tuple[FrameworkId, Role], list[Resources]] = {}
    for executor in executors:
        result.named.setdefault(executor.framework_id, set())
        if executor.framework_id in cluster.frameworks:
            _take_executor(cluster, agent, executor, held)
    _find_lost(cluster, agent, executors, result)
    _find_gone(cluster, agent, result, now_us)
    return _hold(cluster, agent, held)


def _hold(cluster: ClusterState, agent: AgentEntry, held: dict[tuple[FrameworkId, Role], list[Resources]]) -> Held:
    found = {key: resources for key, bundles in held.items() if (resources := total(bundles))}
    for (framework_id, role), resources in found.items():
        cluster.hold(agent, framework_id, role, resources)
    return found


def _take_task(
    cluster: ClusterState,
    agent: AgentEntry,
    framework: FrameworkEntry,
    report: TaskReport,
    now_us: int,
    by_us: int,
    result: Rejoined,
    returned: list[TaskEntry],
) -> None:
    task = framework.tasks.get(report.task_id)
    if task is not None and task.agent_id != agent.agent_id:
        result.doubles.append(report)
        return
    had_ended = task is not None and task.state in TERMINAL
    if task is not None:
        if report.state is not task.state and may_follow(task.state, report.state):
            *earlier, (at_us, _, reason, text) = _news(task, report, now_us, by_us)
            for change in earlier:
                note(task.history, *change)
            cluster.change(task, report.state, at_us, reason, text)
            task.reported = report.update_id
    else:
        task = TaskEntry(
            cluster.next_number(),
            framework.framework_id,
            agent.agent_id,
            report.role,
            report,
            now_us,
            report.state,
        )
        former = cluster.reach(framework, report.task_id)
        if former is not None:
            task.history = former.history
            for change in _news(task, report, now_us, by_us):
                note(task.history, *change)
        elif report.history:
            task.history = shifted(report.history, by_us)
        task.reported = report.update_id if report.history else UpdateId("")
        cluster.enter_task(framework, agent, task)
        returned.append(task)
    if task.state in TERMINAL and not had_ended:
        result.ended.append(task)
    task.container_id = report.container_id or task.container_id
    if report.healthy is not None:
        task.healthy = report.healthy
    cluster.changes.note(task)


def _news(task: TaskEntry, report: TaskReport, now_us: int, by_us: int) -> list[Change]:
    """The task's state changes while its agent was disconnected, the current state last. A query may arrive before the
    updates that report them."""
    told = [*missed(task.history, shifted(report.history, by_us))]
    if not told or told[-1][1] != report.state:
        told.append((now_us, report.state, "", ""))
    since_us = task.history[-1][0]
    return [(min(now_us, max(since_us, at_us)), state, reason, text) for at_us, state, reason, text in told]


def _take_executor(
    cluster: ClusterState,
    agent: AgentEntry,
    report: ExecutorReport,
    held: dict[tuple[FrameworkId, Role], list[Resources]],
) -> None:
    known = agent.executors.get(report.framework_id, {}).get(report.executor.executor_id)
    if known is not None:
        known.container_id, known.seen = report.container_id, True
        cluster.changes.note(("executor", agent.agent_id, report.framework_id, report.executor.executor_id))
        return
    entry = ExecutorEntry(report.executor, report.role, report.container_id)
    entry.held = entry.seen = True
    cluster.enter_executor(agent, report.framework_id, entry)
    held.setdefault((report.framework_id, report.role), []).append(report.executor.resources)


def find_missing(result: Rejoined, cluster: ClusterState, agent: AgentEntry, tasks: Sequence[TaskEntry]) -> None:
    """Find those of `tasks`, which the master just had on this agent, that the agent did not report."""
    for task in tasks:
        if task.task_id in result.named.get(task.framework_id, ()) or task not in agent.tasks:
            continue
        if task.state in TERMINAL:
            cluster.forget_task(task)  # its end was acknowledged to the agent, which has forgotten it
        else:
            result.missing.append((task.framework_id, task.task_id))
            result.expected.add((task.framework_id, task.executor_id))  # launched with the task; may be in flight
            if task.state is TaskState.STAGING:
                result.launched.append((task.framework_id, task.task_id))


def _find_lost(cluster: ClusterState, agent: AgentEntry, executors: Sequence[ExecutorReport], result: Rejoined) -> None:
    result.expected.update((r.framework_id, r.executor.executor_id) for r in executors)
    for framework_id, mine in agent.executors.items():
        result.lost += [(framework_id, name) for name in mine if (framework_id, name) not in result.expected]
    for framework_id, executor in result.lost:
        cluster.forget_executor(agent, framework_id, executor)


def _find_gone(cluster: ClusterState, agent: AgentEntry, result: Rejoined, now_us: int) -> None:
    """Find the unreachable tasks that did not return with the agent, so that it reports them reliably. The agent is
    asked until it does, because it ignores the reply to a registration that it has since retried."""
    for framework_id, task_id in list(agent.unconfirmed_missing):
        framework = cluster.frameworks.get(framework_id)
        if framework is None or task_id in framework.tasks:
            del agent.unconfirmed_missing[framework_id, task_id]
    text = "The agent came back without it"
    for task in cluster.end_out_of_reach(agent.agent_id, TaskState.DROPPED, now_us, Reason.RECONCILIATION, text):
        if task.task_id not in cluster.frameworks[task.framework_id].tasks:  # else its id is in use elsewhere by now
            agent.unconfirmed_missing[task.framework_id, task.task_id] = None
    for framework_id, task_id in cluster.awaited.take(agent.agent_id):
        framework = cluster.frameworks.get(framework_id)
        if framework is not None and task_id not in framework.tasks:
            agent.unconfirmed_missing[framework_id, task_id] = None
    result.missing += agent.unconfirmed_missing
