"""Reservations and persistent volumes in a simulated cluster: by frameworks, by operators, and for services."""

import json
from collections.abc import Callable, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor import Framework, Launch, Offer, OperationResult, Resources, TaskState, command_task, mount_of
from mesos_actor.actors.agent_parts.agent_resources import AgentResources, VolumeSizes
from mesos_actor.actors.master_parts import launches, leader_term
from mesos_actor.actors.master_parts import resource_operations as rules
from mesos_actor.actors.reservations import plans
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.service.volumes import ServiceVolumes
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import OperationId, Principal, Role
from mesos_actor.protocol.messages.access import AccessRule, AccessTable, ChangeAccess
from mesos_actor.protocol.messages.clients import Instruct, MarkAgentGone
from mesos_actor.protocol.messages.operations import ApplyOperations, ChangeResources
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.messages.values import RLimit, VolumeMount
from mesos_actor.protocol.resources.operations import (
    ResourceOperation,
    create_volume,
    destroy_volume,
    reserve,
    resize_volume,
    unreserve,
)
from mesos_actor.simulation.cluster.clients import Operator
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.simulation.cluster.workload import Reserve
from mesos_actor.simulation.world.commands import Run
from mesos_actor.testing import InvariantViolation, SimCluster, cluster

AGENT = Resources.parse("cpus:4;mem:1024;disk:1000")
SMALL = Resources.of(cpus=1, mem=32)
RESERVE = reserve(Resources.of(disk=100), "db", operation_id="reserve")
CREATE = create_volume(RESERVE.result, "v", "data", operation_id="create")
SHARE = create_volume(RESERVE.result, "v", "data", shared=True)
Step = Launch | ResourceOperation


class Scripted(Framework):
    """Accepts the next offer with the next list of `script`, and declines others."""

    failover_timeout_s = 600

    def __init__(self, role: str, refuse_s: float = 0.2) -> None:
        self.roles, self.refuse_s = (role,), refuse_s
        self.script: list[Sequence[Step]] = []
        self.results: dict[str, OperationResult] = {}
        self.offer: Offer | None = None

    def on_offers(self, offers: Sequence[Offer]) -> None:
        self.offer = offers[0]
        self.accept(offers[0], operations=self.script.pop(0) if self.script else (), refuse_s=self.refuse_s)

    def on_operation(self, result: OperationResult) -> None:
        self.results[result.operation_id] = result


def start(agents: int = 1, **more: Any) -> SimCluster:
    sim = cluster(agents, resources=AGENT, **more)
    sim.run(3)
    return sim


def scripted(sim: SimCluster, role: str = "db", *steps: Step) -> SimFramework:
    added = sim.add_framework(lambda: Scripted(role))
    do(sim, added, *steps)
    return added


def do(sim: SimCluster, framework: SimFramework, *steps: Step) -> None:
    framework.framework.script.append(steps)
    sim.run(1)


def sleeper(name: str, volume: Resources, **more: Any) -> Launch:
    return Launch((command_task(name, ["sleep", "9999"], SMALL + volume, **more),))


def total(sim: SimCluster) -> Resources:
    """The first agent's resources, on which it must agree with the master."""
    own = sim.agents[0].actor.resources.total
    assert sim.leader.cluster.agents[sim.agents[0].agent_id].total == own
    return own


def request(sim: SimCluster, *operations: ResourceOperation) -> None:
    agent_id = sim.agents[0].agent_id
    sim.clients.ask(lambda operation_id: ChangeResources(operation_id, agent_id, operations))


# -- frameworks


def test_one_accept_reserves_creates_and_launches_and_everything_survives_a_power_cut() -> None:
    sim = start()
    db = scripted(sim, "db", RESERVE, CREATE, sleeper("t", CREATE.result))
    assert db.states("t") == [TaskState.RUNNING]
    assert [result.ok for result in db.framework.results.values()] == [True, True]
    assert not sim.agents[0].actor.resources.record.finished, "the outcomes are acknowledged"

    sim.agents[0].crash(machine=True)
    sim.master.crash(machine=True)
    sim.calm()
    sim.run(20)
    assert db.framework.offer.resources.volumes() == CREATE.result
    assert len(sim.agents[0].volumes) == 1

    do(sim, db, destroy_volume(CREATE.result), unreserve(RESERVE.result))
    assert total(sim) == AGENT
    assert sim.agents[0].volumes == {}


