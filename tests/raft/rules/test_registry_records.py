"""What the registry's commands change; and, as a law, that repeating one changes nothing."""

from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from mesos_actor.protocol.ids import AgentId, ClusterId, FrameworkId, OperationId, Principal, Role, id_number
from mesos_actor.protocol.messages.access import Teams
from mesos_actor.protocol.messages.events import MAX_EVENTS, ClusterEvent
from mesos_actor.protocol.messages.hosts import Pool, PoolState
from mesos_actor.protocol.messages.jobs import JobWait, Progress, StoredJob
from mesos_actor.protocol.messages.quotas import TimeLimit
from mesos_actor.protocol.messages.registry import (
    AddHttpSecrets,
    AddInvitation,
    AddJobKey,
    AdmitAgent,
    AdmitFramework,
    AgentRecord,
    AppendAudit,
    AppendEvents,
    AppendToJob,
    ArchiveFrameworks,
    BanKey,
    ChangeMembers,
    ClusterRecord,
    CollectRecords,
    Command,
    CreateJob,
    DropPool,
    EndRestoreHold,
    ExpireKeys,
    ForgetAgents,
    FoundCluster,
    GivenPortsRecord,
    MarkGone,
    MarkUnreachable,
    MemberRecord,
    PutPool,
    PutTimeLimit,
    RaiseRelease,
    RedeemInvitation,
    RemoveFramework,
    RemoveKeys,
    ReplaceMember,
    RewriteRecords,
    SetAccess,
    SetCordon,
    SetGivenPorts,
    SetJobWait,
    SetMaintenance,
    SetPastUse,
    SetPoolState,
    SetQuotas,
    SetSecret,
    SetTeams,
    SetToldProblems,
    SetWeight,
    TransferJob,
    UpdateAgent,
    UpdateFramework,
    WeightRecord,
    key_of,
)
from mesos_actor.protocol.messages.values import AgentInfo, FrameworkInfo
from mesos_actor.protocol.passed_variables import PREFIX
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.raft.rules import registry_state as registry
from mesos_actor.raft.rules.registry_records import Applied, NotApplied, RegistryState
from mesos_actor.raft.rules.registry_state import apply
from tests.raft.registry_samples import CHANGED, F0, FOUND, FRAMEWORK, INFO, OTHER, S0, S1, denied, done, state

RENTED = replace(INFO, ephemeral=True)
ANY: tuple[Any, ...] = (
    FOUND,
    ReplaceMember("h1:5050", "z", 1),
    ChangeMembers((("h1:5050", "z"),), 1),
    AdmitAgent(INFO, "r", 1),
    UpdateAgent(S0, INFO, 1),
    MarkUnreachable(S0, 1),
    MarkGone(S0, 1),
    ForgetAgents(1, 1),
    SetWeight(Role("r"), 1),
    SetPastUse(1, ()),
    SetGivenPorts(GivenPortsRecord("shop/db", ("h1:31000",))),
    SetQuotas(()),
    PutTimeLimit(TimeLimit("role", "eng", max_ms=1_000)),
    DropPool("spot"),
    SetPoolState("spot", 1, PoolState(), (), 1),
    PutPool(Pool("spot", Resources.of(cpus=1, mem=64), 1)),
    CollectRecords(1),
    SetCordon(S0, None),
    SetMaintenance("replace"),
    AppendEvents("tasks", ()),
    SetAccess((), (), False),
    SetTeams(Teams(), ""),
    AppendAudit("alice", ()),
    AddJobKey(F0, "j" * 40, 1),
    AddHttpSecrets(()),
    RewriteRecords(),
    ExpireKeys(()),
    BanKey("b" * 40, "bob"),
    EndRestoreHold(),
    RaiseRelease("0.6"),
    ArchiveFrameworks((F0,)),
    TransferJob(F0, Principal("ann"), 0, 0),
    SetToldProblems(F0, ()),
    SetJobWait(F0, 1, JobWait(Progress()), 0),
    AddInvitation("k" * 40, "ann", 1, 2, "alice", 1),
    RedeemInvitation("i", "k" * 40, "h", 1),
    RemoveKeys("ann"),
)


