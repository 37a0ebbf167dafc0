"""Invitations on a simulated cluster: who may invite, and how often a token admits while leaders change."""

from collections.abc import Mapping
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.protocol.ids import Address, OperationId, Principal
from mesos_actor.protocol.keys import key_id
from mesos_actor.protocol.messages.access import ChangeAccess, Invite, Join, RevokeKeys
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
from mesos_actor.raft.rules import key_rules
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import Plan, cluster
from tests.protocol.access_rules import rule
from tests.repetitions import thorough
from tests.simulation.cluster.team_scene import admit, ask, rows

HOUR_MS = 3_600_000
TOKEN = "t" * 40
INVITED = f"invited:{key_id(TOKEN)}"


def key(number: int) -> str:
    return f"{number:040}"


def invited(user: str = "ann", uses: int = 1, valid_ms: int = HOUR_MS, masters: int = 1, seed: int = 0) -> SimCluster:
    sim = cluster(agents=0, masters=masters, seed=seed)
    admit(sim, "ann")
    request = sim.clients.ask(lambda name: Invite(name, TOKEN, user, uses, valid_ms))
    sim.until(lambda: sim.clients.answer(request) is not None)
    return sim


def join(sim: SimCluster, public: str, hostname: str = "h", principal: str = INVITED) -> Any:
    return ask(sim, principal, Join(OperationId(f"j{len(sim.world.hosts)}"), public, hostname))


def revoke(sim: SimCluster, name: str, principal: str = "cluster") -> Any:
    return ask(sim, principal, RevokeKeys(OperationId(f"r{len(sim.world.hosts)}"), name))


class Joiner(Actor):
    """Asks all masters again and again, and forgets two answers in three."""

    def __init__(self, masters: list[Address], public: str) -> None:
        self.masters, self.public, self.attempts = masters, public, 0
        self.admitted: bool | None = None

    def on_start(self, ctx: Context) -> None:
        self.on_timer(ctx, "again")

    def on_timer(self, ctx: Context, name: str) -> None:
        if self.admitted is None:
            self.attempts += 1
            for master in self.masters:
                ctx.send(master, Join(OperationId(f"{self.public}-{self.attempts}"), self.public, "h"))
            ctx.set_timer("again", 200_000)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        is_final = isinstance(message, OperationResult) or (
            isinstance(message, Refused) and message.reason == "invalid"
        )
        if is_final and ctx.rng.random() < 1 / 3:
            self.admitted = isinstance(message, OperationResult)


def race(seed: int) -> None:
    """Three waves of three hosts for five uses. The leader dies during each, at another moment of its commit."""
    sim, joiners = invited("", uses=5, masters=3, seed=seed), list[Joiner]()
    for wave in range(3):
        sim.until(lambda: sim.leading() is not None)
        leader = next(master for master in sim.masters if master.leads)
        for _ in range(3):
            joiners.append(joiner := Joiner([master.address for master in sim.masters], key(len(joiners))))
            sim.world.add_host(f"new{len(joiners)}", principal=INVITED).spawn("join", lambda one=joiner: one).start()
        sim.run(0.0005 * (1 + (seed + 3 * wave) % 10))
        leader.crash()
        sim.run(1)
        leader.start()
    sim.until(lambda: all(one.admitted is not None for one in joiners))
    sim.run(1)

    admitted = {one.public for one in joiners if one.admitted}
    assert len(admitted) == 5
    for master in sim.masters:  # what a follower admits, too
        assert {public.decode() for public in master.replica.machine.state.principals} == {TOKEN, *admitted}


@pytest.mark.parametrize("seed", [0, 1, 2, *thorough(range(3, 40))])
def test_a_token_admits_exactly_as_many_as_it_may_while_leaders_die(seed: int) -> None:
    race(seed)


def test_the_invariant_finds_a_registry_that_leaves_the_counting_to_the_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_rules, "redemption_error", lambda *_: None)

    with pytest.raises(InvariantViolation, match="invitations-are-not-overused"):
        race(2)


@pytest.mark.parametrize("nth", range(6))
@pytest.mark.parametrize("link", [("operator", "master"), ("master", "operator"), ("master", "agent0")])
def test_agents_learn_of_keys_if_any_one_message_is_lost(link: tuple[str, str], nth: int) -> None:
    sim = cluster(1, plan=Plan({(*link, nth): ()}), agent={"has_keys": True})
    sim.run(15)
    admit(sim, "ann")
    before = sim.agents[0].actor.keys.digest

    sim.clients.ask(lambda name: Invite(name, TOKEN, "ann", 1, HOUR_MS))
    sim.run(15)
    assert join(sim, key(1)).ok
    sim.run(30)
    with_ann = sim.agents[0].actor.keys.digest
    sim.clients.ask(lambda name: RevokeKeys(name, "ann"))
    sim.run(30)

    assert "unknown" != before == sim.agents[0].actor.keys.digest != with_ann


