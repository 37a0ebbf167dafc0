"""Maps tasks to containers, and container exits to task states. Pure.

Source of the exit mapping: Mesos src/launcher/executor.cpp `reaped`; of the environment: docs/executor-http-api.md.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence

import msgspec
from msgspec.structs import replace

from mesos_actor.protocol import environment
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import Address, AgentId, ContainerId, FrameworkId, Principal, id_error, local
from mesos_actor.protocol.job_keys import GANG_SECRET, SECRET_PREFIX
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.containers import ContainerExited, ContainerFailed, LaunchContainer, Lease
from mesos_actor.protocol.messages.values import Command, ContainerSpec, ExecutorInfo, FrameworkInfo, Statistics, Task
from mesos_actor.protocol.messages.values.commands import OOM_KILLS_PROCESS
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.protocol.task_state import Notice, Reason, TaskState
from mesos_actor.protocol.validation.network import BRIDGE


def volume_refusal(task: Task, principal: Principal, grants: Collection[str]) -> str | None:
    """Return why a framework of `principal` may not mount the task's named volumes; None if it may. Each of `grants`
    is `PRINCIPAL=VOLUME`."""
    command = task.command if task.executor is None else task.executor.command
    if command is not None and command.container is not None:
        for volume in command.container.volumes:
            if volume.name and (grant := f"{principal}={volume.name}") not in grants:
                return f"volume: {volume.name!r} is not granted on this agent; start it with --docker-volumes {grant}"
    return None


CONTAINERIZER = local("containerizer")
"""The address of the containerizer, the port that runs containers."""

BATCH_TASKS = 100
"""The most tasks in one LaunchTasks."""
BATCH_BYTES = 1 << 20
"""The amount of task data at which a LaunchTasks takes no further task."""

_SIGNALS = {
    1: "SIGHUP",
    2: "SIGINT",
    3: "SIGQUIT",
    4: "SIGILL",
    5: "SIGTRAP",
    6: "SIGABRT",
    7: "SIGBUS",
    8: "SIGFPE",
    9: "SIGKILL",
    10: "SIGUSR1",
    11: "SIGSEGV",
    12: "SIGUSR2",
    13: "SIGPIPE",
    14: "SIGALRM",
    15: "SIGTERM",
    24: "SIGXCPU",
    25: "SIGXFSZ",
    31: "SIGSYS",
}
"""The signals that terminate a process by default, with their Linux numbers (signal(7), x86 and ARM)."""

_PLAIN_ID = re.compile(r"(?!\.)[A-Za-z0-9_.:-]{1,255}").fullmatch
"""Fast path: matches nearly every valid id without a full validation."""

_FAILURES = {
    "fetch": Reason.FETCH_FAILED,
    "full": Reason.STORAGE_FULL,
    "fetch-full": Reason.STORAGE_FULL,
    "processors": Reason.NO_FREE_PROCESSORS,
    "sandbox": Reason.CONTAINER_LAUNCH_FAILED,
    "spawn": Reason.CONTAINER_LAUNCH_FAILED,
}


_LIMITATIONS = {
    "memory": Reason.CONTAINER_LIMITATION_MEMORY,
    "disk": Reason.CONTAINER_LIMITATION_DISK,
    "update": Reason.CONTAINER_UPDATE_FAILED,
}


class TaskOutcome(msgspec.Struct, frozen=True, gc=False):
    """How a task ended: the content of its terminal update."""

    state: TaskState
    reason: Reason
    message: str
    exit_status: int | None = None
    signal: int | None = None
    statistics: Statistics | None = None
    """The container's total resource usage, if it was measured."""
    notice: Notice = Notice.NONE
    taken_port: int = 0


def task_error(task: Task) -> str | None:
    """Why the task cannot run on any agent, or None. The master validates more; these checks protect the agent."""
    problem = None if _PLAIN_ID(task.task_id) else id_error(task.task_id)
    if problem is None and (task.command is None) == (task.executor is None):
        problem = "Task should have exactly one of command and executor"
    if problem is None and task.executor is not None:
        problem = id_error(task.executor.executor_id)
        if task.executor.command.expands or task.executor.command.templates:
            problem = "An executor's command cannot have 'expands' or 'templates'"
        if task.executor.command.has_folders:
            problem = "An executor's command cannot have a 'checkpoint', or 'handed' folders"
    return problem


