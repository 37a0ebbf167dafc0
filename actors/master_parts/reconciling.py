"""Handles frameworks' reconciliation requests, and sends the replies in portions."""

from __future__ import annotations

from ...protocol.ids import Address
from ...protocol.messages.scheduler import (
    Reconcile,
    Update,
)
from ...protocol.senders import Sender
from ...protocol.task_state import TERMINAL
from ..actor import Context, handles
from ..composition import timer
from .sessions import Sessions
from .tables.entries import FrameworkEntry
from .tables.term_tables import TermTables

ANSWERS_PER_TURN = 100
"""Reconciliation answers sent in one turn; the rest follow in the next."""


class Reconciling:
    """Sends pending reconciliation replies and replays, in portions."""

    def __init__(self, tables: TermTables, sessions: Sessions) -> None:
        self.cluster = tables.cluster
        self.backlog = tables.backlog
        self.timers = tables.timers
        self.replies = tables.replies
        self.sessions = sessions

    def want_answers(self, ctx: Context) -> None:
        """Schedule the pending replies and replays for the next turn."""
        if self.backlog:
            self.timers.arm(ctx, "answers", 0)

    @timer("answers")
    def answer(self, ctx: Context, _rest: str) -> None:
        for framework, status in self.backlog.answers(self.cluster, ANSWERS_PER_TURN, ctx.now_us):
            if status.update_id:
                task = framework.tasks.get(status.task_id)
                if task is not None and task.forwarded not in TERMINAL:
                    task.forwarded = status.state
            agent = self.cluster.agents.get(status.agent_id)
            where = agent.info.address if agent is not None else Address("")
            ctx.send(framework.address, Update(framework.framework_id, status, agent_address=where))
        self.want_answers(ctx)

    @handles(Reconcile, sender=Sender.FRAMEWORK)
    def on_reconcile(self, ctx: Context, framework: FrameworkEntry, message: Reconcile) -> None:
        if not message.tasks:
            self.backlog.ask_all(framework)
        elif not self.backlog.ask(framework, message.tasks):
            text = f"Too many tasks wait for reconciliation; {len(message.tasks)} more are refused: ask again later"
            self.replies.refuse(ctx, framework.address, message, "full", text)
        self.want_answers(ctx)
