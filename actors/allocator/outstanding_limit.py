"""Limits the resources in a framework's unanswered offers, so that it cannot block the cluster by never answering."""

from __future__ import annotations

from collections.abc import Iterable
from operator import add, sub

from ...protocol.ids import AgentId
from .nodes import FrameworkState, RoleMember
from .vectors import Vector


class OutstandingOfferLimit:
    """The share of the cluster, in thousandths of each scalar kind, that one framework's unanswered offers may hold.

    Resources returned on an agent are deducted from unanswered offers first. So if a task ends while an offer on the
    same agent is outstanding, the framework may temporarily be offered more, but never less.
    """

    def __init__(self, permille: int) -> None:
        self._permille = permille
        self.is_set = permille < 1_000

    def promise(self, state: FrameworkState, client: RoleMember, agent: AgentId, vector: Vector) -> None:
        """Count a new offer until it is answered."""
        before = client.unanswered.get(agent)
        client.unanswered[agent] = vector if before is None else tuple(map(add, before, vector))
        state.outstanding = tuple(map(add, state.outstanding, vector))

    def answer(self, state: FrameworkState, client: RoleMember, agent: AgentId, vector: Vector | None) -> None:
        """Stop counting `vector` on `agent` (None: everything there), because it was returned or accepted."""
        before = client.unanswered.pop(agent, None)
        if before is not None:
            gone = before if vector is None else tuple(map(min, before, vector))
            rest = tuple(map(sub, before, gone))
            if any(rest):
                client.unanswered[agent] = rest
            state.outstanding = tuple(map(sub, state.outstanding, gone))

    def is_reached(self, state: FrameworkState, totals: Vector) -> bool:
        """Whether the framework must answer an offer before it gets another."""
        return any(state.outstanding) and self._is_above(state.outstanding, totals, 0)

    def forbids(self, state: FrameworkState, vector: Vector, totals: Vector) -> bool:
        """Whether offering `vector` exceeds the limit. A first offer never does, or large agents would go unused."""
        return any(state.outstanding) and self._is_above(map(add, state.outstanding, vector), totals, 1)

    def _is_above(self, amounts: Iterable[int], totals: Vector, excess: int) -> bool:
        return any(
            amount * 1_000 >= self._permille * total + excess
            for amount, total in zip(amounts, totals, strict=True)
            if total > 0
        )
