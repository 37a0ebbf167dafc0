"""What the commands do to the registry that otherwise only real clusters propose."""

import pytest
from msgspec.structs import replace

from mesos_actor.protocol.keys import key_id
from mesos_actor.protocol.messages.access import RoleWeight, Teams
from mesos_actor.protocol.messages.registry import (
    AddInvitation,
    BanKey,
    EndRestoreHold,
    ExpireKeys,
    RedeemInvitation,
    SetTeams,
)
from mesos_actor.protocol.validation.access import digest_of
from mesos_actor.raft.rules.registry_state import apply
from tests.raft.registry_samples import denied, state

INVITATION = "i" * 40
KEY = "k" * 40


@pytest.fixture
def registry():
    """A registry in which ann has a key."""
    new = state()
    apply(new, AddInvitation(INVITATION, "ann", 1, 100, "olga", 1))
    apply(new, RedeemInvitation(key_id(INVITATION), KEY, "laptop", 2))
    assert not new.keys[key_id(KEY)].is_expired
    return new


def test_an_expired_key_stays_and_an_unknown_one_is_skipped(registry):
    apply(registry, ExpireKeys(("unknown", key_id(KEY))))

    assert [key.is_expired for key in registry.keys.values()] == [True]


def test_a_banned_key_goes(registry):
    apply(registry, BanKey(KEY, "ann"))

    assert registry.keys == {}


def test_teams_are_replaced_only_by_somebody_who_has_seen_the_present_ones(registry):
    seen = digest_of(registry.teams())

    apply(registry, SetTeams(Teams(weights=(RoleWeight("lab", 2_000),)), seen))

    assert denied(apply(registry, SetTeams(Teams(), seen)))[0] == "invalid"
    assert registry.weights["lab"].weight_milli == 2_000


def test_the_hold_after_a_restore_ends(registry):
    registry.put(replace(registry.cluster, is_restore_held=True))

    apply(registry, EndRestoreHold())

    assert not registry.cluster.is_restore_held
