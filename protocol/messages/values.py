"""Value types used inside messages: commands, tasks, offers, agents, frameworks.

Names and meanings follow Mesos' include/mesos/v1/mesos.proto unless noted. A name ends with its unit.
"""

import hashlib
from typing import Literal

import msgspec

from ..ids import (
    Address,
    AgentId,
    ContainerId,
    ExecutorId,
    FrameworkId,
    OfferId,
    OperationId,
    Principal,
    Role,
    TaskId,
    UpdateId,
)
from ..ownership import PREEMPTION
from ..resources.bundle import Attributes, Resources
from ..resources.operations import ResourceOperation
from ..resources.ranges import contains
from ..task_state import TERMINAL, Reason, Source, TaskState
from .base import Value
from .bounds import Few, Id, Indexes, Many, Strings, Tasks, Text, Variables

# -- service discovery -------------------------------------------------------------------------------------------------

VISIBILITIES = ("FRAMEWORK", "CLUSTER", "EXTERNAL")


class NamedPort(Value, frozen=True):
    """A port on which a task serves. (Mesos: Port)"""

    number: int
    """The port's number."""
    name: Id[str] = ""
    """The name under which endpoint lists have it, such as `http`."""
    protocol: Id[str] = ""
    """`tcp`, `udp`, or several with commas. Empty: not stated."""
    visibility: Id[str] = ""
    """As in `Discovery`, for this port alone."""
    labels: Few[tuple[Text, Text]] = ()
    """Keys and values for readers of Mesos' APIs."""


class Discovery(Value, frozen=True):
    """Describes a task for service discovery. Endpoint lists use `name` and `ports`; the other fields are only passed
    on to readers of Mesos' APIs. (Mesos: DiscoveryInfo)"""

    name: Id[str] = ""
    """Empty: the task's name."""
    ports: Few[NamedPort] = ()
    """The main port comes first. Empty: the task's `ports` resources."""
    visibility: Id[str] = "CLUSTER"
    """Who is meant to find the task: `FRAMEWORK`, `CLUSTER` or `EXTERNAL`."""
    environment: Id[str] = ""
    """Free text, such as `production`."""
    location: Id[str] = ""
    """Free text, such as the name of a data centre."""
    version: Id[str] = ""
    """The service's version, as free text."""
    labels: Few[tuple[Text, Text]] = ()
    """Further keys and values."""


# -- checks ------------------------------------------------------------------------------------------------------------

COMMAND = "command"
HTTP = "http"
HTTPS = "https"
TCP = "tcp"
KINDS = (COMMAND, HTTP, HTTPS, TCP)

HEALTH = "health_check"
READINESS = "readiness_check"
GENERAL = "check"
"""The purposes of a check, each named after its field of Task."""


class Check(Value, frozen=True):
    """A periodic test of a running task. One run of a check is a probe. (Mesos: HealthCheck, CheckInfo)"""

    kind: Id[str]
    """`command` passes with exit status 0, `http` and `https` with a status from 200 to 399, `tcp` if it connects."""
    argv: Few[Text] = ()
    """The command, which runs in the task's container with the task's user and environment."""
    env: Few[tuple[Text, Text]] = ()
    """Names and values of further variables for the command."""
    port: int = 0
    """A port in the task's network, on loopback or the task's address. Readiness of its main port needs the latter."""
    path: Text = "/"
    """What `http` and `https` ask for."""
    ipv6: bool = False
    """Whether probes connect to `::1` instead of `127.0.0.1`."""
    delay_ms: int = 15_000
    """From the task's start to the first probe."""
    interval_ms: int = 10_000
    """From the end of a probe to the start of the next."""
    timeout_ms: int = 20_000
    """A probe that takes longer fails; 0: no limit."""
    grace_ms: int = 10_000
    """A health check that has never passed may fail for this long after the task's start."""
    consecutive_failures: int = 3
    """After this many failed probes, a health check kills the task and a readiness check reports it as not ready."""
    headers: Few[tuple[Text, Text]] = ()
    """Names and values of headers for `http` and `https`. They replace the probe's own, such as `Host`."""

    def passes(self, code: int | None) -> bool:
        """Return whether a probe with this `CheckStatus.code` has passed."""
        if self.kind in (HTTP, HTTPS):
            return code is not None and 200 <= code < 400
        return code == 0


class CheckStatus(Value, frozen=True):
    """The latest result of a general check. (Mesos: CheckStatusInfo)"""

    kind: Id[str]
    """The `kind` of the check."""
    code: int | None = None
    """The exit status, the HTTP status, or for TCP 0 (connected) or 1. None: no result yet, a timeout or an error."""


# -- containers --------------------------------------------------------------------------------------------------------


