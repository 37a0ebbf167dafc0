"""Specs of batches and services, as read from TOML or JSON.

A spec is fully validated before anything is sent: an unknown field, a cycle or a bad size raises one InvalidInput that
names the field, the value and the fix. Specs are plain data; a scheduler stores its initial spec as JSON.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, ClassVar, Literal

import msgspec

from ....actors.constraints import is_one_per_agent
from ....protocol.durations import duration_ms
from ....protocol.errors import InvalidInput
from ....protocol.ids import id_error
from ....protocol.messages.bounds import MAX_GANG_TASKS
from ....protocol.messages.values import Command, VolumeMount
from ....protocol.priorities import priority_error
from ....protocol.resources.bundle import Resources
from ....protocol.resources.text import shown
from ....protocol.validation.discovery import MAX_SHUTDOWN_DELAY_MS
from ....protocol.validation.mounts import mounts_error
from ....protocol.validation.rules import command_error
from ....protocol.variables import ESCAPE
from ..batch.output_names import DISCARD, OF_EACH_GROUP, is_shared, pattern_error
from .conversion import convert
from .dependencies import SAME_INDEX, Dependency, parse_dependency
from .fields import (
    MAX_INSTANCES,
    Duration,
    check_name,
    check_plain,
    check_range,
    check_role,
    check_text,
    nearest,
    parse_indexes,
)
from .sidecars import GroupShape
from .tables import VolumeTable
from .templates import RESTART

ITEM = "MESOS_ACTOR_ITEM"
"""The environment variable that holds an instance's item of `each`."""
SHUTDOWN_DELAY_MS = 3_000
"""The default for a service with ports. Covers the polling interval, the DNS TTL and a proxy's own interval."""
MAX_GROUPS = 1_000
"""The most task groups a batch may have."""


