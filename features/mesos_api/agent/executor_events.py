"""The events of Mesos' v1 executor API (mesos/v1/executor/executor.proto): their translation from the agent's
messages, and the bounded queue of those that an executor has not been sent yet."""

from collections import deque

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.agent_parts.executors import MAX_TIMESTAMP_US
from mesos_actor.actors.agent_parts.workload import Executor
from mesos_actor.features.gateway.answers import CallError
from mesos_actor.features.mesos_api.conversion.container_translation import container_json
from mesos_actor.features.mesos_api.conversion.translation import (
    CHECK_REASONS,
    MILLISECOND_NS,
    Json,
    check_json,
    check_status_of,
    discovery_json,
    labels_json,
    labels_of,
    present,
)
from mesos_actor.features.mesos_api.encoding.schema import INTEGERS
from mesos_actor.features.mesos_api.master.operator_messages import framework_info, plain
from mesos_actor.protocol.errors import InternalError
from mesos_actor.protocol.ids import TaskId, UpdateId, id_error
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.executors import (
    ExecutorAcknowledged,
    ExecutorRegistered,
    KillExecutorTask,
    LaunchTasks,
    ReconcileExecutor,
    ShutdownYourself,
)
from mesos_actor.protocol.messages.scheduler import ToExecutor
from mesos_actor.protocol.messages.values import DEFAULT_KILL_GRACE_MS, Command, Status, Task, Uri
from mesos_actor.protocol.task_state import Reason, Source, TaskState

CHANGED_CHECKS = {f"REASON_{reason}": purpose for purpose, reason in CHECK_REASONS.items()}
"""The kind of check whose result has changed, for each Mesos reason that reports such a change."""
UUID_BYTES = 16
"""The length of a status update's UUID."""
REPORTED_AS_FAILED = ("LOST", "DROPPED", "GONE", "GONE_BY_OPERATOR")
"""Terminal states that Mesos accepts from executors, but that only masters and agents may report here."""


def executor_info(executor: Executor) -> Json:
    """Return the mesos.v1.ExecutorInfo, including the environment and data that only the executor may see."""
    info = executor.info
    return {
        "type": "CUSTOM",
        "executor_id": {"value": info.executor_id},
        "framework_id": {"value": executor.framework_id},
        "command": _command_info(info.command),
        "resources": plain(info.resources, executor.role),
        **present(labels=labels_json(info.labels.items()), data=info.data, name=info.name, source=info.source),
        **present(container=info.command.container and container_json(info.command.container)),
    }


def _uri_json(uri: Uri) -> Json:
    found: Json = {"value": uri.path, "executable": uri.executable, "extract": uri.extract or uri.auto_extract}
    return found | present(cache=uri.cache, output_file=uri.output_file)


def _command_info(command: Command) -> Json:
    found: Json = {"shell": command.shell}
    if command.argv:
        found["value"] = command.argv[0]
    if not command.shell:
        found["arguments"] = list(command.argv)
    environment = present(variables=[{"name": name, "value": value} for name, value in command.env.items()])
    return found | present(environment=environment, uris=list(map(_uri_json, command.uris)), user=command.user)


def _kill_policy(grace_ms: int) -> Json:
    return {"grace_period": {"nanoseconds": min(max(0, grace_ms) * MILLISECOND_NS, INTEGERS["int64"][1])}}


def _task_info(task: Task, executor: Executor, described: Json, agent_id: Json) -> Json:
    found: Json = {
        "name": task.name,
        "task_id": {"value": task.task_id},
        "agent_id": agent_id,
        "resources": plain(task.resources, executor.role),
        "executor": described,
    }
    if task.kill_grace_ms != DEFAULT_KILL_GRACE_MS:
        found["kill_policy"] = _kill_policy(task.kill_grace_ms)
    discovery = task.discovery and discovery_json(task.discovery)
    found |= present(data=task.data, discovery=discovery, labels=labels_json(task.labels.items()))
    return found | {purpose: check_json(check, purpose) for purpose, check in task.checks().items()}


