"""Turns the leader's repeated list of inverse offers into Mesos' events, which have ids and filters."""

from collections.abc import Iterable

from mesos_actor.actors.actor import Context
from mesos_actor.features.mesos_api.conversion.translation import Json, unavailability_json, url_json
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.hosts import InverseOffer


class InverseOfferBook:
    """The inverse offers of one subscription: at most one per agent, either outstanding or filtered."""

    def __init__(self) -> None:
        self._outstanding: dict[str, InverseOffer] = {}
        self._filtered_until_us: dict[InverseOffer, int] = {}

    def update(self, ctx: Context, framework_id: str, offers: Iterable[InverseOffer]) -> list[Json]:
        """Adopt the leader's list, and return the events that rescind and make inverse offers."""
        wanted = dict.fromkeys(offers)
        filters = self._filtered_until_us.items()
        self._filtered_until_us = {
            offer: end_us for offer, end_us in filters if offer in wanted and end_us > ctx.now_us
        }
        events: list[Json] = []
        for offer_id in [offer_id for offer_id, offer in self._outstanding.items() if offer not in wanted]:
            del self._outstanding[offer_id]
            rescinded = {"inverse_offer_id": {"value": offer_id}}
            events.append({"type": "RESCIND_INVERSE_OFFER", "rescind_inverse_offer": rescinded})
        known = {*self._outstanding.values(), *self._filtered_until_us}
        if new := [self._make(ctx, framework_id, offer) for offer in wanted if offer not in known]:
            events.append({"type": "INVERSE_OFFERS", "inverse_offers": {"inverse_offers": new}})
        return events

    def _make(self, ctx: Context, framework_id: str, offer: InverseOffer) -> Json:
        offer_id = f"inverse-O{ctx.rng.getrandbits(63)}"
        self._outstanding[offer_id] = offer
        return {
            "id": {"value": offer_id},
            "url": url_json(offer.hostname, offer.agent_address, offer.http_port),
            "framework_id": {"value": framework_id},
            "agent_id": {"value": offer.agent_id},
            "unavailability": unavailability_json(offer.unavailability),
        }

    def record_answer(self, offer_id: str, until_us: int) -> AgentId | None:
        """Filter an answered inverse offer until this time, and return its agent; None if the id is unknown."""
        offer = self._outstanding.pop(offer_id, None)
        if offer is None:
            return None
        self._filtered_until_us[offer] = until_us
        return offer.agent_id
