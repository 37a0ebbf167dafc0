"""The key of a host that is gone stays, without any right, for a bounded time."""

import pytest
from msgspec.structs import replace

from mesos_actor.protocol.keys import key_id
from mesos_actor.protocol.messages.registry import (
    AddInvitation,
    AdmitAgent,
    AgentRecord,
    ForgetAgents,
    MarkGone,
    RedeemInvitation,
)
from mesos_actor.raft.rules import command_rules
from mesos_actor.raft.rules.registry_records import Applied, RegistryState
from mesos_actor.raft.rules.registry_state import apply
from tests.raft.registry_samples import INFO, denied, state

INVITATION = "i" * 40


def invited_state() -> RegistryState:
    registry = state()
    apply(registry, AddInvitation(INVITATION, "", 100, 2**62, "alice", 1))
    return registry


def join_and_remove(registry: RegistryState, letter: str, now_us: int, ephemeral: bool = False) -> bytes:
    """Let a host join, be marked gone and lose its key. Returns that key."""
    public = letter * 40
    apply(registry, RedeemInvitation(key_id(INVITATION), public, letter, now_us))
    admitted = apply(registry, AdmitAgent(replace(INFO, ephemeral=ephemeral), letter, now_us, key_id(public)))
    assert isinstance(admitted, Applied) and isinstance(admitted.records[0], AgentRecord)

    apply(registry, MarkGone(admitted.records[0].agent_id, now_us))
    apply(registry, ForgetAgents(now_us, now_us))
    return public.encode()


def test_a_retired_key_is_no_agents_and_cannot_join_again() -> None:
    registry = invited_state()

    key = join_and_remove(registry, "a", 10)

    assert registry.principals[key] == f"retired:{key_id(key.decode())}"
    reason, _ = denied(apply(registry, RedeemInvitation(key_id(INVITATION), key.decode(), "a", 20)))
    assert reason == "invalid"


def test_the_key_of_an_ephemeral_host_is_deleted_sooner() -> None:
    registry = invited_state()
    lasting = join_and_remove(registry, "a", 10)
    ephemeral = join_and_remove(registry, "b", 10, ephemeral=True)

    join_and_remove(registry, "c", 20 + command_rules.RETIRED_EPHEMERAL_US)

    assert lasting in registry.principals and ephemeral not in registry.principals


def test_many_ephemeral_hosts_do_not_displace_a_lasting_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command_rules, "MAX_RETIRED_KEYS", 2)
    registry = invited_state()
    lasting = join_and_remove(registry, "a", 10)

    ephemeral = [join_and_remove(registry, letter, 20 + ord(letter), ephemeral=True) for letter in "bcd"]

    assert {key.public.encode() for key in registry.keys.values()} == {lasting, ephemeral[-1]}