def events_of(message: Message, executor: Executor, agent_info: Json) -> list[Json]:
    """Return the executor.Event messages that stand for a message of the agent to `executor`."""
    match message:
        case ExecutorRegistered():
            subscribed = {
                "executor_info": executor_info(executor),
                "framework_info": framework_info(executor.framework_id, message.framework),
                "agent_info": agent_info,
                "container_id": {"value": executor.container_id},
            }
            return [{"type": "SUBSCRIBED", "subscribed": subscribed}]
        case LaunchTasks():
            described = executor_info(executor)  # once, because it can be large
            tasks = (_task_info(task, executor, described, agent_info["id"]) for task in message.tasks)
            return [{"type": "LAUNCH", "launch": {"task": task}} for task in tasks]
        case KillExecutorTask():
            kill: Json = {"task_id": {"value": message.task_id}}
            run = executor.runs.get(message.task_id)
            if run is not None and message.grace_ms != run.task.kill_grace_ms:
                kill["kill_policy"] = _kill_policy(message.grace_ms)
            return [{"type": "KILL", "kill": kill}]
        case ExecutorAcknowledged():
            acknowledged = {"task_id": {"value": message.task_id}, "uuid": bytes.fromhex(message.update_id)}
            return [{"type": "ACKNOWLEDGED", "acknowledged": acknowledged}]
        case ToExecutor():
            return [{"type": "MESSAGE", "message": {"data": message.data}}]
        case ShutdownYourself():
            return [{"type": "SHUTDOWN"}]
        case ReconcileExecutor():
            return []  # an open stream loses nothing, so there is nothing to reconcile
        case _:
            raise InternalError(f"{type(message).__name__} has no event in the executor API")


def status_of(status: Json, executor: Executor) -> Status:
    """Convert a mesos.v1.TaskStatus of `executor`. Raises CallError with Mesos' text if the status is invalid."""
    if problem := _status_error(status, executor):
        raise CallError(400, f"Failed to validate Executor::Call: {problem}")
    state = status["state"].removeprefix("TASK_")
    timestamp_s = status.get("timestamp", 0.0)
    return Status(
        TaskId(status["task_id"]["value"]),
        TaskState.FAILED if state in REPORTED_AS_FAILED else TaskState[state],
        Source.EXECUTOR,
        Reason.__members__.get(status.get("reason", "").removeprefix("REASON_"), Reason.NONE),
        status.get("message", ""),
        timestamp_us=round(timestamp_s * SECOND_US) if 0 < timestamp_s * SECOND_US < MAX_TIMESTAMP_US else 0,
        update_id=UpdateId(status["uuid"].hex()),
        data=status.get("data", b""),
        healthy=status.get("healthy"),
        check_status=check_status_of(status.get("check_status", {})),
        changed_check=CHANGED_CHECKS.get(status.get("reason", ""), ""),
        labels=labels_of(status),
    )


def _status_error(status: Json, executor: Executor) -> str:
    executor_id = executor.info.executor_id
    sender = f"executor {executor_id} of framework {executor.framework_id}"
    if "uuid" not in status:
        return "Expecting 'uuid' to be present"
    if len(status["uuid"]) != UUID_BYTES:
        return "Not a valid UUID"
    if (named := status.get("executor_id", {}).get("value", executor_id)) != executor_id:
        return f"ExecutorID in Call: {executor_id} does not match ExecutorID in TaskStatus: {named}"
    if status.get("source") != "SOURCE_EXECUTOR":
        return f"Received Call from {sender} with invalid source, expecting 'SOURCE_EXECUTOR'"
    if status["state"] == "TASK_STAGING":
        return f"Received TASK_STAGING from {sender} which is not allowed"
    return id_error(status["task_id"]["value"]) or ""


# -- the backlog -------------------------------------------------------------------------------------------------------

MAX_WAITING_BYTES = 64 << 20
"""Limit on the queued framework messages of all executors together; further ones are dropped. Tasks are bounded by
`max_tasks`.
"""
MAX_WAITING = 200_000
"""Limit on one executor's queued events. Above it the executor is disconnected, and must register again."""


class BacklogTotal:
    """A counter of the bytes of the framework messages that are queued for all executors of an agent."""

    size_bytes = 0


class EventBacklog[T]:
    """The queue of the events that one executor has not been sent yet, oldest first. Call `clear` before dropping a
    backlog.
    """

    def __init__(self, total: BacklogTotal) -> None:
        self._total = total
        #: each with the size of its framework message
        self._events: deque[tuple[T, int]] = deque()

    def __bool__(self) -> bool:
        return bool(self._events)

    @property
    def is_overrun(self) -> bool:
        """Whether the executor causes events faster than it takes them."""
        return len(self._events) > MAX_WAITING

    @property
    def is_full(self) -> bool:
        """Whether a framework message that has to wait must be dropped."""
        return self.is_overrun or self._total.size_bytes > MAX_WAITING_BYTES

    def add(self, event: T, message_bytes: int) -> None:
        """Queue an event. `message_bytes` is 0 unless it is a framework message."""
        self._events.append((event, message_bytes))
        self._total.size_bytes += message_bytes

    def pop(self) -> T:
        """Remove and return the oldest event."""
        event, message_bytes = self._events.popleft()
        self._total.size_bytes -= message_bytes
        return event

    def clear(self) -> None:
        """Drop all events."""
        while self._events:
            self.pop()
