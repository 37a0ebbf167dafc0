"""Parses and validates the file that defines a pool of rented hosts."""

from typing import Any, ClassVar, Literal

import msgspec

from mesos_actor.features.jobs.specs.conversion import convert
from mesos_actor.features.pools.list_delay import default_list_delay_ms
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.hosts import Pool
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from mesos_actor.protocol.validation.hosts import pool_error


class ProviderTable(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The base class of a provider's settings in a pool's file."""

    def location(self) -> str:
        """The settings that say where instances are. They cannot change while there are some."""
        return ""

    def check(self, file: PoolFile) -> None:
        """Raise InvalidInput, whose text begins with the key, if the provider cannot work with the file."""


class CommandTable(ProviderTable, frozen=True):
    """The settings of the command provider in a pool's file: the operator's own lines for /bin/sh."""

    launch: str
    terminate: str
    list: str = ""

    def check(self, file: PoolFile) -> None:
        for key in ("launch", "terminate"):
            if not getattr(self, key).strip():
                raise InvalidInput(f"commands.{key}: is empty; write a line for /bin/sh")


class SlurmTable(ProviderTable, frozen=True):
    """The settings of the Slurm provider in a pool's file. docs/reference/hosts.md describes the keys."""

    RESERVED: ClassVar[str] = "array clusters job-name nodes ntasks requeue test-only time time-min uid wait wrap"
    """The options of sbatch by which a host would no longer be one job that the pool finds, with its lifetime."""

    options: tuple[str, ...] = ()
    ssh: str = ""

    def location(self) -> str:
        return self.ssh

    def values_of(self, *names: str) -> list[str]:
        """The values of the options that have one of these whole names."""
        return [value for name, _, value in (option.partition("=") for option in self.options) if name in names]

    def check(self, file: PoolFile) -> None:
        if not duration_ms(file.lifetime, "lifetime"):
            raise InvalidInput('lifetime: a Slurm job needs a time limit; write a value like lifetime = "4h"')

        for option in self.options:
            name = option.partition("=")[0]
            if not name.startswith("--") or " " in name:
                raise InvalidInput(f"slurm.options: {option!r} is no long option; write a value like --partition=main")
            if any(f"--{reserved}".startswith(name) for reserved in self.RESERVED.split()):  # sbatch takes prefixes
                raise InvalidInput(f"slurm.options: the pool decides on {name}; leave it out")


class Ec2Table(ProviderTable, frozen=True):
    """The settings of the EC2 provider in a pool's file: a launch template, and where it is. docs/reference/hosts.md
    describes the keys.
    """

    MAX_SETUP_BYTES: ClassVar[int] = 14 << 10
    """The largest setup script. EC2 takes 16 KiB of user data, and the line that joins needs a part."""

    region: str
    launch_template: str
    version: int | Literal["$Default", "$Latest"] = "$Default"
    profile: str = ""
    endpoint_url: str = ""

    def location(self) -> str:
        return " ".join(filter(None, (self.region, self.profile, self.endpoint_url)))

    def check(self, file: PoolFile) -> None:
        for key in ("region", "launch_template"):
            if not getattr(self, key).strip():
                raise InvalidInput(f"ec2.{key}: is empty; name one")
        if len(file.setup.encode()) > self.MAX_SETUP_BYTES:
            raise InvalidInput(
                f"setup: EC2 has space for {self.MAX_SETUP_BYTES >> 10} KiB; put the rest into the image"
            )


class PoolFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parsed file that defines a pool of rented hosts. docs/reference/hosts.md describes the keys."""

    name: str
    resources: str
    max: int
    min: int = 0
    attributes: str = ""
    isolation: Literal["cgroups", "process"] = "cgroups"
    priority: int = 0
    start_after: str = "2s"
    idle_time: str = "5m"
    lifetime: str = "0s"
    boot_timeout: str = "10m"
    call_timeout: str = "1m"
    list_delay: str = ""
    setup: str = ""
    program: str = "mesos-actor"
    masters: str = ""
    commands: CommandTable | None = None
    slurm: SlurmTable | None = None
    ec2: Ec2Table | None = None

    def provider(self) -> tuple[str, ProviderTable]:
        """Return the key and the table of its provider. Raises InvalidInput unless there is exactly one."""
        values = msgspec.structs.asdict(self)
        tables = [(key, value) for key, value in values.items() if isinstance(value, ProviderTable)]
        if len(tables) != 1:
            choices = ", ".join(f"[{field.name}]" for field in msgspec.structs.fields(self) if field.default is None)
            raise InvalidInput(f"a pool needs exactly one provider; give it one of the tables {choices}")
        return tables[0]


def read_pool(data: Any) -> Pool:
    """Return the pool of a parsed file. Raises InvalidInput, whose text begins with the key."""
    try:
        file = convert(data, PoolFile)
    except InvalidInput as error:
        raise InvalidInput(str(error).replace("reference/job-files.md", "reference/hosts.md")) from None

    provider, table = file.provider()
    table.check(file)
    pool = Pool(
        name=file.name,
        resources=Resources.parse(file.resources),
        attributes=Attributes.parse(file.attributes),
        isolation=file.isolation,
        min_hosts=file.min,
        max_hosts=file.max,
        priority=file.priority,
        start_after_ms=duration_ms(file.start_after, "start_after"),
        idle_ms=duration_ms(file.idle_time, "idle_time"),
        lifetime_ms=duration_ms(file.lifetime, "lifetime"),
        boot_timeout_ms=duration_ms(file.boot_timeout, "boot_timeout"),
        call_timeout_ms=duration_ms(file.call_timeout, "call_timeout"),
        list_delay_ms=duration_ms(file.list_delay or f"{default_list_delay_ms(provider)}ms", "list_delay"),
        provider=f"{provider} {table.location()}".strip(),
        file=msgspec.json.encode(data).decode(),
    )
    problem = pool_error(pool)
    if problem:
        raise InvalidInput(problem)
    return pool
