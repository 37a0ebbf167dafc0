"""The index of all message classes (`MESSAGES`) and record classes (`RECORDS`).

The codec, the documentation and the round-trip test use this index, so every declared class is encoded, documented and
tested.
"""

from __future__ import annotations

import inspect

from . import (
    access,
    agents,
    checks,
    clients,
    containers,
    events,
    exec_sessions,
    executors,
    history,
    hosts,
    http,
    jobs,
    lane,
    operations,
    quotas,
    raft,
    records,
    registry,
    reload,
    scheduler,
    values,
    watching,
)
from .base import Message, Record, Value

__all__ = ["MESSAGES", "MODULES", "RECORDS", "Message", "Record", "Value"]

MODULES = (
    *(scheduler, agents, executors, containers, registry, raft, clients, hosts, quotas, access, events, operations),
    *(watching, history, jobs, lane, records, http, checks, exec_sessions, reload, values),
)
"""The modules that declare them, in the order of docs/dev/messages.md."""


def _declared(root: type[Message] | type[Record]) -> dict[str, type]:
    found: dict[str, type] = {}
    for module in MODULES:
        for name, cls in vars(module).items():
            if inspect.isclass(cls) and issubclass(cls, root) and cls.__module__ == module.__name__:
                found[name] = cls
    return found


MESSAGES: dict[str, type[Message]] = _declared(Message)
"""Every message class by its tag."""

RECORDS: dict[str, type[Record]] = _declared(Record)
"""Every record class by its tag."""
