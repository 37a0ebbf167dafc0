"""Exports one OpenTelemetry trace for each ended task, by OTLP over HTTP. Needs the extra `tracing`.

The spans are built afterwards from the task's history row, so tracing adds nothing to the path of a task. The SDK reads
its standard variables, such as OTEL_EXPORTER_OTLP_HEADERS, OTEL_TRACES_SAMPLER and OTEL_RESOURCE_ATTRIBUTES.
"""

import hashlib
import logging
import os
from collections.abc import Callable, Sequence

from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter
from opentelemetry.sdk.trace.id_generator import IdGenerator

from mesos_actor._version import __version__
from mesos_actor.features.history.spans import spans, trace_id
from mesos_actor.protocol.messages.history import TaskHistory

MAX_QUEUED_SPANS = 20_000
"""The most spans that wait for their export. Beyond that the SDK drops spans, and logs that it did."""
EXPORT_DELAY_MS = 1_000
"""The interval at which queued spans are exported."""
TIMEOUT_S = 5
"""The time limit of one export of spans."""
ATTRIBUTES = (
    *("task_id", "name", "framework_id", "framework_name", "principal", "role", "agent_id"),
    *("state", "reason", "cpus_milli", "mem_bytes", "cpu_time_ms", "memory_peak_bytes", "signal"),
)
"""The fields that become the attributes `mesos_actor.FIELD` of the root span, if they have a value."""
GOOD_ENDS = ("FINISHED", "KILLED")
"""The task states whose spans are not marked as errors."""


class _DerivedIds(IdGenerator):
    """Gives a task the same ids on every master, so that a repeated export after a failover is recognisable."""

    def __init__(self) -> None:
        self.trace = self.step = ""

    def generate_trace_id(self) -> int:
        return int(self.trace, 16)

    def generate_span_id(self) -> int:
        return int.from_bytes(hashlib.blake2b(f"{self.trace} {self.step}".encode(), digest_size=8).digest())


class _Forwarder(logging.Handler):
    def __init__(self, warn: Callable[[str], None]) -> None:
        super().__init__(logging.WARNING)
        self._warn = warn

    def emit(self, record: logging.LogRecord) -> None:
        self._warn(record.getMessage())


def http_exporter(endpoint: str, warn: Callable[[str], None]) -> SpanExporter:
    """Return an exporter to the base URL of a receiver. `warn` is called with the SDK's warnings, on any thread."""
    logger = logging.getLogger("opentelemetry")
    logger.handlers = [_Forwarder(warn)]
    logger.propagate = False
    return OTLPSpanExporter(f"{endpoint.rstrip('/').removesuffix('/v1/traces')}/v1/traces", timeout=TIMEOUT_S)


class TaskTracer:
    """An exporter that turns history rows of tasks into OpenTelemetry spans. Call `export` from one thread only; the
    SDK sends from a thread of its own.
    """

    def __init__(self, exporter: SpanExporter) -> None:
        self._ids = _DerivedIds()
        service = {"service.name": os.environ.get("OTEL_SERVICE_NAME", "mesos-actor"), "service.version": __version__}
        self.provider = TracerProvider(resource=Resource.create(service), id_generator=self._ids)
        self.provider.add_span_processor(BatchSpanProcessor(exporter, MAX_QUEUED_SPANS, EXPORT_DELAY_MS))
        self._tracer = self.provider.get_tracer("mesos_actor", __version__)

    def export(self, tasks: Sequence[TaskHistory]) -> None:
        """Queue a root span for each ended task, with one child for each step."""
        for task in tasks:
            if not (steps := spans(task, task.ended_us)):
                continue
            self._ids.trace = trace_id(task)
            self._ids.step = ""
            shared = {"mesos_actor.cause": task.cause, "host.name": task.hostname}
            own = {f"mesos_actor.{name}": getattr(task, name) for name in ATTRIBUTES}
            own |= {"process.exit.code": task.exit_status, **shared}
            attributes = {name: value for name, value in own.items() if value not in (None, "")}
            root = self._tracer.start_span("task", attributes=attributes, start_time=steps[0].start_us * 1_000)
            if not root.is_recording():
                continue
            if task.state not in GOOD_ENDS:
                root.set_status(trace.StatusCode.ERROR, task.message or task.reason)
            parent = trace.set_span_in_context(root)
            for name, start_us, end_us in steps:
                self._ids.step = name
                child = self._tracer.start_span(name, parent, attributes=shared, start_time=start_us * 1_000)
                child.end(end_us * 1_000)
            root.end(task.ended_us * 1_000)
