"""Every field of free length in a message that comes from outside has a bound, declared in bounds.py."""

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec import inspect

from mesos_actor.protocol.messages import MESSAGES, agents, clients, executors, jobs, scheduler, watching
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import (
    MAX_CARRIED_BYTES,
    MAX_COMMAND_BYTES,
    MAX_EXECUTOR_BYTES,
    MAX_FEW,
    MAX_ID_CHARS,
    MAX_INFO_BYTES,
    MAX_LABELS_BYTES,
    MAX_MANY,
    MAX_NAME_CHARS,
    MAX_PATH_CHARS,
)
from mesos_actor.protocol.messages.containers import FileData, ReadFile, WriteFile
from mesos_actor.protocol.messages.exec_sessions import (
    AttachContainer,
    ControlExec,
    ExecResult,
    ReadExec,
    SignalContainer,
    StartExec,
    StartForward,
    WriteExec,
)
from mesos_actor.protocol.messages.operations import (
    AcknowledgeOperation,
    ApplyOperations,
    ChangeResources,
    MoveVolume,
    OperationUpdate,
    PollTransfer,
    ReconcileOperations,
    TransferReport,
)
from mesos_actor.protocol.resources.bundle import Attribute, Resource
from mesos_actor.protocol.resources.entry import MAX_ITEMS

MODULES = {module.__name__ for module in (agents, clients, executors, jobs, scheduler, watching)}
FROM_OUTSIDE: list[type[Message]] = [cls for cls in MESSAGES.values() if cls.__module__ in MODULES]
FROM_OUTSIDE += [ReadFile, WriteFile, FileData, StartExec, ReadExec, WriteExec, ControlExec, ExecResult]
FROM_OUTSIDE += [AttachContainer, StartForward, SignalContainer]
FROM_OUTSIDE += [AcknowledgeOperation, ApplyOperations, ChangeResources, OperationUpdate, ReconcileOperations]
FROM_OUTSIDE += [MoveVolume, PollTransfer, TransferReport]
"""All but what travels between masters, and between an actor and the ports of its own process."""

JUDGED: Mapping[str, int] = {
    "AgentInfo.address": MAX_INFO_BYTES,
    "AgentInfo.hostname": MAX_NAME_CHARS,
    "AgentInfo.isolation": MAX_INFO_BYTES,
    "AgentInfo.version": MAX_INFO_BYTES,
    "AgentInfo.warning": MAX_INFO_BYTES,
    "AgentInfo.work_dir": MAX_INFO_BYTES,
    "Attribute.name": MAX_NAME_CHARS,
    "Attribute.ranges": MAX_MANY,
    "Attribute.text": MAX_INFO_BYTES,
    "Attributes.entries": MAX_FEW,
    "Command.argv": MAX_COMMAND_BYTES,
    "Command.cwd": MAX_PATH_CHARS,
    "Command.env": MAX_COMMAND_BYTES,
    "Command.user": MAX_NAME_CHARS,
    "ContainerSpec.image": MAX_PATH_CHARS + MAX_NAME_CHARS,
    "ContainerSpec.network": MAX_NAME_CHARS,
    "ContainerSpec.pull": MAX_NAME_CHARS,
    "ContainerSpec.type": MAX_NAME_CHARS,
    "ExecutorInfo.data": MAX_EXECUTOR_BYTES,
    "ExecutorInfo.labels": MAX_LABELS_BYTES,
    "ExecutorInfo.name": MAX_LABELS_BYTES,
    "ExecutorInfo.source": MAX_LABELS_BYTES,
    "FrameworkInfo.hostname": MAX_INFO_BYTES,
    "FrameworkInfo.labels": MAX_INFO_BYTES,
    "FrameworkInfo.name": MAX_NAME_CHARS,
    "FrameworkInfo.principal": MAX_INFO_BYTES,
    "FrameworkInfo.roles": MAX_NAME_CHARS,
    "FrameworkInfo.user": MAX_NAME_CHARS,
    "FrameworkInfo.webui_url": MAX_INFO_BYTES,
    "PortMapping.protocol": MAX_NAME_CHARS,
    "RLimit.kind": MAX_NAME_CHARS,
    "Resource.items": MAX_ITEMS,
    "Resource.name": MAX_NAME_CHARS,
    "Resource.ranges": MAX_ITEMS,
    "Resource.role": MAX_ID_CHARS,
    "Resources.entries": MAX_FEW,
    "Task.labels": MAX_LABELS_BYTES,
    "Task.name": MAX_NAME_CHARS,
    "TaskRow.labels": MAX_LABELS_BYTES,
    "Uri.data": MAX_CARRIED_BYTES,
    "Uri.output_file": MAX_PATH_CHARS,
    "Uri.path": MAX_PATH_CHARS,
    "Uri.sha256": MAX_NAME_CHARS,
    "Volume.container_path": MAX_PATH_CHARS,
    "Volume.host_path": MAX_PATH_CHARS,
}
"""Field -> maximum characters, bytes or items accepted. A shorter value may still be invalid."""

PASSED_ON = frozenset(
    {
        *("Status.agent_id", "Status.container_id", "Status.executor_id", "Status.task_id"),
        *("Status.after_update_id", "Status.update_id", "Status.data", "Status.message"),
        "Status.labels",
        *("Status.killed_by", "Task.data", "TaskReport.history", "TaskReport.labels", "TaskReport.name"),
    }
)
"""Fields limited only by the message size. Data from an agent was checked when the agent received it
(`ExecutorUpdate`), and `Task.data` belongs to the framework."""
KNOWN = JUDGED.keys() | PASSED_ON


def unbounded(where: str, kind: inspect.Type, seen: set[type[Any]]) -> Iterator[str]:
    """Every place below `kind` where neither its type nor the tables bound a length."""
    match kind:
        case inspect.StrType() | inspect.BytesType():
            if kind.max_length is None and where not in KNOWN:
                yield where
        case inspect.VarTupleType(item_type):
            if kind.max_length is None and where not in KNOWN:
                yield where
            yield from unbounded(where, item_type, seen)
        case inspect.TupleType(item_types):
            for item in item_types:
                yield from unbounded(where, item, seen)
        case inspect.DictType(key_type, value_type):
            if kind.max_length is None and where not in KNOWN:
                yield where
            yield from unbounded(where, key_type, seen)
            yield from unbounded(where, value_type, seen)
        case inspect.UnionType(types):
            for one in types:
                yield from unbounded(where, one, seen)
        case inspect.StructType(cls) if cls not in seen:
            seen.add(cls)
            for field in kind.fields:
                yield from unbounded(f"{cls.__name__}.{field.name}", field.type, seen)


def test_every_free_field_has_a_bound() -> None:
    seen: set[type[Any]] = set()

    found = [where for cls in FROM_OUTSIDE for where in unbounded("", inspect.type_info(cls), seen)]

    assert found == [], "declare these by the types of bounds.py, or, where records have them, in the tables above"


def test_no_bound_is_left_over() -> None:
    seen: set[type[Any]] = set()
    for cls in FROM_OUTSIDE:
        list(unbounded("", inspect.type_info(cls), seen))
    seen |= {Attribute, Resource}
    names = {f"{cls.__name__}.{field}" for cls in seen for field in cls.__struct_fields__}

    assert names >= KNOWN