def test_a_volume_that_is_created_again_in_the_same_accept_gets_a_new_directory() -> None:
    sim = start()
    db = scripted(sim, "db", RESERVE, CREATE)
    (before,) = sim.agents[0].volumes

    do(sim, db, destroy_volume(CREATE.result), CREATE)

    (after,) = sim.agents[0].volumes
    assert after != before


@pytest.mark.parametrize("role", ["ads", "db/child"])
def test_another_role_cannot_change_a_volume_and_only_a_child_can_use_it(role: str) -> None:
    sim = start()
    scripted(sim, "db", RESERVE, CREATE).stop()
    steps = (destroy_volume(CREATE.result, operation_id="d"), replace(RESERVE, operation_id="r"))

    other = scripted(sim, role, *steps, sleeper("t", CREATE.result))

    assert [result.reason for result in other.framework.results.values()] == ["invalid", "invalid"]
    assert other.states("t") == [TaskState.ERROR if role == "ads" else TaskState.RUNNING]
    assert total(sim).volumes() == CREATE.result


@pytest.mark.slow
def test_a_shared_volume_has_many_users_and_is_destroyed_after_the_last() -> None:
    sim, mounts, destroy = start(), [mount_of(SHARE.result.entries[0])], destroy_volume(SHARE.result, operation_id="d")
    db = scripted(sim, "db", RESERVE, SHARE, sleeper("a", Resources(), mounts=mounts))
    second = scripted(sim, "db", sleeper("b", Resources(), mounts=mounts))
    stranger = scripted(sim, "ads", sleeper("c", Resources(), mounts=mounts))
    assert second.states("b") == [TaskState.RUNNING]
    assert stranger.states("c") == [TaskState.ERROR]
    assert second.framework.offer.shared_volumes == SHARE.result
    assert stranger.framework.offer.shared_volumes == Resources()

    sim.master.crash()
    sim.calm()
    sim.run(10)
    do(sim, db, destroy)
    assert "Persistent volumes in use" in db.framework.results["d"].text

    sim.agents[0].crash(machine=True)
    sim.calm()
    sim.run(10)
    do(sim, db, destroy)
    assert total(sim).reserved() == RESERVE.result


def lose_an_operation() -> tuple[SimCluster, SimFramework]:
    """An UNRESERVE does not reach the agent, but the launch that relies on it does."""
    sim, cpus = start(), reserve(Resources.of(cpus=4), "db")
    db = scripted(sim, "db", cpus)
    handlers = sim.agents[0].actor._parts.messages
    handlers[ApplyOperations] = (handlers[ApplyOperations][0], lambda *_: None)
    do(sim, db, unreserve(cpus.result, operation_id="lost"), sleeper("t", Resources()))
    sim.run(15)
    do(sim, db, Launch((command_task("all", ["sleep", "9999"], cpus.result),)))
    return sim, db


def test_nothing_is_launched_on_an_operation_that_was_lost() -> None:
    sim, db = lose_an_operation()

    assert db.framework.results["lost"].reason == "dropped"
    assert db.states("t") == [TaskState.DROPPED]
    assert db.states("all") == [TaskState.RUNNING]
    assert total(sim).scalar("cpus", "db") == 4_000


def reuse_a_volume_at_once() -> SimFramework:
    """A framework is removed, and its task takes 3 s to die."""
    sim = start(runs=lambda _: Run(duration_us=10**10, ignores_term=True))
    first = scripted(sim, "db", RESERVE, CREATE, sleeper("old", CREATE.result))
    sim.clients.ask(lambda operation_id: Teardown(first.framework_id, operation_id))
    sim.run(1)
    return scripted(sim, "db", sleeper("new", CREATE.result))


def test_a_volume_is_not_used_while_its_last_user_is_being_killed() -> None:
    assert reuse_a_volume_at_once().states("new") == [TaskState.DROPPED]


@pytest.mark.slow
def test_a_task_that_overfills_its_volume_is_killed() -> None:
    sim = start(agent={"isolation": "cgroups"})
    db = scripted(sim, "db", RESERVE, CREATE, sleeper("t", CREATE.result))
    (directory,) = sim.agents[0].volumes
    sim.agents[0].volumes[directory] = 100 << 20
    sim.run(20)
    assert db.states("t") == [TaskState.RUNNING]

    sim.agents[0].volumes[directory] += 1
    sim.run(20)
    assert db.statuses[-1].reason == "CONTAINER_LIMITATION_DISK"


