"""The judge's own parser of job files: the keys that affect a promise, with the defaults of the users' documents.

The cluster's own reading is in features/jobs/specs. This one is separate on purpose, so that a key which the cluster
forgets or misreads shows as a broken promise. The files are valid, because the cluster has accepted them.
"""

import math
import re
from collections import Counter
from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Any, NamedTuple

import msgspec

from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.resources.text import SIZED_NAMES, milli_of

Quantity = int | float | str
_COMPARISON = re.compile(r"([\w.-]+)(==|!=)(.*)")
_PLAIN_PATTERN = r"[\w.*+|\[\]-]*"
"""The regular expressions that mean the same to Python as to RE2."""
_MATCH = re.compile(rf"([\w.-]+)(=~|!~|:LIKE:|:UNLIKE:)({_PLAIN_PATTERN})")
_HOST_NAME = re.compile(r"\{\{\s*host\.name\s*\}\}")
_JINJA = re.compile(r"\{[{%#]")
_SERVICE = re.compile(r"\{\{\s*service\b")
_SERVICE_NAME = re.compile(r"\{\{\s*service\.([\w-]+)")
_DISTANCE = re.compile(r"([\w.-]+):(?:UNIQUE|MAX_PER:([0-9]+))")


def seconds(duration: Quantity) -> float:
    """Read a duration such as `90` or `"5m"`."""
    return duration_ms(duration, "duration") / 1_000


def names_service(text: str) -> bool:
    """Whether the text has a variable such as `{{ service.db.address }}`."""
    return _SERVICE.search(text) is not None


class Comparison(NamedTuple):
    """A placement constraint that compares a host's attribute, such as `rack==a` or `rack!~[a-c]`."""

    attribute: str
    pattern: str
    must_match: bool

    def holds(self, attributes: Mapping[str, str]) -> bool:
        value = attributes.get(self.attribute)
        return (value is not None and re.fullmatch(self.pattern, value) is not None) == self.must_match


class Distance(NamedTuple):
    """A placement constraint that spreads tasks, such as `hostname:UNIQUE`: at most `most` tasks for each value of the
    attribute.
    """

    attribute: str
    most: int


