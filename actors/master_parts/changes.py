"""The leader's change feed, which sends batches of changes to watchers: the clients that replicate the cluster state.

A watcher has one request pending at a time, so a slow watcher gets larger batches and is never overloaded. The pause
between two replies grows with the batch size: a busy master spends little of its time on watchers, and an idle master
replies at once.
"""

from collections.abc import Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.actors.conditions import Conditions
from mesos_actor.actors.master_parts.access.visibility import for_client
from mesos_actor.actors.master_parts.inspection.queries import agent_state
from mesos_actor.actors.master_parts.operators import Operators
from mesos_actor.actors.master_parts.state.change_log import Changed
from mesos_actor.actors.master_parts.state.entries import TaskEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import Address, AgentId, ExecutorId, FrameworkId, OfferId, OperationId, Role
from mesos_actor.protocol.messages.operations import ResourceState
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.watching import (
    AgentRow,
    Changes,
    ExecutorRow,
    FrameworkRow,
    MasterRow,
    OfferRow,
    RoleRow,
    TaskRow,
    Watch,
)
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TaskState

MAX_ROWS = 400
"""The most rows in one message to a watcher: about a millisecond's work."""
MAX_PAGE_BYTES = 1 << 20
"""The size limit of one message to a watcher, which its rows exceed by at most one row."""
MAX_DEMANDS = 5
"""The most demands of one framework that are sent to watchers."""
MAX_COMMAND = 1_000
"""Limit on the characters sent of an executor's command."""
_encode = msgspec.msgpack.Encoder().encode
MAX_WATCHERS = 100
"""The most watchers of the change feed: enough for the gateway of each master, and for some watchers of operators."""
MAX_CLIENT_WATCHERS = 50
"""The most watchers that have a client's key."""
MAX_PER_CLIENT = 4
"""The most watchers with the same client key. A further one replaces that key's least recent."""
MAX_NOTES = 100_000
"""Limit on changes buffered for a watcher. A watcher that lags further starts again with a snapshot."""
MAX_PAST_FRAMEWORKS = 1_000
"""The most frameworks that a client's watcher is sent beyond the number that the leader has, before it starts again
with a snapshot.
"""
NOTES_PER_MESSAGE = 4_000
"""Limit on log entries read for one message."""
AWAY_US = 60 * SECOND_US
"""The time without a request after which a watcher is dropped."""
MIN_PAUSE_US = 1_000
"""The shortest pause between two rounds of replies to watchers."""
MAX_PAUSE_US = 50_000
"""The longest pause between two rounds of replies to watchers."""
PAUSE_PER_NOTE_US = 100
"""Pause between two messages, per change in the previous message."""


class Rows:
    """A builder of the rows that the change feed sends to watchers. `conditions` are the masters' conditions."""

    def __init__(self, tables: TermTables, conditions: Conditions) -> None:
        self.cluster = tables.cluster
        self.outstanding = tables.outstanding
        self.term = tables.term
        self.replies = tables.replies
        self.conditions = conditions

    def everything(self) -> list[Changed]:
        """The keys of a full snapshot, in the order in which they are sent."""
        cluster = self.cluster
        known = (*cluster.frameworks.values(), *cluster.completed.frameworks)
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
        rows_left = MAX_ROWS
        size_bytes = 0
        for key in dict.fromkeys(changed):
            if rows_left <= 0 or size_bytes >= MAX_PAGE_BYTES:
                return _fields(found), changed.index(key)
            name, row = self._row(key)
            found.setdefault(name, []).append(row)
            if not isinstance(key, int):
                rows_left = rows_left - 1
                size_bytes = size_bytes + len(_encode(row))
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
                weight = self.cluster.weights.get(Role(role), 0)
                quota = self.cluster.quotas.get(Role(role))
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
            self.cluster.schedule.maintenance,
            self.cluster.access.table,
            self.cluster.keys.http_secrets,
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
                conditions=entry.conditions_by_our_clock(),
                cordon=entry.cordon,
                drained=entry.drained,
                answers=tuple((name, *answer) for name, answer in entry.answers.items()),
                resource_state=ResourceState(ledger.total, ledger.version, ledger.statuses()) if ledger else None,
                revocable=entry.revocable,
            )
        record = self.cluster.inactive_agents.get(agent_id)
        return None if record is None else AgentRow(agent_id, record.info, record.state, since_us=record.since_us)

    def _framework(self, framework_id: FrameworkId) -> FrameworkRow | None:
        completed = (
            framework for framework in self.cluster.completed.frameworks if framework.framework_id == framework_id
        )
        entry = self.cluster.frameworks.get(framework_id) or next(completed, None)
        if entry is None:
            return None
        record = self.cluster.removed.get(framework_id)
        return FrameworkRow(
            framework_id,
            entry.info,
            entry.is_active,
            entry.registered_us,
            entry.reregistered_us,
            entry.unregistered_us,
            0 if entry.is_active or entry.unregistered_us else entry.deadline_us,
            entry.suppressed,
            "" if record is None else record.outcome,
            progress=entry.progress,
            first_report=entry.first_report,
            demands=() if entry.job else entry.demands[:MAX_DEMANDS],
        )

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
            " ".join(word[:MAX_COMMAND] for word in entry.info.command.argv[:MAX_COMMAND])[:MAX_COMMAND],
        )