def write(sim: SimCluster, db: SimFramework, name: str, volume: Resources, used_mb: int, **more: Any) -> TaskState:
    """Launch a task that ends long before the next scan, and leaves `used_mb` in the volume. Returns its last state."""
    db.framework.script.append([Launch((command_task(name, ["sleep", "0.5"], SMALL + volume, **more),))])
    sim.until(lambda: bool(db.states(name)))
    if db.states(name) == [TaskState.RUNNING]:
        (directory,) = (one for one in sim.agents[0].volumes if one.volume_id == volume.entries[0].volume_id)
        sim.agents[0].volumes[directory] = used_mb << 20
    sim.run(1.5)
    return db.states(name)[-1]


def overfill() -> tuple[SimCluster, SimFramework]:
    sim = start(agent={"isolation": "cgroups"})
    db = scripted(sim, "db", RESERVE, CREATE)
    assert write(sim, db, "first", CREATE.result, 150) is TaskState.FINISHED
    assert write(sim, db, "second", CREATE.result, 300) is TaskState.DROPPED
    return sim, db


def test_short_tasks_cannot_go_on_filling_a_volume_until_it_is_grown() -> None:
    sim, db = overfill()
    assert "holds 150 MiB, and its size is 100 MiB" in db.statuses[-1].message
    sim.agents[0].crash(machine=True)
    sim.calm()
    sim.run(5)
    assert write(sim, db, "third", CREATE.result, 300) is TaskState.DROPPED

    grow = resize_volume(CREATE.result, 200)
    do(sim, db, replace(RESERVE, operation_id=""), grow)
    assert write(sim, db, "fourth", grow.result, 160) is TaskState.FINISHED


@pytest.mark.parametrize(("left_mb", "cleaner", "writer"), [(90, True, True), (120, True, False), (151, False, False)])
def test_an_overfull_volume_admits_cleaners_until_one_adds_to_it(left_mb: int, cleaner: bool, writer: bool) -> None:
    (sim, db), rlimits = overfill(), [RLimit("fsize", 0, 0)]
    assert write(sim, db, "clean", CREATE.result, left_mb, rlimits=rlimits) is TaskState.FINISHED

    assert (write(sim, db, "again", CREATE.result, left_mb, rlimits=rlimits) is TaskState.FINISHED) is cleaner
    assert (write(sim, db, "write", CREATE.result, left_mb) is TaskState.FINISHED) is writer
    sim.run(5)  # a host that has refused a launch is not offered for a moment
    do(sim, db, destroy_volume(CREATE.result))
    assert not sim.agents[0].volumes


def test_a_volume_is_not_shrunk_below_its_use_or_before_that_is_known() -> None:
    sim = start(agent={"isolation": "cgroups"})
    db = scripted(sim, "db", RESERVE, CREATE)
    write(sim, db, "first", CREATE.result, 60)
    do(sim, db, resize_volume(CREATE.result, 59, operation_id="below"))
    assert "holds 60 MiB" in db.framework.results["below"].text

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(VolumeSizes, "on_measured", lambda *_: None)
        write(sim, db, "second", CREATE.result, 70)
        do(sim, db, resize_volume(CREATE.result, 60, operation_id="early"))
    assert "is being measured" in db.framework.results["early"].text

    sim.run(20)
    do(sim, db, resize_volume(CREATE.result, 70, operation_id="fits"))
    assert db.framework.results["fits"].ok


def test_an_agent_with_too_little_for_its_volumes_keeps_them_and_launches_nothing() -> None:
    sim = start()
    scripted(sim, "db", RESERVE, CREATE)
    agent = sim.agents[0]
    agent.stop()
    sim.run(1)
    agent.settings = replace(agent.settings, resources=Resources.parse("cpus:4;mem:1024;disk:10"))
    agent.start()
    sim.run(5)

    assert total(sim).volumes() == CREATE.result
    assert not sim.leader.cluster.agents[agent.agent_id].ready


def test_an_agent_that_is_marked_gone_deletes_nothing_and_names_its_volumes() -> None:
    sim = start()
    scripted(sim, "db", RESERVE, CREATE)
    agent_id, actor = sim.agents[0].agent_id, sim.agents[0].actor
    sim.clients.ask(lambda operation_id: MarkAgentGone(operation_id, agent_id))
    sim.run(5)

    assert sim.agents[0].up is False
    assert len(sim.agents[0].volumes) == 1
    assert "1 persistent volumes" in actor._abandoned_text()


