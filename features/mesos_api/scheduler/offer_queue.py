"""The offers of an HTTP framework that wait to be checked against its region and its offer constraints."""

from __future__ import annotations

from itertools import islice

from ....actors.actor import Context
from ....protocol.messages.scheduler import Decline
from ....protocol.messages.values import Filters, Offer
from ..conversion.domains import REMOTE, REMOTE_REFUSE_MS, domain_field, is_remote
from ..conversion.translation import Capabilities, Json, offer_json
from .offer_constraints import EXCLUDED, MAX_CONSTRAINTS, OfferConstraints
from .scheduler_calls import Speaker

OFFERS_TIMER = "offers"
PAUSE_US = 5_000
"""Pause after MAX_CONSTRAINTS evaluations, in which the gateway serves its other clients."""


class OfferQueue:
    """Delivers or declines offers. `master` is the gateway's mesos.v1.MasterInfo."""

    def __init__(self, speaker: Speaker, master: Json, constraints: OfferConstraints) -> None:
        self._speaker = speaker
        self._master = master
        self.constraints = constraints
        self.waiting: dict[str, Offer] = {}
        """By id; at most the framework's outstanding offers."""

    def deliver(self, ctx: Context, has: Capabilities) -> None:
        """Handle the oldest waiting offers, and set OFFERS_TIMER if some remain."""
        speaker, count, offers = self._speaker, self.constraints.count, []
        for offer in list(islice(self.waiting.values(), MAX_CONSTRAINTS // count if count else None)):
            del self.waiting[offer.offer_id]
            # Without the master's domain, a scheduler could not tell which region is local.
            domain = domain_field(offer.attributes) if "domain" in self._master else {}
            remote = domain and not has.region_aware and is_remote(offer.attributes, self._master)
            if remote or self.constraints.excludes(offer):
                reason = REMOTE if remote else EXCLUDED
                speaker.tell(ctx, Decline(speaker.framework_id, (offer.offer_id,), Filters(REMOTE_REFUSE_MS), reason))
            else:
                speaker.offers[offer.offer_id] = offer
                offers.append(offer_json(offer, speaker.framework_id, has) | domain)
        if offers:
            speaker.events(ctx, {"type": "OFFERS", "offers": {"offers": offers}})
        if self.waiting:
            ctx.set_timer(OFFERS_TIMER, PAUSE_US)
