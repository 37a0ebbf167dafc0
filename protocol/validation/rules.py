"""Validates launches, registrations and subscriptions, with Mesos' error texts where Mesos has the same rule.

Every function returns an error text, or None for valid input, and never raises for a decoded message. The rules do not
depend on the caller: a framework may validate an accept before sending it. Source: Mesos src/master/validation.cpp,
src/common/validation.cpp, src/common/resources.cpp.
"""

# Few tasks need these, and each short command would wait for their import.

import re
from collections.abc import Container, Mapping, Sequence

import msgspec

from mesos_actor.protocol.durations import MAX_DURATION_MS
from mesos_actor.protocol.ids import ExecutorId, FrameworkId, Principal, Role, TaskId, id_error, role_error
from mesos_actor.protocol.labels import labels_error
from mesos_actor.protocol.messages.bounds import (
    MAX_CARRIED_BYTES,
    MAX_COMMAND_BYTES,
    MAX_EXECUTOR_BYTES,
    MAX_FEW,
    MAX_GANG_TASKS,
    MAX_INFO_BYTES,
    MAX_LABELS_BYTES,
    MAX_NAME_CHARS,
    MAX_PATH_CHARS,
    MAX_URIS,
)
from mesos_actor.protocol.messages.values import (
    MAX_REFUSE_MS,
    AgentInfo,
    Command,
    Demand,
    ExecutorInfo,
    Filters,
    FrameworkInfo,
    Task,
    TaskReport,
)
from mesos_actor.protocol.messages.values.commands import OOM_KILLS
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.operations import checkpointed
from mesos_actor.protocol.resources.text import shown
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.protocol.validation.limits import executor_task_error, limits_error
from mesos_actor.protocol.validation.network import MAX_PORT, MAX_PORTS, published_error
from mesos_actor.protocol.validation.output_limit import output_error
from mesos_actor.protocol.validation.rlimits import rlimits_error
from mesos_actor.protocol.validation.uris import uri_error
lazy from mesos_actor.protocol.messages.agents import RegisterAgent
lazy from mesos_actor.protocol.validation.checks import checks_error
lazy from mesos_actor.protocol.validation.container import container_error
lazy from mesos_actor.protocol.validation.discovery import discovery_error, shutdown_delay_error
lazy from mesos_actor.protocol.validation.mounts import mounts_error
lazy from mesos_actor.protocol.validation.secrets import secret_uses_error, secrets_error
lazy from mesos_actor.protocol.validation.templates import templates_error

MAX_DEMAND_PARTS = 10_000
"""The most kinds, ranges and items of resources in all demands of a framework together."""
MAX_ROLE_DEPTH = 10
"""The most levels of a role: `a/b/c` has three."""
REPORTED_STATES = frozenset(TaskState) - {TaskState.UNREACHABLE, TaskState.UNKNOWN}
"""The states that an agent may report. Only a master assigns the other two."""

_ENCODER = msgspec.msgpack.Encoder()
_PLAIN_ID = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.:-]{0,254}", re.ASCII).fullmatch
_USER = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@-]{0,63}\$?", re.ASCII).fullmatch

MAX_GANG_SHAPES = 20
"""The most demands that may form one gang."""


def refuse_us(filters: Filters) -> int:
    """How long a filter holds, in microseconds, cut to what is allowed; 0: no filter."""
    return min(max(filters.refuse_ms, 0), MAX_REFUSE_MS) * 1_000


# -- tasks ----------------------------------------------------------------------------------------------------------


def task_error(
    task: Task, live: Container[TaskId], unreachable: Container[TaskId], valid: Task | None = None
) -> str | None:
    """Why this task cannot be launched on any agent. `live` and `unreachable` are the framework's tasks.

    `valid` is a task that has passed this check. The tasks of a launch are mostly alike, and equal parts are skipped.
    """
    task_id = task.task_id
    if not _PLAIN_ID(task_id) and (problem := id_error(task_id)):
        return f"Task ID is invalid: {problem}"
    if task_id in live:
        return f"Task has duplicate ID: {task_id}"
    if task_id in unreachable:
        return f"Task reuses the ID of an unreachable task: {task_id}"
    if (task.command is None) == (task.executor is None):
        return "Task should have at least one (but not both) of CommandInfo or ExecutorInfo present"
    if problem := _settings_error(task):
        return problem
    if valid is None or task.resources != valid.resources or task.limits != valid.limits:
        if problem := _resources_error(task):
            return problem
    elif task.command == valid.command and task.executor == valid.executor:
        return None
    if task.command is not None:
        return _launched_error(task.command, task.resources, "Task's command")
    if task.resources.revocable() or (task.executor is not None and task.executor.resources.revocable()):
        return "Custom executors and their tasks cannot use revocable resources; launch a command task"
    if task.resources.has_details and task.resources.volumes():
        return "A task of a custom executor cannot have a persistent volume; add it to the executor's resources"
    if problem := executor_task_error(task.limits):
        return f"Task uses invalid limits: {problem}"
    return None if task.executor is None else executor_error(task.executor)


