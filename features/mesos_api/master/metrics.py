"""Cluster metrics for `/metrics/snapshot` and `/metrics`: under Apache Mesos' names, and as Prometheus series.

Values are computed from the mirror. Metrics that this cluster does not measure are omitted.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from msgspec.json import encode

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.inspection.consumption import consumption
from mesos_actor.actors.metrics.mesos_names import MESSAGE_METRICS
from mesos_actor.actors.metrics.series import (
    UNITS,
    Histogram,
    Metrics,
    amount_series,
    resource_series,
    scalar_sums,
    series,
)
from mesos_actor.features.gateway.metrics.traffic import COUNTERS, with_sums
from mesos_actor.features.gateway.mirroring.mirror import (
    AgentAdded,
    AgentRemoved,
    Event,
    FrameworkRemoved,
    Restarted,
    TaskAdded,
    TaskUpdated,
)
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredFramework, MirroredState
from mesos_actor.features.mesos_api.conversion.mesos_names import is_active, is_listed
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.http import HostLoad
from mesos_actor.protocol.messages.watching import AgentRow, ExecutorRow, TaskRow
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.protocol.task_state import TERMINAL, TaskState

MEASURED = ("cpus", "mem", "disk", "gpus")
"""The resources that have metrics of their own."""
ENDS = ("dropped", "error", "failed", "finished", "gone", "gone_by_operator", "killed", "lost")
"""Mesos' names of terminal states. `lost` stays 0, because this cluster uses the more specific states."""
GOING_ON = ("killing", "running", "staging", "starting", "unreachable")
"""Mesos' names of the states of tasks that have not ended."""
MAX_FRAMEWORKS_BYTES = 64 << 20
"""Limit on the estimated size of all frameworks' metrics, enough for about 13,000. Later frameworks have none."""
SUFFIX_BYTES = 40
"""The estimated size of a metric after its framework's prefix, with its value."""


class Counts:
    """Counters of the events that this gateway has seen in the leader's term."""

    def __init__(self) -> None:
        self.ends: Counter[str] = Counter()
        """Number of tasks by terminal state."""
        self.ends_of: dict[FrameworkId, Counter[str]] = defaultdict(Counter)
        """Number of tasks by terminal state, for each current framework."""
        self.added = self.unreachable = self.gone = 0
        """Numbers of agents that registered, became unreachable, and were marked gone."""

    def add_events(self, events: Iterable[Event], state: MirroredState) -> None:
        """Count `events`. `state` is the state after them."""
        for event in events:
            match event:
                case TaskUpdated(row, (_, end, _, _)) if end in TERMINAL:
                    self._end(row.framework_id, end)
                case AgentAdded():
                    self.added += 1
                case AgentRemoved(row):
                    self.unreachable += row.state == "unreachable"
                    self.gone += row.state == "gone"
                case FrameworkRemoved(row):
                    self.ends_of.pop(row.framework_id, None)
                case Restarted():
                    self._begin(state)

    def _end(self, framework_id: FrameworkId, state: str) -> None:
        self.ends[name := state.lower()] += 1
        self.ends_of[framework_id][name] += 1

    def _begin(self, state: MirroredState) -> None:
        """Reset the counters from the completed tasks of a rebuilt mirror."""
        self.__init__()  # type: ignore[misc]
        since_us = 0 if state.master is None else state.master.elected_us
        rows = [agent.row for agent in state.agents.values()]
        self.added = sum(row.registered_us > 0 for row in rows)
        self.unreachable = sum(row.state == "unreachable" and row.since_us >= since_us for row in rows)
        self.gone = sum(row.state == "gone" and row.since_us >= since_us for row in rows)
        for row in state.tasks.values():
            if row.state in TERMINAL and row.updated_us >= since_us:
                self._end(row.framework_id, row.state)


def snapshot(state: MirroredState, counts: Counts, listeners: int, elected: bool, now_us: int) -> Metrics:
    """Return the cluster's metrics. `listeners` is the number of event streams; `elected` is whether
    this gateway's master leads."""
    found: Metrics = {"master/elected": float(elected), "master/operator_event_stream_subscribers": float(listeners)}
    if state.master is not None:
        found["master/uptime_secs"] = max(0, now_us - state.master.elected_us) / SECOND_US
    found |= _agents(state, counts) | _resources(state) | _frameworks(state) | _tasks(state, counts)
    for framework in _measured(state):
        found |= _framework(framework, counts)
    return found


