"""The value type for the capacity that a service keeps while one of its instances is down."""

from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.messages.base import Value
from mesos_actor.protocol.messages.bounds import Id
from mesos_actor.protocol.resources.bundle import Resources


class InstanceCapacity(Value, frozen=True):
    """The capacity that an instance of a submitted service has had on a host. It stays allocated while the instance is
    down."""

    agent_id: Id[AgentId]
    """The agent of that host."""
    resources: Resources
    """The instance's scalars and ports, without roles."""
    is_due: bool = False
    """Whether the instance may start now. Otherwise it is in its back-off, and its capacity is not offered."""
    ended_task: Id[TaskId] = TaskId("")
    """The task whose capacity it was. The master has kept that capacity by itself since the task's end."""
