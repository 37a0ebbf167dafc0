"""What the access table allows."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.agent_parts.agent_access import with_team_defaults
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.access import RIGHTS, Access
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ExecutorId, Principal, Role, TaskId
from mesos_actor.protocol.messages.access import AccessRule, AccessTable
from mesos_actor.protocol.messages.values import (
    UNLIMITED,
    Check,
    Command,
    ExecutorInfo,
    FrameworkInfo,
    HugePages,
    RLimit,
    Task,
    TaskLimits,
)
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.validation.access import changed_table
from tests.protocol.access_rules import ACCESS, RULES, rule


def framework(owner: str, *roles: str) -> FrameworkInfo:
    return FrameworkInfo("f", roles=tuple(map(Role, roles)), principal=Principal(owner))


SHARE = Resources.of(cpus=1, mem=32)


def test_a_table_that_is_not_enforced_changes_nothing() -> None:
    access, other = Access(AccessTable(RULES)), framework("alice", "ads")

    assert access.may_use_role("eve", "ads") and access.may_run_as("eve", "root") and access.may_see("eve", other)
    assert not (access.may_read("bob", other) or access.may("bob", "kill", other) or access.has("olga", "hosts"))
    assert access.default_user("alice") == access.digest == ""


def test_a_principal_without_a_rule_may_do_nothing() -> None:
    assert not any(ACCESS.has("eve", right) for right in RIGHTS)
    assert not (ACCESS.may_use_role("eve", "*") or ACCESS.may_run_as("eve", ""))
    assert not ACCESS.may_see("eve", framework("alice", "*")) and not ACCESS.may_see("eve", framework("alice"))
    assert not ACCESS.may_use_role("@ads", "ads")


@pytest.mark.parametrize(("role", "allowed"), [("ads", True), ("ads/x", True), ("ads2", False), ("eng", False)])
def test_a_role_includes_those_below_it(role: str, allowed: bool) -> None:
    assert ACCESS.may_use_role("alice", role) is allowed


def test_parents_of_a_role_are_seen_but_not_used() -> None:
    assert ACCESS.may_see_role("wendy", "eng")
    assert not (ACCESS.may_use_role("wendy", "eng") or ACCESS.may_see_role("wendy", "eng/db"))


@pytest.mark.parametrize("role", ["*", "eng"])
def test_a_role_that_is_only_seen_is_refused_to_frameworks_and_tasks(role: str) -> None:
    access = Access(AccessTable((rule("wendy", users="web", roles="eng/web"),), enforced=True))
    info, task = replace(framework("wendy", "eng/web", role), user="web"), Task(TaskId("t"), SHARE, Command(("true",)))
    refusal = f"User 'wendy' may not use the role {role!r}; set the role to one of: eng/web"

    assert access.may_see_role("wendy", role)
    assert access.framework_error("wendy", info) == access.launch_error(info, role, task) == refusal
    assert access.launch_error(info, "eng/web", task) is None


def test_root_and_the_agents_user_must_be_named() -> None:
    assert not any(ACCESS.may_run_as(name, "root") for name in ("alice", "wendy", "olga"))
    assert [ACCESS.default_user(name) for name in ("alice", "bob", "wendy", "cluster")] == ["ads", "bob", "web", ""]


@pytest.mark.parametrize(("users", "expected"), [(":agent web", ""), ("1000", "1000")])
def test_the_first_user_of_a_rule_is_the_default(users: str, expected: str) -> None:
    assert Access(AccessTable((rule("ann", users=users),), enforced=True)).default_user("ann") == expected


@pytest.mark.parametrize(
    ("principal", "roles", "expected"),
    [
        ("alice", "ads", "see read kill exec"),
        ("bob", "ads *", "see read kill"),
        ("bob", "*", ""),
        ("bob", "ads eng/web", ""),
        ("wendy", "ads", ""),
        ("monitor", "ads", "see"),
        ("olga", "ads", "see read kill exec"),
    ],
)
def test_who_may_do_what_to_a_framework(principal: str, roles: str, expected: str) -> None:
    info = framework("alice", *roles.split())
    found = {"see": ACCESS.may_see(principal, info), "read": ACCESS.may_read(principal, info)}
    found |= {right: ACCESS.may(principal, right, info) for right in ("kill", "exec")}

    assert [action for action, allowed in found.items() if allowed] == expected.split()


def test_a_request_that_is_not_listed_needs_all_rights() -> None:
    assert [ACCESS.request_error(name, "NewRequest") is None for name in ("bob", "olga", "cluster")] == [
        False,
        True,
        True,
    ]


@pytest.mark.parametrize(
    ("bad", "field"),
    [
        (rule("alice", members="bob"), "members"),
        (rule("cluster"), "name"),
        (rule("@g", members="executor:c"), "members"),
        (rule("@g", members="@h"), "members"),
        (rule("a", users="-x"), "users"),
        (rule("a", roles="a//b"), "roles"),
        (rule("a", rights="fly"), "rights"),
    ],
)
def test_an_invalid_rule_is_refused_with_its_field(bad: AccessRule, field: str) -> None:
    with pytest.raises(InvalidInput, match=f"^{field}: "):
        changed_table(AccessTable(), [bad], (), True)


def test_the_table_has_a_bound() -> None:
    with pytest.raises(InvalidInput, match="put users in groups"):
        changed_table(AccessTable(), [rule(f"p{number}") for number in range(1_001)], (), True)


@pytest.mark.parametrize(
    ("kind", "value", "allowed"), [("rtprio", 1, False), ("nice", -1, False), ("rtprio", 0, True), ("core", 1, True)]
)
def test_a_team_cannot_raise_its_scheduling_priority(kind: str, value: int, allowed: bool) -> None:
    task = Task(TaskId("t"), SHARE, Command(("true",), user="ads", rlimits=(RLimit(kind, value, value),)))

    assert (ACCESS.launch_error(framework("alice", "ads"), "ads", task) is None) is allowed


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"limits": TaskLimits(pids=UNLIMITED)}, "limit 'pids' is unlimited; leave it out, or give at most 128"),
        ({"limits": TaskLimits(pids=129)}, "at most 128, or request more 'mem'"),
        ({"limits": TaskLimits(pids=4_097), "resources": Resources.of(cpus=1, mem=2_048)}, "give at most 4096"),
        ({"limits": TaskLimits(pids=4_096), "resources": Resources.of(cpus=1, mem=1_024)}, ""),
        ({"limits": TaskLimits(pids=4_097)}, "limit 'pids' is 4097"),
        ({"limits": TaskLimits(mem_bytes=UNLIMITED)}, "limit 'mem' is unlimited"),
        ({"limits": TaskLimits(mem_bytes=(32 << 20) + 1)}, "limit 'mem' is 33554433 bytes"),
        ({"limits": TaskLimits(mem_swap_bytes=UNLIMITED)}, "limit 'mem_swap' is unlimited"),
        ({"limits": TaskLimits(io_weight=101)}, "limit 'io_weight' is 101"),
        ({"command": Command(("true",), user="ads", rlimits=(RLimit("memlock", 0, -1),))}, "rlimit 'memlock' is unl"),
        ({"limits": TaskLimits(hugetlb=(HugePages(2 << 20, 2 << 20),))}, "limit 'hugetlb' is 2097152 bytes"),
        ({"resources": Resources.of(cpus=1, mem=32, ports="[1-5]")}, "request of 'ports' is 5 ports; request 8 MiB"),
        ({"resources": Resources.of(cpus=1, mem=32, ports="[1-4]")}, ""),
        ({"resources": Resources.of(cpus=1)}, "request of 'mem' is 0 bytes"),
        ({"resources": Resources.of(cpus=1, mem=31)}, "request of 'mem' is 32505856 bytes"),
        ({"limits": TaskLimits(UNLIMITED, 32 << 20, 128, io_weight=100, mem_swap_bytes=0)}, ""),
    ],
)
def test_only_the_right_all_allows_limits_that_could_starve_a_host(fields: dict[str, Any], error: str) -> None:
    fields = {"resources": SHARE, "command": Command(("true",), user="ads")} | fields
    access = Access(
        AccessTable((rule("alice", users="ads", roles="ads"), rule("olga", users="ads", rights="all")), True)
    )
    executor = ExecutorInfo(ExecutorId("e"), **fields)

    for task in (Task(TaskId("t"), **fields), Task(TaskId("t"), Resources.of(cpus=1), executor=executor)):
        found = access.launch_error(framework("alice", "ads"), "ads", task)
        assert error in (found or "") and bool(found) == bool(error)
        assert access.launch_error(framework("olga", "ads"), "ads", task) is None


@pytest.mark.parametrize(
    ("kind", "interval_ms", "cost"), [("command", 500, ""), ("command", 100, "0.5 cpus"), ("http", 100, "")]
)
def test_the_checks_of_a_task_cost_at_most_its_cpus(kind: str, interval_ms: int, cost: str) -> None:
    check, size = Check(kind, interval_ms=interval_ms), Resources.of(cpus=0.1, mem=32)
    task = Task(TaskId("t"), size, Command(("true",), user="ads"), health_check=check)
    found = ACCESS.launch_error(framework("alice", "ads"), "ads", task) or ""

    assert cost in found and bool(found) == bool(cost)


def test_a_command_needs_cpus_and_an_executor_without_any_gets_the_least() -> None:
    command, owner, small = Command(("true",), user="ads"), framework("alice", "ads"), Resources.of(mem=64)
    worker = Task(TaskId("t"), SHARE, executor=ExecutorInfo(ExecutorId("calls"), command, small))
    settings = AgentSettings(hostname="h", masters=(), resources=SHARE)

    assert "request of 'cpus' is 0" in str(ACCESS.launch_error(owner, "ads", Task(TaskId("t"), small, command)))
    assert ACCESS.launch_error(owner, "ads", worker) is None
    assert with_team_defaults(small, "alice", ACCESS, settings).millicpus() == 1


@pytest.mark.parametrize("limits", [TaskLimits(pids=1), TaskLimits(mem_bytes=UNLIMITED)])
def test_a_task_cannot_raise_the_limits_of_its_executor(limits: TaskLimits) -> None:
    executor = ExecutorInfo(ExecutorId("e"), Command(("true",), user="ads"), SHARE)
    task = Task(TaskId("t"), SHARE, executor=executor, limits=limits)

    assert "this task: limit" in str(ACCESS.launch_error(framework("alice", "ads"), "ads", task))


def test_an_agent_refuses_more_processes_than_its_default() -> None:
    task = Task(TaskId("t"), SHARE, Command(("true",), user="ads"), limits=TaskLimits(pids=65))

    assert "at most 64" in str(ACCESS.launch_error(framework("alice", "ads"), "ads", task, pids_limit=64))


@pytest.mark.parametrize(
    ("principal", "role", "team"),
    [
        ("a", "eng/x/y", "eng"),
        ("b", "eng/x/y", "eng"),
        ("b", "*", "eng"),
        ("c", "*", "principal c"),
        ("olga", "eng", ""),
        ("cluster", "eng", ""),
    ],
)
def test_a_team_is_a_top_level_role(principal: str, role: str, team: str) -> None:
    rules = (rule("a", roles="eng/x eng"), rule("b", roles="* eng/x"), rule("c", roles="*"), rule("olga", rights="all"))

    assert Access(AccessTable(rules, True)).team_in_role(principal, role) == team
    assert Access().team_in_role(principal, role) == ""


def test_a_principal_can_be_opened_although_its_group_has_a_segment() -> None:
    rules = replace(rule("@ads", members="alice db"), segment="15"), replace(rule("db"), segment="open"), rule("alice")
    access = Access(changed_table(AccessTable(), rules, (), True))
    assert list(map(access.segment_of, ("alice", "db", "eve"))) == [15, 0, 0]
    with pytest.raises(InvalidInput, match="segment: '16' is not valid; give a number from 1 to 15, or open"):
        changed_table(AccessTable(), [replace(rule("bob"), segment="16")], (), True)


def test_the_first_rule_that_names_a_network_decides() -> None:
    rules = (
        replace(rule("@all", members="alice bob carl"), network="bridge"),
        replace(rule("@hpc", members="carl dora"), network="host"),
        replace(rule("bob"), network="host"),
        rule("alice", roles="ads"),
    )
    access = Access(changed_table(AccessTable(), rules, (), True))
    assert list(filter(access.is_kept_off_host_network, ("alice", "bob", "carl", "dora", "eve"))) == ["alice", "carl"]
    assert not Access(replace(access.table, enforced=False)).is_kept_off_host_network("alice")
    with pytest.raises(InvalidInput, match="network: 'own' is not one of host, bridge"):
        changed_table(AccessTable(), [replace(rule("bob"), network="own")], (), True)
