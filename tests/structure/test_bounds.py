"""Every field of free length in a message that comes from outside has a bound, declared in bounds.py."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from msgspec import inspect

from mesos_actor.protocol.messages import MESSAGES, agents, clients, executors, jobs, scheduler, watching
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import JUDGED, PASSED_ON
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

MODULES = {module.__name__ for module in (agents, clients, executors, jobs, scheduler, watching)}
FROM_OUTSIDE: list[type[Message]] = [cls for cls in MESSAGES.values() if cls.__module__ in MODULES]
FROM_OUTSIDE += [ReadFile, WriteFile, FileData, StartExec, ReadExec, WriteExec, ControlExec, ExecResult]
FROM_OUTSIDE += [AttachContainer, StartForward, SignalContainer]
FROM_OUTSIDE += [AcknowledgeOperation, ApplyOperations, ChangeResources, OperationUpdate, ReconcileOperations]
FROM_OUTSIDE += [MoveVolume, PollTransfer, TransferReport]
"""All but what travels between masters, and between an actor and the ports of its own process."""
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

    assert found == [], "declare these by the types of bounds.py, or, where records have them, in its tables"


def test_no_bound_is_left_over() -> None:
    seen: set[type[Any]] = set()
    for cls in FROM_OUTSIDE:
        list(unbounded("", inspect.type_info(cls), seen))
    seen |= {Attribute, Resource}
    names = {f"{cls.__name__}.{field}" for cls in seen for field in cls.__struct_fields__}

    assert names >= KNOWN
