"""Adding and removing masters: each step, each refusal, random faults, and the two faults of pysyncobj planted."""

import copy

import pytest
from msgspec.structs import replace

from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import ConfigError, InvalidInput, MasterRemoved
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.clients import SetRoleWeight
from mesos_actor.protocol.messages.raft import UNCHANGED, AppendEntries, InstallChunk
from mesos_actor.protocol.messages.registry import MemberRecord
from mesos_actor.raft.membership import Membership
from mesos_actor.raft.replica import Replica
from mesos_actor.testing import InvariantViolation, SimCluster, cluster
from tests.features.jobs.job_cluster import outcome, submit
from tests.raft.changes import Administrator, ChangingTrial, ChangingWild, ask, change, joined, proposed
from tests.raft.group import Group, founded
from tests.repetitions import thorough

# -- steps ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("compact", [1 << 40, 2])
def test_all_masters_are_replaced_in_turn_and_start_again_with_their_old_lists(compact: int) -> None:
    group = founded(3, compact_entries=compact)
    for weight, (new, old) in enumerate(zip("def", "abc", strict=True), 1):
        joined(group, new)
        change(group, new, True)
        group.write(group.leader.name, weight)
        change(group, old, False)
        group.until(lambda old=old: group.up[old].members.identity.removed)  # type: ignore[misc]
        group.kill(old)
    group.until(group.same)
    group.names = ("a", "b", "c")
    for name in "def":
        assert group.restart(name).members.names == ("d", "e", "f")
    group.crash("d")
    group.elect("e")
    assert group.weight("e") == 3
    group.check()
    with pytest.raises(ConfigError, match="master a was removed from its cluster; delete its work directory"):
        group.start("a")


def test_a_master_that_only_waits_changes_nothing() -> None:
    group = founded(3)
    joined(group, "d")
    last_index = group.up["a"].journal.last_index
    group.run(5)
    assert group.up["d"].state == "joining"
    assert group.up["a"].journal.last_index == last_index
    assert list(group.up["a"].leadership.changes.joining(group.now_s)) == ["d"]


def test_a_dead_master_is_removed_and_is_told_when_it_returns() -> None:
    group = founded(3)
    group.crash("c")
    change(group, "c", False)
    term = group.leader.engine.term
    assert not group.leader.members.counts("c", group.start("c").members.identity.storage_id)
    group.until(lambda: group.up["c"].members.identity.removed)
    assert group.leader.name == "a"
    assert group.leader.engine.term == term


def test_a_new_master_takes_the_address_of_a_removed_one() -> None:
    group = founded(3)
    group.crash("c")
    joined(group, "c")
    group.run(3)
    assert group.up["c"].state == "joining", "--join does not replace a disk"
    change(group, "c", False)
    change(group, "c", True)
    group.crash("b")
    group.write("a", 5)
    assert not group.restart("c").members.identity.removed


def test_a_change_that_would_lose_the_majority_is_refused() -> None:
    group = founded(3)
    group.crash("c")
    with pytest.raises(InvalidInput, match=r"would lose the majority: 2 of the 2 .* no answer from c; start or remove"):
        change(group, "b", False)
    with pytest.raises(InvalidInput, match="would lose the majority"):
        change(group, "a", False)
    assert group.leader.name == "a" and group.leader.members.names == ("a", "b", "c")


def test_a_master_older_than_the_clusters_release_is_not_added(monkeypatch: pytest.MonkeyPatch) -> None:
    group = founded(3)
    origin = Membership.origin
    older = str(releases.THIS.previous)
    with monkeypatch.context() as patch:
        patch.setattr(Membership, "origin", lambda members, term: replace(origin(members, term), release=older))
        joined(group, "d")
        with pytest.raises(InvalidInput, match=f"d runs mesos-actor {older}; install {releases.THIS} there"):
            change(group, "d", True)
    assert group.leader.members.names == ("a", "b", "c")

    group.run(1)
    change(group, "d", True)
    assert "d" in group.leader.members.names


def test_a_wrong_address_is_refused_with_the_right_one() -> None:
    group = founded(3)
    joined(group, "d")
    with pytest.raises(InvalidInput, match="no master at x asks to join; name d, or run there: mesos-actor start"):
        change(group, "x", True)
    assert ask(group, "a", "x", False) == ask(group, "a", "b", True) == UNCHANGED
    assert not group.leader.members.is_changing and set(group.leader.leadership.progress) == {"b", "c"}


