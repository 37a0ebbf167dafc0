"""The agent's metrics under Mesos' names, and the resource statistics of its containers."""

from collections import Counter
from collections.abc import Callable, Mapping

from msgspec.structs import asdict

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent import Agent
from mesos_actor.actors.agent_parts.workload import Executor, TaskRun
from mesos_actor.actors.metrics.series import Metrics, resource_series, series
from mesos_actor.features.gateway.answers import CallError
from mesos_actor.features.history.accountant import Accountant
from mesos_actor.features.mesos_api.agent.view import AgentView, ExecutorView
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.master.endpoint_json import resources_json
from mesos_actor.features.mesos_api.master.metrics import Family, of_host
from mesos_actor.protocol.ids import Address, ContainerId, Principal, local
from mesos_actor.protocol.messages.containers import Usage
from mesos_actor.protocol.messages.http import HostLoad, MeasureHost
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.protocol.senders import Sender

MAX_WAITING = 1_000
"""Limit on requests that wait for the host's load."""
RESOURCES = ("cpus", "gpus", "mem", "disk")
"""The resources that have metrics of their own."""
LIVE_STATES = ("staging", "starting", "running", "killing")
"""The states by which the agent's metrics count the tasks that have not ended."""
END_STATES = {"finished": "FINISHED", "failed": "FAILED", "killed": "KILLED", "gone": "GONE", "lost": "DROPPED"}
"""Mesos' counter -> the state that it counts."""
EXECUTOR_STATES = ("registering", "running", "terminating")
"""The states by which the agent's metrics count executors."""
PREFIXES = {"task_fetches": "containerizer/fetcher", "path_removals": "gc"}
"""The prefix of a metric, by its name without the last word; `slave` for all others."""
OF_ABSENT_FEATURES = (
    "containerizer/fetcher/cache_size_total_bytes",
    "containerizer/fetcher/cache_size_used_bytes",
    "containerizer/mesos/provisioner/bind/remove_rootfs_errors",
    "resource_provider_manager/events/disconnect",
    "resource_provider_manager/events/subscribe",
    "resource_provider_manager/subscribed",
)
"""Metrics that are always 0, as in a Mesos agent that has these features turned off."""

FAMILIES = (
    Family("registered", "gauge", "1 if the agent is registered with a master.", "slave/registered"),
    Family("uptime_seconds", "gauge", "Time since the agent started.", "slave/uptime_secs"),
    Family("frameworks_active", "gauge", "Frameworks on the agent.", "slave/frameworks_active"),
    Family("executor_state", "gauge", "Executors by state.", "slave/executors_", "state", EXECUTOR_STATES),
    Family("task_states_current", "gauge", "Live tasks by state.", "slave/tasks_", "state", LIVE_STATES),
    Family("task_states_exit", "counter", "Ended tasks by state.", "slave/tasks_", "state", END_STATES),
)
"""The agent's Prometheus families that are made from Mesos' metrics."""


def snapshot(view: AgentView, updates: Mapping[str, int], now_us: int) -> Metrics:
    """Return the agent's metrics. `updates`: status updates since the agent's start, by state."""
    workload = view.workload
    tasks = Counter(run.stream.state.lower() for run in workload.runs())
    executors = Counter(map(_executor_state, workload.containers.values()))
    found: dict[str, float] = {
        "registered": view.registration.connected,
        "uptime_secs": (now_us - view.started_us) / SECOND_US,
        "frameworks_active": len(workload.frameworks),
        **asdict(workload.counters),
        "valid_status_updates": sum(updates.values()),
        **{f"tasks_{name}": tasks[name] for name in LIVE_STATES},
        **{f"tasks_{name}": updates.get(state, 0) for name, state in END_STATES.items()},
        **{f"executors_{name}": executors[name] for name in EXECUTOR_STATES},
    }
    have = resources_json((view.settings.resources, view.workload.revocable))
    used = resources_json(executor.resources for executor in view.running())
    for name in (*RESOURCES, *(f"{name}_revocable" for name in RESOURCES)):
        total = have.get(name, 0)
        taken = used.get(name, 0)
        found |= {f"{name}_total": total, f"{name}_used": taken, f"{name}_percent": taken / total if total else 0}
    named = {f"{PREFIXES.get(name.rpartition('_')[0], 'slave')}/{name}": float(value) for name, value in found.items()}
    return dict(sorted((named | dict.fromkeys(OF_ABSENT_FEATURES, 0.0)).items()))


