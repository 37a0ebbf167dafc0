"""The fields that describe a task's command and requirements, shared by batch and service specs."""

from __future__ import annotations

from typing import Any

import msgspec

from ....actors.constraints import KEEPS_LIMITS, MAX_CONSTRAINTS, Constraint, parse_constraint
from ....protocol.errors import InvalidInput
from ....protocol.messages.values import HEALTH, NO_LIMITS, READINESS, Command, Task, TaskLimits, Uri
from ....protocol.resources.bundle import Resource, Resources
from ....protocol.resources.text import SIZED_NAMES, milli_of, parse_amount, shown
from ....protocol.validation.limit_text import parse_limits, parse_rlimits
from ....protocol.validation.limits import limits_error
from ....protocol.validation.output_limit import parse_output
from ....protocol.validation.rules import command_error
from ....protocol.validation.uris import parse_uri, uri_error
from ..placement import port_numbers
from ..scoring import PACK, SPREAD
from .fields import Amount, check_range, check_text, duration_ms
from .tables import CheckTable, ContainerTable, HealthCheckTable, parse_group_volume


class CarriedFile(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A file that is sent with each task."""

    name: str
    data: bytes
    """The content, base64-encoded in text specs. A directory is packed as .tar.gz."""
    sha256: str = ""
    directory: bool = False
    executable: bool = False

    def to_uri(self) -> Uri:
        if self.directory:
            return Uri(f"{self.name}.tar.gz", self.name, extract=True, data=self.data, sha256=self.sha256)
        return Uri(self.name, executable=self.executable, data=self.data, sha256=self.sha256)


MAX_AGENT_LOSSES = 3
"""The default of `max_agent_losses`: a task that crashes its host must not crash every host in turn."""


class Shape(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The command and requirements of one task, in a batch or a service."""

    command: tuple[str, ...] = ()
    """The argument vector. Exactly one of `command` and `shell` is given, or neither when an image says what to run."""
    shell: str = ""
    """A line for /bin/sh -c."""
    cpus: Amount = 1
    mem: Amount = 128
    """MB, or a text with a unit."""
    disk: Amount = 0
    ports: int = 0
    """How many ports to take; their numbers are in PORT0, PORT1, … of the task's environment."""
    limits: dict[str, Amount] = {}
    """Hard limits, separate from the requests: `{cpus = 2, mem = "1GiB", pids = 100}`. By default mem is limited to the
    request, and idle cpus may be used. Only agents with cgroups enforce limits; others refuse the task."""
    rlimits: dict[str, Amount] = {}
    """Limits of each of its processes, SOFT:HARD or one number for both: `{nofile = "1024:4096", core = 0}`."""
    output: str = ""
    """Retention of stdout and of stderr, as file size and number of files: `100MiB:3`. Default: the agent's setting."""
    env: dict[str, str] = {}
    secrets: tuple[str, ...] = ()
    """Names of secrets of the role (`mesos-actor secret set`). Each is the file `$MESOS_ACTOR_SECRETS/NAME`."""
    uris: tuple[str, ...] = ()
    """Files to put into the sandbox. Absolute paths refer to the agent, relative paths to the submitting host.
    A URL may have options: `https://host/app.tgz#sha256=HEX&extract`."""
    files: tuple[CarriedFile, ...] = ()
    """The contents of the relative `uris`, as read on the submitting host."""
    cwd: str = ""
    """The working directory. An absolute path refers to the agent's host or the image, a relative path to the sandbox.
    Default: the sandbox, or the image's working directory."""
    terminal: bool = False
    """Run the command on a terminal, for `mesos-actor attach -i`."""
    user: str = ""
    container: ContainerTable | None = None
    """The task's container: `{image = "python:3.12", network = "none"}`. By default the task runs on the host, with the
    agent's standard setup. Agents without container support fail the task."""
    constraints: tuple[str, ...] = ()
    """`rack==r1`, `hostname!=h3`, `os=~debian.*`, `hostname:UNIQUE`, `zone:GROUP_BY:3`; all must be met."""
    placement: str = SPREAD
    """`spread`: over as many zones and agents as possible. `pack`: on as few agents as possible."""
    kill_grace: Amount = 3
    max_agent_losses: int = MAX_AGENT_LOSSES
    """An instance is not relaunched after this many consecutive agents were lost while running it, because it may have
    crashed them. An agent that returns with the task does not count. 0: always relaunch."""
    health_check: HealthCheckTable | None = None
    """A task that fails this check repeatedly is killed, which counts as its failure: `{http = "/health"}`."""
    readiness_check: CheckTable | None = None
    """A task is ready only while this check passes. A failure does not kill the task."""
    group_volumes: tuple[str, ...] = ()
    """Directories that a task and its sidecars share: `NAME` in the sandbox or, with an image, `NAME:PATH[:ro]`."""
    gpus: int = 0
    custom_resources: dict[str, Amount] = {}
    """Amounts of other numeric resources that agents declare: `{licenses = 1, network_bandwidth = 100}`."""

    def resources(self, where: str) -> Resources:
        """The resources of one task, without its ports."""
        try:
            # Parse each separately: in a combined text, a value could inject other resources, a range or a set.
            usual = {"cpus": self.cpus, "mem": self.mem, "disk": self.disk, "gpus": self.gpus}
            entries = []
            for name, value in (usual | self.custom_resources).items():
                if name in self.custom_resources and name in (*usual, "ports"):
                    raise InvalidInput(f"custom_resources: {name} has a field of its own; set that")
                milli_of(f"resources: {name}", value, sized=name in SIZED_NAMES)
                entries.append(Resource(name, parse_amount(name, None, value).scalar or 0))
            return Resources(tuple(entries)).normalized()
        except InvalidInput as error:
            raise InvalidInput(f"{where}: {error}") from None

    def fixed_ports(self) -> tuple[int, ...]:
        """The host's ports that it publishes by number. Raises InvalidInput."""
        return () if self.container is None else self.container.fixed_ports("container.publish")

    def held_ports(self, resources: Resources) -> tuple[int, ...]:
        """The values of PORT0, PORT1, ... for a task with `resources`."""
        return tuple(port for port in port_numbers(resources) if port not in self.fixed_ports()) if self.ports else ()

    def port_command(self, command: Command, resources: Resources) -> tuple[Command, tuple[int, ...]]:
        """For a task with `resources`, return (`command` with its published ports and PORT0, PORT1, ... set, the
        numbers of those ports)."""
        held = self.held_ports(resources)
        env = {**command.env, **{f"PORT{number}": str(port) for number, port in enumerate(held)}}
        command = msgspec.structs.replace(command, env=env)
        return command if self.container is None else self.container.at(command, held), held

    def sample_command(self) -> Command:
        """Return the command with sample numbers in PORT0, PORT1, ..."""
        samples = {f"PORT{number}": str(0xFFFF - number) for number in range(self.ports)}
        return msgspec.structs.replace(self.to_command(), env=self.env | samples)

    def checks(self, where: str, command: Command | None = None) -> dict[str, Any]:
        """Return the checks by purpose, for a task's `command` or else for sample ports. Raises InvalidInput."""
        tables = {purpose: table for purpose in (HEALTH, READINESS) if (table := getattr(self, purpose)) is not None}
        command = command or self.sample_command()
        return {purpose: table.to_check(command, f"{where}.{purpose}") for purpose, table in tables.items()}

    def with_checks(self, task: Task) -> Task:
        """Return `task` with the checks of this spec."""
        if self.health_check is None and self.readiness_check is None:
            return task
        return msgspec.structs.replace(task, **self.checks("task", task.command))

    def task_limits(self, where: str) -> TaskLimits:
        """The limits of one task. Raises InvalidInput."""
        limits = parse_limits(self.limits, f"{where}.limits")
        if problem := limits_error(limits, self.resources(where)):
            raise InvalidInput(f"{where}.limits: {problem}")
        return limits

    def to_command(self) -> Command:
        argv = (self.shell,) if self.shell else self.command
        return Command(
            argv=argv,
            shell=bool(self.shell),
            env=self.env,
            uris=(*map(parse_uri, self.uris), *(file.to_uri() for file in self.files)),
            user=self.user,
            secrets=self.secrets,
            cwd=self.cwd,
            terminal=self.terminal,
            container=None if self.container is None else self.container.to_spec("container"),
            rlimits=parse_rlimits(self.rlimits),
            output=parse_output(self.output),
            group_volumes=tuple(map(parse_group_volume, self.group_volumes)),
        )

    def parsed_constraints(self, where: str) -> tuple[Constraint, ...]:
        """The spec's constraints and, if it has limits, the constraint that the agent enforces them."""
        if len(self.constraints) > MAX_CONSTRAINTS:
            raise InvalidInput(
                f"{where}.constraints: {len(self.constraints)} are too many; write at most {MAX_CONSTRAINTS}"
            )
        try:
            asked = tuple(parse_constraint(text) for text in self.constraints)
        except InvalidInput as error:
            raise InvalidInput(f"{where}.constraints: {error}") from None
        return asked if self.task_limits(where) == NO_LIMITS else (*asked, KEEPS_LIMITS)

    def check(self, where: str) -> None:
        by_image = self.container is not None and bool(self.container.image)
        if (self.command and self.shell) or not (self.command or self.shell or by_image):
            raise InvalidInput(
                f"{where}: give exactly one of `command` (a list) and `shell` (a text), or a container's `image` that "
                "says what to run"
            )
        if self.command and not self.command[0]:
            raise InvalidInput(f"{where}.command: its first word is empty; name the program to run")
        if self.ports < 0 or self.ports > 100:
            raise InvalidInput(f"{where}.ports: {self.ports} is not a number of ports from 0 to 100")
        if not self.resources(where):
            raise InvalidInput(f"{where}: a task needs some cpus, mem or disk; all are 0")
        self.task_limits(where)
        parse_rlimits(self.rlimits, f"{where}.rlimits")
        parse_output(self.output, f"{where}.output")
        if self.container is not None:
            for text in (self.container.image, *self.container.volumes, *self.container.publish):
                check_text(text, f"{where}.container")
            self.container.to_spec(f"{where}.container")
            if (least := self.container.most_ports(f"{where}.container.publish")) > self.ports:
                raise InvalidInput(
                    f"{where}.container.publish: PORT{least - 1} is published, but `ports` is {self.ports}; set it to "
                    f"{least} or more"
                )
        check_range(self.max_agent_losses, 0, 1_000, f"{where}.max_agent_losses")
        if self.placement not in (SPREAD, PACK):
            raise InvalidInput(f"{where}.placement: {shown(self.placement)} is not one of {SPREAD}, {PACK}")
        self._check_texts(where)
        self.checks(where)
        self.parsed_constraints(where)
        duration_ms(self.kill_grace, f"{where}.kill_grace")

    def _check_texts(self, where: str) -> None:
        """Refuse texts that could not be sent, or with which no agent could start the task."""
        for name, value in self.env.items():
            check_text(name, f"{where}.env")
            check_text(value, f"{where}.env.{name}")
            if not name or "=" in name:
                raise InvalidInput(f"{where}.env: {name!r} cannot be the name of a variable")
        for field in ("command", "uris", "constraints"):
            for text in getattr(self, field):
                check_text(text, f"{where}.{field}")
        for field in ("shell", "user", "cwd"):
            check_text(getattr(self, field), f"{where}.{field}")
        for file in self.files:
            check_text(file.name, f"{where}.uris")
        for path in self.uris:
            if problem := uri_error(parse_uri(path, f"{where}.uris")):
                raise InvalidInput(f"{where}.uris: {problem}")
        if problem := command_error(self.to_command(), "a task"):
            raise InvalidInput(f"{where}: {problem}")
