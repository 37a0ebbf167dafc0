"""Filters the feed of changes for a watcher with a client's key."""

from __future__ import annotations

import hashlib

from msgspec.structs import replace

from mesos_actor.actors.access.mirror_view import restricted_agent
from mesos_actor.actors.access.visibility import Viewer
from mesos_actor.actors.master_parts.tables.cluster_state import ClusterState
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import AgentId, ExecutorId, FrameworkId, Role, TaskId
from mesos_actor.protocol.messages.access import AccessRule, AccessTable
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.messages.watching import HIDDEN, Changes, ExecutorRow, FrameworkRow, TaskRow
from mesos_actor.protocol.task_state import TERMINAL, TaskState

ExecutorKey = tuple[AgentId, FrameworkId, ExecutorId]


def for_client(changes: Changes, cluster: ClusterState, principal: str, secret: bytes) -> Changes:
    """Return `changes` without others' access rules, command lines, and what `principal` may not see.

    Of a hidden task or executor only its host and size remain, under the framework HIDDEN. Every client can read their
    sum in the query `agents`, and without them a full host would look free. `secret` disguises executors' ids.
    """
    sees = Viewer(cluster, principal).sees

    def key_of(key: ExecutorKey) -> ExecutorKey:
        if sees(key[1]):
            return key
        return key[0], HIDDEN, ExecutorId(hashlib.blake2b(repr(key).encode(), digest_size=8, key=secret).hexdigest())

    def executor(row: ExecutorRow) -> ExecutorRow:
        key = key_of((row.agent_id, row.framework_id, row.executor_id))
        return (
            replace(row, command="")
            if key[1] != HIDDEN
            else ExecutorRow(*key, Role(""), row.resources.without_details())
        )

    hidden = [one for one in changes.tasks if not sees(one.framework_id)]
    over = [one.number for one in hidden if one.place or one.state in TERMINAL]
    stand_in = (FrameworkRow(HIDDEN, FrameworkInfo(name="")),) if changes.restarted else ()
    return replace(
        changes,
        master=changes.master and replace(changes.master, access=_own_table(cluster.access, principal)),
        roles=tuple(one for one in changes.roles if cluster.access.may_see_role(principal, one.role)),
        agents=tuple(restricted_agent(cluster.access, replace(one, answers=()), principal) for one in changes.agents),
        frameworks=(*stand_in, *(one for one in changes.frameworks if sees(one.framework_id))),
        executors=tuple(map(executor, changes.executors)),
        tasks=(
            *(one for one in changes.tasks if sees(one.framework_id)),
            *(_anonymous(one) for one in hidden if not (one.place or one.state in TERMINAL)),
        ),
        offers=tuple(one for one in changes.offers if sees(one.framework_id)),
        no_executors=tuple(map(key_of, changes.no_executors)),
        no_tasks=(*changes.no_tasks, *over),
    )


def _own_table(access: Access, principal: str) -> AccessTable:
    return AccessTable((AccessRule(principal, rights=access.grant(principal).rights),), access.enforced)


def _anonymous(task: TaskRow) -> TaskRow:
    history = ((task.history[0][0], TaskState.RUNNING.value, "", ""),)
    size = task.resources.without_details()  # a volume's id names its service
    return TaskRow(task.number, HIDDEN, TaskId(""), task.agent_id, Role(""), TaskState.RUNNING, size, history)
