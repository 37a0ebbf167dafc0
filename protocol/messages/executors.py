"""Messages between a custom executor and its agent. (Mesos: executor.proto; docs/executor-http-api.md)"""

from mesos_actor.protocol.ids import AgentId, ContainerId, ExecutorId, FrameworkId, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import All, Id, Many
from mesos_actor.protocol.messages.values import ExecutorInfo, FrameworkInfo, Status, Task


class RegisterExecutor(Message, frozen=True):
    """An executor's request to register with its agent. After an agent restart, it includes the executor's tasks and
    unacknowledged updates.
    """

    framework_id: Id[FrameworkId]
    executor_id: Id[ExecutorId]
    container_id: Id[ContainerId]
    unacknowledged_tasks: All[Id[TaskId]] = ()
    unacknowledged_updates: All[Status] = ()


class ExecutorRegistered(Message, frozen=True):
    """An agent's reply that an executor is registered."""

    agent_id: Id[AgentId]
    executor: ExecutorInfo
    framework: FrameworkInfo
    host: Id[str] = ""
    """The IP address or name that the agent announces now."""


class LaunchTasks(Message, frozen=True):
    """An agent's request to a custom executor to run tasks."""

    tasks: Many[Task]


class ReconcileExecutor(Message, frozen=True):
    """An agent's request to an executor to re-register with its current state, because a message to it may have been
    lost.
    """


class KillExecutorTask(Message, frozen=True):
    """An agent's request to a custom executor to kill a task. Repeated until the task ends; a repeat can only shorten
    the grace period.
    """

    task_id: Id[TaskId]
    grace_ms: int


class ExecutorUpdate(Message, frozen=True):
    """A task's status update from its executor, repeated until the agent acknowledges it. The executor chooses
    `status.update_id`.
    """

    framework_id: Id[FrameworkId]
    executor_id: Id[ExecutorId]
    status: Status


class ExecutorAcknowledged(Message, frozen=True):
    """An agent's acknowledgement to an executor that it has persisted a status update."""

    task_id: Id[TaskId]
    update_id: Id[str]


class ShutdownYourself(Message, frozen=True):
    """An agent's request to an executor to terminate its tasks and exit within this time; after that, its container is
    killed.
    """

    grace_ms: int