def _measured(state: MirroredState) -> Iterator[MirroredFramework]:
    """Yield the frameworks that have metrics of their own."""
    size_bytes = 0
    for framework in (framework for framework in state.frameworks.values() if not framework.row.unregistered_us):
        roles = framework.row.info.roles
        count = len(COUNTERS) + len(ENDS) + len(GOING_ON) + len(roles)
        size_bytes += count * (len(encode(_prefix(framework))) + SUFFIX_BYTES) + len(encode(roles))
        if size_bytes > MAX_FRAMEWORKS_BYTES:
            return
        yield framework


def of_host(load: HostLoad) -> Metrics:
    """Return the `system/` metrics of the gateway's host, and those of its processes."""
    return {
        "system/cpus_total": float(load.cpus),
        "system/load_15min": load.load_15min,
        "system/load_1min": load.load_1min,
        "system/load_5min": load.load_5min,
        "system/mem_free_bytes": float(load.mem_free_bytes),
        "system/mem_total_bytes": float(load.mem_total_bytes),
        **load.metrics,
    }


def of_traffic(state: MirroredState, frameworks: Iterable[tuple[FrameworkId, dict[str, int]]]) -> Metrics:
    """Return the metrics of the frameworks' calls, events, offers and operations, given the leader's counters."""
    found: Metrics = {}
    counted = dict(frameworks)
    for framework in _measured(state):
        if (counts := counted.get(framework.row.framework_id)) is not None:
            begin = _prefix(framework)
            found |= {f"{begin}/{name}": float(count) for name, count in with_sums(counts).items()}
    return found


def _prefix(framework: MirroredFramework) -> str:
    return f"master/frameworks/{framework.row.info.name}/{framework.row.framework_id}"


def _agents(state: MirroredState, counts: Counts) -> Metrics:
    rows = [agent.row for agent in state.agents.values()]
    listed = [row for row in rows if is_listed(row)]
    active = sum(map(is_active, listed))
    disconnected = sum(row.state == "disconnected" for row in listed)
    return {
        "master/slaves_active": float(active),
        "master/slaves_inactive": float(len(listed) - active),
        "master/slaves_connected": float(len(listed) - disconnected),
        "master/slaves_disconnected": float(disconnected),
        "master/slaves_unreachable": float(sum(row.state == "unreachable" for row in rows)),
        "master/slave_registrations": float(counts.added),
        "master/slave_removals": float(counts.unreachable + counts.gone),
        "master/slave_removals/reason_unhealthy": float(counts.unreachable),
        "master/slave_unreachable_completed": float(counts.unreachable),
    }


def _resources(state: MirroredState) -> Metrics:
    listed = [agent for agent in state.agents.values() if is_listed(agent.row)]
    have = _by_name(scalar_sums(((), agent.row.total + agent.row.revocable) for agent in listed))
    used = _by_name(allocated(state))
    offered = _by_name(scalar_sums(((), offer.resources) for offer in state.offers.values()))
    found = {"master/outstanding_offers": float(len(state.offers))}
    for name in (*MEASURED, *(f"{name}_revocable" for name in MEASURED)):
        found[f"master/{name}_total"] = have[name] / MILLI
        found[f"master/{name}_used"] = used[name] / MILLI
        found[f"master/{name}_percent"] = used[name] / have[name] if have[name] else 0.0
        if have[name] and name in MEASURED:
            found[f"allocator/mesos/resources/{name}/total"] = have[name] / MILLI
            found[f"allocator/mesos/resources/{name}/offered_or_allocated"] = (used[name] + offered[name]) / MILLI
    return found


def _by_name(milli: Mapping[tuple[str, ...], int]) -> Counter[str]:
    """Add up a result of `scalar_sums` by resource."""
    found: Counter[str] = Counter()
    for key, amount in milli.items():
        found[key[-1]] += amount
    return found


def _frameworks(state: MirroredState) -> Metrics:
    rows = [framework.row for framework in state.frameworks.values() if not framework.row.unregistered_us]
    connected = float(sum(row.connected for row in rows))
    away = len(rows) - connected
    return {
        "master/frameworks_active": connected,
        "master/frameworks_connected": connected,
        "master/frameworks_disconnected": away,
        "master/frameworks_inactive": away,
    }


def _tasks(state: MirroredState, counts: Counts) -> Metrics:
    now: Counter[TaskState] = Counter()
    for framework in state.frameworks.values():
        now.update(framework.states)
    found = {f"master/tasks_{name}": float(now[TaskState(name.upper())]) for name in GOING_ON}
    return found | {f"master/tasks_{name}": float(counts.ends[name]) for name in ENDS}