class Volume(Value, frozen=True):
    """A directory or file of the agent's host, seen inside a container. (Mesos: Volume, SourceType HOST_PATH)"""

    host_path: str
    """An absolute path, which the agent must allow. With an image, `./PATH` is a path in the sandbox."""
    container_path: str
    """Absolute, in the container's own root."""
    read_only: bool = False
    """Whether the container cannot write it."""
    name: Text = ""
    """An existing volume of Docker Engine, in place of `host_path`, which is then empty. (Mesos: DOCKER_VOLUME)"""
    driver: Text = ""
    """The driver that the named volume must have; empty: any."""


class VolumeMount(Value, frozen=True):
    """Where a command sees a persistent volume: one among its resources, or a shared volume of its offer."""

    role: Id[str]
    """The role for which the volume is reserved."""
    volume_id: Id[str]
    """The volume's name within that role."""
    path: Id[str]
    """A file name in the sandbox or, with an image, any path."""
    read_only: bool = False
    """Needs an image."""
    borrowed: bool = False
    """The volume is another of the task's own role on that agent, and stays available to whoever holds it."""


class PortMapping(Value, frozen=True):
    """A host port that is forwarded to a container. (Mesos: NetworkInfo.PortMapping)"""

    host_port: int
    """Must be among the `ports` resources of the task or its executor, or among `Command.ports`."""
    container_port: int
    """Where the container listens, on its own address."""
    protocol: str = "tcp"
    """`tcp` or `udp`."""


class ContainerSpec(Value, frozen=True):
    """A command's container: root file system, volumes and network. (Mesos: ContainerInfo)"""

    image: str = ""
    """The root file system, in the syntax of validation/image_reference.py; empty: the agent host's own."""
    type: str = ""
    """`linux` (namespaces and cgroups of our own), `docker` (Docker Engine), or empty: whichever the agent prefers."""
    volumes: Many[Volume] = ()
    """Directories and files of the host that the container sees."""
    network: str = "host"
    """`host`: the host's network. `bridge`: its own address on the agent's bridge, with full outbound access and
    inbound access through `ports`. `own`: a namespace with only loopback or, for type `docker`, the network that the
    Engine provides. `none`: no network."""
    pull: str = "missing"
    """When to pull the image: `missing` (if not yet on the agent), `always`, `never`."""
    read_only_root: bool = False
    """Whether its root file system cannot be written."""
    ports: Many[PortMapping] = ()
    """For network `bridge`: the ports published on the host's addresses."""
    entrypoint: Few[Text] | None = None
    """Replaces the image's entrypoint and is followed by the command's arguments; the image's Cmd is then ignored.
    Empty: run the command itself. None: use the image's entrypoint."""
    hostname: Id[str] = ""
    """The host name inside the container; empty: the agent's, or the one that Docker Engine chooses."""
    dropped_capabilities: Few[Id[str]] = ()
    """Capabilities to remove from Docker's default set, named as in capabilities(7); `ALL` removes all."""
    pull_secret: Id[str] = ""
    """The secret of the task's role that holds the login for the image's registry: `USER:PASSWORD`, or Docker's
    `config.json`. The task does not get it. Empty: the agent's login, if it has one."""


class SecretUse(Value, frozen=True):
    """A variable or a file in which a command also finds one of its secrets. (Mesos: Secret.Reference)"""

    name: Id[str]
    variable: Id[str] = ""
    path: Id[str] = ""
    """A file name in the sandbox or, with an image, any path."""


# -- commands ----------------------------------------------------------------------------------------------------------


class Uri(Value, frozen=True):
    """A file to put into the sandbox before the task starts. It is on the agent, on a web server, or in `data`."""

    path: str
    """An absolute path or `file://` URL on the agent, or an `http(s)://` URL; with `data` the file's name."""
    output_file: str = ""
    """Its name in the sandbox, a relative path; empty: the last part of `path`."""
    executable: bool = False
    """Whether the file is made executable."""
    extract: bool = False
    """Unpack it in the sandbox: a zip, or a tar that is plain or has gzip, bzip2, xz or zstd."""
    data: bytes | None = None
    """The file's content; None: the file is on the agent."""
    sha256: str = ""
    """The expected digest of the content, in hexadecimal; a mismatch fails the task. Empty: not checked."""
    cache: bool = False
    """Keep a download in the agent's cache. The server is not asked again while the entry lasts."""
    auto_extract: bool = False
    """Store the file and, if its name in the sandbox is that of an archive, also unpack it there. (Mesos: extract)"""

    @property
    def is_download(self) -> bool:
        """Whether the agent fetches it from a web server."""
        return self.data is None and self.path.startswith(("http://", "https://"))


