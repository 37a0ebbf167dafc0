"""The index of all message classes (`MESSAGES`) and record classes (`RECORDS`).

The codec and the round-trip test use this index, so every declared class is encoded and tested. The index is made at
its first use: a short command needs few messages, and declaring all takes a tenth of its time.
"""

from contextlib import suppress
from typing import Any

from mesos_actor.protocol.messages.base import Message, Record, Value
lazy from mesos_actor.protocol.messages import (
    access,
    agents,
    checkpoints,
    clients,
    containers,
    disk,
    ended_jobs,
    events,
    exec_sessions,
    executors,
    health,
    history,
    hosts,
    http,
    jobs,
    lane,
    operations,
    page,
    questions,
    quotas,
    raft,
    records,
    registry,
    reload,
    results,
    scheduler,
    values,
    watching,
)

__all__ = ["MESSAGES", "RECORDS", "Message", "Record", "Value", "message_class"]

MESSAGES: dict[str, type[Message]]
"""Every message class by its tag."""
RECORDS: dict[str, type[Record]]
"""Every record class by its tag."""


def message_class(tag: str) -> type[Message]:
    """Return `MESSAGES[tag]`, without making the index if the class is loaded already. Raises KeyError."""
    loaded = (
        subclass
        for subclass in Message.__subclasses__()
        if subclass.__name__ == tag and subclass.__module__.startswith(__name__)
    )
    found: type[Message] = next(loaded, None) or (globals().get("MESSAGES") or __getattr__("MESSAGES"))[tag]
    return found


def __getattr__(name: str) -> Any:
    if name in ("MESSAGES", "RECORDS"):
        globals()[name] = _subclasses_by_tag(Message if name == "MESSAGES" else Record)
        return globals()[name]

    # Authors import a message by its name alone. The import of a submodule must not make the index.
    if name[:1].isupper():
        with suppress(KeyError):
            return message_class(name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def _subclasses_by_tag(root: type) -> dict[str, type]:
    modules = (
        *(scheduler, agents, executors, containers, registry, raft, questions, clients, hosts, quotas, access),
        *(events, operations, watching, history, ended_jobs, jobs, lane, records),
        *(http, page, exec_sessions, reload, health, checkpoints, results, disk),
        *(values.tasks, values.commands, values.containers, values.statuses, values.offers),
    )
    return {
        tag: cls
        for module in modules
        for tag, cls in vars(module).items()
        if isinstance(cls, type) and issubclass(cls, root) and cls.__module__ == module.__name__
    }
