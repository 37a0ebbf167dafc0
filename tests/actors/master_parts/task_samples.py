"""Sample ids and executors for the tests of the master's tasks."""

from typing import Any

from mesos_actor.protocol.ids import ExecutorId
from mesos_actor.protocol.messages.values import (
    Command,
    ExecutorInfo,
)
from mesos_actor.protocol.resources.bundle import Resources

F, A = "peer:f/framework", "tcp://a:1/agent"
HALF = Resources.parse("cpus:0.5;mem:64")


def executor(name: str = "e", **fields: Any) -> ExecutorInfo:
    return ExecutorInfo(ExecutorId(name), Command(("run",)), fields.pop("resources", HALF), **fields)