class TaskNeeds(msgspec.Struct, kw_only=True, dict=True, eq=False):
    """The resources, constraints and checks of one task, as the judge reads them from a job file."""

    name: str = ""
    command: tuple[str, ...] = ()
    shell: str = ""
    env: dict[str, str] = {}
    template: tuple[Any, ...] = ()
    cpus: Quantity = 1
    mem: Quantity = 128
    disk: Quantity = 0
    gpus: int = 0
    gpu_model: str = ""
    gpu_mem: Quantity = 0
    custom_resources: dict[str, Quantity] = {}
    ports: int | list[str | int] | dict[str, int | str] = 0
    constraints: tuple[str, ...] = ()
    limits: dict[str, Quantity] = {}
    kill_grace: Quantity = 3
    max_agent_losses: int = 3
    health_check: Any = None
    readiness_check: Any = None
    container: Any = None
    secrets: tuple[str, ...] = ()
    secret_env: dict[str, str] = {}
    mounts: tuple[str, ...] = ()
    sidecar: tuple[dict[str, Any], ...] = ()
    init: tuple[dict[str, Any], ...] = ()

    @cached_property
    def amounts(self) -> Counter[str]:
        """Thousandths of each resource, for the main task alone."""
        asked = {"cpus": self.cpus, "mem": self.mem, "disk": self.disk, "gpus": self.gpus, **self.custom_resources}
        return +Counter({name: milli_of(name, value, sized=name in SIZED_NAMES) for name, value in asked.items()})

    @cached_property
    def fixed_ports(self) -> frozenset[int]:
        """The ports of the host that it asks for by number, or that its container publishes."""
        published = (text.partition(":")[0] for text in (self.container or {}).get("publish", ()))
        fixed = frozenset(int(port) for port in published if port.isdecimal())
        if isinstance(self.ports, int):
            return fixed
        ports = self.ports.values() if isinstance(self.ports, dict) else self.ports
        return fixed | {port for port in ports if isinstance(port, int)}

    @cached_property
    def comparisons(self) -> list[Comparison]:
        matches = filter(None, map(_COMPARISON.fullmatch, self.constraints))
        found = [Comparison(match[1], re.escape(match[3]), match[2] == "==") for match in matches]
        matches = filter(None, map(_MATCH.fullmatch, self.constraints))
        found += (Comparison(match[1], match[3], match[2] in ("=~", ":LIKE:")) for match in matches)
        if self.limits:
            found.append(Comparison("isolation", "process", must_match=False))
        return [comparison for comparison in found if comparison.attribute != "agent"]

    @cached_property
    def distances(self) -> list[Distance]:
        matches = filter(None, map(_DISTANCE.fullmatch, self.constraints))
        return [Distance(match[1].replace("agent", "hostname"), int(match[2] or 1)) for match in matches]

    @property
    def needs_ports(self) -> bool:
        return bool(self.ports)

    @property
    def uses_volumes(self) -> bool:
        return bool(self.mounts)

    @property
    def has_checks(self) -> bool:
        return bool(self.health_check or self.readiness_check)

    @property
    def names_services(self) -> bool:
        """Whether it is given the address of another service, or may be."""
        texts = (self.shell, *self.command, *self.env.values())
        templates = (_HOST_NAME.sub("", template["text"]) for template in self.template)
        return any(map(_JINJA.search, templates)) or any(map(names_service, texts))

    @property
    def awaited_services(self) -> set[str]:
        """The services that its variables name."""
        return {name for text in self.env.values() for name in _SERVICE_NAME.findall(text)}

    @property
    def has_tiny_helper(self) -> bool:
        """Whether a sidecar or init step asks for less than the 32 MiB that a team's member must ask for."""
        sizes = (helper["mem"] for helper in (*self.sidecar, *self.init) if "mem" in helper)
        return any(milli_of("mem", size, sized=True) < 32_000 for size in sizes)

    @property
    def has_doubtful_check(self) -> bool:
        """Whether its health check runs a command that may fail on a healthy host."""
        check = self.health_check or {}
        return bool(check.get("shell")) or list(check.get("command") or ["true"]) != ["true"]

    @property
    def is_foreseeable(self) -> bool:
        """Whether the judge can tell where it fits. If not, nothing is promised about the time of its start."""
        read = len(self.comparisons) - bool(self.limits) + len(self.distances)
        has_more = self.sidecar or self.init or self.names_services
        return read == len(self.constraints) and not has_more

    def suits(self, attributes: Mapping[str, str]) -> bool:
        """Whether its constraints allow a host with these attributes, whatever else runs there."""
        if self.gpu_model and attributes.get("gpu") != self.gpu_model.lower():
            return False
        if self.gpu_mem and 1_000 * float(attributes.get("gpu_mem", 0)) < milli_of("gpu_mem", self.gpu_mem, sized=True):
            return False

        is_allowed = all(comparison.holds(attributes) for comparison in self.comparisons)
        return is_allowed and all(distance.attribute in attributes for distance in self.distances)


class TaskSection(TaskNeeds, kw_only=True, dict=True, eq=False):
    """A `[[task]]` section of a batch file, as the judge reads it."""

    instances: int = 1
    array: str = ""
    each: tuple[str, ...] = ()
    indexes: tuple[int | str, ...] | None = None
    after: tuple[str, ...] = ()
    retries: int = 0
    requeues: int = 0
    checkpoint: str = ""
    checkpoint_wait: Quantity = "24h"
    hand_on: str = ""
    files_from: tuple[str, ...] = ()
    max_running: int = 0
    max_failures: int | None = None
    time_limit: Quantity = 0
    idle_limit: Quantity = 0
    kill_grace: Quantity = 30
    warn_before: Quantity = 0
    placement: str = "pack"
    exclusive: bool = False
    gang: bool = False
    revocable: bool | str = False

    @cached_property
    def chosen(self) -> frozenset[int]:
        """The indexes of the instances that are to run."""
        if self.indexes is not None:
            return _read_indexes(self.indexes)
        if self.array:
            return _read_indexes(self.array.split(","))
        return frozenset(range(len(self.each) or self.instances))

    @cached_property
    def time_limit_s(self) -> float:
        """The time limit of each task; 0: none."""
        return seconds(self.time_limit)

    @property
    def needs_ports(self) -> bool:
        return bool(self.ports) or self.gang

    @property
    def is_foreseeable(self) -> bool:
        return super().is_foreseeable and not self.revocable