def _settings_error(task: Task) -> str | None:
    """Check the fields that are neither resources nor what the task runs."""
    if not 0 <= task.kill_grace_ms <= MAX_DURATION_MS:
        return _duration_error("Task's 'kill_grace_ms'", task.kill_grace_ms)
    if not 0 <= task.max_completion_ms <= MAX_DURATION_MS:
        return _duration_error("Task's 'max_completion_ms'", task.max_completion_ms)
    if not 0 <= task.idle_limit_ms <= MAX_DURATION_MS:
        return _duration_error("Task's 'idle_limit_ms'", task.idle_limit_ms)
    if task.idle_limit_ms and task.command is None:
        return "Task's 'idle_limit_ms' needs a command: the use of an executor's single task cannot be measured"
    if (warning := task.warning) and not (task.command and 0 < warning.signal < 65 and warning.before_ms > 0):
        return "Task's 'warning' needs a command, a signal from 1 to 64, and a time before the limit"
    if task.shutdown_delay_ms and (problem := shutdown_delay_error(task)):
        return problem
    if task.discovery is not None and (problem := discovery_error(task.discovery)):
        return problem
    if len(task.name) > MAX_NAME_CHARS:
        return f"Task's 'name' must not be longer than {MAX_NAME_CHARS} characters"
    if len(task.labels) > MAX_FEW:
        return f"Task has {len(task.labels)} 'labels'; at most {MAX_FEW} are accepted"
    if task.labels and (size := _bytes_of(task.labels)) > MAX_LABELS_BYTES:
        return (
            f"Task's 'labels' ({shown(next(iter(task.labels)))} ...) have {size} bytes together; at most"
            f" {MAX_LABELS_BYTES} are accepted: put long texts into 'data' or files"
        )
    if not task.group and (task.sidecar or (task.command is not None and task.command.group_volumes)):
        return "Task has 'sidecar' or 'group_volumes' set, but no 'group'; launch it in a task group"
    if task.has_checks and (problem := checks_error(task)):
        return problem
    return None


def _resources_error(task: Task) -> str | None:
    if not task.resources.entries:
        return "Task uses no resources"
    if problem := task.resources.error():
        return f"Task uses invalid resources: {problem}"
    if problem := _details_error(task.resources):
        return f"Task uses invalid resources: {problem}"
    if (lent := task.resources.revocable()) and lent.names() & (task.resources - lent).names():
        return "Task uses both revocable and non-revocable amounts of one resource"
    if problem := limits_error(task.limits, task.resources):
        return f"Task uses invalid limits: {problem}"
    return None


def _details_error(resources: Resources) -> str | None:
    """Bound the reservations of a task or executor like its labels: its agent reports them at every registration."""
    if resources.has_details and len(_ENCODER.encode(resources)) > MAX_LABELS_BYTES:
        return f"with their reservations, they have more than {MAX_LABELS_BYTES} bytes; take fewer different ones"
    return None


def executor_error(executor: ExecutorInfo) -> str | None:
    """Why this executor cannot run on any agent."""
    if problem := running_executor_error(executor):
        return problem
    if len(executor.name) + len(executor.source) + _bytes_of(executor.labels) > MAX_LABELS_BYTES:
        return f"ExecutorInfo's 'name', 'source' and 'labels' exceed {MAX_LABELS_BYTES} bytes together; use 'data'"
    if problem := _details_error(executor.resources):
        return f"Executor uses invalid resources: {problem}"
    if executor.command.group_volumes:
        return "Executor's command has 'group_volumes', which are for the tasks of a group; leave them out"
    if problem := limits_error(executor.limits, executor.resources):
        return f"Executor uses invalid limits: {problem}"
    if len(executor.data) + _command_bytes(executor.command) + carried_bytes(executor.command) > MAX_EXECUTOR_BYTES:
        return (
            f"ExecutorInfo's 'data' of {len(executor.data)} bytes and its command have more than {MAX_EXECUTOR_BYTES}"
            " together: put large data into files"
        )
    return _launched_error(executor.command, executor.resources, "Executor's command")