def test_a_spent_or_strange_token_gets_its_reason_and_writes_nothing() -> None:
    sim = invited(uses=2, valid_ms=5_000)
    assert join(sim, key(1)).ok
    sim.run(5)
    proposals = sim.leader.led.registry.proposals

    assert join(sim, key(1)).ok  # the repeat of a join that was in time
    assert ["expired" in join(sim, public).text for public in ("", key(2))] == [True, True]
    for principal in ("ann", "cluster", key_id(TOKEN), "invited:0"):
        assert "does not know" in join(sim, key(2), principal=principal).text
    assert sim.leader.led.registry.proposals == proposals


@pytest.mark.parametrize("public", [TOKEN, "short", "é" * 40, " " * 40])
def test_an_invalid_or_taken_key_does_not_spend_an_invitation(public: str) -> None:
    sim = invited()

    assert join(sim, public).reason == "invalid"
    assert join(sim, "").ok is True
    assert join(sim, key(1)).ok is True
    assert "used already" in join(sim, key(2)).text


def test_only_operators_invite_revoke_and_see_the_keys_of_others() -> None:
    sim = invited()
    assert join(sim, key(1)).ok
    request = Invite(OperationId("i"), key(9), "bob", 1, HOUR_MS)

    for principal in ("ann", INVITED, "agent:h/1"):
        assert {ask(sim, principal, request).reason, revoke(sim, "ann", principal).reason} == {"unauthorized"}
    for name in ("cluster", "local", "agent:h", "invited:1", "@ads", "a/b"):
        assert ask(sim, "cluster", replace(request, user=name)).reason == "invalid"
    assert [len(rows(sim, principal, "keys")) for principal in ("cluster", "ann", "bob")] == [1, 1, 0]


def test_revoking_a_user_takes_her_invitations_too_and_a_late_copy_of_her_join_brings_nothing_back() -> None:
    sim, first = invited(uses=3), Join(OperationId("first"), key(1), "h")
    assert ask(sim, INVITED, first).ok and revoke(sim, key_id(key(1))).ok
    assert ask(sim, INVITED, first).reason == "invalid" and join(sim, key(2)).ok

    assert revoke(sim, "ann").ok
    assert not sim.masters[0].replica.machine.state.principals and not sim.leader.cluster.keys.for_agents.clients
    assert join(sim, key(2)).reason == "invalid"
    assert revoke(sim, "ann").reason == "invalid"


def test_a_revoked_operator_cannot_come_back_by_an_invitation_that_she_made() -> None:
    sim = invited("olga")
    assert join(sim, key(1)).ok
    assert ask(sim, "cluster", ChangeAccess(OperationId("a"), (rule("olga", rights="all"),))).ok
    assert ask(sim, "olga", Invite(OperationId("i"), key(9), "boss", 1, HOUR_MS)).ok

    assert revoke(sim, "olga").ok
    assert join(sim, key(2), principal=f"invited:{key_id(key(9))}").reason == "invalid"


def test_a_name_of_both_a_user_and_an_agent_revokes_neither() -> None:
    sim = invited("")
    assert join(sim, key(1), "ann").ok and ask(sim, "cluster", Invite(OperationId("i"), key(9), "ann", 1, HOUR_MS)).ok

    assert "give an ID" in revoke(sim, "ann").text
    assert len(sim.masters[0].replica.machine.state.principals) == 3


def test_a_hostname_revokes_only_if_it_is_one_agents() -> None:
    sim = invited("", uses=3)
    assert all(join(sim, key(number), name).ok for number, name in enumerate(("twin", "twin", "h\x1b/1")))

    assert "2 users and agents" in revoke(sim, "twin").text and revoke(sim, "").reason == "invalid"
    assert revoke(sim, "h__1").ok and [row["name"] for row in rows(sim, "cluster", "keys")] == ["twin", "twin"]


def test_connections_are_reviewed_after_a_snapshot_and_a_revocation_but_not_after_a_join() -> None:
    sim = invited("ann", masters=3)
    master = next(master for master in sim.masters if not master.leads)
    tables: list[Mapping[bytes, Principal]] = []
    master.registry.on_principals = tables.append

    master.replica.machine.restore(master.replica.machine.image())
    sim.run(2)
    assert [set(table) for table in tables] == [{TOKEN.encode()}]

    join(sim, key(1))
    sim.run(1)
    assert len(tables) == 1
    assert tables[0][key(1).encode()] == "ann"

    revoke(sim, "ann")
    sim.run(1)
    assert len(tables) == 2
    assert tables[1].get(key(1).encode()) != "ann"
