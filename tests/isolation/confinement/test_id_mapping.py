"""The ids of teams' images: stable, disjoint, and never the host's."""

from itertools import pairwise
from pathlib import Path

import pytest

from mesos_actor.isolation.confinement.id_mapping import User, choose_mapping
from mesos_actor.isolation.confinement.id_ranges import FIRST_ID, RANGE_COUNT, RANGE_SIZE, IdRanges
from mesos_actor.isolation.images.manifest import ImageUser
from mesos_actor.protocol.errors import InvalidInput


def test_a_range_is_the_same_on_every_host_and_after_a_restart_and_nobody_elses(tmp_path: Path) -> None:
    users = [998, 999, 65_534, 998 + RANGE_COUNT, RANGE_COUNT - 1, 2 * RANGE_COUNT - 1]
    ranges = IdRanges(tmp_path / "a", list)
    first_ids = {user: ranges.first_id_of(user) for user in users}

    bounds = [FIRST_ID - RANGE_SIZE, *sorted(first_ids.values()), (1 << 32) - 2]
    assert all(high - low >= RANGE_SIZE for low, high in pairwise(bounds))
    assert {user: IdRanges(tmp_path / "a", list).first_id_of(user) for user in reversed(users)} == first_ids
    assert IdRanges(tmp_path / "b", list).first_id_of(999) == first_ids[999]
    with pytest.raises(InvalidInput, match="another user's images"):
        ranges.first_id_of(first_ids[999] + 5)


@pytest.mark.parametrize("rival", [998, 998 + RANGE_COUNT], ids=["the same user", "another user with that range"])
def test_two_allocations_at_the_same_moment_agree(tmp_path: Path, rival: int) -> None:
    """Two checkpoints may arrive together on a host that has never seen their user."""
    first_ids = {}

    def allocate_meanwhile() -> list[range]:
        first_ids[rival] = IdRanges(tmp_path, list).first_id_of(rival)
        return []

    first_id = IdRanges(tmp_path, allocate_meanwhile).first_id_of(998)

    assert (first_id == first_ids[rival]) == (rival == 998)
    assert IdRanges(tmp_path, list).allocated() == first_ids | {998: first_id}


def test_a_range_has_no_id_that_the_host_uses(tmp_path: Path) -> None:
    border = FIRST_ID + 2 * RANGE_SIZE
    assert IdRanges(tmp_path, lambda: [range(border - 1, border + 1)]).first_id_of(1) == border + RANGE_SIZE
    with pytest.raises(InvalidInput, match="/etc/subuid"):
        IdRanges(tmp_path, lambda: [range(1 << 40)]).first_id_of(2)


@pytest.mark.parametrize("inside", [0, 1, 1_000, 65_535, 65_536, 65_537, 1_000_000_000])
def test_whatever_user_an_image_names_it_has_only_its_teams_ids(inside: int) -> None:
    owner = User(998, 997, (997, *range(1_500_000_000, 1_500_000_300)))
    starts_as = ImageUser(inside, inside, (0, 6, 70_000), "/")
    mapping = choose_mapping(owner, FIRST_ID, starts_as, ())

    user = mapping.host_user(starts_as)
    assert user.user_id == 998
    assert user.group_id == 997
    assert {group for group in user.groups if not mapping.is_subordinate(group)} == set(owner.groups)
    for extents, own in ((mapping.user_extents(), (998,)), (mapping.group_extents(), owner.groups)):
        assert all(low.inside + low.size <= high.inside for low, high in pairwise(sorted(extents)))
        assert sum(len(" ".join(map(str, extent))) + 1 for extent in extents) < 4_096
        for _, first, size in extents:
            assert all(end in own or mapping.is_subordinate(end) for end in (first, first + size - 1))