def _framework(framework: MirroredFramework, counts: Counts) -> Metrics:
    row = framework.row
    begin = _prefix(framework)
    ends = counts.ends_of.get(row.framework_id, Counter())
    found = {f"{begin}/subscribed": float(row.connected)}
    found |= {f"{begin}/roles/{role}/suppressed": float(role in row.suppressed_roles) for role in row.info.roles}
    for name in GOING_ON:
        found[f"{begin}/tasks/active/task_{name}"] = float(framework.states.get(TaskState(name.upper()), 0))
    return found | {f"{begin}/tasks/terminal/task_{name}": float(ends[name]) for name in ENDS}


# -- for Prometheus ---------------------------------------------------------------------------------------------------


class Family(NamedTuple):
    """A Prometheus family, named as in mesos_exporter after `mesos_master_` or `mesos_slave_`. Its value is the Mesos
    metric `metric`. With a `label`, each of `suffixes` completes that name, and is the label's value."""

    name: str
    kind: str
    help: str
    metric: str
    label: str = ""
    suffixes: Iterable[str] = ("",)
    renamed: Mapping[str, str] = {}
    """Suffix -> the label's value, where they differ."""


_STATES = {"active": "connected_active", "inactive": "connected_inactive", "disconnected": "disconnected_inactive"}
FAMILIES = (
    Family("elected", "gauge", "1 if the master of this host leads.", "master/elected"),
    Family("uptime_seconds", "gauge", "How long the leader leads.", "master/uptime_secs"),
    Family("offers_pending", "gauge", "Offers without an answer.", "master/outstanding_offers"),
    Family("slaves_state", "gauge", "Agents by state.", "master/slaves_", "state", (*_STATES, "unreachable"), _STATES),
    Family("frameworks_state", "gauge", "Frameworks by state.", "master/frameworks_", "state", _STATES, _STATES),
    Family("task_states_current", "gauge", "Tasks that go on, by state.", "master/tasks_", "state", GOING_ON),
    Family(
        "task_states_exit",
        "counter",
        "Tasks that ended, by how they did.",
        "master/tasks_",
        "state",
        ENDS,
        {"error": "errored"},
    ),
    Family(
        "messages",
        "counter",
        "Messages that the leader received, by type.",
        "master/messages_",
        "type",
        MESSAGE_METRICS,
    ),
    Family("allocation_runs", "counter", "Runs of the allocator.", "allocator/mesos/allocation_runs"),
)
"""The master's Prometheus families that are made from Mesos' metrics."""


# -- the cluster's own series ------------------------------------------------------------------------------------------

MAX_ROLES = 1_000
"""Limit on the roles whose ended tasks are counted separately."""
OTHER_ROLES = "/other"
"""The label of all further roles. No role can have this name."""
AGENT_STATES = ("ready", "not-ready", "cordoned", "disconnected", "recovering", "unreachable", "gone")
"""The states by which the Prometheus series count agents."""
COMMON_ENDS = (TaskState.FINISHED, TaskState.FAILED, TaskState.KILLED)
"""The terminal states whose counters begin at 0 with a role's first task, because `rate()` misses a counter's first
value.
"""


class ClusterSeries:
    """The cluster's Prometheus series, with counters that are fed by the mirror's events. The counters continue when
    the mirror is rebuilt, so no task is counted twice.
    """

    def __init__(self) -> None:
        self._ended: dict[str, Counter[str]] = {}
        self._starts = Histogram()

    def add_events(self, events: Iterable[Event]) -> None:
        """Count the starts and ends of tasks."""
        for event in events:
            if isinstance(event, TaskAdded):
                self._ends_of(event.task.role)
            elif isinstance(event, TaskUpdated):
                time_us, state, _, _ = event.transition
                if state in TERMINAL:
                    self._ends_of(event.task.role)[state] += 1
                elif state == TaskState.RUNNING and time_us == _started_us(event.task):
                    self._starts.add(max(0, time_us - event.task.launched_us) / SECOND_US)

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
    consumed = consumption(state.quotas, ((holder.role, holder.resources) for holder in _holders(state)), totals)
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
    found = scalar_sums(((executor.role,), executor.resources) for executor in state.executors.values())
    for agent in state.agents.values():
        if (own := agent.made.get("scalars")) is None:
            live = (((task.role,), task.resources) for task in agent.tasks.values() if task.state not in TERMINAL)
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
    connected = Counter(
        framework.row.connected for framework in state.frameworks.values() if not framework.row.unregistered_us
    )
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
        **resource_series("resource_offered", (((offer.role,), offer.resources) for offer in state.offers.values())),
    }
