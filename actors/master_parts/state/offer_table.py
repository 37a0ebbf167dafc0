"""The master's table of outstanding offers, each of which is issued once and removed once.

Rule 1: an offer is removed by `pop` (accepted, declined, expired) or `void` (rescinded), never twice, and the caller
becomes responsible for its resources. Rule 2: this module does not use the scheduler core. Source: Mesos docs/offers
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import islice, takewhile

import msgspec

from mesos_actor.actors.master_parts.scheduling import Allocation
from mesos_actor.actors.master_parts.state.change_log import ChangeLog
from mesos_actor.protocol.ids import AgentId, ExecutorId, FrameworkId, MasterId, OfferId, offer_id
from mesos_actor.protocol.messages.values import AgentInfo, Offer, Unavailability
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.validation.task_queue import MAX_QUEUED

MAX_VOIDED = 10_000
"""The most rescinded offers that are remembered with their reason, so that a late accept is told why; the oldest is
forgotten.
"""


class Outstanding(msgspec.Struct, frozen=True):
    """The record of an outstanding offer, with its framework and its expiry time."""

    offer: Offer
    framework_id: FrameworkId
    expires_us: int
    is_accepted: bool = False
    """Whether this is the rest of an accepted offer, whose launches wait for their turn in the master. Its framework
    has answered, so it is not rescinded early for another one that waits."""


class OfferTable:
    """The table of all resource offers that can still be accepted, oldest first."""

    def __init__(
        self,
        timeout_us: int,
        master_id: MasterId = MasterId(""),  # noqa: B008
        changes: ChangeLog | None = None,
    ) -> None:
        self.timeout_us = timeout_us
        self.master_id = master_id
        self.changes = changes or ChangeLog()
        self._number = 0
        self._all: dict[OfferId, Outstanding] = {}
        self._of_framework: dict[FrameworkId, dict[OfferId, None]] = {}
        self._of_agent: dict[AgentId, dict[OfferId, None]] = {}
        self._voided: dict[OfferId, str] = {}

    def set_timeout(self, timeout_us: int) -> None:
        """Change the timeout, also of the outstanding offers: they must expire in the order of their age."""
        if later_us := timeout_us - self.timeout_us:
            self.timeout_us = timeout_us
            for offer, outstanding in self._all.items():
                self._all[offer] = msgspec.structs.replace(outstanding, expires_us=outstanding.expires_us + later_us)

    def __len__(self) -> int:
        return len(self._all)

    def issue(
        self,
        allocation: Allocation,
        agent: AgentInfo,
        executors: tuple[ExecutorId, ...],
        now_us: int,
        unavailability: Unavailability | None = None,
        shared_volumes: Resources = Resources(),  # noqa: B008 - frozen
        is_accepted: bool = False,
        unlisted_ports: tuple[tuple[int, int], ...] = (),
        max_time_limit_ms: int = 0,
    ) -> Offer:
        """Create an offer from an allocation."""
        number = self._number
        self._number = number + 1
        new = Offer(
            offer_id(self.master_id, number),
            allocation.agent_id,
            agent.hostname,
            allocation.role,
            allocation.resources,
            agent.attributes,
            executors,
            agent.address,
            agent.isolation,
            agent.http_port,
            unavailability,
            shared_volumes=shared_volumes,
            max_queued=MAX_QUEUED,
            unlisted_ports=unlisted_ports,
            max_time_limit_ms=max_time_limit_ms,
            is_ephemeral=agent.ephemeral,
            release=str(agent.release),
            assigned=allocation.assigned,
        )
        self._all[new.offer_id] = Outstanding(new, allocation.framework_id, now_us + self.timeout_us, is_accepted)
        self._of_framework.setdefault(allocation.framework_id, {})[new.offer_id] = None
        self._of_agent.setdefault(allocation.agent_id, {})[new.offer_id] = None
        self.changes.note(new.offer_id)
        return new

    def contended_agents(self, framework: FrameworkId) -> int:
        """A lower bound on the agents that are on offer, but not to `framework`."""
        return max(0, len(self._of_agent) - self.count_of(framework))

    def agents(self) -> Iterable[AgentId]:
        """The agents that are on offer."""
        return self._of_agent.keys()

    def get(self, offer: OfferId) -> Outstanding | None:
        return self._all.get(offer)

    def pop(self, offer: OfferId) -> Outstanding | None:
        """Remove and return an offer; None if it is not outstanding."""
        found = self._all.pop(offer, None)
        if found is None:
            return None
        self.changes.note(offer)
        for index, owner in ((self._of_framework, found.framework_id), (self._of_agent, found.offer.agent_id)):
            mine = index[owner]  # type: ignore[index]
            del mine[offer]
            if not mine:
                del index[owner]  # type: ignore[arg-type]
        return found

    def void(self, offers: Sequence[OfferId], reason: str) -> list[Outstanding]:
        """Rescind the offers, and remember the reason."""
        gone = [found for found in map(self.pop, offers) if found is not None]
        self._voided.update((found.offer.offer_id, reason) for found in gone)
        while len(self._voided) > MAX_VOIDED:
            del self._voided[next(iter(self._voided))]
        return gone

    def void_reason(self, offer: OfferId) -> str:
        """Return why the offer was rescinded; empty if it was not, or too long ago."""
        return self._voided.get(offer, "")

    def of_framework(self, framework: FrameworkId) -> list[OfferId]:
        return list(self._of_framework.get(framework, ()))

    def holders(self) -> Iterable[FrameworkId]:
        """The frameworks that have offers."""
        return self._of_framework.keys()

    def count_of(self, framework: FrameworkId) -> int:
        """Return the number of the framework's offers, in constant time."""
        return len(self._of_framework.get(framework, ()))

    def of_agent(self, agent: AgentId) -> list[OfferId]:
        return list(self._of_agent.get(agent, ()))

    def on_agent(self, agent: AgentId) -> list[Outstanding]:
        """Return the agent's offers; `of_agent` returns their ids."""
        return [self._all[offer] for offer in self._of_agent.get(agent, ())]

    def expired(self, now_us: int, at_most: int) -> list[OfferId]:
        """The oldest offers that have timed out."""
        return list(islice(takewhile(lambda offer: self._all[offer].expires_us <= now_us, self._all), at_most))

    def next_expiry_us(self) -> int | None:
        """When the oldest offer expires; None if there are no offers."""
        return next((outstanding.expires_us for outstanding in self._all.values()), None)

    def all(self) -> Iterable[Outstanding]:
        """All outstanding offers, oldest first."""
        return self._all.values()

    def after(self, number: int, at_most: int, owners: Iterable[FrameworkId] | None = None) -> list[Outstanding]:
        """The offers whose number is higher, oldest first; with `owners`, only those to these frameworks."""
        if not self._all or _number_of(next(reversed(self._all))) <= number:
            return []
        keys: Iterable[OfferId] = self._all
        if owners is not None:
            keys = sorted((key for owner in owners for key in self._of_framework.get(owner, ())), key=_number_of)
        return list(islice((self._all[key] for key in keys if _number_of(key) > number), at_most))


