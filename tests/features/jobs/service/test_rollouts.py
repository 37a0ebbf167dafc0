"""How an update is judged, held and undone. Each test begins with healthy instances of version 0."""

from collections import Counter
from typing import Any

import msgspec
import pytest

from mesos_actor.actors.constraints import Site
from mesos_actor.features.jobs.service.desired import MAX_REVISIONS
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.task_state import TaskState
from tests.features.jobs.service.service_states import S, note, offer, running, spec
from tests.features.jobs.service.update_steps import BETTER, Clock, applied, run

ORDERS = pytest.mark.parametrize("order", ["start-first", "stop-first"])


def sicken(clock: Clock, task_id: str) -> None:
    note(clock.service, task_id, TaskState.RUNNING, clock.now, healthy=False)


@ORDERS
def test_an_updated_instance_that_turns_unready_holds_the_update_and_then_fails_it(order: str) -> None:
    clock = applied(order, instances=3)
    run(clock, 3)
    sicken(clock, "web.0.2")
    run(clock, 19)
    assert "web.2.1" not in clock.killed and clock.service.version == 1

    run(clock, 10)

    assert clock.versions() == [0, 0, 0]
    assert clock.service.ready == 3
    assert clock.service.trial.failure.startswith("web.0.2 is no longer ready")


def test_an_instance_that_keeps_turning_unready_fails_the_update() -> None:
    clock = applied(update={"canary": 1})
    for _ in range(3):
        run(clock, 4)
        sicken(clock, "web.0.2")
        note(clock.service, "web.0.2", TaskState.RUNNING, clock.now)
    run(clock, 1)

    assert clock.service.version == 0


@pytest.mark.parametrize(("state", "healthy"), [(TaskState.RUNNING, False), (TaskState.FAILED, None), (None, None)])
def test_an_instance_is_not_healthy_without_its_sidecar(state: TaskState | None, healthy: bool | None) -> None:
    clock = applied(sidecar=[{"name": "side", "shell": "true", "mem": 0}])
    clock.step()
    if state is not None:
        note(clock.service, "web.0.2:side", state, clock.now, healthy)
    clock.service = ServiceState(spec(), dict(clock.service.take_changes()))
    run(clock, 10)
    assert clock.killed == []

    note(clock.service, "web.0.2:side", TaskState.RUNNING, clock.now)
    run(clock, 2)
    assert clock.killed == ["web.0.1"]


def test_the_declared_minimum_limits_how_many_stop_first() -> None:
    clock = applied("stop-first", min_instances=2, update={"parallel": 3})
    for _ in range(10):
        clock.step(1)
        assert clock.service.ready >= 2 and len(clock.killed) <= clock.versions().count(1) + 1
    assert clock.versions() == [1, 1, 1]

    with pytest.raises(InvalidInput, match="lower min_instances"):
        clock.service.apply(spec(min_instances=3, update={"order": "stop-first"}))


def test_nothing_ready_is_stopped_on_news_from_before_a_change_of_leader() -> None:
    clock = applied()
    clock.step()
    tasks = clock.service.doubt_all()
    run(clock, 5)
    assert clock.killed == []
    for task_id in tasks:
        note(clock.service, task_id, TaskState.RUNNING, clock.now)
    clock.step()

    assert clock.killed == ["web.0.1"]


def test_a_newer_version_does_not_inherit_the_replacement_of_the_last() -> None:
    clock = applied()
    clock.step()
    clock.service.apply(spec(env={"V": "3"}))
    run(clock, 10)

    assert "web.0.2" in clock.killed and clock.versions() == [2, 2, 2]


@ORDERS
def test_canaries_wait_for_promotion_without_a_deadline(order: str) -> None:
    clock = applied(order, update={"canary": 2})
    run(clock, 10)
    clock.step(10_000)
    assert clock.launched == ["web.0.2", "web.1.2"]
    assert len(clock.killed) == 2 * (order == "stop-first")

    clock.service.promote()
    run(clock, 6)

    assert clock.versions() == [1, 1, 1] and not clock.service.is_updating


@ORDERS
def test_a_paused_update_stands_still_and_has_no_deadline(order: str) -> None:
    clock = applied(order)
    clock.step()
    clock.service.pause(True)
    run(clock, 5)
    clock.step(10_000)
    assert clock.launched == ["web.0.2"]

    clock.service.pause(False)
    run(clock, 8)

    assert clock.versions() == [1, 1, 1]
    with pytest.raises(InvalidInput, match="no instance left to update"):
        clock.service.pause(True)


def test_a_rollback_after_promotion_waits_for_nobody() -> None:
    clock = applied(update={"canary": 1})
    run(clock, 4)
    clock.service.promote()
    run(clock, 3)
    sicken(clock, "web.0.2")
    run(clock, 30)

    assert clock.versions() == [0, 0, 0] and not clock.service.is_updating


def test_a_rollback_is_not_held_up_by_an_old_instance_that_was_unready_before() -> None:
    clock = applied()
    run(clock, 3)
    sicken(clock, "web.2.1")
    clock.service.roll_back()
    run(clock, 5)

    assert clock.versions() == [0, 0, 0]


def test_a_canary_that_dies_after_it_was_healthy_is_replaced_and_at_last_rolled_back() -> None:
    clock = applied(update={"canary": 1})
    for generation in (2, 3, 4):
        run(clock, 8)
        note(clock.service, f"web.0.{generation}", TaskState.FAILED, clock.now)
        with pytest.raises(InvalidInput, match="0 of 1 canaries"):
            clock.service.promote()
    run(clock, 1)

    assert clock.service.version == 0
    assert clock.killed == []


