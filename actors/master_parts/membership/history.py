"""Fetches the tasks that ended before this term from the agents, a few agents at a time.

Running tasks arrive with the registrations. Ended tasks can wait, and 2,000 agents may remember 2,000,000 of them.
"""

from __future__ import annotations

from collections import OrderedDict

from ....protocol.ids import AgentId
from ....protocol.messages.agents import RecalledTasks, RecallTasks, RegisterAgent
from ....protocol.senders import Sender
from ...actor import Context, handles
from ...composition import timer
from ..tables.entries import AgentEntry
from ..tables.term_tables import TermTables
from .recall import recall, shift_us

RECALL_TICK_US = 100_000
RECALLS_A_TICK = 10
"""Requests sent per tick. A reply with 100 tasks costs 1.5 ms: at most a seventh of a core."""


RECALL_AGAIN_US = 10_000_000
"""Timeout after which a request is retried."""


class History:
    """Collects the tasks that ended before this term."""

    def __init__(self, tables: TermTables) -> None:
        self.term = tables.term
        self.cluster = tables.cluster
        self.timers = tables.timers
        #: agents still to be asked, each with its page cursor
        self._waiting: OrderedDict[AgentId, int] = OrderedDict()
        #: agents to be asked from the first page again when their pending request is answered
        self._stale: set[AgentId] = set()
        self._next_us = 0
        #: agents with a pending request, each with its cursor and the time of the request
        self._asked: dict[AgentId, tuple[int, int]] = {}

    @property
    def is_asking(self) -> bool:
        """Whether any request is queued or pending."""
        return bool(self._waiting or self._asked)

    def recall_later(self, ctx: Context, agent_id: AgentId, before: int = 0) -> None:
        """Queue a request to this agent. An agent has at most one request, queued or pending."""
        if agent_id in self._asked:
            self._stale.add(agent_id)
            return
        self._waiting[agent_id] = 0 if agent_id in self._stale else before
        self._stale.discard(agent_id)
        self.timers.arm(ctx, "recall", max(0, self._next_us - ctx.now_us))

    def on_registration(self, ctx: Context, agent: AgentEntry, message: RegisterAgent) -> None:
        """Request the agent's ended tasks at its first registration in this term, or if a report may be lost."""
        if message.ended_tasks and not (agent.registered and message.reports == agent.reports):
            self.recall_later(ctx, agent.agent_id)
        agent.reports = 0

    def check_reports(self, ctx: Context, agent: AgentEntry, sent: int) -> None:
        """Request the agent's ended tasks unless all `sent` unsolicited reports have arrived."""
        if sent != agent.reports:
            agent.reports = sent
            self.recall_later(ctx, agent.agent_id)

    @timer("recall")
    def recall(self, ctx: Context, _rest: str) -> None:
        """Send the next queued requests."""
        for _ in range(min(RECALLS_A_TICK, len(self._waiting))):
            agent_id, before = self._waiting.popitem(last=False)
            agent = self.cluster.agents.get(agent_id)
            if agent is not None:
                self._asked[agent_id] = (before, ctx.now_us)
                ctx.send(agent.address or agent.info.address, RecallTasks(self.term.number, before))
        self._next_us = ctx.now_us + RECALL_TICK_US
        if self._waiting:
            self.timers.arm(ctx, "recall", RECALL_TICK_US)
        if self._asked:
            self.timers.arm(ctx, "recall-again", RECALL_AGAIN_US)

    @timer("recall-again")
    def recall_again(self, ctx: Context, _rest: str) -> None:
        """Queue the requests that have timed out again."""
        for agent_id, (before, asked_us) in list(self._asked.items()):
            if ctx.now_us - asked_us >= RECALL_AGAIN_US:
                del self._asked[agent_id]
                self.recall_later(ctx, agent_id, before)
        if self._asked:
            self.timers.arm(ctx, "recall-again", RECALL_AGAIN_US)

    @handles(RecalledTasks, sender=Sender.KNOWN_AGENT)
    def on_recalled_tasks(self, ctx: Context, agent: AgentEntry, message: RecalledTasks) -> None:
        """Store the tasks and request the next page: any page may have tasks of a framework with room for them."""
        if message.unasked:
            if message.number == agent.reports + 1:
                agent.reports = message.number
        elif self._asked.pop(agent.agent_id, None) is None:
            return  # a duplicate, or a reply to another leader
        elif message.before or agent.agent_id in self._stale:
            self.recall_later(ctx, agent.agent_id, message.before)
        recall(self.cluster, agent, message.tasks, shift_us(message.time_us, ctx.now_us))