def running_executor_error(executor: ExecutorInfo) -> str | None:
    """Why an executor reported by an agent is invalid. It may have been launched under older rules, so only errors that
    would corrupt the master's tables count."""
    if problem := id_error(executor.executor_id):
        return f"Executor ID is invalid: {problem}"
    if not 0 <= executor.shutdown_grace_ms <= MAX_DURATION_MS:
        return _duration_error("ExecutorInfo's 'shutdown_grace_ms'", executor.shutdown_grace_ms)
    if problem := executor.resources.error():
        return f"Executor uses invalid resources: {problem}"
    return None


def _launched_error(command: Command, resources: Resources, whose: str) -> str | None:
    """Why this command cannot be executed with these resources."""
    if problem := command_error(command, whose):
        return problem
    if (command.mounts or resources.has_details) and (problem := mounts_error(command, resources)):
        return f"{whose} cannot have its persistent volumes: {problem}"
    if problem := published_error(command, resources):
        return f"{whose} has an invalid container: {problem}"
    return None


def fits(task: Task, executors: Mapping[ExecutorId, ExecutorInfo], offered: Resources) -> tuple[Resources, str | None]:
    """Return (the rest of `offered` after the launch, None), or (`offered`, error) if the task does not fit.

    `executors` are the framework's executors on that agent. The task's executor is counted unless it is among them.
    """
    needed = task.resources
    executor = task.executor
    if executor is not None:
        running = executors.get(executor.executor_id)
        if running is None:
            needed = needed + executor.resources
            if needed - executor.resources != task.resources:  # the sum of ranges and of sets is their union
                return (
                    offered,
                    f"Task and its executor name the same port or item: {task.resources} and {executor.resources}",
                )
        elif running != executor:
            return offered, (
                "ExecutorInfo is not compatible with existing ExecutorInfo with same ExecutorID:"
                f" '{executor.executor_id}'"
            )
    if not offered.contains(needed):
        return offered, (f"Total resources {needed} required by task and its executor is more than available {offered}")
    return offered - needed, None


def command_error(command: Command, whose: str) -> str | None:
    """Why this command cannot be executed. (Mesos: validateCommandInfo; the argument rules are execve's.)"""
    return (
        _program_error(command, whose) or _surroundings_error(command, whose) or _signal_or_ports_error(command, whose)
    )


def _program_error(command: Command, whose: str) -> str | None:
    argv = command.argv
    container = command.container
    if container is not None and (problem := container_error(container)):
        return f"{whose} has an invalid container: {problem}"
    if command.shell and container is not None and container.entrypoint is not None:
        return f"{whose} has 'shell' set, which runs /bin/sh, and a container's 'entrypoint': leave one of them out"
    if command.terminal and command.input:
        return f"{whose} has both 'terminal' and 'input' set; a terminal gets its input from attached clients"
    by_image = not command.shell and container is not None and container.image and container.entrypoint != ()
    if (argv or not by_image) and (not argv or not argv[0]):
        return f"{whose} has no program to execute: 'argv' is empty"
    if command.shell and len(argv) != 1:
        return f"{whose} has 'shell' set, so 'argv' must have exactly one item, not {len(argv)}"
    if (size := _command_bytes(command)) > MAX_COMMAND_BYTES:
        return (
            f"{whose} has 'argv' and 'env' of {size} bytes together; at most {MAX_COMMAND_BYTES} can be executed,"
            " put large values into files"
        )
    if "\0" in "".join(argv):
        return f"{whose} has a NUL character in 'argv'"
    for name, value in command.env.items():
        if not name or "=" in name or "\0" in name:
            problem = "it must not be empty or contain '='"
            return f"{whose} has an invalid environment variable name {shown(name)}: {problem}"
        if "\0" in value:
            return f"{whose} has a NUL character in the environment variable {shown(name)}"
    return None


_HANDED_PATH = re.compile(r"(?!\.\.?/)[^/\0]{1,255}/[0-9]{1,18}").fullmatch


