"""One version of a service: its spec, and the launch data derived from it. Pure."""

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from mesos_actor.actors.constraints import first_unmet, parse_constraint
from mesos_actor.features.jobs.placement import borrowing_refusal, fill, listed
from mesos_actor.features.jobs.specs.mounts import parse_mounts
from mesos_actor.features.jobs.specs.services import ServiceSpec
from mesos_actor.features.jobs.specs.sidecars import MAX_GROUPS_PER_VERSION, TaskWithSidecars
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.environment import INDEX, LAUNCH
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.message_sizes import task_bytes
from mesos_actor.protocol.messages.values import Command, Offer, Task
from mesos_actor.protocol.resources.bundle import Resources, port_resources

MAIN = ""
"""The name of the main task among the parts of an instance."""
NUMBERS_BYTES = 256
"""Size allowed for a task beyond its command and resources: the numbers in its id and environment."""
PORT_BYTES = 128
"""Size allowed for one port in the environment and the discovery metadata."""
ONE_PER_AGENT = parse_constraint("agent:UNIQUE")
"""The constraint that allows only one instance on each agent."""


def _editable_texts(command: Command) -> dict[str, str]:
    return {file.path: file.text for file in command.templates if not file.restarts}


def _without_texts(command: Command) -> Command:
    paths = _editable_texts(command)
    templates = (replace(file, text="") if file.path in paths else file for file in command.templates)
    return replace(command, templates=tuple(templates))


def _requiring_volumes(task: Task) -> Task:
    """Return the task with `requires_volumes` for its image and its sidecars' images. An init step ends anyway."""
    if isinstance(task, TaskWithSidecars):
        task = replace(task, sidecars=tuple(map(_requiring_volumes, task.sidecars)))
    command = task.command
    if task.init or command is None or command.container is None or not command.image:
        return task
    return replace(task, command=replace(command, container=replace(command.container, requires_volumes=True)))