def test_a_change_that_nobody_asks_for_any_more_is_not_made_and_blocks_no_other() -> None:
    group = founded(3)
    joined(group, "d")
    group.run(1)
    ask(group, "a", "d", True)
    with pytest.raises(InvalidInput, match="one at a time"):
        ask(group, "a", "b", False)
    group.run(4)
    change(group, "b", False)
    assert group.leader.members.names == ("a", "c")


@pytest.mark.parametrize("returns", [True, False])
def test_a_new_master_may_be_silent_while_it_stores_the_snapshot(returns: bool) -> None:
    group = founded(3, compact_entries=2)
    for weight in range(1, 6):
        group.write("a", weight)
    joined(group, "d")
    group.run(1)
    group.lose = lambda letter: letter.destination == "d" and isinstance(letter.message, InstallChunk)
    silent_s = group.now_s + 1
    group.until(lambda: bool(ask(group, "a", "d", True)) and group.now_s > silent_s)
    group.lose = lambda letter: "d" in (letter.source, letter.destination)
    group.until(lambda: bool(ask(group, "a", "d", True)) and group.now_s > silent_s + 10)
    assert "d" not in group.leader.members.names

    if returns:
        group.heal()
        change(group, "d", True)
    else:
        with pytest.raises(InvalidInput, match="d asks to join but takes no entries"):
            change(group, "d", True)


def test_a_master_gets_no_vote_before_it_has_caught_up_or_the_history_is_copied() -> None:
    group = founded(3)
    joined(group, "d")
    group.lose = lambda letter: letter.destination == "d" and isinstance(letter.message, AppendEntries)
    with pytest.raises(InvalidInput, match="d asks to join but takes no entries"):
        change(group, "d", True)
    group.heal()
    copied: list[str] = []
    group.leader.leadership.changes.begin_copy_check = lambda: lambda names: list(names) == copied
    for _ in range(500):
        ask(group, "a", "d", True)
        group.turn()
    assert "d" not in group.leader.members.names
    copied += "abc"
    change(group, "d", True)


def test_a_list_that_is_cut_from_the_log_is_undone_also_after_a_snapshot_and_a_restart() -> None:
    group = founded(3)
    joined(group, "d")
    proposed(group, "a", "d", True)
    group.isolate("a")
    group.settle("a")
    group.up["a"].take_snapshot(0)
    assert group.restart("a").members.names == ("a", "b", "c", "d")
    group.elect("b")
    group.heal()
    group.until(lambda: group.up["a"].engine.applied_index == group.up["b"].journal.last_index)
    assert group.up["a"].members.names == group.restart("a").members.names == ("a", "b", "c")


def test_a_master_that_slept_through_changes_elects_and_follows_one_that_it_never_knew() -> None:
    group = founded(3)
    group.crash("c")
    joined(group, "d")
    change(group, "d", True)
    change(group, "b", False)
    group.write("a", 7)
    for name in "ab":
        group.crash(name)
    group.start("c")
    group.elect("d")
    group.until(lambda: group.weight("c") == 7)


def test_a_master_that_does_not_know_that_it_was_added_can_be_elected() -> None:
    """Two of three have the list, so it is committed; b still needs a for its majority."""
    group = founded(3)
    change(group, "c", False)
    group.kill("c")
    joined(group, "d")
    proposed(group, "a", "d", True)
    group.isolate("b")
    group.until(lambda: "d" in group.up["a"].machine.state.members)
    group.crash("a")
    group.restart("d")
    group.heal()
    group.elect("d")


# -- a whole cluster --------------------------------------------------------------------------------------------------


def administer(sim: SimCluster, wishes: list[tuple[str, bool]]) -> list[str]:
    administrator = Administrator(sim, wishes, f"administrator{sim.now_s}")
    sim.until(lambda: not administrator.wishes)
    return [answer.reason if answer.reason == UNCHANGED else answer.text for answer in administrator.answers]