def test_nothing_is_applied_before_the_cluster_is_founded() -> None:
    new = RegistryState()

    assert denied(apply(new, SetWeight(Role("a"), 1))) == ("not-founded", "The cluster has not been founded yet")
    assert new.records() == ()


def test_the_founding_names_the_cluster_its_key_and_its_disks_and_is_harmless_twice() -> None:
    new = state()
    before = new.records()

    again = apply(new, FoundCluster(ClusterId("other"), (("h1:5050", "a"), ("h2:5050", "b")), "key", 5))

    assert (ClusterRecord(ClusterId("c"), key_fingerprint="key"), MemberRecord("h1:5050", "a", 5)) == before[:2]
    assert before == new.records()
    assert isinstance(again, Applied) and again.removed == ()


def test_a_restored_registry_is_founded_with_other_disks_under_its_own_name() -> None:
    new = state()
    done(apply(new, AdmitAgent(INFO, "r", 1)))

    again = apply(new, FoundCluster(ClusterId("other"), (("h1:5050", "z"),), "key2", 9))

    assert isinstance(again, Applied)
    assert again.removed == ("member/h2:5050",)
    assert new.cluster == ClusterRecord(ClusterId("c"), next_agent=1, key_fingerprint="key2")
    assert {"h1:5050": MemberRecord("h1:5050", "z", 9)} == new.members
    assert list(new.agents) == [S0]


def test_a_member_gets_another_disk() -> None:
    new = state()

    assert MemberRecord("h2:5050", "fresh", 7) == done(apply(new, ReplaceMember("h2:5050", "fresh", 7)))
    assert MemberRecord("h2:5050", "fresh", 7) == done(apply(new, ReplaceMember("h2:5050", "fresh", 8)))
    assert denied(apply(new, ReplaceMember("h9:5050", "x", 7))) == (
        "unknown-member",
        "h9:5050 is not a master of this cluster",
    )


def test_ids_are_never_given_twice() -> None:
    s = state()

    assert done(apply(s, AdmitAgent(RENTED, "r0", 1))).agent_id == S0
    apply(s, MarkUnreachable(S0, 1))
    apply(s, CollectRecords(10**18))
    assert done(apply(s, AdmitAgent(RENTED, "r0", 2))).agent_id == S1
    assert done(apply(s, AdmitFramework(FRAMEWORK, OperationId(""), 1))).framework_id == F0
    assert done(apply(s, AdmitFramework(FRAMEWORK, OperationId(""), 1))).framework_id == "c-0001"


def test_a_registration_admits_once_and_brings_its_info_up_to_date() -> None:
    s = state()
    apply(s, AdmitAgent(INFO, "r", 1))
    apply(s, MarkUnreachable(S0, 2))

    assert AgentRecord(S0, OTHER, "r", "admitted", 3) == done(apply(s, AdmitAgent(OTHER, "r", 3)))


def test_an_agent_goes_away_and_comes_back() -> None:
    s = state()
    apply(s, AdmitAgent(INFO, "r", 1))

    assert AgentRecord(S0, INFO, "r", "unreachable", 2) == done(apply(s, MarkUnreachable(S0, 2)))
    assert AgentRecord(S0, OTHER, "r", "admitted", 3) == done(apply(s, UpdateAgent(S0, OTHER, 3)))
    assert done(apply(s, UpdateAgent(S0, INFO, 9))).since_us == 3


def test_a_gone_agent_cannot_return() -> None:
    s = state()
    apply(s, AdmitAgent(INFO, "r", 1))
    assert AgentRecord(S0, INFO, "r", "gone", 2) == done(apply(s, MarkGone(S0, 2)))

    gone = ("gone", "Agent has been marked gone")
    for command in (AdmitAgent(INFO, "r", 3), UpdateAgent(S0, INFO, 3), MarkUnreachable(S0, 3)):
        assert gone == denied(apply(s, command))
    apply(s, CollectRecords(10**18))
    assert list(s.agents) == [S0]


@pytest.mark.parametrize("command", [UpdateAgent(S0, INFO, 1), MarkUnreachable(S0, 1), MarkGone(S0, 1)])
def test_unknown_agents(command: Any) -> None:
    assert denied(apply(state(), command)) == ("unknown-agent", "Agent c-S0 is not known")