def _fields(found: dict[str, list[Any]]) -> dict[str, Any]:
    fields: dict[str, Any] = {name: tuple(rows) for name, rows in found.items()}
    if "master" in fields:
        (fields["master"],) = fields["master"]
    return fields


def _row_or_key(name: str, row: object | None, key: object) -> tuple[str, object]:
    return (f"no_{name}", key) if row is None else (name, row)


class _Watcher(msgspec.Struct, eq=False):
    position: int
    """Once the watcher has received `copy`, it has all changes before this position."""
    client: str
    """The principal, unless it has the cluster's key."""
    access_digest: str
    """The digest of the access table by which the watcher's snapshot was filtered."""
    copy: list[Changed] = []
    """The keys of the initial snapshot, until it has been sent."""
    principal: str = ""
    """The principal of the watcher's latest request."""
    asked: OperationId = OperationId("")
    """The id of the latest request."""
    heard_us: int = 0
    """The time of the latest request or reply."""
    shown: set[FrameworkId] = set()
    """The frameworks that it has been sent, if it does not see all."""


class Watchers(TermPart):
    """The leader's part that serves the change feed: it replies to each Watch request when there are changes
    to send.
    """

    def __init__(self, tables: TermTables, operators: Operators) -> None:
        super().__init__(tables)
        self.log = tables.changes
        self.rows = Rows(tables, operators.conditions)
        self.watchers: dict[Address, _Watcher] = {}
        #: watchers with a pending request
        self._waiting: dict[Address, _Watcher] = {}
        self._next_us = 0
        """No changes are sent before this time."""

    @handles(Watch, sender=Sender.ANYBODY)
    def on_watch(self, ctx: Context, sender: Address, message: Watch) -> None:
        """Resume from the watcher's position, or start with a snapshot."""
        client = "" if ctx.principal in TRUSTED else ctx.principal
        digest = self.cluster.access.digest
        if not self._admits(ctx, sender, message, client):
            return
        watcher = self.watchers.get(sender)
        restarted = message.term != self.term.number or not self.log.covers(message.position)
        if client and (watcher is None or watcher.access_digest != digest or self._has_long_past(watcher)):
            restarted = True
        if client and watcher is not None and self.log.end - min(message.position, watcher.position) > MAX_NOTES:
            restarted = True
        if message.copied and not restarted:
            here = watcher is not None and watcher.position == message.position
            restarted = watcher is None or not here or not message.copied <= len(watcher.copy)
        if watcher is None or restarted:
            self.log.begin()
            position = self.log.end if restarted else message.position
            watcher = self.watchers[sender] = _Watcher(position, client, digest)
            watcher.copy = self.rows.everything() if restarted else []
        again = sender in self._waiting and watcher.asked == message.operation_id
        watcher.asked = message.operation_id
        watcher.heard_us = ctx.now_us
        watcher.principal = ctx.principal
        self._waiting[sender] = watcher
        if restarted or message.copied:
            self._copy(ctx, sender, watcher, message.copied if not restarted else 0)
            return
        watcher.copy = []
        watcher.position = message.position
        self._drop()
        if again:
            self._answer(ctx, sender, watcher)
        elif self.log.end > watcher.position:
            self.timers.reset(ctx, "changes", max(0, self._next_us - ctx.now_us))

    def _has_long_past(self, watcher: _Watcher) -> bool:
        return (
            len(watcher.shown)
            > len(self.cluster.frameworks) + len(self.cluster.completed.frameworks) + MAX_PAST_FRAMEWORKS
        )

    def _admits(self, ctx: Context, sender: Address, message: Watch, client: str) -> bool:
        """Whether the sender may watch, and the watchers are below their limit. Otherwise it is sent a refusal."""
        if client and (not message.as_client or client.startswith("executor:")):
            return self.replies.key_holder(ctx, sender, message) is not None
        if sender in self.watchers and self.watchers[sender].client == client:
            return True
        own = sorted(
            (watcher.heard_us, where) for where, watcher in self.watchers.items() if client and watcher.client == client
        )
        for where in (sender, *(where for _, where in own[: max(0, len(own) + 1 - MAX_PER_CLIENT)])):
            self.watchers.pop(where, None)
            self._waiting.pop(where, None)
        most = MAX_CLIENT_WATCHERS if client else MAX_WATCHERS
        others = [watcher for watcher in self.watchers.values() if watcher.client or not client]
        if len(others) < most:
            return True
        text = f"{len(others)} clients watch this master already, and leave no place for this key; ask again later"
        self.replies.refuse(ctx, sender, message, "full", text)
        return False

    def _send(self, ctx: Context, to: Address, watcher: _Watcher, changes: Changes) -> None:
        if changes.position < self.log.end:
            changes = replace(changes, remaining=self.log.end - changes.position)
        if changes.master is not None:
            changes = replace(changes, watcher=watcher.principal)
        ctx.send(to, for_client(changes, self.cluster, watcher.client, watcher.shown) if watcher.client else changes)

    def _copy(self, ctx: Context, to: Address, watcher: _Watcher, at: int) -> None:
        """Send the next page of the initial snapshot."""
        fields, told = self.rows.page(watcher.copy[at : at + NOTES_PER_MESSAGE])
        copied = at + told if at + told < len(watcher.copy) else 0
        del self._waiting[to]
        answer = Changes(watcher.asked, self.term.number, watcher.position, copied, restarted=at == 0, **fields)
        self._send(ctx, to, watcher, answer)

    def _answer(self, ctx: Context, to: Address, watcher: _Watcher) -> int:
        """Send the changes since the watcher's last request. Returns the number of log entries covered."""
        changed = self.log.since(watcher.position, NOTES_PER_MESSAGE)
        fields, told = self.rows.page(changed)
        watcher.heard_us = ctx.now_us
        del self._waiting[to]
        self._send(ctx, to, watcher, Changes(watcher.asked, self.term.number, watcher.position + told, **fields))
        return told

    def have_gateways_reached(self, position: int) -> bool:
        """Whether all watchers with the cluster's key have confirmed the changes before `position`."""
        return all(watcher.position >= position for watcher in self.watchers.values() if not watcher.client)

    def wake(self, ctx: Context) -> None:
        """There are new changes: schedule replies to the waiting watchers for the end of the pause."""
        if self._waiting:
            self.timers.arm(ctx, "changes", max(0, self._next_us - ctx.now_us))
        else:
            self.timers.arm(ctx, "watchers", SECOND_US)

    @timer("changes")
    def tell(self, ctx: Context, _rest: str) -> None:
        """Reply to the waiting watchers."""
        told = 0
        for where, watcher in list(self._waiting.items()):
            if self.log.end > watcher.position:
                told += self._answer(ctx, where, watcher)
        self._next_us = ctx.now_us + min(MAX_PAUSE_US, MIN_PAUSE_US + PAUSE_PER_NOTE_US * told)

    @timer("watchers")
    def give_up(self, ctx: Context, _rest: str) -> None:
        """Drop watchers that have timed out or lag too far."""
        for where, watcher in list(self.watchers.items()):
            late = ctx.now_us - watcher.heard_us > AWAY_US or self.log.end - watcher.position > MAX_NOTES
            if late and where not in self._waiting:
                del self.watchers[where]
        self._drop()

    def _drop(self) -> None:
        """Drop the entries that all watchers have received; without watchers, drop all."""
        if self.watchers:
            self.log.drop(min(watcher.position for watcher in self.watchers.values()))
        else:
            self.log.stop()

    def end(self, ctx: Context, refused: Refused) -> None:
        """Leadership is lost: refuse the pending requests, so that watchers ask the next leader."""
        for where, watcher in self._waiting.items():
            ctx.send(where, replace(refused, operation_id=watcher.asked))