class Scale(msgspec.Struct, kw_only=True):
    """The table `scale` of a service's file, which configures autoscaling, as the judge reads it."""

    min: int = 1
    max: int


class Update(msgspec.Struct, kw_only=True):
    """The table `update` of a service's file, which configures rolling updates, as the judge reads it."""

    order: str = ""
    start_within: Quantity = "5m"
    healthy_after: Quantity = "2s"
    canary: int = 0
    max_failures: int = 3
    auto_rollback: bool = True
    parallel: int | str = 1


class ServiceFile(TaskNeeds, kw_only=True, dict=True, eq=False):
    """The job file of a service, as the judge reads it."""

    role: str = "*"
    priority: int = 0
    parent: str = ""
    instances: int = 1
    min_instances: int | None = None
    scale: Scale | None = None
    every_host: bool = False
    at_most_one: bool = False
    backoff: Quantity = "1s"
    backoff_max: Quantity = "1m"
    kill_grace: Quantity = "10s"
    update: Update = msgspec.field(default_factory=Update)
    volume: Any = None

    @property
    def fewest(self) -> int:
        """The number of instances that the service wants whatever its load is."""
        return self.instances if self.scale is None else self.scale.min

    @property
    def most(self) -> int:
        return self.instances if self.scale is None else self.scale.max

    @property
    def firm(self) -> int:
        """The instances that never yield to another user's fair share."""
        return self.instances if self.scale is None else max(self.scale.min, self.min_instances or 0)

    @property
    def minimum(self) -> int:
        """The ready instances that an update and a drain must both leave, whatever the load and the hosts are."""
        if self.every_host:
            return 0
        if self.min_instances is not None:
            return min(self.min_instances, self.fewest)
        if not self.stops_first:
            return self.fewest

        parallel = self.update.parallel
        if isinstance(parallel, str):
            parallel = math.ceil(self.fewest * float(parallel.removesuffix("%")) / 100)
        return self.fewest - parallel

    @property
    def stops_first(self) -> bool:
        """Whether an update stops an instance before it starts the replacement."""
        if self.update.order:
            return self.update.order == "stop-first"
        return bool(self.volume or self.fixed_ports or self.at_most_one or self.container)

    @property
    def uses_volumes(self) -> bool:
        return bool(self.volume or self.mounts)

    @property
    def volume_disk(self) -> int:
        """The disk that the volumes of one instance take, as in `amounts`."""
        tables = [self.volume] if isinstance(self.volume, dict) else self.volume or ()
        return sum(milli_of("disk", table["size"], sized=True) for table in tables)


class BatchFile(msgspec.Struct, kw_only=True, eq=False):
    """The job file of a batch, as the judge reads it."""

    name: str
    task: tuple[TaskSection, ...]
    role: str = "*"
    priority: int = 0
    nice: int = 0
    preemptible: bool = False
    after: tuple[str, ...] = ()
    parent: str = ""
    hold: bool = False
    start_at: int = 0
    service: tuple[ServiceFile, ...] = ()

    def group_of(self, task_id: str) -> TaskSection | None:
        """The group of a task, whose id begins with the group's name."""
        groups = (group for group in self.task if task_id.startswith(f"{group.name}."))
        return max(groups, key=lambda group: len(group.name), default=None)


JobFile = BatchFile | ServiceFile


def read_file(data: Mapping[str, Any]) -> JobFile:
    """Read the parsed TOML or JSON of a batch or a service."""
    return msgspec.convert(data, BatchFile) if "task" in data else msgspec.convert(data, ServiceFile)


def split_condition(text: str) -> tuple[str, str]:
    """Split an entry of `after` into the name and the condition."""
    name, colon, condition = text.rpartition(":")
    return (name, condition) if colon else (text, "finished")


def _read_indexes(parts: Iterable[int | str]) -> frozenset[int]:
    indexes: set[int] = set()
    for part in parts:
        span, _, step = str(part).partition(":")
        first, _, last = span.partition("-")
        indexes.update(range(int(first), int(last or first) + 1, int(step or 1)))
    return frozenset(indexes)