class GroupVolume(Value, frozen=True):
    """A directory, empty at first, that tasks of one group share. (Mesos: Volume, SourceType SANDBOX_PATH of PARENT)"""

    name: Id[str]
    """Tasks that use the same name get the same directory."""
    path: Id[str]
    """Where the task sees it: a file name in its sandbox or, with an image, any path."""
    read_only: bool = False
    """Needs an image."""


class RLimit(Value, frozen=True):
    """A kernel limit on each process of a command. `soft` is enforced; the process may raise it up to `hard`. (Mesos:
    RLimitInfo.RLimit)"""

    kind: str
    """A getrlimit(2) name in lower case, without RLIMIT_; see validation/rlimits.py."""
    soft: int
    """In the kind's own unit; UNLIMITED: none."""
    hard: int
    """May exceed the agent's own hard limit only if the agent has the privilege to raise it."""


class OutputLimit(Value, frozen=True):
    """How much of a command's stdout and of its stderr is kept. 0: use the agent's setting."""

    file_bytes: int = 0
    """The size at which the file is rotated."""
    files: int = 0
    """The number of files kept, including the current one. The oldest is deleted first."""


class OutputFile(Value, frozen=True):
    """A file outside the sandbox for a command's output. The command's own process creates it before the exec, but only
    if it sees `marker`. Otherwise, and in Docker Engine, the output stays in the sandbox."""

    streams: Few[Literal["stdout", "stderr"]]
    """With both, stderr joins stdout in the sandbox too, which keeps their order. For only that, give no marker."""
    directory: Text
    """An absolute path."""
    name: Text
    """The file's path below `directory`. Missing folders are created, and an earlier file is replaced."""
    marker: Id[str]
    """The name of a subdirectory of `directory`, which proves that this is the directory that the submitter means.
    A new file gets the mode of the file `batch` in it."""
    receipt: Text
    """The name of an empty file that is created in the marker if the output is redirected."""
    series: Text = ""
    """A second receipt, which several attempts share. If it exists already, the file is continued, not replaced."""
    array_patterns: tuple[Text, Text, Text] | None = None
    """`name`, `receipt` and `series` for the copies in an array, with `%a` or `%4a` for the index and `%%` for `%`."""


class Template(Value, frozen=True):
    """A file in the sandbox that is rendered before the task starts, and again when the services that it names change.
    (Nomad: template)"""

    path: Id[str]
    text: Text
    """In Jinja's syntax; see docs/work/configuration.md."""
    signal: int = 0
    """What the command gets after the file has changed; 0: nothing."""
    restarts: bool = False
    """True: the file stays as it is, and the agent reports `Status.outdated`."""
    sha256: Id[str] = ""
    """Set by the agent: the digest of the file."""

    def with_digest_of(self, rendered: str) -> "Template":
        """Return the template whose file has the text `rendered`."""
        return msgspec.structs.replace(self, sha256=hashlib.sha256(rendered.encode()).hexdigest())


