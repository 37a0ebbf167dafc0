"""A service's table `scale`, which configures autoscaling: the load metric, and the bounds of the number of
instances.
"""

import re
from typing import Literal

import msgspec

from mesos_actor.features.jobs.specs.fields import MAX_SERVICE_INSTANCES, Amount, Duration, check_range, check_text
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import id_error
from mesos_actor.protocol.messages.containers import CPU, Gauge
from mesos_actor.protocol.messages.values import COMMAND, HTTP, HTTPS, Check
from mesos_actor.protocol.resources.text import milli_of, shown
from mesos_actor.protocol.validation.gauges import MAX_SAMPLE_MS, gauge_error
from mesos_actor.protocol.variables import VARIABLE

MIN_INTERVAL_MS = 1_000
"""The shortest interval at which a service's load is read."""
_SOURCES = (CPU, HTTP, HTTPS, COMMAND, "shell")
_UNUSED_KEYS = {
    CPU: ("port", "headers", "json", "metric", "job", "per_copy", "combine", "timeout"),
    COMMAND: ("port", "headers"),
}


class ScaleTable(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The autoscaling settings of a service. Exactly one of `cpu`, `http`, `https`, `command` and `shell` is given."""

    min: int = 1
    """The minimum number of instances, with which a new service starts. The minimum may be 0."""
    max: int
    """The maximum number of instances."""
    cpu: float | None = None
    """The part of its `cpus` that an instance should use on average."""
    http: str = ""
    """A path to request from each ready task. Without `json` or `metric`, the response is just a number."""
    https: str = ""
    """Like `http`, over TLS."""
    command: tuple[str, ...] = ()
    """A program that prints the load as a number. The program runs in the container of a ready task."""
    shell: str = ""
    """Like `command`, as a line for `/bin/sh -c`."""
    json: str = ""
    """Where the load is in a JSON answer: keys and indexes, joined by dots. `*` stands for any text; matches are added
    up."""
    metric: str = ""
    """The name of the load's metric in Prometheus' text format, with labels if needed. Matching series are added up."""
    per_copy: Amount | None = None
    """How much load one instance handles; default: 1. For example, a load of 50 with `per_copy = 10` needs 5
    instances."""
    job: str = ""
    """The name or number of another service or batch, whose tasks are asked in place of this service's instances."""
    combine: Literal["sum", "max", "any"] | None = None
    """How the answers of several tasks are combined: the `sum` (the default for HTTP), the `max`, or `any` one (for
    commands)."""
    port: int | str | None = None
    """A name or number among the `ports` of the task that is asked; default: its first."""
    headers: dict[str, str] = {}
    """Headers of the HTTP request."""
    interval: Duration = "5s"
    """How often the load is read; at least 1s."""
    timeout: Duration | None = None
    """How long to wait for a task's answer; default: 5s, at most 30s."""
    down_after: Duration = "5m"
    """Instances stop only when they have not been needed for this long."""

    @property
    def kind(self) -> str:
        """CPU, HTTP, HTTPS or COMMAND. Raises InvalidInput."""
        given = [name for name in _SOURCES if self._has(name)]
        if len(given) != 1:
            raise InvalidInput(f"scale: has {' and '.join(given) or 'no source'}; give one of {', '.join(_SOURCES)}")
        return COMMAND if self.shell else given[0]

    def _has(self, key: str) -> bool:
        return getattr(self, key) not in (None, "", (), {})

    @property
    def interval_ms(self) -> int:
        return duration_ms(self.interval, "scale.interval")

    @property
    def down_after_ms(self) -> int:
        return duration_ms(self.down_after, "scale.down_after")

    @property
    def combination(self) -> Literal["sum", "max", "any"]:
        """The value of `combine` in effect. A command usually reads something that all instances share, whose sum would
        grow with each instance.
        """
        return self.combine or ("any" if self.kind == COMMAND else "sum")

    @property
    def needs_probe_task(self) -> bool:
        """Whether there may be neither an instance nor another job to ask."""
        return not self.min and not self.job

    def bounded(self, instances: int) -> int:
        """Return the nearest number from `min` to `max`."""
        return max(self.min, min(instances, self.max))

    def per_copy_milli(self, millicpus: int) -> int:
        """How much load an instance with these cpus handles, in thousandths. Raises InvalidInput."""
        if self.cpu is not None:
            return round(self.cpu * millicpus)
        return milli_of("scale.per_copy", 1 if self.per_copy is None else self.per_copy, sized=False)

    def to_gauge(self) -> Gauge:
        """Return the gauge by which the load is read. Raises InvalidInput."""
        if self.kind == CPU:
            return Gauge(Check(CPU, timeout_ms=min(self.interval_ms, MAX_SAMPLE_MS)))

        check = Check(
            self.kind,
            argv=("/bin/sh", "-c", self.shell) if self.shell else self.command,
            path=self.http or self.https or "/",
            headers=tuple(self.headers.items()),
            timeout_ms=duration_ms("5s" if self.timeout is None else self.timeout, "scale.timeout"),
        )
        return Gauge(check, "" if self.port is None else str(self.port), self.json, self.metric)

    def check(self, millicpus: int) -> None:
        """Raise InvalidInput for the first invalid field, in a service whose instances have these cpus."""
        check_range(self.min, 0, MAX_SERVICE_INSTANCES, "scale.min")
        check_range(self.max, max(1, self.min), MAX_SERVICE_INSTANCES, "scale.max")
        duration_ms(self.down_after, "scale.down_after")
        if self.interval_ms < MIN_INTERVAL_MS:
            raise InvalidInput(f"scale.interval: {shown(self.interval)} is too short; give 1s or more")

        self._check_source()
        if self.cpu is not None and not 0 < self.cpu <= 1:
            raise InvalidInput(f"scale.cpu: {self.cpu:g} is not a part of an instance's cpus; write 0.7 for 70%")
        if self.per_copy_milli(millicpus) <= 0:
            key = CPU if self.kind == CPU else "per_copy"
            raise InvalidInput(f"scale.{key}: an instance would handle nothing; give it more than 0")

    def _check_source(self) -> None:
        for key in _UNUSED_KEYS.get(self.kind, ()):
            if self._has(key):
                raise InvalidInput(f"scale.{key}: has no meaning with `{self.kind}`; leave it out")
        if self.needs_probe_task and self.kind != COMMAND:
            raise InvalidInput(
                "scale.min: with 0 instances there is no instance to ask; set scale.min to 1, or take the "
                "number from a `command`, or by `http` from another `job`"
            )
        if "://" in (self.http or self.https).partition("?")[0]:
            raise InvalidInput(
                f"scale.{self.kind}: is a URL; give a path, and the `job` that serves it. For a server outside the "
                'cluster, write shell = "curl -fsS URL"'
            )

        for key in ("command", "shell", "json", "metric", "job"):
            check_text("".join(getattr(self, key)), f"scale.{key}")
        if self.job and id_error(self.job):
            raise InvalidInput(f"scale.job: {id_error(self.job)}; give a name or number from: mesos-actor jobs")
        if self.port is not None and not re.fullmatch(r"\w[\w-]*", str(self.port), re.ASCII):
            raise InvalidInput(f"scale.port: {shown(self.port)} is not a port; give a name or number in `ports`")
        if VARIABLE.search(" ".join((*self.command, self.shell))):
            raise InvalidInput(
                "scale: variables are not replaced in its command; put them into `env`, and let the command read its "
                "environment"
            )

        problem = gauge_error(self.to_gauge())
        if problem:
            raise InvalidInput(f"scale: {problem}")