# -- operators


def test_a_request_is_applied_once_although_its_answer_is_lost_with_the_leader() -> None:
    sim = start()
    request(sim, RESERVE)
    sim.until(lambda: bool(sim.agents[0].actor.resources.record.version))
    sim.master.crash()
    sim.calm()
    sim.run(20)

    assert total(sim).reserved() == RESERVE.result


def test_a_request_takes_offered_resources_but_not_used_ones_and_is_all_or_nothing() -> None:
    sim = start()
    scripted(sim, "db", sleeper("t", Resources()))
    request(sim, RESERVE, reserve(Resources.of(cpus=4), "db"))
    request(sim, reserve(Resources.of(cpus=3), "ads"))
    sim.run(2)

    assert total(sim).reserved().without_details() == Resources.parse("cpus(ads):3")


def test_a_team_may_request_changes_to_its_own_reservations_only() -> None:
    table = (
        AccessRule("alice", roles=(Role("db"),)),
        AccessRule("bob", roles=(Role("ads"),)),
        AccessRule("olga", rights=("roles",)),
    )
    access = Access(AccessTable(rules=table, enforced=True))

    def allowed(operation: ResourceOperation) -> list[str]:
        return [one.name for one in table if rules.request_error(access, Principal(one.name), [operation]) is None]

    assert allowed(RESERVE) == ["olga"]
    assert allowed(destroy_volume(CREATE.result)) == ["alice", "olga"]
    assert rules.request_error(Access(), Principal("alice"), [CREATE])


@pytest.mark.parametrize(("principal", "is_destroyed"), [("alice", True), ("bob", False), ("stranger", False)])
def test_only_its_team_can_destroy_a_volume_by_request(principal: str, is_destroyed: bool) -> None:
    sim = start()
    request(sim, RESERVE, CREATE)
    table = (AccessRule("alice", roles=(Role("db"),)), AccessRule("bob", roles=(Role("db/child"),)))
    sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, table, enforced=True))
    sim.run(1)
    client, agent_id = Operator([sim.masters[0].address]), sim.agents[0].agent_id
    client.open[OperationId("o")] = lambda name: ChangeResources(name, agent_id, (destroy_volume(CREATE.result),))
    sim.world.add_host("client", principal=principal).spawn("client", lambda: client).start()
    sim.run(2)

    assert (not sim.agents[0].volumes) is is_destroyed


def test_reservations_count_against_a_quota() -> None:
    sim, cpus = start(), Resources.of(cpus=1)
    sim.clients.ask(lambda operation_id: UpdateQuotas(operation_id, (Quota(Role("db"), limits={"cpus": 2_000}),)))
    sim.run(1)
    db = scripted(sim, "db", reserve(cpus, "db"), reserve(cpus, "db"), reserve(cpus, "db", operation_id="third"))

    assert db.framework.results["third"].reason == "invalid"
    assert db.framework.offer.resources.scalar("cpus") == total(sim).scalar("cpus", "db") == 2_000


def test_a_volume_is_offered_whole_or_not_at_all_under_a_limit() -> None:
    sim = start()
    request(sim, RESERVE, CREATE)
    sim.clients.ask(lambda operation_id: UpdateQuotas(operation_id, (Quota(Role("db/a"), limits={"disk": 50_000}),)))
    sim.run(1)

    assert scripted(sim, "db/a").framework.offer.resources.reserved() == Resources()


# -- services


def spec(**fields: Any) -> dict[str, Any]:
    plain = {"name": "db", "command": ["sleep", "99999"], "instances": 2, "constraints": ["hostname:UNIQUE"]}
    return plain | {"volume": {"name": "data", "size": 100}} | fields


def serve(sim: SimCluster) -> SimFramework:
    added = sim.add_framework(lambda: Service(service_spec(spec())))
    sim.run(10)
    return added


def instruct(sim: SimCluster, service: SimFramework, **wanted: Any) -> None:
    sim.clients.ask(lambda operation_id: Instruct(operation_id, service.framework_id, json.dumps(wanted).encode()))
    sim.run(60)


