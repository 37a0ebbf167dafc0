"""The Prometheus endpoint `/metrics`, whose answer prometheus_client formats. That library is loaded at the first
scrape.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from prometheus_client import generate_latest
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.openmetrics import exposition as openmetrics

from mesos_actor.actors.metrics.series import FAMILIES, PREFIX, SUFFIXES, Metrics, parse_series
from mesos_actor.features.mesos_api.master.metrics import MEASURED, Family

PLAIN = ("system/", "registrar/", "allocator/mesos/allocation_run_", "master/event_queue_")
"""Prefixes of Mesos' metrics that become gauges of the same name."""


@dataclass(frozen=True)
class Scrape:
    """One measurement of a process, as a collector of prometheus_client."""

    metrics: Metrics
    process: str
    """`master` or `slave`, as in Mesos' names."""
    exporter_families: Sequence[Family]

    def encode(self, *, open_metrics: bool) -> bytes:
        """Return Prometheus' text format, or OpenMetrics."""
        if open_metrics:
            return bytes(openmetrics.generate_latest(self))  # type: ignore[no-untyped-call]
        return generate_latest(self)

    def collect(self) -> Iterator[Metric]:
        """Yield the families that mesos_exporter has, and then our own."""
        yield from map(self._exporter_family, self.exporter_families)
        yield from map(self._resource_family, MEASURED)
        for name, value in sorted(self.metrics.items()):
            if name.startswith(PLAIN):
                yield GaugeMetricFamily("mesos_" + name.replace("/", "_"), f"Mesos' metric {name}.", value)
        yield from self._own_families()

    def _exporter_family(self, declared: Family) -> Metric:
        family = Metric(f"mesos_{self.process}_{declared.name}", declared.help, declared.kind)
        sample_name = family.name + SUFFIXES[declared.kind][0]
        for suffix in declared.suffixes:
            value = self.metrics.get(declared.metric + suffix)
            if value is None:
                continue
            labels = {}
            if declared.label:
                labels[declared.label] = declared.renamed.get(suffix, suffix)
            family.add_sample(sample_name, labels, value)
        return family

    def _resource_family(self, resource: str) -> Metric:
        total = self.metrics[f"{self.process}/{resource}_total"]
        used = self.metrics[f"{self.process}/{resource}_used"]

        text = f"Free and used {resource}; mem and disk in MiB."
        family = GaugeMetricFamily(f"mesos_{self.process}_{resource}", text, labels=["type"])
        family.add_metric(["free"], total - used)
        family.add_metric(["used"], used)
        return family

    def _own_families(self) -> list[Metric]:
        families = {name: Metric(PREFIX + name, family.help, family.kind) for name, family in sorted(FAMILIES.items())}
        for key, value in self.metrics.items():
            series = parse_series(key)
            if series is not None:
                families[series.family].add_sample(series.name, series.labels, value)
        return [family for family in families.values() if family.samples]