def checkpoint_error(name: str) -> str | None:
    """Why a checkpoint folder cannot have this name; None if it can."""
    if not re.fullmatch(r"\w[\w.-]{0,99}", name, re.ASCII) or name.partition(".")[0] in ("stdout", "stderr"):
        return f"{shown(name)} is not the name of a folder at the top of the sandbox; give one such as checkpoints"
    return None


def _folders_error(command: Command, whose: str) -> str | None:
    if command.checkpoint is not None and (problem := checkpoint_error(command.checkpoint.path)):
        return f"{whose} has an invalid checkpoint: {problem}"
    for folder in command.handed or ():
        if not _HANDED_PATH(folder.path):
            return f"{whose} gets a folder as {shown(folder.path)}, which is not of the form GROUP/INDEX"
    return None


def _surroundings_error(command: Command, whose: str) -> str | None:
    if command.user and not _USER(command.user):
        return f"{whose} has an invalid 'user' {shown(command.user)}: give the name of a Unix user"
    if (command.secrets or command.secret_uses) and (
        problem := secrets_error(command.secrets) or secret_uses_error(command)
    ):
        return f"{whose} has invalid 'secrets': {problem}"
    if command.templates and (problem := templates_error(command.templates)):
        return f"{whose} has an invalid template: {problem}"
    if command.has_folders and (problem := _folders_error(command, whose)):
        return problem
    if problem := _cwd_error(command.cwd):
        return f"{whose} has an invalid working directory: {problem}"
    if len(command.uris) > MAX_URIS:
        return f"{whose} has {len(command.uris)} 'uris'; at most {MAX_URIS} are accepted: pack them into an archive"
    for uri in command.uris:
        if problem := uri_error(uri):
            return f"{whose} has an invalid URI: {problem}"
    if (size := carried_bytes(command)) > MAX_CARRIED_BYTES:
        return (
            f"{whose} has {size} bytes of files with it; at most {MAX_CARRIED_BYTES} can travel with one: put large "
            "files where the agents can read them"
        )
    if problem := rlimits_error(command.rlimits):
        return f"{whose} has invalid 'rlimits': {problem}"
    if command.umask is not None and not 0 <= command.umask <= 0o777:
        return f"{whose} has the 'umask' {command.umask:#o}; give a number from 0 to 0o777"
    if command.oom_kill and command.oom_kill not in OOM_KILLS:
        return f"{whose} has the 'oom_kill' {command.oom_kill!r}; give one of {', '.join(OOM_KILLS)}"
    if problem := output_error(command.output):
        return f"{whose} has an invalid 'output': {problem}"
    return None


STOP_SIGNALS = ("TERM", "INT", "QUIT", "HUP", "USR1", "USR2", "WINCH", "ALRM", "ABRT", "PWR", "KILL")
"""The signals that a command may name as its `stop_signal`."""


def _signal_or_ports_error(command: Command, whose: str) -> str | None:
    if command.stop_signal and command.stop_signal not in STOP_SIGNALS:
        return f"{whose} has the 'stop_signal' {shown(command.stop_signal)}; write one of {', '.join(STOP_SIGNALS)}"
    if command.ports and (
        len(command.ports) > 2 * MAX_PORTS or not all(0 < port <= MAX_PORT for port in command.ports)
    ):
        return f"{whose} has invalid 'ports'; give at most {2 * MAX_PORTS} numbers from 1 to {MAX_PORT}"
    return None


def _cwd_error(path: str) -> str | None:
    if len(path) > MAX_PATH_CHARS:
        return f"'cwd' {shown(path)} has {len(path)} characters; no path has more than {MAX_PATH_CHARS}"
    if "\0" in path or (path and not path.startswith("/") and ".." in path.split("/")):
        return f"'cwd' must be an absolute path, or a relative one inside the sandbox, not {path!r}"
    return None


def _command_bytes(command: Command) -> int:
    """The size of `argv` and `env`. Only long commands are measured exactly: a character takes at most 4 bytes."""
    characters = sum(map(len, command.argv)) + sum(len(name) + len(value) for name, value in command.env.items())
    if characters * 4 <= MAX_COMMAND_BYTES:
        return characters
    parts = (*command.argv, *command.env, *command.env.values())
    return sum(len(part.encode("utf-8", "surrogatepass")) for part in parts)


def carried_bytes(command: Command) -> int:
    """The total size of the files sent with the command."""
    return sum(len(uri.data) for uri in command.uris if uri.data is not None)


def _bytes_of(texts: Mapping[str, str]) -> int:
    """The total UTF-8 size of names and values."""
    return sum(len(part.encode("utf-8", "surrogatepass")) for pair in texts.items() for part in pair)