ALICE, BOB, OPERATOR = Principal("alice"), Principal("bob"), Principal("cluster")


def of(principal: Principal) -> FrameworkInfo:
    return FrameworkInfo("f", principal=principal)


def test_a_client_changes_its_own_frameworks_and_nothing_else() -> None:
    s = state()
    mine = done(apply(s, AdmitFramework(of(ALICE), OperationId("o"), 1, "token"), ALICE)).framework_id

    assert str(mine) == "c-0000-token"
    foreign: list[Any] = [UpdateFramework(mine, of(BOB)), RemoveFramework(mine, 2)]
    foreign.append(AdmitFramework(of(ALICE), OperationId("p"), 2))
    job = StoredJob("batch", "digest", 1)
    foreign.append(CreateJob(foreign[-1], job, 0))
    foreign.append(AppendToJob(mine, "digest", 0, b"", 0, 0))
    for attempt in foreign:
        before = s.records()
        assert denied(apply(s, attempt, BOB))[0] == "unauthorized"
        assert s.records() == before
    assert done(apply(s, UpdateFramework(mine, of(ALICE), 5), ALICE)).deadline_us == 5
    assert done(apply(s, UpdateFramework(mine, of(OPERATOR), 6), OPERATOR)).info.principal == ALICE
    assert done(apply(s, RemoveFramework(mine, 7), OPERATOR)).removed


@pytest.mark.parametrize(
    "kind", [kind for kind in Command.__args__ if not kind.__name__.endswith(("Framework", "Job", "Secret"))]
)
def test_commands_not_about_frameworks_need_the_cluster_key(kind: type) -> None:
    s = state()
    before = s.records()
    command: Any = next(c for c in ANY if type(c) is kind)

    assert denied(apply(s, command, ALICE))[0] == "unauthorized"
    assert s.records() == before


def test_each_principal_has_operations_of_its_own() -> None:
    s = state()
    for principal in (ALICE, BOB, ALICE):
        apply(s, AdmitFramework(of(principal), OperationId("o"), 1), principal)

    assert [r.info.principal for r in s.frameworks.values()] == [ALICE, BOB]


def test_an_operation_admits_one_framework() -> None:
    s = state()
    first = apply(s, AdmitFramework(FRAMEWORK, OperationId("o"), 1))

    assert done(first) == done(apply(s, AdmitFramework(CHANGED, OperationId("o"), 2)))
    apply(s, RemoveFramework(F0, 3, "finished"))
    assert denied(apply(s, AdmitFramework(FRAMEWORK, OperationId("o"), 4)))[0] == "removed"


def test_a_frameworks_deadline_and_end() -> None:
    s = state()
    apply(s, AdmitFramework(FRAMEWORK, OperationId(""), 1))

    assert (lambda r: (r.info, r.deadline_us))(done(apply(s, UpdateFramework(F0, CHANGED, 7)))) == (CHANGED, 7)
    ended = done(apply(s, RemoveFramework(F0, 8, "failed: é" + "x" * 2_000)))
    assert ended.removed is True
    assert ended.deadline_us == 0
    assert ended.since_us == 8
    assert len(ended.outcome.encode()) == 1_024
    assert ended == done(apply(s, RemoveFramework(F0, 9)))
    assert denied(apply(s, UpdateFramework(F0, FRAMEWORK)))[0] == "removed"


@pytest.mark.parametrize("command", [UpdateFramework(F0, FRAMEWORK), RemoveFramework(F0, 1)])
def test_unknown_frameworks(command: Any) -> None:
    assert denied(apply(state(), command)) == ("unknown-framework", "Framework c-0000 is not known")


@pytest.mark.parametrize(
    ("role", "weight", "text"),
    [
        ("a/", 1, "Role 'a/' cannot end with a slash"),
        ("a", 0, "weight_milli 0 must be from 1 to 1000000000 thousandths"),
        ("a", 10**10, "weight_milli 10000000000 must be from 1 to 1000000000 thousandths"),
    ],
)
def test_bad_weights(role: str, weight: int, text: str) -> None:
    assert ("invalid", text) == denied(apply(state(), SetWeight(Role(role), weight)))