class Command(Value, frozen=True):
    """What to execute: an argument vector, or one string for `/bin/sh -c` when `shell` was asked for."""

    argv: Strings
    """Appended to the image's entrypoint, if any. May be empty if the image defines what to run."""
    shell: bool = False
    """True: `argv` has exactly one item, given to /bin/sh -c. Costs one more exec."""
    env: Variables = {}
    """Environment variables, beside those that the agent sets."""
    uris: Many[Uri] = ()
    """Files to put into the sandbox before it starts."""
    user: str = ""
    """Unix user to run as; empty: the framework's, else the agent's own. Another user needs an agent run by root."""
    container: ContainerSpec | None = None
    """None: run on the agent's host, with the agent's default isolation."""
    rlimits: Many[RLimit] = ()
    """At most one per kind. Other kinds are inherited from the agent."""
    output: OutputLimit = OutputLimit()
    """How much of its stdout and stderr is kept."""
    input: bool = False
    """Its standard input is a pipe that its framework writes to (see WriteFile); else it is empty. (Mesos: none)"""
    cwd: str = ""
    """The working directory. An absolute path is on the agent's host or in the container's root; a relative path is in
    the sandbox. Empty: the sandbox, or the image's setting. The task fails if the directory does not exist."""
    terminal: bool = False
    """The standard streams are a pseudo-terminal, to which clients can attach. All output goes to the file `stdout`.
    Excludes `input`. (Mesos: ContainerInfo.tty_info)"""
    group_volumes: Few[GroupVolume] = ()
    """Directories that it shares with the other tasks of its group."""
    mounts: Few[VolumeMount] = ()
    """The shared volumes that it uses, and those of its own that it sees elsewhere than at their `path`."""
    secrets: Few[Id[str]] = ()
    """Names of secrets of the task's role. Each is a file in the directory that MESOS_ACTOR_SECRETS names."""
    secret_uses: Few[SecretUse] = ()
    """Secrets that it gets as variables, or as files at paths of its choice."""
    output_files: Few[OutputFile] = ()
    """Has no effect with `terminal`."""
    ports: Few[int] = ()
    """The host's ports that a task's command needs. The task is dropped if one is in use. Each is among the task's
    resources, or among `Offer.unlisted_ports`."""
    stop_signal: Id[str] | None = None
    """The signal, such as `QUIT`, that a kill sends to the main process and to the commands of a shell. Empty: the
    image's, or TERM. None: TERM to all processes, as in Mesos, unless the image has a stop signal."""
    expands: bool = False
    """The agent replaces variables such as `{{ host.ip }}` in `argv`, `env` and the commands of the task's checks. Like
    `templates`, only for a command task."""
    templates: Few[Template] = ()
    """Files that the agent renders for it; see docs/work/configuration.md."""
    given_endpoints: Few[tuple[Id[str], Text]] = ()
    """Set by the agent: each service that the variables have named, with the host and ports that they got."""
    credential: bool = False
    """Its secrets include a key with which it can run and follow work as its framework's owner, until the framework
    ends. Clients find it by themselves. (Mesos: none)"""
    fresh_container: bool = False
    """Never run it in a container that another task of its framework uses before or after it. (Mesos: always so)"""
    results: Many[Text] = ()
    """Paths in the sandbox that are saved before its host leaves. `%a` is MESOS_ACTOR_INDEX, `%t` the task's id."""

    @property
    def image(self) -> str:
        """The container's image; empty if there is none."""
        if self.container is None:
            return ""
        return self.container.image

    @property
    def pull_secret(self) -> str:
        """The name of the secret with the login for the image; empty if there is none."""
        if self.container is None:
            return ""
        return self.container.pull_secret

    @property
    def needed_secrets(self) -> tuple[str, ...]:
        """The names of all secrets that its launch needs."""
        if self.pull_secret:
            return (*self.secrets, self.pull_secret)
        return self.secrets

    @property
    def is_on_host_network(self) -> bool:
        """Whether it asks for the host's network. The access table may give it another."""
        return self.container is None or self.container.network == "host"


# -- tasks, offers, frameworks and agents ------------------------------------------------------------------------------

DEFAULT_KILL_GRACE_MS = 3_000
"""Time from TERM to KILL for a command task, unless the task or the kill sets it (Mesos: built-in executors, 3 s)."""

DEFAULT_REFUSE_MS = 5_000
"""How long a declined agent is not offered again (Mesos: Filters.refuse_seconds, 5 s)."""

MAX_REFUSE_MS = 365 * 24 * 3600 * 1000
"""Longer filters are cut to this (Mesos: 365 days)."""


UNLIMITED = -1
"""Explicitly no limit, where omitting the limit would mean the request or a default. (Mesos: infinity)"""


class HugePages(Value, frozen=True):
    """A limit on memory in huge pages of one size."""

    page_bytes: int
    """A power of two. The available sizes depend on the agent's host."""
    limit_bytes: int
    """A whole number of pages; 0: none."""


class TaskLimits(Value, frozen=True):
    """Upper limits of a task or executor. Its requested resources, in contrast, are its share under contention. Each
    field describes what None means. (Mesos: TaskInfo.limits, which has cpus and mem)

    An agent that cannot enforce a limit refuses the launch.
    """

    cpus_milli: int | None = None
    """None: may use all idle CPU time."""
    mem_bytes: int | None = None
    """The container is killed above this limit. None: equal to the request. UNLIMITED: no limit."""
    pids: int | None = None
    """Processes and threads. None: the agent's `container_pids_limit`. UNLIMITED: none."""
    cpus_burst_us: int | None = None
    """CPU time that may be saved while idle and used in a burst above `cpus_milli`; at most the quota for 100 ms."""
    mem_high_bytes: int | None = None
    """Above this usage the kernel throttles the container and reclaims its memory."""
    io_weight: int | None = None
    """The share of a busy disk, 1 to 10000; default 100."""
    io_read_bytes: int | None = None
    """This field and the next three are rates per second on the sandbox's disk; I/O above them is throttled. None: no
    limit. A limit applies to the whole disk, not to one partition. Reads from the page cache do not count."""
    io_write_bytes: int | None = None
    """Bytes written per second."""
    io_reads: int | None = None
    """Read operations per second."""
    io_writes: int | None = None
    """Write operations per second."""
    mem_swap_bytes: int | None = None
    """Swap allowed in addition to `mem_bytes`. None: no swap. UNLIMITED: all available swap."""
    hugetlb: Many[HugePages] = ()
    """At most one per page size. Other page sizes are not limited."""
    pinned_cpus: int = 0
    """The number of exclusive processors, chosen by the agent; at most the requested `cpus`. The container runs only on
    them, and no other container of that agent does. If too few are free, the launch fails with NO_FREE_PROCESSORS."""


