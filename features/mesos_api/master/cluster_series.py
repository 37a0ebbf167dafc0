"""The cluster's Prometheus series, computed from a gateway's mirror."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from ....actors.actor import SECOND_US
from ....actors.metrics.series import UNITS, Histogram, Metrics, amount_series, resource_series, scalar_sums, series
from ....actors.sharing.consumption import consumption
from ....protocol.messages.watching import AgentRow, ExecutorRow, TaskRow
from ....protocol.resources.bundle import MILLI
from ....protocol.task_state import TERMINAL, TaskState
from ...gateway.mirroring.mirror_events import Event, TaskAdded, TaskUpdated
from ...gateway.mirroring.mirrored_state import MirroredState
from ..conversion.terms import is_listed

MAX_ROLES = 1_000
"""Limit on the roles whose ended tasks are counted separately."""
OTHER_ROLES = "/other"
"""The label of all further roles. No role can have this name."""
AGENT_STATES = ("ready", "not-ready", "cordoned", "disconnected", "recovering", "unreachable", "gone")
COMMON_ENDS = (TaskState.FINISHED, TaskState.FAILED, TaskState.KILLED)
"""Their counters begin at 0 with a role's first task, because `rate()` misses a counter's first value."""


class ClusterSeries:
    """Counts the mirror's events. The counters continue when the mirror is rebuilt, so no task is counted twice."""

    def __init__(self) -> None:
        self._ended: dict[str, Counter[str]] = {}
        self._starts = Histogram()

    def take(self, events: Iterable[Event]) -> None:
        """Count the starts and ends of tasks."""
        for event in events:
            if isinstance(event, TaskAdded):
                self._ends_of(event.task.role)
            elif isinstance(event, TaskUpdated):
                time_us, state, _, _ = event.transition
                if state in TERMINAL:
                    self._ends_of(event.task.role)[state] += 1
                elif state == TaskState.RUNNING and time_us == _started_us(event.task):
                    self._starts.add(max(0, time_us - event.task.history[0][0]) / SECOND_US)

    def _ends_of(self, role: str) -> Counter[str]:
        if role not in self._ended:
            role = role if len(self._ended) < MAX_ROLES else OTHER_ROLES
            self._ended.setdefault(role, Counter(dict.fromkeys(COMMON_ENDS, 0)))
        return self._ended[role]

    def measure(self, state: MirroredState) -> Metrics:
        """Return the series of agents, frameworks, resources and tasks."""
        found = _members(state) | _work(state) | self._starts.series("task_start_duration_seconds")
        for role, ends in self._ended.items():
            found |= {series("tasks_ended", role, end.lower()): count for end, count in ends.items()}
        return found


def of_quotas(state: MirroredState) -> Metrics:
    """Return the guarantees, limits and consumption of the roles with a quota, as series and under Mesos' names."""
    if not state.quotas:
        return {}
    totals = (agent.row.total for agent in state.agents.values() if is_listed(agent.row))
    consumed = consumption(state.quotas, ((one.role, one.resources) for one in _holders(state)), totals)
    found: Metrics = {}
    for role, quota in state.quotas.items():
        used = {name: consumed[role][name] for name in (*quota.guarantees, *quota.limits, *consumed[role])}
        for what, amounts in (("guarantee", quota.guarantees), ("limit", quota.limits), ("consumed", used)):
            for name, milli in amounts.items():
                found[f"allocator/mesos/quota/roles/{role}/resources/{name}/{what}"] = milli / MILLI
                found[series(f"quota_{what}", role, name)] = milli * UNITS.get(name, 1) / MILLI
    return found


def allocated(state: MirroredState) -> dict[tuple[str, ...], int]:
    """Return the thousandths that tasks and executors hold, by (role, resource). Each agent's sums are kept until the
    agent changes, because a scrape would otherwise visit every task."""
    found = scalar_sums(((one.role,), one.resources) for one in state.executors.values())
    for agent in state.agents.values():
        if (own := agent.made.get("scalars")) is None:
            live = (((one.role,), one.resources) for one in agent.tasks.values() if one.state not in TERMINAL)
            own = agent.made["scalars"] = scalar_sums(live)
        for key, milli in own.items():
            found[key] = found.get(key, 0) + milli
    return found


def _holders(state: MirroredState) -> Iterator[TaskRow | ExecutorRow]:
    yield from (task for task in state.tasks.values() if not task.place and task.state not in TERMINAL)
    yield from state.executors.values()


def _started_us(task: TaskRow) -> int:
    return next((at_us for at_us, state, _, _ in task.history if state == TaskState.RUNNING), 0)


def _agent_state(row: AgentRow) -> str:
    if row.state != "active" or row.ready:
        return "ready" if row.state == "active" else row.state
    return "not-ready" if row.cordon is None else "cordoned"


def _members(state: MirroredState) -> Metrics:
    rows = [agent.row for agent in state.agents.values()]
    agents = Counter(map(_agent_state, rows))
    conditions = Counter(condition.kind for row in rows for condition in row.conditions)
    connected = Counter(one.row.connected for one in state.frameworks.values() if not one.row.unregistered_us)
    return {
        **{series("agents", name): agents[name] for name in AGENT_STATES},
        **{series("agent_conditions", kind): count for kind, count in conditions.items()},
        series("frameworks", "connected"): connected[True],
        series("frameworks", "disconnected"): connected[False],
        **resource_series("resource_capacity", (((), row.total) for row in rows if is_listed(row))),
    }


def _work(state: MirroredState) -> Metrics:
    tasks = Counter((task.role, task.state) for task in state.tasks.values() if task.state not in TERMINAL)
    return {
        **{series("tasks", role, name.lower()): count for (role, name), count in tasks.items()},
        **amount_series("resource_allocated", allocated(state)),
        **resource_series("resource_offered", (((one.role,), one.resources) for one in state.offers.values())),
    }