def test_one_master_grows_to_five_and_the_founder_leaves() -> None:
    sim = cluster(agents=1)
    sim.clients.ask(lambda operation_id: SetRoleWeight(operation_id, Role("r"), 5_000))
    founder = sim.masters[0]
    assert administer(sim, [(founder.member, False)]) == [
        f"{founder.member} is the only master; add another master first"
    ]
    wishes = [(sim.add_master().member, True) for _ in range(4)]
    assert administer(sim, wishes) == [UNCHANGED] * 4
    founder.crash()
    founder.start()
    assert founder.replica.members.names == tuple(master.member for master in sim.masters)
    assert administer(sim, [(founder.member, False)]) == [UNCHANGED]
    sim.until(lambda: isinstance(founder.host.failure, MasterRemoved))
    sim.until(lambda: sim.leading() is not None and any(one.connected for one in sim.leader.cluster.agents.values()))
    assert sim.leader.cluster.weights[Role("r")] == 5_000
    sim.check()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *thorough(range(1, 60))])
def test_the_registry_is_linearizable_under_faults_in_the_middle_of_changes(seed: int) -> None:
    trial = ChangingTrial(seed)
    trial.run()
    assert trial.changes or seed > 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", [*range(2), *thorough(range(2, 300))])
def test_changes_on_links_that_keep_no_promise(seed: int) -> None:
    ChangingWild(seed).run()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.thorough) for n in range(1, 100))])
def test_disks_that_are_lost_and_replaced_between_changes_harm_nothing(seed: int) -> None:
    """Only safety: a group of two that loses a disk stands still."""
    wild = ChangingWild(seed, wipe=True, crash=0.01)
    for _ in range(2_500):
        wild.step()
        wild.look()
        if wild.rng.random() < 0.005:
            wild._wiped = ""
    wild.group.check()


# -- the faults of pysyncobj, planted ---------------------------------------------------------------------------------


def shrink_while_cut_off(group: Group) -> None:
    """The leader loses its followers just as it removes one, and is asked to remove the other."""
    proposed(group, "a", "b", False)
    group.isolate("a")
    ask(group, "a", "c", False)
    group.submit("a", 1)
    group.elect("b")
    group.write("b", 2)
    group.check()


def test_a_leader_that_is_cut_off_cannot_shrink_to_a_majority_of_its_own() -> None:
    shrink_while_cut_off(founded(3))


@pytest.mark.thorough
def test_no_limit_to_one_change_at_a_time_is_found_at_random(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Membership, "is_changing", False)
    with pytest.raises(InvariantViolation, match="before the previous one is committed"):
        for seed in range(100):
            ChangingTrial(seed).run()


def test_no_limit_to_one_change_at_a_time_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Membership, "is_changing", False)
    with pytest.raises(AssertionError, match="applied another entry"):
        shrink_while_cut_off(founded(3))


@pytest.mark.slow
def test_a_snapshot_with_uncommitted_members_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    take_snapshot = Replica.take_snapshot

    def with_the_list_in_force(self: Replica, keep_entries: int) -> int:
        members = self.machine.state.members
        committed = copy.copy(members)
        if self.members.is_changing and committed:
            listed = {name: MemberRecord(name, self.members.disk_of(name)) for name in self.members.names}
            members.clear()
            members.update(listed)
        try:
            return take_snapshot(self, keep_entries)
        finally:
            members.clear()
            members.update(committed)

    monkeypatch.setattr(Replica, "take_snapshot", with_the_list_in_force)
    with pytest.raises(AssertionError):
        test_a_list_that_is_cut_from_the_log_is_undone_also_after_a_snapshot_and_a_restart()
    with pytest.raises(InvariantViolation, match="and committed are"):
        for seed in range(40):
            ChangingTrial(seed, compact_entries=1, keep_entries=0).run()


# -- the history ------------------------------------------------------------------------------------------------------


def test_the_history_moves_with_the_masters() -> None:
    sim = cluster(agents=1, master={"history_max_age_ms": 86_400_000})
    outcome(sim, submit(sim, "batch", {"name": "b", "task": [{"name": "t", "command": ["true"], "cpus": 1}]}))
    founder, ended = sim.masters[0], "SELECT 1 FROM tasks WHERE ended_us > 0"
    sim.until(lambda: bool(founder.read_history(ended)))
    sim.agents[0].host.crash()
    successor = sim.add_master()
    assert administer(sim, [(successor.member, True), (founder.member, False)]) == [UNCHANGED] * 2
    assert successor.read_history(ended)
