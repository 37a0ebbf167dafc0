"""The value types that describe a task for its launch, with its checks, executor and service discovery."""

from mesos_actor.protocol.ids import ExecutorId, TaskId
from mesos_actor.protocol.messages.base import Value
from mesos_actor.protocol.messages.bounds import Few, Id, Text, Variables
from mesos_actor.protocol.messages.values.commands import Command
from mesos_actor.protocol.messages.values.containers import NO_LIMITS, TaskLimits, VolumeMount
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.ranges import contains

VISIBILITIES = ("FRAMEWORK", "CLUSTER", "EXTERNAL")
"""The values that say who is meant to find a task in service discovery."""


class NamedPort(Value, frozen=True):
    """A port on which a task serves. (Mesos: Port)"""

    number: int
    """The port's number."""
    name: Id[str] = ""
    """The name under which endpoint lists have it, such as `http`."""
    protocol: Id[str] = ""
    """`tcp`, `udp`, or several with commas. Empty: not stated."""
    visibility: Id[str] = ""
    """Who is meant to find this port, as in `Discovery`."""
    labels: Few[tuple[Text, Text]] = ()
    """Keys and values for readers of Mesos' APIs."""


class Discovery(Value, frozen=True):
    """A task's metadata for service discovery. Endpoint lists use `name` and `ports`; the other fields are only passed
    on to readers of Mesos' APIs. (Mesos: DiscoveryInfo)
    """

    name: Id[str] = ""
    """The name under which the task is found. Empty: the task's name."""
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


COMMAND = "command"
"""The kind of check that runs a command."""
HTTP = "http"
"""The kind of check that sends an HTTP request."""
HTTPS = "https"
"""The kind of check that sends an HTTP request over TLS."""
TCP = "tcp"
"""The kind of check that opens a TCP connection."""
KINDS = (COMMAND, HTTP, HTTPS, TCP)
"""All kinds of checks."""

HEALTH = "health_check"
"""The purpose of a check that kills an unhealthy task. Each purpose is named after its field of Task."""
READINESS = "readiness_check"
"""The purpose of a check that says whether a task is ready, and never kills it."""
GENERAL = "check"
"""The purpose of a check whose result is only reported."""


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


DEFAULT_KILL_GRACE_MS = 3_000
"""Time from TERM to KILL for a command task, unless the task or the kill sets it (Mesos: built-in executors, 3 s)."""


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
    """A signal that warns a command task of a stop by the cluster: its time limit, a preemption, a drain or a reboot.

    An agent that restarts between the signal and the time limit sends the signal again.
    """

    signal: int
    """The signal's number."""
    before_ms: int
    """How long before the stop signal it is sent, unless the operator's bounds leave less time."""


class Task(Value, frozen=True):
    """One task to launch. Exactly one of `command` and `executor` is set. (Mesos: TaskInfo)"""

    task_id: Id[TaskId]
    """An id that none of the framework's live or unreachable tasks has. An unreachable one may come back."""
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
    """The queued task starts only right after this one has finished, or is DROPPED."""
    tolerated_failures: int = 0
    """If its command fails, its queue goes on, unless more than so many of the queue's commands have then failed."""
    idle_limit_ms: int = 0
    """A command task is killed with FAILED / IDLE_LIMIT_REACHED after it has been idle for this long. 0: never, or
    the default of its role. The ranks of a gang of several are exempt. (Mesos: none)"""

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


class ArrayName(Value, frozen=True):
    """The prefix and seed from which the ids of an array's tasks and containers are derived (protocol/arrays.py)."""

    prefix: Id[str]
    seed: int