def _duration_error(what: str, value_ms: int) -> str:
    if value_ms < 0:
        return f"{what} must be non-negative, not {value_ms}"
    return f"{what} must be at most {MAX_DURATION_MS}, not {value_ms}"


# -- frameworks and agents ------------------------------------------------------------------------------------------


def framework_error(
    info: FrameworkInfo, suppressed: Sequence[Role], principal: Principal, stored: FrameworkInfo | None = None
) -> str | None:
    """Why a framework cannot subscribe like this. `stored` is its earlier info, if it was admitted before."""
    if info.principal and info.principal != principal:
        return (
            f"Authenticated principal '{principal}' does not match principal '{info.principal}' set in `FrameworkInfo`"
        )
    if len(info.roles) > MAX_FEW:
        return f"FrameworkInfo.roles has {len(info.roles)} roles; at most {MAX_FEW} are accepted"
    if not 0 <= info.failover_timeout_ms <= MAX_DURATION_MS:
        return _duration_error("The framework's 'failover_timeout_ms'", info.failover_timeout_ms)
    if problem := _size_error("FrameworkInfo", info):
        return problem
    for role in info.roles:
        if problem := role_size_error(role) or role_error(role):
            return f"'FrameworkInfo.roles' contains an invalid role: {problem}"
    if len(set(info.roles)) != len(info.roles):
        return "'FrameworkInfo.roles' contains duplicate items"
    if unknown := _first_unknown(suppressed, info):
        return f"Suppressed role {unknown} is not one of the framework's roles"
    if len(info.name) > MAX_NAME_CHARS:
        return f"FrameworkInfo.name must not be longer than {MAX_NAME_CHARS} characters"
    if info.user and not _USER(info.user):
        return f"FrameworkInfo.user {shown(info.user)} is not the name of a Unix user"
    problem = labels_error(info.labels, None if stored is None else stored.labels)
    return problem and f"FrameworkInfo.labels: {problem}"


def _size_error(what: str, info: FrameworkInfo | AgentInfo) -> str | None:
    """Check the size of `info`, which every master stores and includes in listings."""
    size = len(_ENCODER.encode(info))
    if size <= MAX_INFO_BYTES:
        return None
    return f"{what} has {size} bytes; at most {MAX_INFO_BYTES} are accepted: shorten its labels, roles or attributes"


def roles_error(roles: Sequence[Role], info: FrameworkInfo) -> str | None:
    """Why a framework cannot revive or suppress these roles."""
    if unknown := _first_unknown(roles, info):
        return f"Role {unknown} is not one of the framework's roles"
    return None


def role_size_error(role: Role) -> str | None:
    """Why `role` is too long for new use. (`role_error` has no size limit, because it also validates roles admitted
    before the limit existed.)"""
    if len(role) > MAX_NAME_CHARS:
        return f"Role {shown(role)} has {len(role)} characters; at most {MAX_NAME_CHARS} are accepted"
    if role.count("/") >= MAX_ROLE_DEPTH:
        return f"Role {shown(role)} has {role.count('/') + 1} levels; at most {MAX_ROLE_DEPTH} are accepted"
    return None


def _first_unknown(roles: Sequence[Role], info: FrameworkInfo) -> str:
    """The first of `roles` that the framework lacks, formatted for an error text; empty if there is none."""
    own = frozenset(info.roles)
    return next((shown(role) for role in roles if role not in own), "")


def demands_error(demands: Sequence[Demand], info: FrameworkInfo) -> str | None:
    """Why a framework's demands are invalid."""
    if len(demands) > MAX_FEW:
        return f"{len(demands)} demands; at most {MAX_FEW} are accepted"
    if (parts := sum(_parts(demand.shape) for demand in demands)) > MAX_DEMAND_PARTS:
        return f"Demands name {parts} kinds, ranges and items of resources; at most {MAX_DEMAND_PARTS} are accepted"
    if problem := roles_error([demand.role for demand in demands], info):
        return problem
    for demand in demands:
        if demand.count < 0 or demand.count > 10**9:
            return f"Demand's 'count' must be from 0 to 1000000000, not {demand.count}"
        if not demand.shape.entries:
            return "Demand's 'shape' has no resources"
        if problem := demand.shape.error():
            return f"Demand's 'shape' is invalid: {problem}"
        if not 0 <= demand.time_limit_ms <= MAX_DURATION_MS:
            return _duration_error("Demand's 'time_limit_ms'", demand.time_limit_ms)
        if not 0 <= demand.kill_grace_ms <= MAX_DURATION_MS:
            return _duration_error("Demand's 'kill_grace_ms'", demand.kill_grace_ms)
        if demand.picked_ports < 0:
            return f"Demand's 'picked_ports' must not be negative, but is {demand.picked_ports}"
        if not 0 <= demand.spare <= (0 if demand.gang else demand.count):
            return f"Demand's 'spare' must be from 0 to its 'count', and 0 for a gang, not {demand.spare}"

    keys = [(demand.role, demand.key) for demand in demands if demand.key]
    if len(set(keys)) < len(keys):
        return "Two demands of a role have the same 'key'; give each its own"
    return _gang_error(demands)