class TaskSpec(GroupShape, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One group of a batch: `instances` copies, distinguished by MESOS_ACTOR_INDEX (0, 1, …) in their environment."""

    name: str
    """The name of this group of tasks, for `after`. The ids of its tasks begin with it."""
    instances: int = 1
    """How many tasks to run. Each finds its number, from 0, in `MESOS_ACTOR_INDEX`."""
    each: tuple[str, ...] = ()
    """Run one instance per item. The item is in `MESOS_ACTOR_ITEM`, and replaces `{}` in `command` or is appended to
    it."""
    indexes: tuple[int | str, ...] | None = None
    """Run only these instances. The others count as done."""
    after: tuple[str, ...] = ()
    """Groups that must have finished first. `NAME:failed` waits for a failure instead, `NAME:ended` for any end, and
    with `NAME:same-index` instance N waits for instance N of that group alone."""
    retries: int = 0
    """How often one instance is run again after a failure. A lost host does not count: see `max_agent_losses`."""
    max_running: int = 0
    """Limit on instances that run at once; 0: no limit."""
    max_failures: int = 0
    """How many instances may fail, each after its retries, before the rest of the batch is aborted. A batch that
    continues after failures still ends as failed."""
    time_limit: Duration = 0
    """An instance that runs longer fails; 0: no limit."""
    stdout: str = ""
    """The file for standard output, as the submitting host sees it. `%a` is the index, `%4a` the same with four digits,
    `%x` the group, `%j` the job's id, `%t` the task's. By default output stays on the task's host. Not in cron jobs."""
    stderr: str = ""
    """Like `stdout`, for standard error."""
    revocable: bool | Literal["cpus"] = False
    """Run on cpus and mem that other tasks hold but do not use. An instance is preempted when they need them.
    `"cpus"`: its mem is regular."""
    gang: bool = False
    """All instances start together or not at all. If one does not finish, the others are killed, and those that have
    not finished run again together."""
    start_timeout: Duration = "5m"
    """A gang whose instances are not all running this long after their launch is killed, and placed again."""

    def check(self, where: str) -> None:
        # Explicit base class: msgspec rebuilds Struct classes, so super() without arguments would not work.
        GroupShape.check(self, where)
        check_name(self.name, where)
        check_range(self.instances, 1, MAX_INSTANCES, f"{where}.instances")
        self.chosen(where)
        self._check_each(where)
        check_range(self.retries, 0, 1_000, f"{where}.retries")
        for field in ("max_running", "max_failures"):
            check_range(getattr(self, field), 0, MAX_INSTANCES, f"{where}.{field}")
        duration_ms(self.time_limit, f"{where}.time_limit")
        for field in ("stdout", "stderr"):
            check_text(pattern := getattr(self, field), f"{where}.{field}")
            if pattern and (problem := pattern_error(pattern, self.instances)):
                raise InvalidInput(f"{where}.{field}: {problem}")
        if self.revocable and self.members():
            raise InvalidInput(f"{where}.revocable: a task with sidecars cannot be revocable; leave out one of them")
        if any(one.on_change == RESTART for shape in (self, *self.sidecar) for one in shape.template):
            raise InvalidInput(f"{where}.template: only a service has on_change = '{RESTART}'; give a signal, or none")
        if self.gang:
            self._check_gang(where)
        elif self.start_timeout != TaskSpec(name="").start_timeout:
            raise InvalidInput(f"{where}.start_timeout: applies to a gang only; set gang = true, or leave it out")

    def _check_gang(self, where: str) -> None:
        if not duration_ms(self.start_timeout, f"{where}.start_timeout"):
            raise InvalidInput(f"{where}.start_timeout: 0 is too short; write a time such as 5m")
        if (tasks := self.instances * (1 + len(self.members()))) > MAX_GANG_TASKS:
            raise InvalidInput(f"{where}.instances: a gang has at most {MAX_GANG_TASKS} tasks, this one {tasks}")
        if self.max_running or self.max_failures or any(text.endswith(f":{SAME_INDEX}") for text in self.after):
            raise InvalidInput(
                f"{where}.gang: a gang runs as a whole; leave out max_running, max_failures, {SAME_INDEX}"
            )
        for constraint in self.parsed_constraints(where):
            if constraint.is_relation and not is_one_per_agent(constraint):
                raise InvalidInput(
                    f"{where}.constraints: a gang cannot have {constraint}; its only relation is hostname:UNIQUE"
                )

    def _check_each(self, where: str) -> None:
        if self.each and len(self.each) != self.instances:
            raise InvalidInput(
                f"{where}.instances: {self.instances} is not the number of items in `each`, {len(self.each)}; "
                "leave it out"
            )
        for item in self.each:
            check_text(item, f"{where}.each")
        longest = max(range(len(self.each)), key=lambda index: len(self.each[index]), default=None)
        if longest is not None and (problem := command_error(self.with_item(self.to_command(), longest), "a task")):
            raise InvalidInput(f"{where}.each: {problem}")

    def with_item(self, command: Command, index: int) -> Command:
        """The command of the instance of this index."""
        if not self.each:
            return command
        item, argv = self.each[index], command.argv
        item = item.replace("{{", ESCAPE) if command.expands else item
        if self.command:  # never in a shell line, where the item could be split into several words
            has_place = any("{}" in word for word in argv)
            argv = tuple(word.replace("{}", item) for word in argv) if has_place else (*argv, item)
        return msgspec.structs.replace(command, argv=argv, env={**command.env, ITEM: item})

    def which(self, index: int) -> str:
        """` ('ITEM')`, truncated, to identify an instance in messages; empty without `each`."""
        return f" ({shown(self.each[index])})" if self.each else ""

    def chosen(self, where: str = "task") -> Collection[int]:
        """The indexes that are to run. Raises InvalidInput."""
        if self.indexes is None:
            return range(self.instances)
        return parse_indexes(self.indexes, self.instances, f"{where}.indexes")


class BatchSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A batch: groups of tasks with an order among them."""

    name: str
    """The job's name."""
    task: tuple[TaskSpec, ...]
    """The groups of tasks, each under a `[[task]]` header."""
    role: str = "*"
    """The role whose share and quota the tasks use, usually a team's name."""
    priority: int = 0
    """From -1000 to 1000. Waiting tasks preempt tasks of lower priority in the same team."""
    after: tuple[str, ...] = ()
    """Ids of other batches that must have finished first; `ID:failed` waits for a failure, `ID:ended` for any end."""
    failover_timeout: Duration = "1h"
    """How long the tasks keep running if the job's scheduler is down. The cluster waits at least 10 minutes."""
    output_marker: str = ""
    """Set by `submit`: the subdirectory by which tasks recognize the directories of `stdout` and `stderr`."""

    def check(self) -> None:
        """Raise InvalidInput for the first invalid field."""
        check_name(self.name, "batch")
        check_role(self.role)
        _check_priority(self.priority)
        duration_ms(self.failover_timeout, "failover_timeout")
        self.others()
        if self.output_marker and (problem := id_error(self.output_marker)):
            raise InvalidInput(f"output_marker: {problem}; leave it out")
        if not 1 <= len(self.task) <= MAX_GROUPS:
            raise InvalidInput(f"task: a batch has from 1 to {MAX_GROUPS} groups of tasks, this one {len(self.task)}")
        names = [group.name for group in self.task]
        sizes = {group.name: group.instances for group in self.task}
        dependencies = self.dependencies()
        for number, group in enumerate(self.task):
            where = f"task[{number}] ({group.name})"
            group.check(where)
            if names.index(group.name) < number:
                raise InvalidInput(f"{where}.name: used twice; give each group its own")
            for other, condition in dependencies[group.name]:
                if other not in sizes:
                    advice = nearest(other, names) or "; write the `name` of another [[task]]"
                    raise InvalidInput(f"{where}.after: there is no group {other!r}{advice}")
                if condition == SAME_INDEX and sizes[other] != group.instances:
                    raise InvalidInput(
                        f"{where}.after: {other} has {sizes[other]} instances and {group.name} {group.instances}; "
                        f"with {SAME_INDEX} give both the same number"
                    )
        if (instances := sum(sizes.values())) > MAX_INSTANCES:
            raise InvalidInput(f"task: a batch has at most {MAX_INSTANCES} instances, this one {instances}; split it")
        self.order()

    def check_names(self) -> None:
        """Raise InvalidInput for a group name that would need quotes in a shell, doubtful ports, or an output file that
        two groups share. Only for new batches: a running batch keeps its names."""
        writers: dict[str, str] = {}
        for number, group in enumerate(self.task):
            check_plain(group.name, f"task[{number}]")
            group.check_ports(f"task[{number}] ({group.name})")
            for field, pattern in (("stdout", group.stdout), ("stderr", group.stderr)):
                if not pattern or group.indexes is not None or not is_shared(pattern, OF_EACH_GROUP):
                    continue  # groups with `indexes` may divide one range of files
                if (other := writers.setdefault(pattern, group.name)) != group.name:
                    raise InvalidInput(
                        f"task[{number}] ({group.name}).{field}: {pattern!r} is also the file of {other}; put %x, the "
                        "group's name, into it"
                    )

    @property
    def saves_output(self) -> bool:
        """Whether a group names an output file on the submitting host."""
        return any({group.stdout, group.stderr} - {"", DISCARD} for group in self.task)

    def others(self) -> tuple[Dependency, ...]:
        """The batches that must have ended first, by their frameworks' ids. Raises InvalidInput."""
        found = tuple(parse_dependency(text, "after") for text in self.after)
        for name, condition in found:
            if condition == SAME_INDEX:
                raise InvalidInput(f"after: {SAME_INDEX} is for groups of one batch; wait for {name} as a whole")
            if problem := id_error(name):
                raise InvalidInput(f"after: {problem}; write what submit has printed")
        return found

    def dependencies(self) -> dict[str, tuple[Dependency, ...]]:
        """The dependencies of each group. Raises InvalidInput."""
        return {
            group.name: tuple(parse_dependency(text, f"task[{number}] ({group.name}).after") for text in group.after)
            for number, group in enumerate(self.task)
        }

    def order(self) -> list[str]:
        """The group names in dependency order. Raises InvalidInput for a cycle."""
        waits = {name: {one.name for one in others} for name, others in self.dependencies().items()}
        ordered: list[str] = []
        while waits:
            free = [name for name, others in waits.items() if not others]
            if not free:
                number, group = next(pair for pair in enumerate(self.task) if pair[1].name in waits)
                raise InvalidInput(
                    f"task[{number}] ({group.name}).after: these groups wait for one another: "
                    f"{', '.join(sorted(waits))}; take one out of an `after`"
                )
            for name in free:
                del waits[name]
            for others in waits.values():
                others.difference_update(free)
            ordered += free
        return ordered


START_FIRST, STOP_FIRST = "start-first", "stop-first"


class UpdateSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How a changed service replaces its copies. (Marathon: upgradeStrategy; the values of `order` are Docker's)"""

    parallel: int = 1
    """How many copies are replaced at a time."""
    order: str = START_FIRST
    """`start-first`: a copy is killed once its replacement is healthy, which needs resources for `parallel` extra
    copies. `stop-first`: it is killed first, so `parallel` copies are missing meanwhile. Use `stop-first` if there are
    no spare resources, or if two copies cannot run side by side."""
    healthy_after: Duration = "2s"
    """A copy is healthy once it and its sidecars have been ready (running, with passing checks) for this long."""
    start_within: Duration = "5m"
    """The update fails if no replacement is ready this long after `apply`, or after the last one became healthy. Time
    spent waiting for a host counts."""
    max_failures: int = 3
    """The update fails when this many replacements in a row have ended before they were healthy, or when healthy ones
    have ended or turned unready this often (once more for every ten copies)."""
    canary: int = 0
    """How many copies of a new version start first. The update then waits for `service promote`."""
    auto_rollback: bool = True
    """Whether a failed update returns to the last good version. Otherwise it stops where it is."""

    def check(self, where: str) -> None:
        """Raise InvalidInput for the first invalid field."""
        check_range(self.parallel, 1, MAX_INSTANCES, f"{where}.parallel")
        if self.order not in (START_FIRST, STOP_FIRST):
            raise InvalidInput(f"{where}.order: {shown(self.order)} is not one of {START_FIRST}, {STOP_FIRST}")
        check_range(self.max_failures, 1, 1_000, f"{where}.max_failures")
        check_range(self.canary, 0, MAX_INSTANCES, f"{where}.canary")
        for field in ("healthy_after", "start_within"):
            duration_ms(getattr(self, field), f"{where}.{field}")


class ServiceSpec(GroupShape, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """N copies of one task, kept running."""

    of_the_service: ClassVar = (
        *("instances", "min_instances", "placement", "scale_down", "update", "labels"),
        *("backoff", "backoff_max", "failover_timeout", "max_agent_losses", "at_most_one", "after"),
    )
    """The service-level fields: changing them replaces no copy."""

    name: str
    """The service's name. Applying a file with the same name updates the service."""
    instances: int = 1
    """How many copies to keep running. If the file leaves it out, `apply` keeps the number of a running service."""
    every_host: bool = False
    """Run one copy on each host that meets the constraints, in place of a number of `instances`."""
    at_most_one: bool = False
    """Never run a copy twice at a time. One whose host is cut off is replaced only when the host is back, or an
    operator has declared it gone. Updates are then `stop-first`."""
    after: tuple[str, ...] = ()
    """Other `[[service]]` tables of the file, which must be ready before `apply` starts or changes this one."""
    scale_down: Literal["spread", "highest"] = "spread"
    """Which copies stop when there are to be fewer. `spread` keeps the rest spread over zones and hosts, which can
    leave gaps in their numbers. `highest` stops the highest numbers, as a service with a volume always does."""
    role: str = "*"
    """The role whose share and quota the tasks use, usually a team's name."""
    priority: int = 0
    """From -1000 to 1000. Waiting tasks preempt tasks of lower priority in the same team."""
    backoff: Duration = "1s"
    """The delay before a failed copy is restarted; doubles up to `backoff_max`, and resets after success."""
    backoff_max: Duration = "1m"
    """The longest delay before a restart."""
    update: UpdateSpec = UpdateSpec()
    """How the copies are replaced when the service changes."""
    failover_timeout: Duration = "7d"
    """How long the copies keep running without the scheduler. A change takes effect at the scheduler's next start."""
    labels: dict[str, str] = {}
    """Arbitrary metadata, shown by `service list --json`."""
    kill_grace: Duration = "10s"
    """The time from the stop signal to SIGKILL, which goes to all processes."""
    shutdown_delay: Duration | None = None
    """The time between a copy's removal from the endpoints and its first signal. Default: 3s with ports, else 0."""
    min_instances: int | None = None
    """The ready copies that a drain or an update must leave. By default all; with `stop-first`, all but
    `update.parallel`."""
    volume: VolumeTable | None = None
    """A persistent volume for each copy, which then always runs on the same host. The default of `role` is then the
    service's name, and that of `update.order` is `stop-first`."""

    def mounts(self, index: int) -> tuple[VolumeMount, ...]:
        """Where copy `index` sees its volume."""
        volume = self.volume
        return (
            ()
            if volume is None
            else (VolumeMount(self.role, volume.id_of(self.name, index), volume.path or volume.name),)
        )

    @property
    def minimum(self) -> int:
        """The value of `min_instances` in effect; at most `instances`."""
        if self.min_instances is not None:
            return min(self.min_instances, self.instances)
        return max(0, self.instances - (self.update.parallel if self.update.order == STOP_FIRST else 0))

    def shutdown_delay_ms(self, where: str) -> int:
        """The shutdown delay, or its default. Raises InvalidInput."""
        if self.shutdown_delay is None:
            return SHUTDOWN_DELAY_MS if self.ports or self.fixed_ports() else 0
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
        check_range(self.instances, 0, MAX_INSTANCES, f"{where}.instances")
        check_role(self.role)
        _check_priority(self.priority)
        for field in ("backoff", "backoff_max", "failover_timeout"):
            duration_ms(getattr(self, field), f"{where}.{field}")
        self.shutdown_delay_ms(where)
        self.update.check(f"{where}.update")
        if any(self.name in one.restarts_with() for one in (self, *self.sidecar)):
            raise InvalidInput(
                f"{where}: it would be restarted whenever its own copies change; name {self.name} only in a template "
                "whose on_change is a signal or 'nothing'"
            )
        check_range(self.min_instances or 0, 0, MAX_INSTANCES, f"{where}.min_instances")
        for name in self.after:
            check_text(name, f"{where}.after")
        if self.at_most_one and self.update.order != STOP_FIRST:
            raise InvalidInput(f"{where}.at_most_one: with {START_FIRST} a copy runs twice; leave out update.order")
        if self.every_host and self.volume is not None:
            raise InvalidInput(f"{where}.every_host: a copy with a volume cannot follow the hosts; give `instances`")
        if self.volume is not None:
            self.volume.check(self.name, self.instances)
            if problem := mounts_error(msgspec.structs.replace(self.to_command(), mounts=self.mounts(0)), Resources()):
                raise InvalidInput(f"{where}.volume: {problem}")
            if self.role == "*" or self.update.order != STOP_FIRST:
                raise InvalidInput(f"{where}.volume: needs a role other than '*', and update.order = '{STOP_FIRST}'")

    def check_names(self) -> None:
        """Raise InvalidInput for a name that would need quotes in a shell. Only for new services: a running service
        keeps its name."""
        check_plain(self.name, "service")


def _check_priority(priority: int) -> None:
    if problem := priority_error(priority):
        raise InvalidInput(problem)


def batch_spec(data: Any) -> BatchSpec:
    """Build and validate a batch spec from parsed TOML or JSON. Raises InvalidInput."""
    spec = convert(data, BatchSpec)
    counted = (
        msgspec.structs.replace(group, instances=len(group.each)) if group.each and group.instances == 1 else group
        for group in spec.task
    )
    spec = msgspec.structs.replace(spec, task=tuple(counted))
    spec.check()
    return spec


def service_spec(data: Any) -> ServiceSpec:
    """Build and validate a service spec from parsed TOML or JSON. Raises InvalidInput."""
    spec = convert(data, ServiceSpec)
    if spec.volume is not None:
        spec = msgspec.structs.replace(spec, role=data.get("role", spec.name))
    if spec.volume is not None or spec.fixed_ports() or spec.at_most_one:  # a copy cannot run beside its replacement
        update = msgspec.structs.replace(spec.update, order=data.get("update", {}).get("order", STOP_FIRST))
        spec = msgspec.structs.replace(spec, update=update)
    spec.check()
    return spec
