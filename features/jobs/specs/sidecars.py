"""Sidecars in specs: further commands that form a task group with each instance of a batch or a service.

A scheduler places the group as one task, and tracks only the main task. The agent ends the sidecars after that task,
and fails that task if a sidecar fails.
"""

import re
from collections.abc import Sequence

import msgspec
from msgspec.structs import asdict, replace

from mesos_actor.actors.constraints import KEEPS_LIMITS, Constraint
from mesos_actor.features.jobs.specs.fields import Amount, Duration, Size, check_text
from mesos_actor.features.jobs.specs.sections import ContainerTable
from mesos_actor.features.jobs.specs.task_shape import Shape
from mesos_actor.features.jobs.specs.templates import NOTHING
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import SIDECAR_NAME, Role, TaskId
from mesos_actor.protocol.messages.clients import Needs
from mesos_actor.protocol.messages.values import Command, Launch, Task
from mesos_actor.protocol.resources.bundle import Resources, port_resources
from mesos_actor.protocol.resources.text import shown
lazy from mesos_actor.protocol.validation.task_group import sharing_error

MAX_SIDECARS = 10
"""The most sidecars of one task, and also the most init steps."""
MAX_GROUPS_PER_VERSION = 300
"""The most instances with sidecars of one version in one Accept, which has at most 1,000 operations."""
_INHERITED = re.compile(r"PORT\d+|PORT_[A-Z0-9_]+|MESOS_ACTOR_(INDEX|ITEM)").fullmatch
OF_THE_MAIN_TASK = ("ports", "constraints", "gpu_model", "gpu_mem", "placement", "max_agent_losses", "readiness_check")
"""The keys that apply to a whole task group, and that a sidecar therefore may not set."""


MAX_ASKED = 25
"""The most constraints and secrets of a task in the query `fit`."""


