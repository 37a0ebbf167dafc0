"""Oversubscription on an agent: lends what its regular tasks do not really use, and takes it back when they need it.

The agent measures its containers periodically. Its **budget** is `oversubscription_permille` of its cpus and mem. What
the recent peak of the regular containers leaves of the budget is reported to the master as revocable. If all containers
together use more than the budget, revocable tasks are preempted. That needs no master.

Source: Mesos docs/oversubscription.md (resource estimator and QoS controller).
"""

from collections import deque
from collections.abc import Callable, Mapping

from mesos_actor.actors.actor import Context
from mesos_actor.actors.agent_parts.client_requests import ClientRequests
from mesos_actor.actors.agent_parts.task_kills import TaskKills
from mesos_actor.actors.agent_parts.workload import Executor, TaskRun, Workload
from mesos_actor.actors.composition import timer
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import Usage
from mesos_actor.protocol.ownership import PREEMPTION
from mesos_actor.protocol.resources.bundle import MIB, MILLI, Resource, Resources
from mesos_actor.protocol.resources.details import REVOCABLE

KINDS = ("cpus", "mem")
"""The resources that an agent may lend as revocable."""
INTERVAL_US = 2_000_000
"""Interval of the measurements (Mesos: --oversubscribed_resources_interval, 15 s)."""
SAMPLES = 5
"""The number of recent measurements whose highest the estimate follows. A younger container counts with at least its
request.
"""
STEPS = 40
"""The number of steps into which the agent's total is divided. The estimate is rounded down to a step, so that noise is
not reported.
"""
MAX_GRACE_MS = 3_000
"""Limit on the grace period of a revocable task: regular tasks already need its memory."""

Load = tuple[int, ...]
"""An amount of cpus and mem (KINDS), in thousandths."""


class Oversubscription:
    """The agent's part that estimates its revocable resources. It keeps the workload's `revocable` current, and calls
    `changed` when that changes.
    """

    def __init__(
        self,
        settings: AgentSettings,
        workload: Workload,
        requests: ClientRequests,
        kills: TaskKills,
        changed: Callable[[Context], None],
    ) -> None:
        self._settings = settings
        self._workload = workload
        self._requests = requests
        self._kills = kills
        self._changed = changed
        self._totals = tuple(map(settings.resources.scalar, KINDS))
        #: container -> (its last measurement, how many there have been)
        self._known: dict[ContainerId, tuple[Usage, int]] = {}
        self._peaks: deque[Load] = deque(maxlen=SAMPLES)

    @property
    def _budget(self) -> tuple[int, ...]:
        return tuple(total * self._settings.oversubscription_permille // 1_000 for total in self._totals)

    def begin(self, ctx: Context) -> None:
        """Start measuring, if oversubscription is on."""
        if self._settings.oversubscription_permille:
            ctx.set_timer("oversubscription", INTERVAL_US)

    @timer("oversubscription")
    def measure(self, ctx: Context, _rest: str) -> None:
        self._requests.measure(ctx, self._measured)
        self.begin(ctx)

    def _measured(self, ctx: Context, usages: Mapping[ContainerId, Usage]) -> None:
        expected = [0] * len(KINDS)
        used = [0] * len(KINDS)
        revocable: list[tuple[TaskRun, Load]] = []
        known, self._known = self._known, {}
        for container_id, owner in self._workload.containers.items():
            resources = owner.total.now()[0] if isinstance(owner, Executor) else owner.task.resources
            request = tuple(map(resources.scalar, KINDS))
            before, count = known.get(container_id, (None, 0))
            load = _load(usage := usages.get(container_id), before)
            if usage is not None:
                self._known[container_id] = (usage, count + 1)
            if isinstance(owner, TaskRun) and resources.revocable():
                if owner.kill_grace_ms is None and not owner.stream.terminal:
                    revocable.append((owner, tuple(map(min, load, request))))  # idle time beyond that is free to take
                continue
            for at, amount in enumerate(load):
                used[at] += amount
                expected[at] += amount if count >= SAMPLES else max(amount, request[at])
        self._peaks.append(tuple(expected))
        self._preempt(ctx, used, revocable)
        self._report(ctx)

    def _preempt(self, ctx: Context, regular: list[int], revocable: list[tuple[TaskRun, Load]]) -> None:
        """Kill revocable tasks, youngest first, until the usage is within the budget."""
        excess = [used + sum(load[at] for _, load in revocable) - self._budget[at] for at, used in enumerate(regular)]
        for run, load in sorted(revocable, key=lambda candidate: -candidate[0].stream.running_since_us):
            if any(over > 0 and amount for over, amount in zip(excess, load, strict=True)):
                excess = [over - amount for over, amount in zip(excess, load, strict=True)]
                ctx.log("revocable_task_preempted", task=run.task.task_id, framework=run.framework_id)
                self._workload.counters.executors_preempted += 1
                run.killed_by = PREEMPTION
                run.owes_delay = False
                self._kills.evict(ctx, run, within_ms=MAX_GRACE_MS)

    def _report(self, ctx: Context) -> None:
        entries = []
        for at, name in enumerate(KINDS):
            step = max(1, self._totals[at] // STEPS)
            amount = (self._budget[at] - max(peak[at] for peak in self._peaks)) // step * step
            entries += [Resource(name, amount, role=REVOCABLE)] if amount > 0 else []
        if (estimate := Resources(tuple(entries))) != self._workload.revocable:
            self._workload.revocable = estimate
            self._changed(ctx)


def _load(usage: Usage | None, before: Usage | None) -> Load:
    """What a container uses. Its cpus are the mean since the measurement `before`, and 0 without one."""
    if usage is None:
        return (0, 0)
    millicpus = 0
    if before is not None and usage.timestamp_us > before.timestamp_us:
        millicpus = (
            max(0, usage.cpu_time_ms - before.cpu_time_ms) * 1_000_000 // (usage.timestamp_us - before.timestamp_us)
        )
    return millicpus, usage.rss_bytes * MILLI // MIB