NO_LIMITS = TaskLimits()


class ExecutorInfo(Value, frozen=True):
    """A custom executor: a program that speaks the executor protocol and runs many tasks."""

    executor_id: Id[ExecutorId]
    """A framework's tasks with this id share one process on each agent."""
    command: Command
    """The program, which calls `run_executor`."""
    resources: Resources = Resources()
    """What it holds for itself, beside its tasks' resources."""
    shutdown_grace_ms: int = 5_000
    """The time from the request to shut down until it is killed."""
    data: bytes = b""
    """Opaque to us; given to the executor when it registers."""
    limits: TaskLimits = NO_LIMITS
    """The executor's own limits. Its container gets the sum of these and its tasks' limits."""
    name: str = ""
    """A name for people."""
    source: str = ""
    """Mesos' tag for the origin of an executor."""
    labels: Variables = {}
    """Like `name` and `source`, only passed on to the executor."""


class LimitWarning(Value, frozen=True):
    """A signal for a command task before its time limit. An agent that restarts meanwhile sends it again."""

    signal: int
    before_ms: int


class Task(Value, frozen=True):
    """One task to launch. Exactly one of `command` and `executor` is set. (Mesos: TaskInfo)"""

    task_id: Id[TaskId]
    """An id that none of the framework's live or unreachable tasks has."""
    resources: Resources
    """Its part of the offers, which it holds until it ends."""
    command: Command | None = None
    """What the agent executes for it."""
    executor: ExecutorInfo | None = None
    """The custom executor that runs it."""
    name: str = ""
    """The name that listings show."""
    data: bytes = b""
    """Opaque to us; given to the executor with the task."""
    kill_grace_ms: int = DEFAULT_KILL_GRACE_MS
    """The time from the first signal to SIGKILL when it is killed."""
    max_completion_ms: int = 0
    """Killed with FAILED / MAX_COMPLETION_TIME_REACHED after this long; 0: never."""
    labels: Variables = {}
    """Keys and values that describe the task."""
    limits: TaskLimits = NO_LIMITS
    """Upper limits on what it uses."""
    group: Id[str] = ""
    """The name of its task group, which is one whole Launch of command tasks; empty: none. A group is launched whole or
    not at all. When a task of it ends in another state than FINISHED, the agent kills the others."""
    group_executor: Id[ExecutorId] = ExecutorId("")
    """The id of Mesos' default executor, which several groups may share. It has no process. The framework gets
    ExecutorLost when it has acknowledged the end of the last task with this id on an agent."""
    discovery: Discovery | None = None
    """The name and ports under which others find it."""
    shutdown_delay_ms: int = 0
    """For a command task: the time between the KILLING update and the first signal, in which proxies stop using the
    task. A kill that asks for a grace period of 0 does not wait."""
    health_check: Check | None = None
    """Sets `Status.healthy`, and kills the task after repeated failures. A custom executor runs its tasks' checks."""
    readiness_check: Check | None = None
    """Sets `Status.healthy`, and never kills. (Mesos: none)"""
    check: Check | None = None
    """A general check, which only sets `Status.check_status`."""
    sidecar: bool = False
    """The task only serves its group, and is killed after the group's last other task has ended. If a sidecar fails,
    the other tasks end as FAILED. (Mesos: none)"""
    queued: bool = False
    """Run after the previous task of its Launch has finished, on that task's resources; DROPPED if that takes more than
    a second. See `Offer.max_queued`. (Mesos: none)"""
    init: bool = False
    """The sidecar is an init step: the steps of a group run in order, and its other tasks start when the last has
    finished. (Kubernetes: initContainers)"""
    warning: LimitWarning | None = None
    """A signal that its command gets some time before `max_completion_ms`."""
    queued_after: Id[TaskId] = TaskId("")
    """The queued task starts only right after this one has finished, or is DROPPED. See `Offer.has_queue_options`."""
    tolerated_failures: int = 0
    """If its command fails, its queue goes on, unless more than so many of the queue's commands have then failed."""

    @property
    def has_checks(self) -> bool:
        """Whether it has a health check, a readiness check or a general one."""
        return self.health_check is not None or self.readiness_check is not None or self.check is not None

    @property
    def mounts(self) -> tuple[VolumeMount, ...]:
        """The mounts of a command task."""
        if self.command is None:
            return ()
        return self.command.mounts

    @property
    def unlisted_ports(self) -> tuple[int, ...]:
        """The ports of a command task that are not among its resources."""
        if self.command is None or not self.command.ports:
            return ()
        listed = self.resources.ranges("ports")
        return tuple(port for port in self.command.ports if not contains(listed, ((port, port),)))

    def checks(self) -> dict[str, Check]:
        """Return the task's checks by their purpose."""
        checks = {HEALTH: self.health_check, READINESS: self.readiness_check, GENERAL: self.check}
        return {purpose: check for purpose, check in checks.items() if check is not None}

    @property
    def executor_id(self) -> ExecutorId:
        """The id of the task's custom executor; empty for a command task."""
        if self.executor is None:
            return ExecutorId("")
        return self.executor.executor_id