def as_user(command: Command, framework: FrameworkInfo) -> Command:
    """The command, to be run as its framework's user unless it names one itself."""
    if command.user or not framework.user:
        return command
    return replace(command, user=framework.user)


def with_access(
    launch: LaunchContainer,
    access: Access,
    owner: Principal,
    role: str,
    secrets: Sequence[SecretValue],
) -> LaunchContainer:
    """Add the launch's privacy and network, and those of `secrets` that its command names. Without an enforced table,
    only the tasks of an `owner` that holds the cluster's key may read that key."""
    named = tuple(secret for secret in secrets if secret.name in launch.command.secrets)
    if launch.command.credential:
        files = (secret for secret in secrets if secret.name.startswith(SECRET_PREFIX))
        named += tuple(SecretValue(file.name.removeprefix(SECRET_PREFIX), file.data) for file in files)
    if login := next((secret for secret in secrets if secret.name == launch.command.pull_secret), None):
        launch = replace(launch, pull_secret=login)
    if access.enforced:
        if access.is_kept_off_host_network(owner, role):
            launch = replace(_off_host_network(launch), has_team_network=True)
        return replace(
            launch,
            private=True,
            secrets=named,
            segment=access.segment_of(owner, role),
            needs_personal_account=access.needs_personal_account(owner, launch.command.user),
            may_reach_metadata=access.may_reach_metadata(owner, role),
        )
    return replace(launch, prefers_private=owner not in TRUSTED, secrets=named)


def with_gang_key(launch: LaunchContainer, secrets: Sequence[SecretValue]) -> LaunchContainer:
    """Add the secret of the rank's MPI world, if the launch has one."""
    for secret in secrets:
        if secret.name == GANG_SECRET:
            return replace(launch, env=launch.env | {environment.GANG_KEY: secret.data.decode()})
    return launch


def _off_host_network(launch: LaunchContainer) -> LaunchContainer:
    if not launch.command.is_on_host_network:
        return launch
    container = launch.command.container or ContainerSpec()
    command = replace(launch.command, container=replace(container, network=BRIDGE))
    return replace(launch, command=command, replaces_host_network=True)


def command_container(
    framework_id: FrameworkId,
    task: Task,
    command: Command,
    container_id: ContainerId,
    agent_id: AgentId,
    lease: Lease | None = None,
) -> LaunchContainer:
    """Build the launch request for the container of a command task."""
    return LaunchContainer(
        container_id,
        framework_id,
        command,
        task.resources,
        {
            environment.TASK_ID: task.task_id,
            environment.FRAMEWORK_ID: framework_id,
            environment.CONTAINER_ID: container_id,
            environment.AGENT_ID: agent_id,
        },
        limits=task.limits,
        lease=lease,
    )


def executor_container(
    framework_id: FrameworkId,
    info: ExecutorInfo,
    command: Command,
    container_id: ContainerId,
    agent_id: AgentId,
    agent: Address,
) -> LaunchContainer:
    """Build the launch request for a custom executor's container; `agent` is the agent's mailbox. The container is
    resized later to include the tasks (protocol/validation/limits.py, `Total`)."""
    return LaunchContainer(
        container_id,
        framework_id,
        command,
        info.resources,
        {
            environment.AGENT_ADDRESS: agent,
            environment.FRAMEWORK_ID: framework_id,
            environment.EXECUTOR_ID: info.executor_id,
            environment.CONTAINER_ID: container_id,
            environment.AGENT_ID: agent_id,
        },
        executor=True,
        limits=info.limits,
    )


def with_mesos_environment(
    launch: LaunchContainer, endpoint: str, executor_id: str, role: str, grace_ms: int
) -> LaunchContainer:
    """Add the variables that programs written for Mesos expect. `endpoint` is `host:port` of the agent's HTTP API."""
    added = {
        environment.AGENT_ENDPOINT: endpoint,
        environment.EXECUTOR_ID: executor_id,
        "MESOS_ALLOCATION_ROLE": role,
        "MESOS_CHECKPOINT": "1",
        "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD": f"{grace_ms}ms" if grace_ms % 1_000 else f"{grace_ms // 1_000}secs",
        "MESOS_RECOVERY_TIMEOUT": "15mins",
        "MESOS_SLAVE_ID": launch.env[environment.AGENT_ID],
        "MESOS_SLAVE_PID": f"slave(1)@{endpoint}",
        "MESOS_SUBSCRIPTION_BACKOFF_MAX": "2secs",
    }
    return replace(launch, env=launch.env | added)


