"""Continues a forecast of the job queue after the query that began it, and holds the queries that need its result.

In a small cluster, a question finishes the forecast itself. In a large one, a query gets the last finished forecast if
that is recent. Otherwise the query waits, for at most MAX_HOLD_US, while the leader goes on with its other work.
"""

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.scheduling import Forecasts
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.fair_bounds import is_full_for
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.questions import Query, QueryResult, Refused

PAUSE_US = 5_000
"""The pause between two chunks of work on a forecast."""
MAX_HOLD_US = 2_500_000
"""The longest time that a query waits for a forecast. A client waits twice as long. After this, a query gets the
positions and reasons that are known by then.
"""
MAX_WAITING = 200
"""The most queries that wait for a forecast. Further queries are answered at once. A client gets half of the space that
the others leave.
"""

type Answer = Callable[[Context, str, Query], QueryResult | str]
"""A function that returns the present answer to a query as a principal may see it, or why there is none."""


class _Waiting(NamedTuple):
    asker: Address
    principal: str
    query: Query
    deadline_us: int


class ForecastQueries(TermPart):
    """The leader's part that finishes forecasts in chunks, and answers the queries that wait for them. It has a timer
    only while a forecast is under way.
    """

    def __init__(self, tables: TermTables, answer: Answer) -> None:
        super().__init__(tables)
        self.forecasts = Forecasts(self.scheduling.state, self.cluster.flush)
        self._answer = answer
        self._waiting: deque[_Waiting] = deque()

    def hold_if_early(self, ctx: Context, sender: Address, query: Query) -> bool:
        """Hold a query whose result needs an unfinished forecast, and return whether it was held. Call this after each
        query was worked out.
        """
        is_early = self.forecasts.is_awaited
        self.forecasts.is_awaited = False
        if not self.forecasts.is_busy:
            return False
        self.keep_going(ctx)

        owners = (waiting.principal for waiting in self._waiting)
        if not is_early or is_full_for(ctx.principal, len(self._waiting), MAX_WAITING, owners):
            return False

        is_repeated = any((waiting.asker, waiting.query) == (sender, query) for waiting in self._waiting)
        if not is_repeated:
            self._waiting.append(_Waiting(sender, ctx.principal, query, ctx.now_us + MAX_HOLD_US))
        return True

    def keep_going(self, ctx: Context) -> None:
        """See that a forecast which has been begun is finished."""
        if self.forecasts.is_busy:
            self.timers.arm(ctx, "forecast", PAUSE_US)

    @timer("forecast")
    def go_on(self, ctx: Context, _rest: str) -> None:
        """Answer one query, or else do one chunk."""
        if self._waiting and (not self.forecasts.is_busy or ctx.now_us >= self._waiting[0].deadline_us):
            asker, principal, query, _ = self._waiting.popleft()
            result = self._answer(ctx, principal, query)
            self.forecasts.is_awaited = False
            if isinstance(result, str):
                self.replies.refuse(ctx, asker, query, "invalid", result)
            else:
                ctx.send(asker, result)
        else:
            self.forecasts.advance(ctx.now_us)

        if self._waiting or self.forecasts.is_busy:
            self.timers.arm(ctx, "forecast", PAUSE_US)

    def give_up(self, ctx: Context, refused: Refused) -> None:
        """Leadership is lost: refuse all, so that their senders ask the next leader."""
        for waiting in self._waiting:
            ctx.send(waiting.asker, replace(refused, operation_id=waiting.query.operation_id))
