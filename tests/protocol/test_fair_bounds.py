"""One principal can neither fill nor flush a table that it shares with others."""

from collections import Counter

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from mesos_actor.actors.master_parts.kills import MAX_REQUESTS, KillRequest, KillRequests
from mesos_actor.isolation.cgroups.isolator import without_other_huge_pages
from mesos_actor.isolation.cgroups.limits import Limits
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.fair_bounds import evicted, is_full_for
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, OperationId, Principal, TaskId
from mesos_actor.protocol.messages.access import AccessTable
from mesos_actor.protocol.messages.clients import KillByOperator
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.events import ClusterEvent, newest_events
from mesos_actor.protocol.messages.values import Command, HugePages
from mesos_actor.protocol.resources.bundle import Resources
from tests.protocol.access_rules import rule


def test_each_client_gets_half_of_the_rest_and_the_cluster_all_of_it() -> None:
    table: list[str] = []
    for principal in ("eve", "mallory", "cluster"):
        while not is_full_for(principal, len(table), 16, table):
            table.append(principal)

    assert Counter(table) == {"eve": 8, "mallory": 4, "cluster": 4}


@settings(max_examples=30)
@given(st.lists(st.sampled_from("abc"), max_size=20), st.integers(-1, 25))
def test_only_owners_with_most_lose_and_they_lose_their_oldest(owners: list[str], count: int) -> None:
    gone = evicted(owners, count)
    left = Counter(owner for at, owner in enumerate(owners) if at not in gone)

    assert len(gone) == max(0, min(count, len(owners)))
    for at in gone:
        assert left[owners[at]] + 1 >= max(left.values(), default=0)
        assert all(older in gone for older in range(at) if owners[older] == owners[at])


def test_a_flood_of_events_keeps_an_older_one_of_another_owner() -> None:
    events = [ClusterEvent((1, number), 0, "task-failed", owner="eve" if number else "ann") for number in range(9)]

    assert newest_events(events, 3) == (events[0], *events[-2:])


def test_a_flood_of_kills_leaves_space_for_others() -> None:
    requests = KillRequests(Access(AccessTable((rule("@lab", members="eve mallory", roles="lab/a"),), enforced=True)))

    def put(principal: str, number: int) -> bool:
        message = KillByOperator(OperationId(str(number)), TaskId("t"))
        return requests.put(KillRequest(Address(principal), message, Principal(principal), 0))

    assert sum(put("eve", number) for number in range(MAX_REQUESTS // 2 + 1)) == MAX_REQUESTS // 2
    assert not put("mallory", 0)
    assert put("ann", 0)


def test_a_containerizer_counts_the_keys_of_a_team_together() -> None:
    launch = LaunchContainer(ContainerId("c"), FrameworkId("f"), Command(("true",)), Resources(), private=True)

    assert {replace(launch, principal=name, team_name="lab").team for name in ("eve", "mallory")} == {"@lab"}


def test_a_private_launch_has_only_the_huge_pages_that_it_names() -> None:
    named = HugePages(2 << 20, 4 << 20)

    assert without_other_huge_pages(Limits(huge_pages=(named,)), (1 << 30, 2 << 20)).huge_pages == (
        named,
        HugePages(1 << 30, 0),
    )