def agent_series(view: AgentView, agent: Agent) -> Metrics:
    """Return the Prometheus series of the agent and its launcher. They name no role: every principal may read them."""
    workload = view.workload
    accountant = agent.extensions.get(Accountant)
    streams = agent.reports.streams.streams.values()
    live = [run for run in workload.runs() if not run.stream.terminal]
    tasks = Counter(run.stream.state for run in live)
    held = [((), run.task.resources) for run in live]
    held += [((), executor.info.resources) for executor in workload.executors()]
    started = sum(bool(container.pid) for container in workload.containers.values())
    return {
        series("agent_registered"): view.registration.connected,
        **{series("agent_condition", condition.kind): 1 for condition in agent.conditions.all},
        **resource_series("agent_resource_capacity", [((), view.settings.resources)]),
        **resource_series("agent_resource_allocated", held),
        **{series("agent_tasks", state.lower()): count for state, count in tasks.items()},
        series("agent_unacknowledged_updates"): sum(len(stream.pending) for stream in streams),
        series("agent_history_unconfirmed_tasks"): len(accountant.ended),
        series("agent_history_dropped_tasks"): accountant.dropped,
        series("launcher_containers", "starting"): len(workload.containers) - started,
        series("launcher_containers", "running"): started,
        series("launcher_launch_errors"): workload.counters.container_launch_errors,
    }


def _executor_state(entry: TaskRun | Executor) -> str:
    if isinstance(entry, TaskRun):
        return "running" if entry.pid else "registering"
    if entry.stopping:
        return "terminating"
    if entry.address:
        return "running"
    return "registering"


def container_status(executor: ExecutorView) -> Json:
    """Return the mesos.v1.ContainerStatus of a running container."""
    return {"container_id": {"value": executor.container_id}, "executor_pid": executor.pid}


def statistics(executor: ExecutorView, usage: Usage) -> Json:
    """Return the mesos.v1.ResourceStatistics. Containerizers report one CPU time, which is given as user time."""
    found: Json = {
        "cpus_soft_limit": executor.resources.millicpus() / MILLI,
        "cpus_system_time_secs": 0.0,
        "cpus_user_time_secs": usage.cpu_time_ms / 1_000,
        "mem_limit_bytes": usage.memory_limit_bytes or executor.resources.mem_bytes(),
        "mem_rss_bytes": usage.rss_bytes,
        "mem_soft_limit_bytes": executor.resources.mem_bytes(),
        "timestamp": usage.timestamp_us / SECOND_US,
    }
    if usage.cpus_limit_milli:
        found |= {"cpus_limit": usage.cpus_limit_milli / MILLI, "cpus_throttled_time_secs": usage.throttled_ms / 1_000}
    if usage.disk_limit_bytes:
        found |= {"disk_limit_bytes": usage.disk_limit_bytes, "disk_used_bytes": usage.disk_bytes}
    return found


class Measurements:
    """The part of an agent that collects current metrics from the host and the containerizer, for HTTP requests.
    Methods raise CallError when too many HTTP requests wait.
    """

    def __init__(self, view: AgentView, agent: Agent) -> None:
        self._view = view
        self._agent = agent
        self._waiting: dict[int, Callable[[Context, Metrics], None]] = {}

    def metrics(self, ctx: Context, exchange: int, then: Callable[[Context, Metrics], None]) -> None:
        """Call `then` with the metrics of the agent and its host."""
        if len(self._waiting) >= MAX_WAITING:
            raise CallError(503)
        self._waiting[exchange] = then
        ctx.send(local("host"), MeasureHost(exchange))

    @handles(HostLoad, sender=Sender.PORT)
    def on_host_load(self, ctx: Context, _sender: Address, load: HostLoad) -> None:
        if then := self._waiting.pop(load.exchange, None):
            found = snapshot(self._view, self._agent.reports.counts, ctx.now_us) | of_host(load)
            then(ctx, found | agent_series(self._view, self._agent))

    def containers(
        self, ctx: Context, reader: Principal, then: Callable[[Context, list[tuple[ExecutorView, Json]]], None]
    ) -> None:
        """Call `then` with each running container that `reader` may see, and its statistics."""

        def measured(ctx: Context, usages: Mapping[ContainerId, Usage]) -> None:
            visible = (executor for executor in self._view.running() if self._view.is_visible(reader, executor))
            sampled = (executor for executor in visible if executor.container_id in usages)
            then(ctx, [(executor, statistics(executor, usages[executor.container_id])) for executor in sampled])

        if not self._agent.requests.measure(ctx, measured, reader):
            raise CallError(503)
