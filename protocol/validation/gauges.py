"""Validation of gauges: the metrics that are read from tasks to autoscale a service."""

import re

from msgspec.structs import replace

from mesos_actor.protocol.messages.containers import CPU, Gauge
from mesos_actor.protocol.messages.values import COMMAND, HTTP, HTTPS
from mesos_actor.protocol.resources.text import shown
from mesos_actor.protocol.validation.checks import check_error

MAX_SAMPLE_MS = 30_000
"""The longest timeout for reading a gauge."""
MAX_SELECTOR_CHARS = 300
"""The most characters in a gauge's port, JSON path or metric name."""
MAX_VALUE = 10**13
"""The largest value of a gauge. The sum of a hundred such numbers, in thousandths, fits in 64 bits."""
METRIC_LABEL = r'(\w++)\s*+=\s*+"((?:[^"\\]|\\.)*+)"'
"""A regular expression for one label of a Prometheus metric, `name="value"`."""


def gauge_error(gauge: Gauge) -> str | None:
    """Return why no task could be asked for this gauge, or None."""
    check = gauge.check
    if not 0 < check.timeout_ms <= MAX_SAMPLE_MS:
        return f"'timeout' must be from 1ms to {MAX_SAMPLE_MS // 1_000}s"
    if max(map(len, (gauge.port, gauge.json_path, gauge.metric))) > MAX_SELECTOR_CHARS:
        return f"'port', 'json' and 'metric' may have {MAX_SELECTOR_CHARS} characters each"
    if gauge.json_path and gauge.metric:
        return "has both 'json' and 'metric'; give the one for the answer's format"
    if gauge.metric and not re.fullmatch(rf"[\w:]+(\{{(\s*{METRIC_LABEL}\s*+,?)*\}})?", gauge.metric):
        return f"""'metric' {shown(gauge.metric)} is not like NAME or NAME{{label="value"}}; PromQL is not evaluated"""

    if check.kind in (HTTP, HTTPS):
        return check_error(replace(check, port=1), None)  # each task has its own port
    if check.kind == COMMAND:
        return check_error(check, None)
    return None if check.kind == CPU else f"the kind {shown(check.kind)} gives no number"