def test_a_full_registry_forgets_the_longest_unreachable_or_refuses() -> None:
    s = state(max_agents=2)
    apply(s, AdmitAgent(RENTED, "r0", 1))
    apply(s, AdmitAgent(RENTED, "r1", 1))
    assert denied(apply(s, AdmitAgent(RENTED, "r2", 2)))[0] == "full"
    apply(s, MarkUnreachable(S1, 3))
    apply(s, MarkUnreachable(S0, 4))

    outcome = apply(s, AdmitAgent(RENTED, "r2", 5))

    assert isinstance(outcome, Applied)
    assert outcome.removed == ("agent/c-S1",)
    assert denied(apply(s, UpdateAgent(S1, INFO, 6)))[0] == "unknown-agent"


def test_a_full_registry_refuses_frameworks_and_weights(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry, "MAX_WEIGHTS", 1)
    s = state(max_frameworks=1)
    apply(s, AdmitFramework(FRAMEWORK, OperationId(""), 1))
    apply(s, SetWeight(Role("a"), 1))

    assert denied(apply(s, AdmitFramework(FRAMEWORK, OperationId(""), 1)))[0] == "full"
    assert denied(apply(s, SetWeight(Role("b"), 1)))[0] == "full"
    assert WeightRecord(Role("a"), 2) == done(apply(s, SetWeight(Role("a"), 2)))
    apply(s, RemoveFramework(F0, 2))
    done(apply(s, AdmitFramework(FRAMEWORK, OperationId(""), 1)))


def test_only_so_many_removed_frameworks_are_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry, "MAX_REMOVED_FRAMEWORKS", 1)
    s = state()
    for n in range(2):
        apply(s, AdmitFramework(FRAMEWORK, OperationId(f"o{n}"), 1))
    apply(s, RemoveFramework(F0, 2))

    outcome = apply(s, RemoveFramework(FrameworkId("c-0001"), 3))

    assert isinstance(outcome, Applied)
    assert outcome.removed == ("framework/c-0000",)


def test_a_lasting_host_is_forgotten_neither_with_time_nor_for_space() -> None:
    s = state(max_agents=1)
    apply(s, AdmitAgent(INFO, "r0", 1))
    apply(s, MarkUnreachable(S0, 2))
    apply(s, CollectRecords(10**18))

    assert denied(apply(s, AdmitAgent(INFO, "r1", 3)))[0] == "full"
    assert done(apply(s, UpdateAgent(S0, INFO, 4))).agent_id == S0


def test_removed_masters_are_listed_alike_after_a_snapshot() -> None:
    s = state()
    apply(s, ChangeMembers((("z:1", "1"), ("y:1", "2"), ("x:1", "3")), 1))
    loaded = RegistryState.load(s.records())
    change = ChangeMembers((("x:1", "3"),), 2)

    assert apply(s, change) == apply(loaded, change)


def test_collection_forgets_old_inactive_records() -> None:
    s = state()
    for n in range(3):
        apply(s, AdmitAgent(RENTED, f"r{n}", 1))
        apply(s, AdmitFramework(FRAMEWORK, OperationId(f"o{n}"), 1))
    apply(s, MarkUnreachable(S0, 5))
    apply(s, MarkUnreachable(S1, 6))
    apply(s, RemoveFramework(F0, 5))

    assert Applied((), ("agent/c-S0", "framework/c-0000")) == apply(s, CollectRecords(6))
    assert len(s.agents) == 2
    assert len(s.frameworks) == 2


