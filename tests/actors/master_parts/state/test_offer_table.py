"""Outstanding offers: which may be used together, and how each leaves."""

import pytest

from mesos_actor.actors.master_parts.scheduling import Allocation
from mesos_actor.actors.master_parts.state.offer_table import MAX_VOIDED, OfferTable, offers_error
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    FrameworkId,
    MasterId,
    OfferId,
    Role,
)
from mesos_actor.protocol.messages.values import (
    AgentInfo,
)
from mesos_actor.protocol.resources.bundle import Resources

ONE, FOUR = Resources.parse("cpus:1"), Resources.parse("cpus:4")


def outstanding() -> OfferTable:
    offers = OfferTable(1_000)
    offers.master_id = MasterId("m")
    info = AgentInfo("a", Address("tcp://a:1/agent"), FOUR)
    for framework, agent, role in (("f", "a", "*"), ("f", "a", "*"), ("f", "b", "*"), ("f", "a", "r"), ("g", "a", "*")):
        allocation = Allocation(FrameworkId(framework), AgentId(agent), Role(role), ONE)
        offers.issue(allocation, info, (), 0)
    return offers


@pytest.mark.parametrize(
    ("numbers", "text"),
    [
        ((), "No offers specified"),
        ((0, 1, 0), "Duplicate offer m-O0 in offer list"),
        ((0, 9), "Offer m-O9 is no longer valid"),
        ((4,), "Offer m-O4 has invalid framework g while framework f is expected"),
        (
            (0, 3),
            "Aggregated offers must be allocated to the same role."
            " Offer m-O3 uses role 'r' but another is using role '*'",
        ),
        (
            (0, 2),
            "Aggregated offers must belong to one single agent. Offer m-O2 uses agent b and agent a",
        ),
        ((0, 1), None),
    ],
)
def test_offer_rules(numbers: tuple[int, ...], text: str | None) -> None:
    ids = [OfferId(f"m-O{n}") for n in numbers]

    assert text == offers_error(ids, FrameworkId("f"), outstanding())


def test_an_offer_leaves_once() -> None:
    offers = outstanding()

    taken = offers.pop(OfferId("m-O0"))
    assert taken is not None and taken.offer.offer_id == "m-O0"
    assert offers.pop(OfferId("m-O0")) is None
    assert offers.of_framework(FrameworkId("f")) == ["m-O1", "m-O2", "m-O3"]
    assert offers.of_agent(AgentId("a")) == ["m-O1", "m-O3", "m-O4"]


def test_offers_lapse_in_the_order_they_were_made() -> None:
    offers = outstanding()

    assert offers.next_expiry_us() == 1_000
    assert offers.expired(999, 9) == []
    assert len(offers.expired(1_000, 9)) == 5
    assert offers.expired(1_000, 2) == ["m-O0", "m-O1"]
    assert [o.offer.offer_id for o in offers.after(2, 9)] == ["m-O3", "m-O4"]
    offers.void(offers.expired(1_000, 9), "timed-out")
    assert None is offers.next_expiry_us()


def test_only_so_many_rescinded_offers_are_remembered() -> None:
    offers = outstanding()
    info = AgentInfo("a", Address("tcp://a:1/agent"), FOUR)
    allocation = Allocation(FrameworkId("f"), AgentId("a"), Role("*"), ONE)
    offers.void([OfferId("m-O0")], "agent-lost")
    assert offers.void_reason(OfferId("m-O0")) == "agent-lost"

    offers.void([offers.issue(allocation, info, (), 0).offer_id for _ in range(MAX_VOIDED)], "x")

    assert offers.void_reason(OfferId("m-O0")) == ""
