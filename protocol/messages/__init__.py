"""The index of all message classes (`MESSAGES`) and record classes (`RECORDS`).

The codec, the documentation and the round-trip test use this index, so every declared class is encoded, documented and
tested.
"""

from __future__ import annotations

import inspect
from types import ModuleType

from . import (
    access,
    agent_api,
    agents,
    checks,
    clients,
    containers,
    discovery,
    events,
    exec_sessions,
    executors,
    gateway,
    history,
    hosts,
    http,
    jobs,
    lane,
    listings,
    operations,
    progress,
    quotas,
    raft,
    records,
    registry,
    reload,
    scheduler,
    secrets,
    values,
    watching,
)
from .base import Message, Record, Value

__all__ = ["MESSAGES", "RECORDS", "Message", "Record", "Value"]

_MODULES: tuple[ModuleType, ...] = (
    scheduler,
    agents,
    executors,
    containers,
    discovery,
    registry,
    raft,
    clients,
    watching,
    history,
    jobs,
    progress,
    records,
    values,
    http,
    listings,
    reload,
    gateway,
    agent_api,
    checks,
    exec_sessions,
    hosts,
    events,
    access,
    secrets,
    quotas,
    operations,
    lane,
)


def _declared(root: type[Message] | type[Record]) -> dict[str, type]:
    found: dict[str, type] = {}
    for module in _MODULES:
        for name, cls in vars(module).items():
            if inspect.isclass(cls) and issubclass(cls, root) and cls.__module__ == module.__name__:
                found[name] = cls
    return found


MESSAGES: dict[str, type[Message]] = _declared(Message)
"""Every message class by its tag."""

RECORDS: dict[str, type[Record]] = _declared(Record)
"""Every record class by its tag."""
