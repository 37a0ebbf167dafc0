"""The leader's own metrics: messages, allocations and registry writes in this term."""

from collections import defaultdict, deque
from collections.abc import Sequence
from heapq import nlargest, nsmallest
from typing import Protocol, runtime_checkable

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.master_parts.state.registry_client import RegistryClient
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.metrics.mesos_names import MESSAGE_METRICS, RELAY_METRICS
from mesos_actor.actors.metrics.series import Histogram, Metrics, series
from mesos_actor.protocol.ids import Address, FrameworkId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.watching import MeasureTerm, TermMeasured
from mesos_actor.protocol.senders import Sender

QUANTILES = {"min": 0, "p50": 0.5, "p90": 0.9, "p95": 0.95, "p99": 0.99, "p999": 0.999, "p9999": 0.9999, "max": 1}
"""The quantiles that are reported for each timer metric, by label."""
MAX_ROLES = 1_000
"""Limit on the roles whose share is reported. Higher levels go first, so that no team pushes out another."""
MAX_SLOW_HOSTS = 100
"""The most hosts with slow disks that get a metric of their own."""

type FrameworkCounts = tuple[tuple[FrameworkId, dict[str, int]], ...]


@runtime_checkable
class Timed(Protocol):
    """The interface of a scheduler core that counts and times its own allocation runs."""

    runs: int
    run_times_ms: deque[float]
    run_durations: Histogram


class Meter(Protocol):
    """The interface of an extension of the master that adds metrics (features/gateway/metrics/metered_master.py)."""

    def measure(self, ctx: Context) -> tuple[Metrics, FrameworkCounts]: ...


class TermMetrics(TermPart):
    """The leader's part that answers MeasureTerm with the metrics of the current term."""

    def __init__(self, tables: TermTables, registry: RegistryClient) -> None:
        super().__init__(tables)
        self._registry = registry
        self._valid = tables.valid
        self._term = tables.term.number
        self.received: defaultdict[type[Message], int] = defaultdict(int)
        """The number of messages of each type, including refused ones."""

    @handles(MeasureTerm, sender=Sender.KEY_HOLDER)
    def on_measure(self, ctx: Context, sender: Address, message: MeasureTerm) -> None:
        found = {f"master/messages_{name}": float(self.received[kind]) for name, kind in MESSAGE_METRICS.items()}
        for name, kind in RELAY_METRICS.items():
            found[f"master/valid_{name}"] = float(self._valid[kind])
            found[f"master/invalid_{name}"] = float(self.received[kind] - self._valid[kind])
        meter = self.extensions.find(Meter)
        more, frameworks = ({}, ()) if meter is None else meter.measure(ctx)
        found |= self._of_registry() | self._of_allocator() | self._of_disks() | more
        ctx.send(sender, TermMeasured(message.operation_id, tuple(found.items()), frameworks))

    def _of_registry(self) -> Metrics:
        registry = self._registry
        found = {"registrar/log/recovered": 1.0}  # a term begins only with a recovered log
        found[series("registry_term")] = float(self._term)
        if registry.size_bytes:
            found["registrar/registry_size_bytes"] = found[series("registry_size_bytes")] = float(registry.size_bytes)
        pending = float(len(registry.pending))
        found["registrar/queued_operations"] = found[series("registry_pending_operations")] = pending
        found |= timer_metrics("registrar/state_store_ms", registry.commit_times_ms)
        return found | registry.commit_durations.series("registry_commit_duration_seconds")

    def _of_disks(self) -> Metrics:
        disks = self.cluster.speeds.disks
        agents = self.cluster.agents
        least_us = {agents[key].info.hostname: disks.timings[key].least_us for key in disks.with_long_sample()}
        slowest = nlargest(MAX_SLOW_HOSTS, least_us, key=least_us.__getitem__)
        return {series("host_sync_seconds", name): least_us[name] / 1e6 for name in slowest}

    def _of_allocator(self) -> Metrics:
        core = self.scheduling
        found: Metrics = {}
        if isinstance(core, Timed) and core.runs:
            found["allocator/mesos/allocation_runs"] = float(core.runs)
            found |= timer_metrics("allocator/mesos/allocation_run_ms", core.run_times_ms)
            found |= core.run_durations.series("allocator_run_duration_seconds")
        shares = [(role, share) for role, share in core.role_shares().items() if role]
        for role, share in nsmallest(MAX_ROLES, shares, key=_level):
            found[f"allocator/mesos/roles/{role}/shares/dominant"] = share / 1e6
            found[series("role_dominant_share_ratio", role)] = share / 1e6
        for role, count in nsmallest(MAX_ROLES, core.filter_counts().items(), key=_level):
            found[f"allocator/mesos/offer_filters/roles/{role}/active"] = float(count)
            found[series("allocator_offer_filters", role)] = float(count)
        return found


def timer_metrics(name: str, samples: Sequence[float]) -> dict[str, float]:
    """Return the latest sample as `name`, and the count and the quantiles below it; nothing without samples."""
    if not samples:
        return {}
    ordered = sorted(samples)
    quantiles = {f"{name}/{label}": ordered[round(share * (len(ordered) - 1))] for label, share in QUANTILES.items()}
    return {name: samples[-1], f"{name}/count": float(len(samples)), **quantiles}


def _level(pair: tuple[str, int]) -> int:
    return pair[0].count("/")