def _number_of(offer: OfferId) -> int:
    return int(offer.rpartition("-O")[2])


def offers_error(offer_ids: Sequence[OfferId], framework: FrameworkId, offers: OfferTable) -> str | None:
    """Why these offers cannot be used together by this framework. (Mesos: validation::offer)"""
    if not offer_ids:
        return "No offers specified"
    if len(offer_ids) > 1 and (repeated := Counter(offer_ids).most_common(1)[0])[1] > 1:
        return f"Duplicate offer {repeated[0]} in offer list"
    found = []
    for name in offer_ids:
        outstanding = offers.get(name)
        if outstanding is None:
            return f"Offer {name} is no longer valid"
        found.append(outstanding)
    for outstanding in found:
        if outstanding.framework_id != framework:
            return (
                f"Offer {outstanding.offer.offer_id} has invalid framework {outstanding.framework_id}"
                f" while framework {framework} is expected"
            )
    first = found[0].offer
    for outstanding in found[1:]:
        offer = outstanding.offer
        if offer.role != first.role:
            return (
                f"Aggregated offers must be allocated to the same role. Offer {offer.offer_id} uses role"
                f" '{offer.role}' but another is using role '{first.role}'"
            )
        if offer.agent_id != first.agent_id:
            return (
                f"Aggregated offers must belong to one single agent. Offer {offer.offer_id} uses agent"
                f" {offer.agent_id} and agent {first.agent_id}"
            )
    return None