def layout(sim: SimCluster) -> list[tuple[int, list[str]]]:
    """For each agent: how many containers run, and the ids of its volumes."""
    return [(len(agent.running()), [one.volume_id for one in agent.volumes]) for agent in sim.agents]


def power_off_an_instance() -> tuple[SimCluster, SimFramework, int]:
    sim = start(3, master={"reregister_window_ms": 10_000})
    service = serve(sim)
    at = layout(sim).index((1, ["db.data.0"]))
    sim.agents[at].crash(machine=True)
    sim.run(100)
    instruct(sim, service, do="retry", empty=True)  # refused, since a volume whose host is only away is not lost
    return sim, service, at


@pytest.mark.slow
def test_an_instance_waits_for_the_agent_of_its_volume_and_returns_to_it() -> None:
    sim, _, at = power_off_an_instance()
    assert sorted(layout(sim)) == [(0, []), (0, ["db.data.0"]), (1, ["db.data.1"])]

    sim.agents[at].start()
    sim.run(20)
    assert sorted(layout(sim)) == [(0, []), (1, ["db.data.0"]), (1, ["db.data.1"])]


@pytest.mark.slow
def test_an_instance_whose_agent_is_marked_gone_starts_empty_at_its_owners_word() -> None:
    sim, service, at = power_off_an_instance()
    (agent_id,), sim.agents[at].host.gone = sim.leader.cluster.inactive_agents, True
    sim.clients.ask(lambda operation_id: MarkAgentGone(operation_id, agent_id))
    sim.run(20)
    assert sorted(layout(sim)) == [(0, []), (0, ["db.data.0"]), (1, ["db.data.1"])]

    instruct(sim, service, do="retry", empty=True)
    assert sorted(layout(sim)) == [(0, ["db.data.0"]), (1, ["db.data.0"]), (1, ["db.data.1"])]


