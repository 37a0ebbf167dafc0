"""The leader's own metrics, under Apache Mesos' names: messages, allocations and registry writes in this term."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.master_parts.registry_client import RegistryClient
from mesos_actor.actors.master_parts.term_tables import TermTables
from mesos_actor.actors.metric_names import MESSAGE_METRICS, RELAY_METRICS
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.watching import MeasureTerm, TermMeasured
from mesos_actor.protocol.senders import Sender

QUANTILES = {"min": 0, "p50": 0.5, "p90": 0.9, "p95": 0.95, "p99": 0.99, "p999": 0.999, "p9999": 0.9999, "max": 1}
MAX_ROLES = 1_000
"""Limit on the roles whose share is reported."""


class TermMetrics:
    """Answers MeasureTerm. An allocator that measures itself has the attributes `runs` and `run_times_ms`."""

    def __init__(self, tables: TermTables, registry: RegistryClient) -> None:
        self._allocator = tables.allocator
        self._registry = registry
        self._valid = tables.valid
        self.received: defaultdict[type[Message], int] = defaultdict(int)
        """The number of messages of each type, including refused ones."""

    @handles(MeasureTerm, sender=Sender.KEY_HOLDER)
    def on_measure(self, ctx: Context, sender: Address, message: MeasureTerm) -> None:
        found = {f"master/messages_{name}": float(self.received[kind]) for name, kind in MESSAGE_METRICS.items()}
        for name, kind in RELAY_METRICS.items():
            found[f"master/valid_{name}"] = float(self._valid[kind])
            found[f"master/invalid_{name}"] = float(self.received[kind] - self._valid[kind])
        if self._registry.size_bytes:
            found["registrar/registry_size_bytes"] = float(self._registry.size_bytes)
        found["registrar/queued_operations"] = float(len(self._registry.pending))
        found["registrar/log/recovered"] = 1.0  # a term begins only with a recovered log
        found |= timer_metrics("registrar/state_store_ms", self._registry.commit_times_ms)
        if run_times_ms := getattr(self._allocator, "run_times_ms", ()):
            found["allocator/mesos/allocation_runs"] = float(getattr(self._allocator, "runs", 0))
            found |= timer_metrics("allocator/mesos/allocation_run_ms", run_times_ms)
        shares = [(role, share) for role, framework, share in self._allocator.shares() if role and framework is None]
        found |= {f"allocator/mesos/roles/{role}/shares/dominant": share / 1e6 for role, share in shares[:MAX_ROLES]}
        ctx.send(sender, TermMeasured(message.operation_id, tuple(found.items())))


def timer_metrics(name: str, samples: Sequence[float]) -> dict[str, float]:
    """Return the latest sample as `name`, and the count and the quantiles below it; nothing without samples."""
    if not samples:
        return {}
    ordered = sorted(samples)
    quantiles = {f"{name}/{label}": ordered[round(share * (len(ordered) - 1))] for label, share in QUANTILES.items()}
    return {name: samples[-1], f"{name}/count": float(len(samples)), **quantiles}
