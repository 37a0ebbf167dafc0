"""The index of all message classes and record classes.

The codec and the round-trip test use this index, so every declared class is encoded and tested.
"""

from mesos_actor.protocol.messages import (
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
from mesos_actor.protocol.messages.base import Message, Record

_MODULES = (
    *(scheduler, agents, executors, containers, registry, raft, questions, clients, hosts, quotas, access),
    *(events, operations, watching, history, ended_jobs, jobs, lane, records),
    *(http, page, exec_sessions, reload, health, checkpoints, results, disk),
    *(values.tasks, values.commands, values.containers, values.statuses, values.offers),
)


def _subclasses_by_tag[T](root: type[T]) -> dict[str, type[T]]:
    return {
        tag: cls
        for module in _MODULES
        for tag, cls in vars(module).items()
        if isinstance(cls, type) and issubclass(cls, root) and cls.__module__ == module.__name__
    }


MESSAGES = _subclasses_by_tag(Message)
"""Every message class by its tag."""
RECORDS = _subclasses_by_tag(Record)
"""Every record class by its tag."""