AGENTS = st.sampled_from([AgentId(f"c-S{n}") for n in range(3)])
FRAMEWORKS = st.sampled_from([FrameworkId(f"c-000{n}") for n in range(3)])
TIMES = st.integers(0, 9)
COMMANDS = st.one_of(
    st.builds(AdmitAgent, st.sampled_from([INFO, OTHER]), st.sampled_from("rst"), TIMES),
    st.builds(UpdateAgent, AGENTS, st.sampled_from([INFO, OTHER]), TIMES),
    st.builds(MarkUnreachable, AGENTS, TIMES),
    st.builds(MarkGone, AGENTS, TIMES),
    st.builds(AdmitFramework, st.just(FRAMEWORK), st.sampled_from([OperationId(o) for o in ("o", "p")]), TIMES),
    st.builds(UpdateFramework, FRAMEWORKS, st.sampled_from([FRAMEWORK, CHANGED]), TIMES),
    st.builds(RemoveFramework, FRAMEWORKS, TIMES),
    st.builds(SetWeight, st.sampled_from([Role("a"), Role("/")]), st.integers(-1, 2)),
    st.builds(CollectRecords, TIMES),
    st.builds(ReplaceMember, st.sampled_from(["h1:5050", "h3:5050"]), st.sampled_from("ab"), TIMES),
)


@settings(max_examples=25)
@given(st.lists(COMMANDS, max_size=15), st.lists(COMMANDS, max_size=15))
def test_a_replica_that_begins_with_anothers_records_goes_on_as_that_one_does(
    before: list[Any], after: list[Any]
) -> None:
    first = RegistryState(max_agents=2, max_frameworks=2)
    for command in (FOUND, *before):
        apply(first, command)
    second = RegistryState.load(first.records(), 2, 2)

    for command in after:
        assert apply(first, command) == apply(second, command)

    assert first.records() == second.records()


@settings(max_examples=25)
@given(st.lists(COMMANDS, max_size=30))
def test_what_is_kept_is_the_state_and_a_repeat_changes_nothing(commands: list[Any]) -> None:
    s = RegistryState(max_agents=2, max_frameworks=2)
    kept: dict[str, Any] = {key_of(record): record for record in apply(s, FOUND).records}  # type: ignore[union-attr]
    for command in commands:
        for _ in range(2):
            before = s.records()
            outcome = apply(s, command)
            if isinstance(outcome, NotApplied):
                assert before == s.records()
            else:
                kept.update({key_of(record): record for record in outcome.records})
                for key in outcome.removed:
                    kept.pop(key, None)
            assert sorted(map(repr, kept.values())) == sorted(map(repr, s.records()))
        after = s.records()
        apply(s, command)
        assert after == s.records()
    again = RegistryState.load(kept.values(), 2, 2)
    assert s.records() == again.records()
    assert s.live_frameworks == again.live_frameworks
    assert s.by_registration == again.by_registration
    assert s.by_operation == again.by_operation


def test_a_full_state_admits_nothing_new_and_forgets_all_the_same() -> None:
    """A snapshot must hold it: past its bound every master would end."""
    new = state()
    new.max_bytes = 4_000
    admitted = 0
    while isinstance(apply(new, AdmitAgent(RENTED, f"r{admitted}", 1)), Applied):
        admitted += 1
    assert 5 < admitted < 200
    before = new.size_bytes
    assert 3_800 < before <= 4_000
    for command in (AdmitAgent(RENTED, "r", 1), SetWeight(Role("r" * 200), 5)):
        reason, text = denied(apply(new, command))
        assert reason == "full"
        assert text.split(";")[0] == f"The registry holds {before} bytes, which is its limit"
    for number in range(admitted):
        assert isinstance(apply(new, MarkUnreachable(AgentId(f"c-S{number}"), 2)), Applied)
    assert isinstance(apply(new, CollectRecords(10**18)), Applied)
    assert RegistryState.load(new.records()).size_bytes == new.size_bytes < before
    assert isinstance(apply(new, SetWeight(Role("r"), 5)), Applied)
    assert RegistryState.load(new.records(), size_bytes=new.size_bytes).size_bytes == new.size_bytes


# -- accounts: one client cannot fill it ----------------------------------------------------------------------------


def fill(
    s: RegistryState, principal: Principal, max_frameworks: int = 0, max_bytes: int = 0
) -> tuple[list[FrameworkId], str]:
    """Admit frameworks until one is refused: those, and why no more."""
    mine: list[FrameworkId] = []
    while True:
        operation_id = OperationId(f"{len(mine):0200d}")
        command = AdmitFramework(of(principal), operation_id, 1, "", max_frameworks, max_bytes)
        outcome = apply(s, command, principal)
        if isinstance(outcome, NotApplied):
            assert outcome.reason == "full"
            return mine, outcome.text
        mine.append(done(outcome).framework_id)