class Filters(Value, frozen=True):
    """Controls when resources left unused by an accept or decline are offered again."""

    refuse_ms: int = DEFAULT_REFUSE_MS


class Unavailability(Value, frozen=True):
    """A period of planned maintenance, in Mesos' unit."""

    start_ns: int
    """Nanoseconds since 1970."""
    duration_ns: int | None = None
    """None: indefinite."""


class Offer(Value, frozen=True):
    """Resources of one agent, promised to one framework in one role until taken, declined, rescinded or timed out."""

    offer_id: Id[OfferId]
    """Names the offer in `accept`, `decline` and `on_rescinded`."""
    agent_id: Id[AgentId]
    """The agent that has the resources."""
    hostname: Id[str]
    """That agent's host."""
    role: Id[Role]
    """The role of the framework whose share the resources count against."""
    resources: Resources
    """What is offered. Choose a task's part with `take`."""
    attributes: Attributes = Attributes()
    """What the operator says of the host, such as its rack."""
    executor_ids: Many[Id[ExecutorId]] = ()
    """Custom executors of this framework that already run on the agent."""
    agent_address: Id[Address] = Address("")
    """Where the driver reaches the agent directly, to read files for example."""
    isolation: Id[str] = ""
    """The agent's isolation mechanism. `process` enforces no limits."""
    http_port: int = 0
    """The agent's HTTP port; 0: none."""
    unavailability: Unavailability | None = None
    """The agent's planned maintenance."""
    contended_agents: int = 0
    """How many agents are on offer only to other frameworks, and may follow soon. Set in the first offer only."""
    shared_volumes: Resources = Resources()
    """The agent's shared volumes that the role may use, even if they are in use. See `Command.mounts`."""
    max_queued: int = 0
    """How many tasks may be queued behind one task (`Task.queued`)."""
    unlisted_ports: Many[tuple[int, int]] = ()
    """For batches and services: the ranges of ports that are neither resources of the agent nor taken by its tasks."""
    is_whole_host: bool = False
    """For a framework whose demands are exclusive: the offer has all of the agent's cpus and memory."""
    max_time_limit_ms: int = 0
    """The largest `Task.max_completion_ms` that the operator and the host's end allow here; 0: any."""
    too_long_by_default: Many[tuple[int, int, int]] = ()
    """The thousandths of cpus, mem and gpus of the declared tasks whose default time limit is above that."""
    has_queue_options: bool = False
    """Whether the agent heeds `Task.queued_after`, `Task.tolerated_failures` and `OutputFile.array_patterns`."""


class Launch(Value, frozen=True):
    """Operation: launch these tasks. Each is validated separately. (Mesos: Offer.Operation.Launch)"""

    tasks: Tasks[Task]
    """The tasks, in the order of their launch."""
    operation_id: Id[OperationId] = OperationId("")
    """If it is set, `on_operation` reports the outcome under this id."""
    preceded_by: ResourceOperation | None = None
    """Applied to the offers before the tasks, of which there may be none. The order within an accept matters."""
    queued_indexes: Indexes = ()
    """Closed ranges. For each index, a copy of the last task is queued behind all `tasks`, and runs when any of them or
    of the earlier copies has finished. The index replaces what follows the last dot of its id, and is in its variable
    MESOS_ACTOR_INDEX. Otherwise as `Task.queued`. (Mesos: none)"""


class Statistics(Value, frozen=True):
    """A container's total resource usage, as counted by the kernel. (Mesos: ResourceStatistics)"""

    cpu_time_ms: int = 0
    """The CPU time of all its processes."""
    memory_peak_bytes: int = 0
    """0: not known."""
    throttled_ms: int = 0
    """Time throttled by the CPU limit."""
    oom_kills: int = 0
    """Processes killed by the OOM killer."""
    forks_refused: int = 0
    """How often its limit on processes was reached."""
    read_bytes: int = 0
    """What it has read from disks."""
    write_bytes: int = 0
    """What it has written to disks."""
    empty_streams: Few[Id[str]] = ()
    """Those of the sandbox's files `stdout` and `stderr` that are known to be empty, so nobody need read them."""


