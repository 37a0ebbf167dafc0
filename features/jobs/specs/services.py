"""Specs of services, as read from TOML or JSON. They are validated like those of batches in `jobs`."""

import math
import re
from typing import Any, ClassVar, Literal

import msgspec

from mesos_actor.features.jobs.specs.conversion import convert
from mesos_actor.features.jobs.specs.fields import (
    MAX_SERVICE_INSTANCES,
    Duration,
    check_name,
    check_plain,
    check_priority,
    check_range,
    check_role,
    check_text,
)
from mesos_actor.features.jobs.specs.front_ends import SERVICE
from mesos_actor.features.jobs.specs.mounts import check_mounts, parse_mounts
from mesos_actor.features.jobs.specs.notify import check_notify
from mesos_actor.features.jobs.specs.scale import ScaleTable
from mesos_actor.features.jobs.specs.sections import VolumeTable, check_volumes
from mesos_actor.features.jobs.specs.sidecars import GroupShape
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import VolumeMount
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.text import shown
from mesos_actor.protocol.validation.discovery import MAX_SHUTDOWN_DELAY_MS
from mesos_actor.protocol.validation.mounts import mounts_error

SHUTDOWN_DELAY_MS = 3_000
"""The default `shutdown_delay` of a service with ports. Covers the polling interval, the DNS TTL and a proxy's own
interval.
"""
START_FIRST = "start-first"
"""The update order in which a replacement starts before the old instance stops."""
STOP_FIRST = "stop-first"
"""The update order in which the old instance stops before its replacement starts."""
PERCENTAGE = re.compile(r"([1-9][0-9]?|100)%")
"""The pattern of a percentage in `update.parallel`."""


class UpdateSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The settings of a service's rolling update, which replaces its instances after a change. (Marathon:
    upgradeStrategy; the values of `order` are Docker's)
    """

    parallel: int | str = 1
    """How many instances are replaced at a time: a number, or a percentage of the instances such as `"25%"`, which is
    rounded up."""
    order: str = START_FIRST
    """`start-first`: an instance is killed once its replacement is healthy, which needs resources for `parallel` extra
    instances. `stop-first`: the old instance is killed first, so `parallel` instances are missing meanwhile. Use
    `stop-first` if there are no spare resources, or if two instances cannot run side by side."""
    healthy_after: Duration = "2s"
    """An instance is healthy once it and its sidecars have been ready (running, with passing checks) for this long."""
    start_within: Duration = "5m"
    """The update fails if no replacement is ready this long after `apply`, or after the last one became healthy. Time
    spent waiting for a host counts."""
    max_failures: int = 3
    """The update fails when this many replacements in a row have ended before they were healthy, or when healthy
    replacements have ended or turned unready this often (once more for every ten instances)."""
    canary: int = 0
    """How many instances of a new version start first. The update then waits for `service promote`."""
    auto_rollback: bool = True
    """Whether a failed update returns to the last good version. Otherwise the update stops where it is."""

    def check(self, where: str) -> None:
        """Raise InvalidInput for the first invalid field."""
        if isinstance(self.parallel, int):
            check_range(self.parallel, 1, MAX_SERVICE_INSTANCES, f"{where}.parallel")
        elif not PERCENTAGE.fullmatch(self.parallel):
            raise InvalidInput(f'{where}.parallel: {shown(self.parallel)} is no number, and not from "1%" to "100%"')
        if self.order not in (START_FIRST, STOP_FIRST):
            raise InvalidInput(f"{where}.order: {shown(self.order)} is not one of {START_FIRST}, {STOP_FIRST}")
        check_range(self.max_failures, 1, 1_000, f"{where}.max_failures")
        check_range(self.canary, 0, MAX_SERVICE_INSTANCES, f"{where}.canary")
        for field in ("healthy_after", "start_within"):
            duration_ms(getattr(self, field), f"{where}.{field}")

    def parallel_of(self, instances: int) -> int:
        """Return how many of so many instances are replaced at a time; at least one."""
        if isinstance(self.parallel, int):
            return self.parallel
        percent = int(self.parallel.removesuffix("%"))
        return max(1, math.ceil(instances * percent / 100))


class ServiceSpec(GroupShape, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The spec of a service: N instances of one task, kept running."""

    of_the_service: ClassVar = (
        "instances",
        "min_instances",
        "placement",
        "scale",
        "scale_down",
        "update",
        "labels",
        "notify",
        "backoff",
        "backoff_max",
        "failover_timeout",
        "max_agent_losses",
        "at_most_one",
        "after",
    )
    """The service-level fields: changing them replaces no instance."""

    name: str
    """The service's name. Applying a file with the same name updates the service."""
    instances: int = 1
    """How many instances to keep running. If the file leaves it out, `apply` keeps the number of a running service."""
    scale: ScaleTable | None = None
    """Lets the number of instances [follow the load](../work/autoscaling.md), in place of `instances`."""
    every_host: bool = False
    """Run one instance on each host that meets the constraints, in place of a number of `instances`."""
    at_most_one: bool = False
    """Never run an instance twice at a time. An instance whose host is cut off is replaced only when the host is back,
    or an operator has declared the host gone. Updates are then `stop-first`, and no instance runs on an ephemeral
    host."""
    after: tuple[str, ...] = ()
    """Other `[[service]]` tables of the file, which must be ready before `apply` starts or changes this service."""
    scale_down: Literal["spread", "highest"] = "spread"
    """Which instances stop when there are to be fewer. `spread` keeps the rest spread over zones and hosts, which can
    leave gaps in their numbers. `highest` stops the highest numbers, as a service with a volume always does."""
    role: str = "*"
    """The role whose share and quota the tasks use, usually a team's name. `*`: your default role."""
    priority: int = 0
    """From -1000 to 1000. Waiting tasks preempt tasks of lower priority: your own tasks, and your team's preemptible
    tasks."""
    parent: str = ""
    """The number or id of a job that [owns](../work/queue.md#drivers-and-workers) this service. The service is
    cancelled when that job ends."""
    backoff: Duration = "1s"
    """The delay before a restart, after an exit with 0 or a second failure in a row; doubles up to `backoff_max`."""
    backoff_max: Duration = "1m"
    """The longest delay before a restart."""
    update: UpdateSpec = UpdateSpec()
    """How the instances are replaced when the service changes."""
    failover_timeout: Duration = "7d"
    """How long the instances keep running if the scheduler keeps failing. A change takes effect at its next start."""
    labels: dict[str, str] = {}
    """Arbitrary metadata, shown by `service list --json`."""
    notify: str = ""
    """Addresses, separated by commas, that are [told](../work/watching.md#getting-notified) when the service has
    ended."""
    kill_grace: Duration = "10s"
    """The time from the stop signal to SIGKILL, which goes to all processes."""
    shutdown_delay: Duration | None = None
    """The time between an instance's removal from the endpoints and its first signal. Default: 3s with ports, else
    0."""
    min_instances: int | None = None
    """The ready instances that a drain or an update must leave. By default all; with `stop-first`, all but
    `update.parallel`. With `scale`, a drain leaves `scale.min`."""
    volume: VolumeTable | tuple[VolumeTable, ...] | None = None
    """One or several persistent volumes for each instance, which then always runs on the same host. The default of
    `role` is then the service's name if you may use that role, and that of `update.order` is `stop-first`."""
    mounts: tuple[str, ...] = ()
    """Other persistent volumes of the service's role, including volumes that another service is using, as `VOLUME:NAME`
    in the sandbox or, with an image, `VOLUME:PATH[:ro]`. All instances run on the volumes' host."""
    requires_volumes: bool | msgspec.UnsetType = msgspec.UNSET
    """No instance starts while a `VOLUME` of its images lacks a volume and is not `ephemeral`. The scheduler sets this
    for each new version, so that those which a release before 0.8 has stored keep running."""

    def with_instances(self, instances: int) -> ServiceSpec:
        """This spec with so many instances, or as near to that as its table `scale` allows."""
        if self.scale is not None:
            instances = self.scale.bounded(instances)
        return msgspec.structs.replace(self, instances=instances)

    @property
    def volumes(self) -> tuple[VolumeTable, ...]:
        """The tables of `volume`, however many there are."""
        if isinstance(self.volume, VolumeTable):
            return (self.volume,)
        return self.volume or ()

    @property
    def uses_volumes(self) -> bool:
        """Whether volumes, its own or mounted ones, decide where an instance runs."""
        return bool(self.volumes or self.mounts)

    def own_mounts(self, index: int) -> tuple[VolumeMount, ...]:
        """Where instance `index` sees its volumes."""
        return tuple(
            VolumeMount(self.role, volume.id_of(self.name, index), volume.path or volume.name)
            for volume in self.volumes
        )

    @property
    def minimum(self) -> int:
        """The value of `min_instances` in effect; at most `instances`."""
        if self.min_instances is not None:
            return min(self.min_instances, self.instances)
        if self.update.order == STOP_FIRST:
            return max(0, self.instances - self.update.parallel_of(self.instances))
        return self.instances

    @property
    def firm_instances(self) -> int:
        """The instances that never yield to other work. Only a service that scales by itself has further ones."""
        if self.scale is None:
            return self.instances
        return max(self.scale.min, self.min_instances or 0)

    @property
    def needs_lasting_host(self) -> bool:
        """Whether no ephemeral host will do. Such a host is removed when it stays unreachable, with its volumes, and
        although an instance may still run there. The instances of `every_host` never move, so they cannot run twice."""
        return bool(self.volumes) or (self.at_most_one and not self.every_host)

    @property
    def drain_minimum(self) -> int:
        """The ready instances that a drain must leave. A service that scales may want more than will ever find
        capacity."""
        if self.scale is None or self.min_instances is not None:
            return self.minimum
        return min(self.minimum, self.scale.min)

    def shutdown_delay_ms(self, where: str) -> int:
        """The shutdown delay, or its default. Raises InvalidInput."""
        if self.shutdown_delay is None:
            if self.ports or self.fixed_ports():
                return SHUTDOWN_DELAY_MS
            return 0

        delay_ms = duration_ms(self.shutdown_delay, f"{where}.shutdown_delay")
        if delay_ms > MAX_SHUTDOWN_DELAY_MS:
            raise InvalidInput(
                f"{where}.shutdown_delay: {shown(self.shutdown_delay)} is longer than "
                f"{MAX_SHUTDOWN_DELAY_MS // 1_000} s; use kill_grace for requests that take long"
            )
        return delay_ms

    def check(self, where: str = "service") -> None:
        GroupShape.check(self, where)
        check_name(self.name, where)
        self._check_scale(where)
        check_range(self.instances, 0, MAX_SERVICE_INSTANCES, f"{where}.instances")
        check_role(self.role)
        check_priority(self.priority)
        for field in ("backoff", "backoff_max", "failover_timeout"):
            duration_ms(getattr(self, field), f"{where}.{field}")

        check_text(self.parent, f"{where}.parent")
        check_notify(self.notify)
        self.shutdown_delay_ms(where)
        self.update.check(f"{where}.update")
        if any(self.name in shape.restarts_with() for shape in (self, *self.sidecar)):
            raise InvalidInput(
                f"{where}: the service would be restarted whenever its own instances change; name {self.name} "
                "only in a template whose on_change is a signal or 'nothing'"
            )

        check_range(self.min_instances or 0, 0, MAX_SERVICE_INSTANCES, f"{where}.min_instances")
        for name in self.after:
            check_text(name, f"{where}.after")
        if self.at_most_one and self.update.order != STOP_FIRST:
            raise InvalidInput(
                f"{where}.at_most_one: with {START_FIRST} an instance runs twice; leave out update.order"
            )
        if self.every_host and self.uses_volumes:
            raise InvalidInput(
                f"{where}.every_host: an instance with a volume cannot follow the hosts; give `instances`"
            )
        if self.volumes:
            check_volumes(self.volumes, self.name, self.instances)
            problem = mounts_error(msgspec.structs.replace(self.to_command(), mounts=self.own_mounts(0)), Resources())
            if problem:
                raise InvalidInput(f"{where}.volume: {problem}")
            if self.role == "*" or self.update.order != STOP_FIRST:
                raise InvalidInput(f"{where}.volume: needs a role other than '*', and update.order = '{STOP_FIRST}'")
        if self.mounts:
            self._check_mounts(where)

    def _check_mounts(self, where: str) -> None:
        check_mounts(self.mounts, msgspec.structs.replace(self.to_command(), mounts=self.own_mounts(0)), where)
        own_prefixes = tuple(f"{self.name}.{volume.name}." for volume in self.volumes)
        for mount in parse_mounts(self.mounts, self.role, where):
            if mount.volume_id.startswith(own_prefixes):
                raise InvalidInput(f"{where}.mounts: {mount.volume_id} is the service's own volume; leave it out")

    def _check_scale(self, where: str) -> None:
        table = self.scale
        if table is None:
            return

        table.check(self.resources(where).millicpus())
        if self.every_host:
            raise InvalidInput("scale: with every_host there are as many instances as hosts; leave out one of them")
        if table.job == self.name:
            raise InvalidInput("scale.job: names the service itself; leave it out")
        if isinstance(table.port, str) and not table.job:
            names = {
                name for index, port in enumerate(self.port_list()) for name in (port.name.lower(), f"port{index}")
            }
            if table.port.lower() not in names:
                raise InvalidInput(f"scale.port: the instances have no port {shown(table.port)}; add it to `ports`")
        if (table.http or table.https) and not (table.job or self.ports or self.fixed_ports()):
            raise InvalidInput(
                f"scale.{table.kind}: the instances have no port to ask; add `ports`, or name another `job`"
            )
        if self.volumes:
            check_volumes(self.volumes, self.name, table.max)

    def check_names(self) -> None:
        """Raise InvalidInput for a name that would need quotes in a shell. Only for new services: a running service
        keeps its name."""
        check_plain(self.name, "service")


def service_spec(data: Any) -> ServiceSpec:
    """Build and validate a service spec from parsed TOML or JSON. Raises InvalidInput."""
    if isinstance(data, dict) and "task" not in data:
        SERVICE.check_keys(data)
    spec = convert(data, ServiceSpec)
    if spec.scale is not None:
        spec = spec.with_instances(data.get("instances", 0))
    if spec.volumes:
        spec = msgspec.structs.replace(spec, role=data.get("role", spec.name))
    if spec.volumes or spec.fixed_ports() or spec.at_most_one:  # an instance cannot run beside its replacement
        update = msgspec.structs.replace(spec.update, order=data.get("update", {}).get("order", STOP_FIRST))
        spec = msgspec.structs.replace(spec, update=update)
    spec.check()
    return spec