def test_a_client_has_its_bounds_and_is_told_which_and_what_to_do() -> None:
    s = state()

    mine, text = fill(s, BOB, max_frameworks=3)
    assert len(mine) == 3
    assert text == ("User 'bob' has 3 jobs besides batches; the bound is 3 (max_frameworks_per_principal): cancel some")
    taken = s.accounts.of[BOB].live_bytes
    _, text = fill(s, BOB, max_bytes=taken + 10)
    assert text.startswith(f"The jobs of 'bob' take {taken} bytes of the registry, and this would be ")
    assert text.endswith(f"{taken + 10} (max_registry_bytes_per_principal): cancel some, or shorten their labels")
    apply(s, RemoveFramework(mine[0], 2), BOB)
    done(apply(s, AdmitFramework(of(BOB), OperationId("o"), 1, max_frameworks=3), BOB))
    done(apply(s, AdmitFramework(of(ALICE), OperationId("o"), 1, max_frameworks=3), ALICE))


def test_a_full_registry_blocks_no_agent_and_ends_no_framework() -> None:
    s = state()
    s.max_bytes = 20_000
    apply(s, AdmitAgent(INFO, "r0", 1))
    apply(s, MarkUnreachable(S0, 2))
    anns = done(apply(s, AdmitFramework(of(ALICE), OperationId("o"), 1), ALICE)).framework_id

    fill(s, BOB)

    assert s.accounts.size_bytes <= 10_000
    done(apply(s, AdmitAgent(INFO, "r1", 3)))
    assert done(apply(s, UpdateAgent(S0, OTHER, 3))).state == "admitted"
    assert done(apply(s, UpdateFramework(anns, of(ALICE), 9), ALICE)).deadline_us == 9
    assert done(apply(s, RemoveFramework(anns, 5, "x" * 900), ALICE)).removed


def test_removed_frameworks_go_first_and_those_of_whoever_has_most() -> None:
    s = state()
    s.max_bytes = 20_000
    anns = done(apply(s, AdmitFramework(of(ALICE), OperationId("o"), 1), ALICE)).framework_id
    apply(s, RemoveFramework(anns, 1, "finished"), ALICE)
    for number in range(200):
        new = done(apply(s, AdmitFramework(of(BOB), OperationId(f"{number:0200d}"), 2), BOB)).framework_id
        done(apply(s, RemoveFramework(new, 2), BOB))
    assert s.size_bytes < 20_000
    assert s.frameworks[anns].outcome == "finished"

    agents = 0
    while isinstance(apply(s, AdmitAgent(INFO, f"r{agents}", 3)), Applied):
        agents += 1

    assert s.accounts.size_bytes == 0
    assert s.size_bytes > 19_800


def test_a_known_agent_finds_space_when_nobody_else_does() -> None:
    s = state()
    s.max_bytes = 4_000
    while isinstance(apply(s, AdmitAgent(INFO, f"r{len(s.agents)}", 1)), Applied):
        pass
    long = AgentInfo("a", INFO.address, INFO.resources, warning="w" * 500)

    returned = [isinstance(apply(s, UpdateAgent(name, long, 3)), Applied) for name in list(s.agents)]

    assert returned[:3] == [True] * 3
    assert 4_000 < s.size_bytes <= 6_000


@pytest.mark.parametrize(
    ("command", "field"),
    [
        (AdmitAgent(INFO, "r" * 256, 1), "AdmitAgent.registration has 256 characters; at most 255 are kept"),
        (AdmitFramework(FRAMEWORK, OperationId("o" * 10**6), 1), "AdmitFramework.operation_id has 1000000 characters"),
        (RemoveFramework(FrameworkId("f" * 256), 1), "RemoveFramework.framework_id has 256 characters"),
        (SetWeight(Role("r" * 256), 1), "SetWeight.role has 256 characters"),
        (
            AdmitFramework(FrameworkInfo("f", labels={"a": "b" * 65_536}), OperationId("o"), 1),
            "AdmitFramework.info has",
        ),
        (UpdateFramework(F0, FrameworkInfo("f", labels={"a": "b" * 65_536})), "UpdateFramework.info has 6"),
    ],
)
def test_oversized_values_are_refused(command: Any, field: str) -> None:
    s = state()
    apply(s, AdmitFramework(FRAMEWORK, OperationId("o"), 1))

    reason, text = denied(apply(s, command))

    assert reason == "invalid"
    assert text[: len(field)] == field
    assert len(text) < 200


