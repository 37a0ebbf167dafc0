"""Finds the offers that keep another team waiting, and charges them to the accounts of allocator/idle_offers.py."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from ...protocol.ids import AgentId, OfferId
from ...protocol.messages.values import Offer
from ...protocol.resources.bundle import Resources
from ..actor import Context
from ..allocator.agent_pool import NOTHING
from ..allocator.policy import policy_of
from ..allocator.state import AllocatorState
from ..master_parts.tables.offer_table import Outstanding
from ..master_parts.tables.term_tables import TermTables
from .consumption import in_offers

CHECK_US = 100_000
"""Interval of the timer `idle-offers`, while a team goes last."""
MAX_OFFERS, MAX_AGENTS = 1_000, 100
"""The oldest offers that one check reads, and the agents for which it looks for waiting teams."""


class IdleOfferWatch:
    """Does nothing unless the access table has several teams."""

    def __init__(self, tables: TermTables) -> None:
        self._cluster = tables.cluster
        self._outstanding = tables.outstanding
        self._timers = tables.timers
        self._policy = policy_of(tables.allocator)

    def returned(self, ctx: Context, outstanding: Outstanding, unused: Resources) -> None:
        """Charge the team for the offer's time if another team waits for `unused`. Call it after the offer has left
        the table, and before its resources are recovered."""
        if self._cluster.access.team_count < 2 or self._policy is None:
            return
        team, idle = _team_of(outstanding.offer), self._policy.state.idle
        if not idle.is_charged(team, ctx.now_us) and self._keeps_others(team, outstanding.offer.agent_id, unused):
            idle.charge(team, outstanding.expires_us - self._outstanding.timeout_us, ctx.now_us)
            self._timers.arm(ctx, "idle-offers", CHECK_US)

    def overdue(self, ctx: Context) -> Iterator[OfferId]:
        """Yield the offers of teams that go last, on the agents where one is older than `first_offer_patience_ms` and
        another team waits, unless a guarantee needs them. Sets the timer again while a team goes last."""
        if self._policy is None or not (teams := self._policy.state.idle.last_teams(ctx.now_us)):
            return
        self._timers.arm(ctx, "idle-offers", CHECK_US)
        late_us = ctx.now_us + self._outstanding.timeout_us - self._cluster.settings.first_offer_patience_ms * 1_000
        late = filter(None, map(self._outstanding.get, self._outstanding.expired(late_us, MAX_OFFERS)))
        places = dict.fromkeys((team, one.offer.agent_id) for one in late if (team := _team_of(one.offer)) in teams)
        wanted = [place for place in islice(places, MAX_AGENTS) if self._keeps_others(*place)]
        offers = (offer for place in wanted for offer in self._offers_of(*place))
        yield from (offer.offer_id for offer in self._beyond_guarantees(self._policy.state, list(offers)))

    def _beyond_guarantees(self, state: AllocatorState, offers: list[Offer]) -> Iterator[Offer]:
        """Yield `offers` without the first ones, which roles need to reach their guarantees. No other offer counts for
        that, or each new offer would displace an older one before a slow framework has answered it."""
        book = state.book
        unused = in_offers(book, self._outstanding) if book is not None and book.guaranteed and offers else {}
        for offer in offers:
            accounts = [one for one in book.account_of(offer.role).chain if one.guaranteed] if book else []
            if any(all(m.consumed - unused[m] < m.guarantee for m in one.guaranteed) for one in accounts):
                vector = state.kinds.vector(offer.resources.unreserved())
                for meter in (meter for one in accounts for meter in one.guaranteed):
                    unused[meter] -= vector[meter.place]
            else:
                yield offer

    def _offers_of(self, team: str, agent_id: AgentId) -> list[Offer]:
        """The team's unanswered offers on the agent."""
        there = filter(None, map(self._outstanding.get, self._outstanding.of_agent(agent_id)))
        return [one.offer for one in there if _team_of(one.offer) == team and not one.is_accepted]

    def _keeps_others(self, team: str, agent_id: AgentId, unused: Resources = NOTHING) -> bool:
        """Whether another team waits for the sum of `unused` and the team's offers on the agent. Each offer alone may
        be too small for any task."""
        kept = sum((offer.resources for offer in self._offers_of(team, agent_id)), unused)
        return self._policy is not None and self._policy.is_wanted_by_others(team, agent_id, kept)


def _team_of(offer: Offer) -> str:
    return offer.role.partition("/")[0]