class ArrayName(Value, frozen=True):
    """What the ids of an array's tasks and containers are derived from (protocol/arrays.py)."""

    prefix: Id[str]
    seed: int


class InstanceEnd(Value, frozen=True, array_like=True):
    """The life of an array's instance that has finished quickly. Times are on its agent's clock."""

    launched_us: int
    started_us: int
    ended_us: int
    statistics: Statistics | None = None


class Status(Value, frozen=True):
    """The status of a task at one moment. (Mesos: TaskStatus)"""

    task_id: TaskId
    """The id that the framework has given the task."""
    state: TaskState
    """The task's state from this update on."""
    source: Source
    """Who has made the update."""
    reason: Reason = Reason.NONE
    """The cause of the state, for programs."""
    message: str = ""
    """The cause of the state, for people."""
    agent_id: AgentId = AgentId("")
    """The task's agent; empty if it is not known."""
    executor_id: ExecutorId = ExecutorId("")
    """The task's custom executor; empty for a command task."""
    container_id: ContainerId = ContainerId("")
    """The container, which also names the sandbox; empty if the task has got none."""
    timestamp_us: int = 0
    """Microseconds since 1970, on the clock of the update's source."""
    update_id: UpdateId = UpdateId("")
    """Set on reliable updates only: these are repeated until acknowledged."""
    data: bytes = b""
    """What a custom executor has attached, such as a small result."""
    healthy: bool | None = None
    """With RUNNING: whether the health check and the readiness check pass; False until both have passed; None without
    them. A RUNNING task is *ready* unless this is False. With KILLED: False if the health check killed the task."""
    exit_status: int | None = None
    """The exit code of a command (0..255), when it ended by itself."""
    signal: int | None = None
    """The signal that ended a command, when one did."""
    unreachable_since_us: int = 0
    """With UNREACHABLE: when the master gave the agent up, in microseconds since 1970."""
    after_update_id: UpdateId = UpdateId("")
    """An earlier update of this task that may still be in transit. A receiver that has not seen it ignores this update
    without acknowledging. Both are then resent in order (actors/agent_parts/update_streams.py)."""
    statistics: Statistics | None = None
    """Set in a task's last update, if its agent or its executor can measure usage."""
    killed_by: Principal = Principal("")
    """With KILLED: the principal whose KillByOperator ended the task; empty: its framework did, or the leader does not
    know. (A field, not a Reason: older readers refuse a Reason that they do not know.)"""
    labels: Many[tuple[str, str]] = ()
    """Keys and values that an executor of Mesos' HTTP API attaches for its scheduler."""
    check_status: CheckStatus | None = None
    """The latest result of `Task.check`."""
    changed_check: Id[str] = ""
    """The field of Task whose result caused this update: `health_check`, `readiness_check` or `check`."""
    group_executor: Id[ExecutorId] = ExecutorId("")
    """As in Task; set by the agent."""
    outdated: bool = False
    """With RUNNING: the endpoints in the task's variables or templates have changed, so it should be replaced."""
    is_reconciled_end: bool = False
    """Whether this answers a reconciliation, although `reason` is the cause of the task's end and not
    RECONCILIATION."""
    predates_restore: bool = False
    """For a job: the task ran before the registry was restored from a backup, so the job's log may lack it."""

    @property
    def is_preempted(self) -> bool:
        """Whether the task was killed to make room for another. (Mesos: REASON_CONTAINER_PREEMPTED)"""
        return self.killed_by == PREEMPTION

    @property
    def is_killed_as_unhealthy(self) -> bool:
        """Whether the task was killed because it failed its health check."""
        return self.state is TaskState.KILLED and self.healthy is False


class FrameworkInfo(Value, frozen=True):
    """Describes a framework. (Mesos: FrameworkInfo)"""

    name: str
    user: str = ""
    roles: Many[Role] = (Role("*"),)
    failover_timeout_ms: int = 0
    """How long tasks live on without their framework; 0: they end as soon as it disconnects."""
    hostname: str = ""
    webui_url: str = ""
    labels: Variables = {}
    principal: Principal = Principal("")
    """Filled in by the master from the authenticated link; what a framework writes here is checked against it."""
    capabilities: Many[Id[str]] | None = None
    """The Mesos capability names declared by a framework that uses Apache Mesos' API; reported in queries. None: the
    framework uses the native protocol and supports everything."""


