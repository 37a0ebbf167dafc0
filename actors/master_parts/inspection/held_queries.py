"""Long polling: the leader holds a query about a framework until the query's condition is met (`Query.until`).

Nothing is stored. At the end of the term the askers are referred to the next leader, where they ask again.
"""

from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.master_parts.inspection.forecast_queries import Answer, ForecastQueries
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.fair_bounds import is_full_for
from mesos_actor.protocol.ids import Address, FrameworkId, Node, node_of
from mesos_actor.protocol.messages.questions import CONDITIONS, MAX_HOLD_MS, Query, QueryResult, Refused

MAX_HELD = 10_000
"""The most queries that the leader holds for long polling. Further queries are answered at once. A client gets half of
the space that the others leave.
"""


class _Held(NamedTuple):
    asker: Address
    principal: str
    query: Query

    def subjects(self) -> tuple[str, str]:
        return self.query.match["framework_id"], node_of(self.asker)


class HeldQueries(TermPart):
    """The leader's part that answers each query at once, or holds it until its condition is met (long polling)."""

    def __init__(self, tables: TermTables, answer: Answer, forecast_queries: ForecastQueries) -> None:
        super().__init__(tables)
        self._forecast_queries = forecast_queries
        self._answer = answer
        self._held: dict[int, _Held] = {}
        #: a framework's id, or an asker's node -> the numbers of its held queries
        self._numbers: dict[str, dict[int, None]] = {}
        self._count = 0
        self.due: dict[FrameworkId, None] = {}
        """The awaited frameworks whose state has changed in this turn; see `answer_due`."""

    @on_event("framework_state_changed")
    def _note(self, framework_id: FrameworkId) -> None:
        if framework_id in self._numbers:
            self.due[framework_id] = None

    def handle(self, ctx: Context, sender: Address, query: Query) -> None:
        """Answer, refuse or hold a query."""
        result = _error(query) or self._answer(ctx, ctx.principal, query)
        if isinstance(result, str):
            self.replies.refuse(ctx, sender, query, "invalid", result)
            return
        if self._forecast_queries.hold_if_early(ctx, sender, query):
            return

        owners = (held.principal for held in self._held.values())
        if _is_final(query, result) or is_full_for(ctx.principal, len(self._held), MAX_HELD, owners):
            ctx.send(sender, result)
            return
        self._count += 1
        held = self._held[self._count] = _Held(sender, ctx.principal, query)
        for key in held.subjects():
            self._numbers.setdefault(key, {})[self._count] = None
        self.timers.arm(ctx, f"held:{self._count}", min(query.hold_ms, MAX_HOLD_MS) * 1_000)

    def answer_due(self, ctx: Context) -> None:
        """Answer the queries whose condition holds now."""
        due = self.due
        self.due = {}
        for number in [number for framework_id in due for number in self._numbers.get(framework_id, ())]:
            self._reply(ctx, number, is_time_up=False)

    @timer("held")
    def time_is_up(self, ctx: Context, number: str) -> None:
        self._reply(ctx, int(number), is_time_up=True)

    def _reply(self, ctx: Context, number: int, is_time_up: bool) -> None:
        asker, principal, query = self._held[number]
        result = self._answer(ctx, principal, query)
        assert isinstance(result, QueryResult), "it was valid when it came"
        if is_time_up or _is_final(query, result):
            self._drop(ctx, number)
            ctx.send(asker, result)

    def _drop(self, ctx: Context, number: int) -> None:
        self.timers.cancel(ctx, f"held:{number}")
        for key in self._held.pop(number).subjects():
            del self._numbers[key][number]
            if not self._numbers[key]:
                del self._numbers[key]

    def link_lost(self, ctx: Context, node: Node) -> None:
        """Forget the queries from this process."""
        for number in list(self._numbers.get(node, ())):
            self._drop(ctx, number)

    def give_up(self, ctx: Context, refused: Refused) -> None:
        """Leadership is lost: refuse all, so that their senders ask the next leader."""
        for held in self._held.values():
            ctx.send(held.asker, replace(refused, operation_id=held.query.operation_id))

    def overdue(self) -> list[str]:
        """Describe each query that is still held although its framework has started, or has finished."""
        found = []
        for _, _, query in self._held.values():
            name = FrameworkId(query.match["framework_id"])
            live = self.cluster.frameworks.get(name)
            removed = self.cluster.removed.get(name)
            is_stopping = any(name in some for some in self.cluster.stopping.values())
            has_finished = removed is not None and removed.outcome == "finished" and not is_stopping
            if has_finished or (query.until == "started" and live is not None and live.is_active):
                found.append(f"a query still waits until {name} is {query.until}")
        return found


def _error(query: Query) -> str:
    if not query.until and not query.hold_ms:
        return ""
    if query.until not in CONDITIONS or query.hold_ms <= 0:
        return f"Query.until must be one of {', '.join(CONDITIONS)}, with a positive Query.hold_ms"
    if query.what != "frameworks" or list(query.match) != ["framework_id"] or query.after:
        return "Query.until is for the first page of the query frameworks that matches only a framework_id"
    return ""


def _is_final(query: Query, result: QueryResult) -> bool:
    """Whether there is nothing to wait for. A hidden framework has no row, like one that does not exist."""
    return not query.until or all(CONDITIONS[query.until](msgspec.json.decode(row)) for row in result.rows)