def _gang_error(demands: Sequence[Demand]) -> str | None:
    for role in dict.fromkeys(demand.role for demand in demands if demand.gang):
        own = [demand for demand in demands if demand.role == role]
        if not all(demand.gang for demand in own):
            return f"Role '{role}' has demands with and without 'gang'; declare the gang alone"
        if len(own) > MAX_GANG_SHAPES or sum(demand.count for demand in own) > MAX_GANG_TASKS:
            return f"A gang has at most {MAX_GANG_TASKS} tasks of {MAX_GANG_SHAPES} shapes; split it"
    return None


def _parts(resources: Resources) -> int:
    """The number of parts in a bundle, as a measure of its processing cost."""
    return sum(1 + len(entry.ranges) + len(entry.items) for entry in resources.entries)


def agent_error(info: AgentInfo) -> str | None:
    """Why an agent's info is invalid."""
    if not info.hostname or len(info.hostname) > MAX_NAME_CHARS or not info.hostname.isprintable():
        return f"AgentInfo.hostname must be a host's name of 1 to {MAX_NAME_CHARS} characters, not {info.hostname!r}"
    if problem := info.resources.error():
        return f"AgentInfo.resources: {problem}"
    if info.resources.revocable():
        return "AgentInfo.resources: revocable resources cannot be declared; set oversubscription_permille"
    if made := checkpointed(info.resources):
        return f"AgentInfo.resources: {made.brief()} cannot be declared; reserve it, or create it, once the agent runs"
    if problem := info.attributes.error():
        return f"AgentInfo.attributes: {problem}"
    return _size_error("AgentInfo", info)


def registration_error(message: RegisterAgent) -> str | None:
    """Why a registration is invalid, ignoring its tasks. (Mesos: validation::master::message::reregisterSlave)"""
    if problem := agent_error(message.info):
        return problem
    if not message.registration or len(message.registration) > MAX_NAME_CHARS:
        return f"RegisterAgent.registration must be a name of 1 to {MAX_NAME_CHARS} characters"
    if not message.agent_id and (message.tasks or message.executors):
        return "RegisterAgent.agent_id is empty, but tasks or executors are reported: a new agent has none"
    if message.resource_state is not None and (problem := message.resource_state.total.error()):
        return f"RegisterAgent.resource_state: {problem}"
    executors: set[tuple[str, str]] = set()
    for report in message.executors:
        key = (report.framework_id, report.executor.executor_id)
        if key in executors:
            return f"Executor '{key[1]}' of framework {key[0]} is reported twice"
        executors.add(key)
        if problem := running_executor_error(report.executor) or role_error(report.role):
            return f"Executor '{key[1]}' of framework {key[0]}: {problem}"
    return None


def reports_error(tasks: Sequence[TaskReport], known: dict[FrameworkId, set[TaskId]]) -> str | None:
    """Why a registration's task reports are invalid. `known` holds the tasks reported so far; `tasks` are added to
    it."""
    valid = None
    for task in tasks:
        named = known.setdefault(task.framework_id, set())
        if task.task_id in named:
            return f"Task '{task.task_id}' of framework {task.framework_id} is reported twice"
        named.add(task.task_id)
        problem = id_error(task.task_id)
        if not problem and (task.role, task.resources) != valid:
            problem = role_error(task.role) or task.resources.error()
            valid = (task.role, task.resources)
        if problem:
            return f"Task '{task.task_id}' of framework {task.framework_id}: {problem}"
        if task.state not in REPORTED_STATES:
            return f"Task '{task.task_id}' of framework {task.framework_id} is reported {task.state}"
    return None