class Version:
    """A service's spec with a version number, which distinguishes its tasks from those of other versions."""

    def __init__(self, number: int, spec: ServiceSpec) -> None:
        where = f"service ({spec.name})"
        self.number = number
        self.spec = spec
        self.shutdown_delay_ms = spec.shutdown_delay_ms(where)
        self.command = spec.to_command()
        self.borrowed = parse_mounts(spec.mounts, spec.role, where)
        self.resources = spec.total_resources(where)
        #: What a demand says of one instance: its scalars and fixed ports.
        self.shape = self.resources + port_resources(spec.fixed_ports())
        self.constraints = spec.parsed_constraints(where)
        # An instance with a volume can run nowhere else, so no other may take its fixed ports while it is down.
        if spec.every_host or (spec.volumes and spec.fixed_ports()):
            self.constraints += (ONE_PER_AGENT,)
        self.has_relations = any(constraint.is_relation for constraint in self.constraints)

        self.limits = spec.task_limits(where)
        self.checks = spec.checks(where)
        self.sidecars = spec.sample_sidecars()
        #: The tasks that must all be ready for an instance to be.
        self.parts = (MAIN, *(sidecar.name for sidecar in spec.sidecar))
        self.grace_ms = duration_ms(spec.kill_grace, where)

    def runs_the_same_as(self, other: Version) -> bool:
        """Whether both versions run identical tasks. Notation (`1GiB`, `1024`) and service-level settings (number of
        instances, update policy) are ignored."""
        return self._fixed_identity() == other._fixed_identity() and self.editable_texts() == other.editable_texts()

    def differs_only_in_texts(self, other: Version) -> bool:
        """Whether a running instance can move between both versions by getting other `editable_texts`."""
        return bool(self.editable_texts()) and self._fixed_identity() == other._fixed_identity()

    def editable_texts(self) -> dict[str, dict[str, str]]:
        """For each part that has templates whose change restarts nothing, their texts by path."""
        commands = {MAIN: self.command} | {task.name: task.command for task in self.sidecars if not task.init}
        return {part: texts for part, command in commands.items() if command and (texts := _editable_texts(command))}

    def _fixed_identity(self) -> tuple[Any, ...]:
        """Everything that cannot change without replacing the tasks."""
        sidecars = [replace(task, command=task.command and _without_texts(task.command)) for task in self.sidecars]
        published: tuple[str, ...] = ()
        if self.spec.container is not None:
            published = self.spec.container.publish

        own = zip(self.spec.own_mounts(0), self.spec.volumes, strict=True)
        volumes = {mount: table.size_milli for mount, table in own}
        return (
            _without_texts(self.command),
            self.resources,
            self.constraints,
            self.limits,
            self.grace_ms,
            sidecars,
            volumes,
            self.borrowed,
            self.spec.port_list(),
            published,
            self.checks,
            self.shutdown_delay_ms,
        )

    def with_service_of(self, spec: ServiceSpec) -> ServiceSpec:
        """This version's spec, with the service-level settings of `spec`."""
        return replace(self.spec, **{name: getattr(spec, name) for name in ServiceSpec.of_the_service})

    def refusal(self, offer: Offer) -> str | None:
        """Why the agent of `offer` cannot run a task of this version, or None."""
        return first_unmet(self.constraints, offer) or self.mount_refusal(offer)

    def mount_refusal(self, offer: Offer) -> str | None:
        """Why a task on `offer` would lack a volume in `mounts`, or None."""
        return borrowing_refusal(self.borrowed, offer)

    def fit(self, available: Resources, limit: int, free_bytes: int) -> tuple[list[Resources], Resources, int]:
        """Return the resources of up to `limit` tasks that fit in `available` and in `free_bytes` of a message, and the
        remainder of both.
        """
        if self.sidecars:
            limit = min(limit, MAX_GROUPS_PER_VERSION)
        if limit <= 0:
            return [], available, free_bytes

        bundles, rest = fill(available, self.resources, self.spec.picked_ports, limit, self.spec.fixed_ports())
        if not bundles:
            return [], available, free_bytes

        size_bytes = self._max_task_bytes(bundles)
        if size_bytes * len(bundles) > free_bytes:
            limit = free_bytes // size_bytes
            bundles, rest = fill(available, self.resources, self.spec.picked_ports, limit, self.spec.fixed_ports())
        return bundles, rest, free_bytes - size_bytes * len(bundles)

    def _max_task_bytes(self, bundles: Sequence[Resources]) -> int:
        """The maximum encoded size of a task with any of these bundles."""
        nothing = Resources(())
        command = replace(self.command, mounts=self.borrowed)
        plain = Task(TaskId(""), nothing, command, name=self.spec.name, limits=self.limits)
        size_bytes = (
            task_bytes(replace(plain, **self.checks))
            + NUMBERS_BYTES
            + len(self.spec.name)
            + (self.spec.picked_ports + len(self.spec.fixed_ports())) * PORT_BYTES
        )
        size_bytes += sum(task_bytes(sidecar) + 2 * NUMBERS_BYTES for sidecar in self.sidecars)
        return size_bytes + max(task_bytes(Task(task_id=TaskId(""), resources=bundle)) for bundle in bundles)

    def task(self, task_id: TaskId, index: int, resources: Resources, ports: tuple[int, ...], launch: int) -> Task:
        """The task of this version for instance `index`. `ports` are the values of its PORT0, PORT1, ..."""
        command = self.spec.command_with_ports(self.command, ports)
        command.env[INDEX] = str(index)
        command.env[LAUNCH] = str(launch)
        if self.spec.uses_volumes:
            command = replace(command, mounts=(*self.spec.own_mounts(index), *self.borrowed))

        task = Task(
            task_id=task_id,
            name=self.spec.name,
            resources=listed(resources),
            command=command,
            discovery=self.spec.discovery(ports),
            shutdown_delay_ms=self.shutdown_delay_ms,
            kill_grace_ms=self.grace_ms,
            limits=self.limits,
        )
        task = self.spec.with_sidecars(self.spec.with_checks(task))
        return _requiring_volumes(task) if self.spec.requires_volumes else task
