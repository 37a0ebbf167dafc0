"""Rows of the feed of changes, made from the leader's tables."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from ....protocol.ids import AgentId, ExecutorId, FrameworkId, OfferId, Role
from ....protocol.messages.operations import ResourceState
from ....protocol.messages.values import Condition
from ....protocol.messages.watching import (
    AgentRow,
    ExecutorRow,
    FrameworkRow,
    MasterRow,
    OfferRow,
    RoleRow,
    TaskRow,
)
from ....protocol.task_state import TaskState
from ...conditions import Conditions
from ..inspection.queries import agent_state
from ..tables.entries import AgentEntry, FrameworkEntry, TaskEntry
from ..tables.term_tables import TermTables
from .change_log import Changed

MAX_ROWS = 400
"""Rows of one message: about a millisecond's work."""
MAX_PAGE_BYTES = 1 << 20
"""The rows of one message exceed this size by at most one row."""
MAX_DEMANDS = 5
MAX_COMMAND = 1_000
"""Limit on the characters sent of an executor's command."""

_encode = msgspec.msgpack.Encoder().encode


class Rows:
    """Builds the rows. `conditions` are the masters' conditions."""

    def __init__(self, tables: TermTables, conditions: Conditions) -> None:
        self.cluster = tables.cluster
        self.outstanding = tables.outstanding
        self.term = tables.term
        self.replies = tables.replies
        self.conditions = conditions

    def everything(self) -> list[Changed]:
        """The keys of a full snapshot, in the order in which they are sent."""
        cluster = self.cluster
        known = (*cluster.frameworks.values(), *cluster.completed)
        found: list[Changed] = [("master",), *(("role", role) for role in cluster.weights | cluster.quotas)]
        found += [("agent", agent_id) for agent_id in (*cluster.agents, *cluster.inactive_agents)]
        found += [("framework", framework.framework_id) for framework in known]
        for agent in cluster.agents.values():
            for framework_id, mine in agent.executors.items():
                found += [("executor", agent.agent_id, framework_id, executor_id) for executor_id in mine]
        for framework in known:
            found += framework.completed
            found += framework.unreachable.values()
            found += framework.tasks.values()
        found += [outstanding.offer.offer_id for outstanding in self.outstanding.all()]
        return found

    def page(self, changed: Sequence[Changed]) -> tuple[dict[str, Any], int]:
        """Return the fields of a Changes message for as many of `changed` as fit, and their number."""
        found: dict[str, list[Any]] = {}
        room, size_bytes = MAX_ROWS, 0
        for one in dict.fromkeys(changed):
            if room <= 0 or size_bytes >= MAX_PAGE_BYTES:
                return _fields(found), changed.index(one)
            name, row = self._row(one)
            found.setdefault(name, []).append(row)
            if not isinstance(one, int):
                room, size_bytes = room - 1, size_bytes + len(_encode(row))
        return _fields(found), len(changed)

    def _row(self, changed: Changed) -> tuple[str, object]:
        """The field of Changes that reports this change, and the item for it."""
        if isinstance(changed, TaskEntry):
            return "tasks", self.task(changed)
        if isinstance(changed, int):
            return "no_tasks", changed
        if isinstance(changed, str):
            return _row_or_key("offers", self._offer(OfferId(changed)), changed)
        match changed:
            case ("agent", agent_id):
                return _row_or_key("agents", self._agent(AgentId(agent_id)), agent_id)
            case ("framework", framework_id):
                return _row_or_key("frameworks", self._framework(FrameworkId(framework_id)), framework_id)
            case ("executor", *rest):
                return _row_or_key("executors", self._executor(*rest), tuple(rest))
            case ("role", role):
                weight, quota = self.cluster.weights.get(Role(role), 0), self.cluster.quotas.get(Role(role))
                return "roles", RoleRow(Role(role), weight, quota)
            case _:
                return "master", self.master()

    def task(self, task: TaskEntry) -> TaskRow:
        framework = self.cluster.frameworks.get(task.framework_id)
        if framework is not None and framework.tasks.get(task.task_id) is task:
            place = ""
        else:
            place = "unreachable" if task.state is TaskState.UNREACHABLE else "ended"
        return TaskRow(
            task.number,
            task.framework_id,
            task.task_id,
            task.agent_id,
            task.role,
            task.state,
            task.resources,
            tuple(task.history),
            place,
            task.executor_id,
            task.container_id,
            task.summary.name,
            task.summary.labels,
            task.healthy,
            discovery=task.summary.discovery,
        )

    def _offer(self, offer_id: OfferId) -> OfferRow | None:
        known = self.outstanding.get(offer_id)
        if known is None:
            return None
        offer = known.offer
        return OfferRow(offer_id, known.framework_id, offer.agent_id, offer.role, offer.resources)

    def master(self) -> MasterRow:
        term = self.term
        return MasterRow(
            term.cluster_id,
            term.master_id,
            self.replies.leader,
            term.since_us,
            self.conditions.all,
            self.cluster.maintenance,
            self.cluster.access.table,
        )

    def _agent(self, agent_id: AgentId) -> AgentRow | None:
        entry = self.cluster.agents.get(agent_id)
        if entry is not None:
            ledger = entry.ledger
            return AgentRow(
                agent_id,
                entry.info,
                agent_state(entry),
                entry.ready,
                entry.registered_us,
                entry.reregistered_us,
                conditions=_by_our_clock(entry),
                cordon=entry.cordon,
                drained=entry.drained,
                answers=tuple((name, *answer) for name, answer in entry.answers.items()),
                resource_state=ResourceState(ledger.total, ledger.version, ledger.statuses()) if ledger else None,
                revocable=entry.revocable,
            )
        record = self.cluster.inactive_agents.get(agent_id)
        return None if record is None else AgentRow(agent_id, record.info, record.state, since_us=record.since_us)

    def _framework(self, framework_id: FrameworkId) -> FrameworkRow | None:
        entry = self.cluster.frameworks.get(framework_id) or self._completed(framework_id)
        if entry is None:
            return None
        record = self.cluster.removed.get(framework_id)
        return FrameworkRow(
            framework_id,
            entry.info,
            entry.connected,
            entry.registered_us,
            entry.reregistered_us,
            entry.unregistered_us,
            0 if entry.connected or entry.unregistered_us else entry.deadline_us,
            entry.suppressed,
            "" if record is None else record.outcome,
            progress=entry.progress,
            first_report=entry.first_report,
            demands=() if entry.job else entry.demands[:MAX_DEMANDS],
        )

    def _completed(self, framework_id: FrameworkId) -> FrameworkEntry | None:
        return next((one for one in self.cluster.completed if one.framework_id == framework_id), None)

    def _executor(self, agent_id: str, framework_id: str, executor_id: str) -> ExecutorRow | None:
        agent = self.cluster.agents.get(AgentId(agent_id))
        mine = {} if agent is None else agent.executors.get(FrameworkId(framework_id), {})
        entry = mine.get(ExecutorId(executor_id))
        if entry is None:
            return None
        return ExecutorRow(
            AgentId(agent_id),
            FrameworkId(framework_id),
            ExecutorId(executor_id),
            entry.role,
            entry.info.resources,
            entry.container_id,
            _first_words(entry.info.command.argv),
        )


def _fields(found: dict[str, list[Any]]) -> dict[str, Any]:
    fields: dict[str, Any] = {name: tuple(rows) for name, rows in found.items()}
    if "master" in fields:
        (fields["master"],) = fields["master"]
    return fields


def _row_or_key(name: str, row: object | None, key: object) -> tuple[str, object]:
    return (f"no_{name}", key) if row is None else (name, row)


def _by_our_clock(agent: AgentEntry) -> tuple[Condition, ...]:
    if not agent.shift_us:
        return agent.all_conditions
    return tuple(replace(one, since_us=one.since_us + agent.shift_us) for one in agent.all_conditions)


def _first_words(argv: Iterable[str]) -> str:
    return " ".join(_until(argv, MAX_COMMAND))[:MAX_COMMAND]


def _until(argv: Iterable[str], characters: int) -> Iterator[str]:
    for word in argv:
        yield word[:characters]
        characters -= len(word)
        if characters <= 0:
            return