def batches(tasks: Iterable[Task]) -> Iterator[tuple[Task, ...]]:
    """Split the tasks, in order, into batches that exceed the message limits by at most one task."""
    batch: list[Task] = []
    size = 0
    for task in tasks:
        batch.append(task)
        size += len(task.data)
        if len(batch) >= BATCH_TASKS or size >= BATCH_BYTES:
            yield tuple(batch)
            batch = []
            size = 0
    if batch:
        yield tuple(batch)


def exit_text(exited: ContainerExited) -> str:
    """Describe how the command's main process exited, with the same text as Mesos."""
    if exited.signal is not None:
        text = f"Command terminated with signal {_SIGNALS.get(exited.signal, exited.signal)}"
    elif exited.exit_status is not None:
        text = f"Command exited with status {exited.exit_status}"
    else:
        return f"The exit status of the command is unknown: {exited.text or 'no record of it is left'}"
    return f"{text}: {exited.text}" if exited.text else text


def without_survived_limit(exited: ContainerExited, command: Command | None) -> ContainerExited:
    """Return the exit without its limitation, if the command may lose processes for memory and has still succeeded."""
    may_lose_processes = command is not None and command.oom_kill_at_start == OOM_KILLS_PROCESS
    if may_lose_processes and exited.limitation == "memory" and exited.exit_status == 0:
        return replace(exited, limitation="")
    return exited


def exit_outcome(exited: ContainerExited, killed: bool, started: bool, overdue: bool) -> TaskOutcome:
    """How a command task ended. `killed`: a kill was requested; `started`: the killed task was seen running; `overdue`:
    its `max_completion_ms` had passed when it was killed.

    Exit status 0 means FINISHED only if the command was not interrupted: a command that saves its state and exits
    cleanly when asked to terminate has not completed its work. (Mesos: src/launcher/executor.cpp `reaped`)
    """
    text = exit_text(exited)
    if exited.exit_status == 0 and not (exited.killed or exited.limitation):
        return TaskOutcome(TaskState.FINISHED, Reason.NONE, text, 0, statistics=exited.statistics)
    if exited.limitation and not killed:
        reason = limitation_reason(exited.limitation)
        state = TaskState.FAILED
    elif overdue:
        reason = Reason.MAX_COMPLETION_TIME_REACHED
        state = TaskState.FAILED
        text = f"{text} after its time limit had passed"
    elif killed:
        reason = Reason.NONE if started else Reason.TASK_KILLED_DURING_LAUNCH
        state = TaskState.KILLED
    elif exited.exit_status is None and exited.signal is None:
        reason = Reason.EXIT_STATUS_UNKNOWN
        state = TaskState.FAILED
    else:
        reason = Reason.COMMAND_FAILED
        state = TaskState.FAILED
    return TaskOutcome(state, reason, text, exited.exit_status, exited.signal, exited.statistics)


def limitation_reason(kind: str) -> Reason:
    """The status reason for a container that exceeded a limit. (Mesos: ContainerLimitation.reason)"""
    return _LIMITATIONS.get(kind, Reason.CONTAINER_LIMITATION)


def failure_outcome(failed: ContainerFailed, killed: bool) -> TaskOutcome:
    """The outcome of a task whose container never ran."""
    if killed:
        return TaskOutcome(TaskState.KILLED, Reason.TASK_KILLED_DURING_LAUNCH, failed.text)
    reason = _FAILURES.get(failed.reason, Reason.CONTAINER_LAUNCH_FAILED)
    # Not the task's fault, so another agent can run it. (If the task itself fills the disk: `fetch-full`.)
    is_dropped = failed.reason in ("host", "expired", "full", "port", "checkpoint")
    state = TaskState.DROPPED if is_dropped else TaskState.FAILED
    notice = Notice.LAUNCH_EXPIRED if failed.reason == "expired" else Notice.NONE
    return TaskOutcome(state, reason, failed.text, notice=notice, taken_port=failed.port)


def absent_outcome(started: bool) -> TaskOutcome:
    """The outcome of a task whose container is unknown after an agent restart."""
    if started:
        return TaskOutcome(
            TaskState.FAILED,
            Reason.EXIT_STATUS_UNKNOWN,
            "The host was stopped or restarted, and no record of the command is left",
        )
    return TaskOutcome(TaskState.DROPPED, Reason.AGENT_RESTARTED, "The agent was restarted before the task was started")