def test_the_deadline_counts_from_apply_for_a_canary_that_fits_nowhere() -> None:
    clock = applied(cpus=1_000, update={"canary": 1})
    clock.step()
    assert clock.service.next_wake_us(clock.now) == clock.now + 300 * S
    clock.step(300)

    assert clock.service.version == 0
    assert clock.killed == []
    assert clock.launched == []


def test_a_rollback_restores_neither_an_old_number_nor_a_version_that_ran_no_instance() -> None:
    clock = Clock(running())
    clock.service.scale(0)
    clock.service.apply(spec(**BETTER, instances=0))
    run(clock, 400)
    clock.service.apply(spec(env={"V": "3"}, instances=4))
    while clock.service.version:
        clock.step(1, runs=False)
    run(clock, 5)

    assert clock.versions() == [0, 0, 0, 0]


def test_a_version_that_broke_down_after_its_rollout_is_not_returned_to() -> None:
    clock = applied()
    run(clock, 10)
    for index in range(3):
        sicken(clock, f"web.{index}.2")
    clock.service.apply(spec(cpus=1_000))
    clock.step()
    clock.step(300)

    assert clock.service.version == 0


def test_a_service_that_was_short_of_capacity_can_be_updated() -> None:
    """The third instance never finds a host."""
    clock = Clock(running(instances=2))
    clock.service.scale(3)
    clock.service.apply(spec(**BETTER))
    for _ in range(320):
        clock.now += S
        clock.service.advance(clock.now)
        share = [
            one._replace(instances=[c for c in one.instances if c.index < 2])
            for one in clock.service.missing(clock.now)
        ]
        for task in clock.service.place(offer(), clock.now, share):
            note(clock.service, task.task_id, TaskState.RUNNING, clock.now)

    assert clock.versions() == [1, 1] and not clock.service.is_updating


def test_rollbacks_go_further_back_and_reach_any_kept_version() -> None:
    clock = Clock(running())
    for number in range(1, MAX_REVISIONS + 2):
        clock.service.apply(spec(env={"V": str(number)}))
        run(clock, 8)
    kept = dict(clock.service.take_changes())
    clock.service = ServiceState(spec(), kept)
    for to, reached in ((None, 10), (None, 9), (3, 3), (11, 11)):
        clock.service.roll_back(to)
        run(clock, 8)
        assert clock.versions() == [reached] * 3
        assert clock.service.spec.env == {"V": str(reached)}

    assert sum(key.startswith("revision/") for key in kept) == MAX_REVISIONS
    with pytest.raises(InvalidInput, match="keeps no version 1;"):
        clock.service.roll_back(1)


def spread_over(hosts: list[str], **fields: Any) -> Clock:
    """One instance for each entry; the first letter of a host is its zone."""
    sites: dict[str, Site] = {f"site/{host}": {"agent": host, "zone": host[0]} for host in hosts}
    kept = {key: msgspec.msgpack.encode(site) for key, site in sites.items()}
    service = ServiceState(spec(instances=len(hosts), **fields), kept)
    for host in hosts:
        (missing,) = service.missing(S)
        there = msgspec.structs.replace(offer(), agent_id=AgentId(host))
        (task,) = service.place(there, S, [missing._replace(instances=missing.instances[:1])])
        note(service, task.task_id, TaskState.RUNNING, S)
    return Clock(service)


@pytest.mark.parametrize(
    ("hosts", "left"),
    [("a1 a1 b1 b1", "a1 b1"), ("a1 a1 a2", "a1 a2"), ("a1 a2 a3 a1 b1 b1 b2", "a1 a2 b1 b2")],
)
def test_scaling_down_keeps_the_spread_and_scaling_up_fills_the_gaps(hosts: str, left: str) -> None:
    clock = spread_over(hosts.split())
    clock.step()
    clock.service.scale(len(left.split()))
    clock.step()
    clock.service = ServiceState(spec(), dict(clock.service.take_changes()))
    run(clock, 3)
    assert Counter(agent for _, agent in clock.service.launched()) == Counter(left.split())
    assert clock.launched == []

    clock.service.scale(len(hosts.split()))
    assert clock.service.members == set(range(len(hosts.split())))


def test_scaling_down_can_keep_the_lowest_numbers() -> None:
    clock = spread_over(["a1", "a1", "b1"], scale_down="highest")
    clock.service.scale(2)
    clock.step()

    assert clock.killed == ["web.2.1"]


def test_a_step_looks_at_as_few_instances_of_many_as_of_few(monkeypatch: pytest.MonkeyPatch) -> None:
    looks: Counter[int] = Counter()
    is_healthy = ServiceState.is_healthy

    def counted(self: ServiceState, running_since_us: int, now_us: int) -> bool:
        looks[self.spec.instances] += 1
        return is_healthy(self, running_since_us, now_us)

    for instances in (10, 80):
        clock = Clock(running(instances=instances, cpus=0.1))
        clock.service.apply(spec(**BETTER, instances=instances, cpus=0.1))
        clock.step()
        with monkeypatch.context() as patch:
            patch.setattr(ServiceState, "is_healthy", counted)
            run(clock, 10)

    assert looks[10] == looks[80]


def test_a_paused_restart_leaves_no_trace_in_new_instances_or_the_next_restart() -> None:
    clock = applied()
    run(clock, 10)
    clock.service.restart()
    clock.service.pause(True)
    clock.service.scale(4)
    for index in range(3):
        note(clock.service, f"web.{index}.2", TaskState.KILLED, clock.now)
    run(clock, 3)

    assert clock.versions() == [1, 1, 1, 1]
    assert clock.service.trial.is_paused is False