@pytest.mark.slow
@pytest.mark.parametrize("leader_knows", [True, False])
def test_a_new_service_waits_for_the_volume_of_an_unreachable_agent_however_long(
    leader_knows: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(leader_term, "COLLECT_INTERVAL_US", 25_000_000)
    sim = start(3, master={"reregister_window_ms": 10_000, "registry_max_age_ms": 1_000})
    instruct(sim, serve(sim), do="remove")
    before, at = layout(sim), layout(sim).index((0, ["db.data.0"]))
    sim.agents[at].crash(machine=True)
    sim.run(40 if leader_knows else 0)
    sim.master.crash()
    sim.master.start()
    sim.run(30)
    service = serve(sim)
    assert [ids for _, ids in layout(sim)] == [ids for _, ids in before]
    assert ("is on" if leader_knows else "may be on") in service.framework.show(0)["copies"][0]["waits_for"]

    instruct(sim, service, do="apply", spec=spec(instances=3))
    assert service.framework.state.running == (2 if leader_knows else 1)
    sim.agents[at].start()
    sim.run(20)
    assert sorted(layout(sim)) == [(1, [f"db.data.{index}"]) for index in range(3)]


def test_an_instance_keeps_its_home_while_its_role_is_hidden_from_the_service() -> None:
    sim = start(2)
    service = serve(sim)
    instruct(sim, service, do="scale", instances=0)
    homes = dict(service.framework.volumes.homes)
    sim.clients.ask(lambda name: ChangeAccess(name, (AccessRule("framework0", roles=(Role("ads"),)),), enforced=True))
    instruct(sim, service, do="scale", instances=2)

    assert service.framework.volumes.homes == homes
    assert service.framework.volumes.may_create == set()


@pytest.mark.slow
@pytest.mark.parametrize("isolation", ["process", "cgroups"])
def test_volumes_are_resized_by_an_update_outlive_their_service_and_are_adopted_by_the_next(isolation: str) -> None:
    sim = start(2, agent={"isolation": isolation})
    service = serve(sim)
    before = [dict(agent.volumes) for agent in sim.agents]
    for size in (300, 50):
        instruct(sim, service, do="apply", spec=spec(volume={"name": "data", "size": size}))
        assert total(sim).scalar("disk", "db") == total(sim).volumes().scalar("disk") == size * 1_000

    instruct(sim, service, do="remove")
    assert [count for count, _ in layout(sim)] == [0, 0]
    serve(sim)
    assert [count for count, _ in layout(sim)] == [1, 1]
    assert [agent.volumes for agent in sim.agents] == before
    assert plans.after(plans.destruction(total(sim).volumes().entries[0]), total(sim)) == AGENT


@pytest.mark.slow
def test_data_that_outgrew_the_definition_fails_an_update_but_not_a_start() -> None:
    sim = start(2, agent={"isolation": "cgroups"})
    service = serve(sim)
    for agent in sim.agents:
        agent.volumes.update(dict.fromkeys(agent.volumes, 60 << 20))
    small = spec(volume={"name": "data", "size": 10})

    instruct(sim, service, do="apply", spec=small)
    sim.run(120)
    assert service.framework.state.spec.volumes[0].size_milli == 100_000

    instruct(sim, service, do="remove")
    restored = sim.add_framework(lambda: Service(service_spec(small)))
    sim.run(60)
    assert total(sim).volumes().scalar("disk") == 100_000
    assert restored.framework.state.running == 2
    assert len(restored.framework.volumes.oversized()) == 2


def test_an_update_shrinks_a_volume_whose_scan_is_slow(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = start(2, agent={"isolation": "cgroups"})
    service, on_measured = serve(sim), VolumeSizes.on_measured
    until_us = sim.world.now_us + 5_000_000
    monkeypatch.setattr(VolumeSizes, "on_measured", lambda *a: sim.world.now_us < until_us or on_measured(*a))
    instruct(sim, service, do="apply", spec=spec(volume={"name": "data", "size": 50}))

    assert sum(one.state is TaskState.ERROR for one in service.statuses) == 1
    assert total(sim).volumes().scalar("disk") == 50_000
    assert service.framework.state.running == 2


def test_an_instance_within_its_guarantee_preempts_only_on_the_agent_of_its_volume() -> None:
    sim = start(3)
    service = serve(sim)
    instruct(sim, service, do="scale", instances=0)
    task = {"name": "t", "command": ["sleep", "9999"], "instances": 12, "mem": 32}
    flood = sim.add_framework(lambda: Batch(batch_spec({"name": "b", "task": [task]})))
    sim.run(10)
    quota = Quota(Role("db"), guarantees={"cpus": 1_000, "mem": 128_000})
    sim.clients.ask(lambda operation_id: UpdateQuotas(operation_id, (quota,)))
    instruct(sim, service, do="scale", instances=1)

    assert service.framework.state.running == 1
    assert [one.agent_id for one in flood.statuses if one.state is TaskState.KILLED] == [
        service.framework.volumes.homes[0]
    ]


# -- planted bugs


def reserve_at_random() -> SimCluster:
    sim = start(2)
    sim.play([Reserve(0), Reserve(0, ("ads",))])
    sim.run(8)
    sim.agents[0].crash(machine=True)
    sim.master.crash()
    sim.settle()
    return sim


@pytest.mark.slow
def test_random_operations_keep_the_invariants() -> None:
    assert any(agent.volumes for agent in reserve_at_random().agents)


def mount_a_foreign_volume() -> None:
    sim = start()
    scripted(sim, "db", RESERVE, SHARE)
    scripted(sim, "ads", sleeper("t", Resources(), mounts=[VolumeMount("db", "v", "data")]))


def learn_nothing_of_silent_agents(self: ServiceVolumes, result: Any, learn: Any = ServiceVolumes.apply_rows) -> Any:
    return learn(self, replace(result, rows=tuple(row for row in result.rows if "unreachable" not in row)))


BUGS: dict[str, tuple[Any, str, Any, Callable[[], object], str]] = {
    "the checkpoint is not read": (AgentResources, "load", lambda *_: None, reserve_at_random, "no-volume-is-lost"),
    "any version will do": (AgentResources, "refusal", lambda *_: None, lose_an_operation, "nothing-promised-twice"),
    "a dying user is overlooked": (AgentResources, "_uses", lambda _: (), reuse_a_volume_at_once, "which .* still has"),
    "mounts are not checked": (launches, "shared_volumes_error", lambda *_: None, mount_a_foreign_volume, "role ads"),
    "an ended writer is not measured": (VolumeSizes, "on_ended", lambda *_: None, overfill, "get-no-writer"),
    "an instance moves on": (
        ServiceVolumes,
        "apply_rows",
        learn_nothing_of_silent_agents,
        power_off_an_instance,
        "its data is on",
    ),
}


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    owner, name, wrong, scene, text = BUGS[bug]
    monkeypatch.setattr(owner, name, wrong)

    with pytest.raises(InvariantViolation, match=text):
        scene()


# -- several volumes, and jobs that borrow them

TWO_VOLUMES = [{"name": "data", "size": 100}, {"name": "log", "size": 50}]
TWO_EACH = [(1, [f"db.data.{index}", f"db.log.{index}"]) for index in range(2)]


@pytest.mark.slow
def test_an_update_adds_a_volume_beside_the_first_and_a_rollback_keeps_it() -> None:
    sim = start(2)
    service = serve(sim)
    (first,) = sim.agents[0].volumes
    instruct(sim, service, do="apply", spec=spec(volume=TWO_VOLUMES))
    assert sorted(layout(sim)) == TWO_EACH
    assert [len(run.task.mounts) for run in sim.agents[0].actor.workload.runs()] == [2]

    instruct(sim, service, do="rollback")
    assert sorted(layout(sim)) == TWO_EACH
    assert [len(run.task.mounts) for run in sim.agents[0].actor.workload.runs()] == [1]
    assert first in sim.agents[0].volumes


@pytest.mark.parametrize("operations", range(1, 5))
def test_the_volumes_of_an_instance_stay_together_if_their_creation_is_interrupted(operations: int) -> None:
    sim = start(2)
    sim.add_framework(lambda: Service(service_spec(spec(volume=TWO_VOLUMES))))
    sim.until(lambda: sim.agents[0].actor.resources.record.count >= operations)
    sim.agents[0].crash(machine=True)
    sim.master.crash()
    sim.calm()
    sim.run(60)

    assert sorted(layout(sim)) == TWO_EACH


def back_up(sim: SimCluster, *mounts: str, role: str = "db", **more: Any) -> SimFramework:
    task = {"name": "pack", "command": ["sleep", "100"], "mounts": mounts}
    added = sim.add_framework(lambda: Batch(batch_spec({"name": "backup", "role": role, "task": [task], **more})))
    sim.run(10)
    return added


@pytest.mark.slow
def test_a_backup_runs_beside_the_service_and_hinders_no_update() -> None:
    sim = start(3)
    service = serve(sim)
    backup = back_up(sim, "db.data.1:data")
    sim.master.crash()
    backup.crash()
    sim.calm()
    instruct(sim, service, do="apply", spec=spec(volume={"name": "data", "size": 200}))

    assert sorted(layout(sim)) == [(0, []), (1, ["db.data.0"]), (2, ["db.data.1"])]
    assert service.framework.state.version == 1
    assert service.framework.state.behind == set()
    sim.run(60)
    assert sim.leader.cluster.removed[backup.framework_id].outcome == "finished"


def test_a_backup_fails_if_it_could_never_get_its_volumes() -> None:
    sim = start(2)
    service = serve(sim)
    backups = {
        "'web' has no volume db.data.0": back_up(sim, "db.data.0", role="web"),
        "'db' has no volume db.data;": back_up(sim, "db.data"),
        "on different hosts": back_up(sim, "db.data.0", "db.data.1"),
        "its host is gone": back_up(sim, "db.data.0", hold=True),
    }
    home = service.framework.volumes.homes[0]
    sim.clients.ask(lambda operation_id: MarkAgentGone(operation_id, home))
    sim.run(10)

    for text, backup in backups.items():
        assert text in sim.leader.cluster.removed[backup.framework_id].outcome


def borrow_and_destroy(role: str) -> None:
    sim = start()
    owner = scripted(sim, "db", RESERVE, CREATE)
    borrower = scripted(sim, role, sleeper("t", Resources(), mounts=[VolumeMount("db", "v", "data", borrowed=True)]))
    do(sim, owner, destroy_volume(CREATE.result))

    expected = ([TaskState.RUNNING], 1) if role == "db" else ([TaskState.ERROR], 0)
    assert (borrower.states("t"), len(sim.agents[0].volumes)) == expected


@pytest.mark.parametrize(
    ("role", "module", "check"), [("db", rules, "in_use_error"), ("db/x", launches, "shared_volumes_error")]
)
def test_a_borrowed_volume_is_protected_and_a_planted_bug_is_found(
    role: str, module: object, check: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    borrow_and_destroy(role)

    monkeypatch.setattr(module, check, lambda *_: None)
    with pytest.raises(InvariantViolation, match="borrowed-volumes-are-kept"):
        borrow_and_destroy(role)