class Condition(Value, frozen=True):
    """A current problem of an agent. (Kubernetes: NodeCondition)"""

    kind: Id[str]
    """One word, listed in docs/operate/monitoring.md, such as `launcher`. An agent has at most one per kind."""
    text: Text
    """A description for operators."""
    since_us: int
    """Microseconds since 1970 on the agent's clock."""
    blocks_launches: bool = False
    """True: the agent's resources are not offered while the condition lasts."""


class AgentInfo(Value, frozen=True):
    """Describes an agent. (Mesos: SlaveInfo)"""

    hostname: str
    address: Address
    """Where its mailbox is: `tcp://host:port/agent`."""
    resources: Resources
    attributes: Attributes = Attributes()
    version: str = ""
    isolation: str = ""
    """The isolation mechanism: `cgroups`, `process`, or another containerizer's name."""
    warning: str = ""
    """A warning for operators about how the agent is running; shown by `status` and `agents`."""
    http_port: int = 0
    """The HTTP port on the host of `address`; 0: none."""
    unenforced: Few[Id[str]] = ()
    """What keeps it from separating teams, such as `cgroups` or `project-quotas`: see isolation/selection.py."""
    ephemeral: bool = False
    """Whether the host will go away, and so must keep nothing."""
    ends_us: int = 0
    """When an ephemeral host stops its tasks, by its own clock; 0: not known."""


class EndCause(Value, frozen=True):
    """Why a task has ended other than FINISHED: the fields of its last Status by which a scheduler decides."""

    reason: Reason = Reason.NONE
    exit_status: int | None = None
    signal: int | None = None
    healthy: bool | None = None
    killed_by: Id[Principal] = Principal("")

    @classmethod
    def of(cls, status: Status) -> "EndCause | None":
        """Return the cause in `status`; None if the task is live or has finished."""
        if status.state is TaskState.FINISHED or status.state not in TERMINAL:
            return None
        return cls(status.reason, status.exit_status, status.signal, status.healthy, status.killed_by)


class TaskReport(Value, frozen=True):
    """A task as its agent knows it; sent when an agent registers again."""

    framework_id: Id[FrameworkId]
    task_id: Id[TaskId]
    resources: Resources
    role: Id[Role]
    state: TaskState
    """The newest state, acknowledged or not."""
    executor_id: Id[ExecutorId] = ExecutorId("")
    container_id: Id[ContainerId] = ContainerId("")
    name: str = ""
    labels: Variables = {}
    update_id: Id[UpdateId] = UpdateId("")
    """The id of the newest update of its stream, empty when none is waiting."""
    history: tuple[tuple[int, str, str, str], ...] = ()
    """`(time_us, state, reason, message)` since launch, oldest first, on the agent's clock (actors/task_history.py)."""
    healthy: bool | None = None
    """The newest `Status.healthy` that was not None."""
    discovery: Discovery | None = None
    sidecar: bool = False
    mounts: Few[VolumeMount] = ()
    unlisted_ports: Few[int] = ()
    end_cause: EndCause | None = None
    """Set while the update with that end is unacknowledged."""
    max_completion_ms: int = 0


class Demand(Value, frozen=True):
    """The number and size of tasks that a framework is waiting to launch. An allocator may ignore it."""

    role: Id[Role]
    """The role in which the tasks will run."""
    shape: Resources
    """The resources of one task."""
    count: int
    """The number of such tasks."""
    spread: bool = False
    """True: offer a separate agent for each task, if available. False: offer only as many agents as the tasks need."""
    gang: bool = False
    """True: all demands of the role are one gang, which is offered resources for all its tasks at once, or nothing.
    With `spread`, each task needs a separate agent."""
    spare: int = 0
    """How many of `count` are not tasks, but ask for more agents to choose from. Nothing is preempted for them."""
    constraints: Few[Id[str]] = ()
    """What an agent must meet (docs/work/placement.md). Agents that suit no demand of the role are rarely offered."""
    exclusive: bool = False
    """True: each task needs all cpus and memory of an agent that has at least `shape`. Set `spread` too."""
    time_limit_ms: int = 0
    """The longest that a task will run; 0: no limit. With one, it may use room that is kept for a later start."""
    kill_grace_ms: int = 0
    """How much longer than that a task may take to stop."""
    pack: bool = False
    """True: offer the fullest agents on which a task fits and, without `spread`, only what the tasks need."""
    needs_ports: bool = False
    """With `pack`, an offer has the agent's ports only if this is set."""
    picked_ports: int = 0
    """How many of the agent's ports each task takes."""
    for_workers: Id[FrameworkId] = FrameworkId("")
    """In the gang of a batch with services: the service that is offered this part."""
    needs_lasting_host: bool = False
    """True: no ephemeral host will do, as for a task with a volume."""
