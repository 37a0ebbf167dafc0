"""Prometheus series: their names with labels, histograms, and the text format."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate

from ...protocol.resources.bundle import MILLI, Resources
from .families import FAMILIES, PREFIX

Metrics = dict[str, float]
"""Values by name. A name is one of Apache Mesos, or a result of `series`."""

BUCKETS_S = (0.0001, 0.00025, 0.001, 0.0025, 0.01, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0, 120.0)
SUFFIXES = {"gauge": ("",), "counter": ("_total",), "histogram": ("_bucket", "_count", "_sum")}
UNITS = {"mem": 1 << 20, "disk": 1 << 20}
"""Bytes in one unit of these resources."""
_ESCAPES = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n"})
_FAMILY_OF = {PREFIX + name + suffix: name for name, one in FAMILIES.items() for suffix in SUFFIXES[one.kind]}


def series(family: str, *values: str) -> str:
    """Return `name{label="value",…}` for a gauge or counter. `values` are in the order of the family's labels."""
    kind, labels, _ = FAMILIES[family]
    pairs = ",".join(f'{label}="{value.translate(_ESCAPES)}"' for label, value in zip(labels, values, strict=True))
    return PREFIX + family + SUFFIXES[kind][0] + (pairs and f"{{{pairs}}}")


def resource_series(family: str, bundles: Iterable[tuple[tuple[str, ...], Resources]]) -> Metrics:
    """Sum the scalar resources of `(label values, resources)` pairs. The resource's name is the last label."""
    return amount_series(family, scalar_sums(bundles))


def scalar_sums(bundles: Iterable[tuple[tuple[str, ...], Resources]]) -> dict[tuple[str, ...], int]:
    """Return the thousandths of each scalar resource by the pairs' label values and the resource's name."""
    milli: dict[tuple[str, ...], int] = {}
    for values, bundle in bundles:
        for one in bundle.entries:
            if one.scalar:
                key = (*values, one.kind_name)
                milli[key] = milli.get(key, 0) + one.scalar
    return milli


def amount_series(family: str, milli: dict[tuple[str, ...], int]) -> Metrics:
    """Return the series for a result of `scalar_sums`."""
    return {
        series(family, *key): amount * UNITS.get(key[-1].removesuffix("_revocable"), 1) / MILLI
        for key, amount in milli.items()
    }


class Histogram:
    """Counts durations in the buckets BUCKETS_S."""

    def __init__(self) -> None:
        self._counts = [0] * (len(BUCKETS_S) + 1)
        self._sum_s = 0.0

    def add(self, duration_s: float) -> None:
        self._counts[bisect_left(BUCKETS_S, duration_s)] += 1
        self._sum_s += duration_s

    def series(self, family: str) -> Metrics:
        """Return the cumulative buckets, the count and the sum."""
        name, bounds = PREFIX + family, (*map(str, BUCKETS_S), "+Inf")
        found = {
            f'{name}_bucket{{le="{le}"}}': float(n) for le, n in zip(bounds, accumulate(self._counts), strict=True)
        }
        return found | {f"{name}_count": float(sum(self._counts)), f"{name}_sum": self._sum_s}


def mesos_named(metrics: Mapping[str, float]) -> Metrics:
    """Return the metrics that have Apache Mesos' names, sorted by name."""
    return dict(sorted(pair for pair in metrics.items() if not pair[0].startswith(PREFIX)))


def heading(name: str, kind: str, text: str, open_metrics: bool) -> list[str]:
    """Return a family's TYPE and HELP lines. Only OpenMetrics names a counter without `_total`."""
    name += "_total" if kind == "counter" and not open_metrics else ""
    return [f"# TYPE {name} {kind}", f"# HELP {name} {text}"]


def series_lines(metrics: Mapping[str, float], open_metrics: bool) -> Iterator[str]:
    """Format the series in `metrics` by family. Those of a newer leader's unknown families are left out."""
    samples: dict[str, list[str]] = {}
    for name, value in metrics.items():
        if family := _FAMILY_OF.get(name.partition("{")[0]):
            samples.setdefault(family, []).append(f"{name} {float(value)!r}")
    for family, lines in sorted(samples.items()):
        yield from heading(PREFIX + family, FAMILIES[family].kind, FAMILIES[family].help, open_metrics)
        yield from lines