class SidecarSpec(Shape, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The spec of a sidecar, a command that runs beside a main task. It sees the main task's ports, index and item in
    its environment.
    """

    name: str
    """The sidecar's name, unique among the task's sidecars. Its task id is `MAIN_TASK:NAME`."""
    cpus: Amount = 0.1
    """The cores that the sidecar requests, in addition to the main task's."""
    kill_grace: Duration = "10s"
    """The time from the stop signal to SIGKILL, which goes to all processes."""

    def task(self, main: Task, resources: Resources) -> Task:
        """Return the sidecar of the task `main`."""
        assert main.command is not None
        inherited = {name: value for name, value in main.command.env.items() if _INHERITED(name)}
        command = replace(self.to_command(), env=inherited | self.env)
        return Task(
            TaskId(f"{main.task_id}:{self.name}"),
            resources,
            command,
            name=self.name,
            kill_grace_ms=duration_ms(self.kill_grace, "kill_grace"),
            limits=self.task_limits("sidecar"),
            group=main.task_id,
            sidecar=True,
            **self.checks("sidecar", _with_ports_of(main.command, command)),
        )


def _with_ports_of(main: Command, own: Command) -> Command:
    if main.container is None or own.container is None:
        return own
    return replace(own, container=replace(own.container, ports=main.container.ports))


class TaskWithSidecars(Task, frozen=True):
    """A main task together with its sidecars. Never sent: `launches` separates them."""

    sidecars: tuple[Task, ...] = ()


class InitSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The spec of an init step, a command that runs before a task. It has the variables, secrets, files, user, umask
    and container of its task.
    """

    name: str
    """The step's name, unique among the task's steps and sidecars. Its task id is `MAIN_TASK:NAME`."""
    command: tuple[str, ...] = ()
    """The program and its arguments. Give this or `shell`, or only an `image`."""
    shell: str = ""
    """A line that `/bin/sh -c` runs."""
    image: str = ""
    """The step's image, if it differs from the task's image."""
    env: dict[str, str] = {}
    """Further environment variables."""
    cpus: Amount = 0.1
    """The cores that the step requests, in addition to the task's."""
    mem: Size = 128
    """The memory that the step requests, in addition to the task's."""
    time_limit: Duration = 0
    """A step that runs longer fails; 0: no limit."""

    def as_sidecar(self, main: Shape) -> SidecarSpec:
        """Return the step of `main`, with all that it inherits."""
        container = main.container and replace(main.container, publish=())
        if self.image:
            container = container or ContainerTable()
            is_same_registry = container.image.partition("/")[0] == self.image.partition("/")[0]
            container = replace(container, image=self.image, user="", init=None)
            if not is_same_registry:  # a login must not be sent to another registry
                container = replace(container, pull_secret="")

        if container is not None and (self.image or self.shell):
            container = replace(container, entrypoint=None)
        inherited = ("secrets", "files", "workdir", "user", "umask", "disk", "group_volumes", "kill_grace")
        return _InitStep(
            name=self.name,
            command=self.command,
            shell=self.shell,
            cpus=self.cpus,
            mem=self.mem,
            time_limit=self.time_limit,
            uris=main.common_uris(),
            env=main.env | self.env,
            secret_env={name: secret for name, secret in main.secret_env.items() if name not in self.env},
            template=tuple(replace(template, on_change=NOTHING) for template in main.template),
            container=container,
            cwd="" if self.image else main.cwd,
            **{name: getattr(main, name) for name in inherited},
        )


class _InitStep(SidecarSpec, frozen=True, kw_only=True):
    time_limit: Duration = 0

    def task(self, main: Task, resources: Resources) -> Task:
        limit_ms = duration_ms(self.time_limit, "time_limit")
        return replace(SidecarSpec.task(self, main, resources), init=True, max_completion_ms=limit_ms)


class GroupShape(Shape, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The spec of a task together with its sidecars and init steps."""

    sidecar: tuple[SidecarSpec, ...] = ()
    """Up to 10 further commands that start and end with each task, on its host. If a sidecar fails, the task fails."""
    init: tuple[InitSpec, ...] = ()
    """Up to 10 commands that run in order before each task and its sidecars. If a step fails, the task fails."""

    def members(self) -> tuple[SidecarSpec, ...]:
        """Return the other tasks of its group: the init steps, then the sidecars."""
        return (*(step.as_sidecar(self) for step in self.init), *self.sidecar)

    def has_image(self) -> bool:
        """Whether any task of its group runs in an image."""
        return any(shape.container and shape.container.image for shape in (self, *self.members()))

    def secret_names(self) -> tuple[str, ...]:
        """Return the secrets without which its group cannot start."""
        commands = [shape.to_command() for shape in (self, *self.members())]
        return tuple(dict.fromkeys(name for command in commands for name in command.needed_secrets))

    def workdirs(self) -> list[str]:
        """The workdirs and the stored files of the task and of its sidecars."""
        shapes = (self, *self.sidecar)
        stored = [file.stored for shape in shapes for file in shape.files if file.stored]
        return [shape.workdir for shape in shapes if shape.workdir] + stored

    def needs(self, role: str) -> Needs:
        """Return what a task of this validated spec needs, for the query `fit`. A query has space for only so much."""
        constraints = tuple(map(str, self.parsed_constraints("task")))[:MAX_ASKED]
        resources = self.total_resources("task") + port_resources(self.fixed_ports())
        return Needs(Role(role), resources, constraints, self.picked_ports, self.secret_names()[:MAX_ASKED])

    def total_resources(self, where: str) -> Resources:
        """Return the resources of the task and its sidecars, without ports. Raises InvalidInput."""
        return sum((sidecar.resources(where) for sidecar in self.members()), self.resources(where))

    def parsed_constraints(self, where: str) -> tuple[Constraint, ...]:
        own = Shape.parsed_constraints(self, where)
        if KEEPS_LIMITS not in own and any(sidecar.limits for sidecar in self.sidecar):
            return (*own, KEEPS_LIMITS)
        return own

    def with_sidecars(self, task: Task) -> Task:
        """Return `task` with its sidecars, which take their resources from those of `task`."""
        if not (self.sidecar or self.init):
            return task

        rest = task.resources
        sidecars = []
        for sidecar in self.members():
            taken = rest.take(sidecar.resources("sidecar"))
            assert taken is not None
            sidecars.append(sidecar.task(task, taken))
            rest -= taken
        main = replace(task, resources=rest, group=task.task_id)
        return TaskWithSidecars(**asdict(main), sidecars=tuple(sidecars))

    def sample_sidecars(self) -> tuple[Task, ...]:
        """Return the sidecars of a task with sample ports, for comparisons and size estimates."""
        main = Task(TaskId(""), Resources(), self.sample_command())
        return tuple(sidecar.task(main, sidecar.resources("sidecar")) for sidecar in self.members())

    def check(self, where: str) -> None:
        Shape.check(self, where)
        if not (self.sidecar or self.init):
            if self.group_volumes:
                raise InvalidInput(f"{where}.group_volumes: the task has no sidecar to share with; leave them out")
            return
        if len(self.sidecar) > MAX_SIDECARS:
            raise InvalidInput(f"{where}.sidecar: {len(self.sidecar)} sidecars; give at most {MAX_SIDECARS}")
        if len(self.init) > MAX_SIDECARS:
            raise InvalidInput(f"{where}.init: {len(self.init)} steps; give at most {MAX_SIDECARS}")

        for number, step in enumerate(self.init):
            check_text(step.image, f"{where}.init[{number}].image")
            duration_ms(step.time_limit, f"{where}.init[{number}].time_limit")
            self._check_sidecar(step.as_sidecar(self), f"{where}.init[{number}]")

        for number, sidecar in enumerate(self.sidecar):
            self._check_sidecar(sidecar, f"{where}.sidecar[{number}]")
        problem = sharing_error([shape.to_command() for shape in (self, *self.members())])
        if problem:
            raise InvalidInput(f"{where}.{'sidecar' if self.sidecar else 'init'}: {problem}")

    def check_ports(self, where: str) -> None:
        Shape.check_ports(self, where)
        for number, sidecar in enumerate(self.sidecar):
            replace(sidecar, ports=self.ports).check_ports(f"{where}.sidecar[{number}]")

    def _check_sidecar(self, sidecar: SidecarSpec, where: str) -> None:
        if (
            not re.fullmatch(SIDECAR_NAME, sidecar.name)
            or sum(other.name == sidecar.name for other in self.members()) > 1
        ):
            raise InvalidInput(
                f"{where}.name: {shown(sidecar.name)} must be unique, start with a letter, and have at most 64 "
                "letters, digits, '_' and '-'"
            )

        for field in OF_THE_MAIN_TASK:
            if getattr(sidecar, field) != getattr(Shape(), field):
                raise InvalidInput(f"{where}.{field}: applies to the whole group; set it on the main task")
        if sidecar.container is not None and sidecar.container.publish:
            raise InvalidInput(f"{where}.container.publish: the group has one address; publish on the main task")

        own = _network_of(sidecar)
        main = _network_of(self)
        if own != main:
            raise InvalidInput(f"{where}.container.network: {shown(own)} is not the main task's; set it to {main!r}")
        replace(sidecar, ports=self.ports).check(where)


def _network_of(shape: Shape) -> str:
    if shape.container is None:
        return "host"
    return shape.container.network


def launches(tasks: Sequence[Task]) -> list[Launch]:
    """Return the operations that launch `tasks`: one for all plain tasks, and one for each task with sidecars."""
    plain = tuple(task for task in tasks if not task.group)
    groups = [
        Launch((Task(**{name: getattr(task, name) for name in Task.__struct_fields__}), *task.sidecars))
        for task in tasks
        if isinstance(task, TaskWithSidecars)
    ]
    if plain:
        return [Launch(plain), *groups]
    return groups