INFOS = st.sampled_from([of(ALICE), of(BOB), FrameworkInfo("long", labels={"a": "b" * 300}, principal=BOB)])
MANY = st.one_of(
    COMMANDS,
    st.builds(
        AdmitFramework,
        INFOS,
        st.integers(0, 9).map(lambda n: OperationId(f"{n}")),
        TIMES,
        max_frameworks=st.integers(0, 3),
        max_bytes=st.sampled_from([0, 300, 1_000]),
    ),
    st.builds(UpdateFramework, FRAMEWORKS, INFOS, TIMES, max_bytes=st.sampled_from([0, 300])),
)


@settings(max_examples=60)
@given(st.lists(MANY, max_size=40))
def test_accounts_add_up_whatever_happens(commands: list[Any]) -> None:
    s = RegistryState(max_agents=2, max_frameworks=5)
    s.max_bytes = 2_000
    apply(s, FOUND)
    for command in commands:
        apply(s, command)
        sizes = [len(msgspec.msgpack.encode(r)) for r in s.records() if not isinstance(r, MemberRecord | ClusterRecord)]
        frameworks = [len(msgspec.msgpack.encode(r)) for r in s.frameworks.values()]
        accounts = s.accounts.of.values()
        assert sum(sizes) == s.size_bytes
        assert sum(frameworks) == s.accounts.size_bytes
        assert sum(account.size_bytes for account in accounts) == s.accounts.size_bytes
        assert sum(account.live for account in accounts) == s.live_frameworks
        assert sum(len(account.removed) for account in accounts) == len(s.frameworks) - s.live_frameworks
        assert all(account.live or account.removed for account in accounts)
    again = RegistryState.load(s.records())
    assert {p: (a.live, a.removed) for p, a in again.accounts.of.items()} == {
        p: (a.live, a.removed) for p, a in s.accounts.of.items()
    }


def test_the_journal_is_bounded_and_takes_no_event_twice() -> None:
    s, events = state(), tuple(ClusterEvent((1, n), 0, "task-failed") for n in range(MAX_EVENTS + 5))
    apply(s, AppendEvents("tasks", events[:-2]))

    assert done(apply(s, AppendEvents("tasks", events[-9:]))).events == events[5:]


def test_a_job_reserves_numbers_and_is_never_job_0() -> None:
    s = state()
    admits = (AdmitFramework(of(ALICE), OperationId(f"o{at}"), 1, numbers=n) for at, n in enumerate((3, 1, 0)))

    assert [id_number(done(apply(s, one)).framework_id) for one in admits] == [1, 4, 5]


def test_passed_variables_have_limits_of_their_own(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, limit in (("MAX_SECRETS", 1), ("MAX_PASSED_BYTES", 1 << 16), ("MAX_ALL_PASSED_BYTES", 3 << 15)):
        monkeypatch.setattr(f"mesos_actor.raft.rules.registry_state.{name}", limit)
    s = state()

    def count_accepted(owner: Principal, prefix: str) -> int:
        commands = (SetSecret(f"*/{prefix}{owner}{at}", bytes(1 << 14), owner) for at in range(9))
        return sum(isinstance(apply(s, command), Applied) for command in commands)

    assert count_accepted(ALICE, PREFIX) == 4
    assert count_accepted(BOB, PREFIX) == 2
    assert count_accepted(ALICE, "") == 1
    apply(s, SetSecret(f"*/{PREFIX}{ALICE}0", b""))
    assert count_accepted(BOB, PREFIX + "more") == 1
    assert RegistryState.load(s.records()).passed_bytes == s.passed_bytes
