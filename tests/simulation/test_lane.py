"""The lane in the simulator: no call runs twice, and none is lost silently (invariants in call_workers.py)."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from mesos_actor.features.calls import lane_tasks as lane_tasks_module
from mesos_actor.features.calls.lane import PIECE_BYTES, JournalReader, Receiver, Sender
from mesos_actor.features.calls.lane_tasks import LANE_TASK, LaneTasks
from mesos_actor.features.calls.shell.framework import Closing
from mesos_actor.features.calls.state import Returned
from mesos_actor.features.calls.wire import ENDED
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.quotas import TimeLimit, UpdateTimeLimit
from mesos_actor.simulation.cluster.interfaces.call_workers import SimWorker
from mesos_actor.simulation.world.plan import SeededPlan
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import Chances
from tests.features.jobs.job_cluster import ask
from tests.repetitions import thorough
from tests.simulation.lane_world import LaneWorld

SECOND_US = 1_000_000


def lose_power(worker: SimWorker) -> None:
    """Reboot the worker's machine. Its files lose their content, which was never synced."""
    worker.agent.crash(machine=True)
    worker.files.update(dict.fromkeys(worker.files, b""))
    worker.agent.start()


def warm(**options: Any) -> LaneWorld:
    """Return a world in which every agent has a lane task, and calls are known to be short."""
    world = LaneWorld(**options)
    world.sim.run(2)
    world.submit(300)
    world.finish()
    world.sim.run(0.1)
    assert len(world.framework.lane_tasks.live) == len(world.sim.agents)
    return world


def in_a_batch(world: LaneWorld) -> SimWorker:
    """Submit calls, and return a worker that has finished some, runs one, and has not started the others."""
    world.submit(120)
    world.sim.run(0.002)
    return world.workers["calls-0"]


def test_calls_share_a_few_tasks_and_send_their_function_once() -> None:
    world = warm()
    world.submit(1_000, function=bytes(100_000))
    world.finish()

    assert len(set(world.task_ids.values())) <= 6
    assert world.sent_bytes < 300_000


def test_large_calls_and_results_stay_within_the_frame_limit() -> None:
    world = warm(agents=1)
    for number in range(8):
        world.submit(1, result_bytes=PIECE_BYTES - 99, function=bytes([number]) * 400_000)

    world.finish(within_s=0.1)


def test_a_killed_worker_loses_only_its_running_call() -> None:
    world = warm()
    in_a_batch(world).host.crash()
    world.finish()

    assert [world.starts[number] for number in world.lost()] == [1]


def test_the_running_call_is_retried_on_request() -> None:
    world = warm(retries=1)
    in_a_batch(world).host.crash()
    world.finish()

    assert world.lost() == []
    assert world.starts.total() == world.submitted + 1


def test_a_journal_is_not_trusted_after_a_reboot() -> None:
    world = warm()
    worker = in_a_batch(world)
    world.sim.world.cut(world.host.name, worker.agent.name)
    worker.host.crash()
    world.sim.until(lambda: bool(world.framework.lane_tasks.ended))
    lose_power(worker)
    world.sim.world.heal()
    world.finish()

    assert len(world.lost()) > 1


@pytest.mark.parametrize("reported", [True, False])
def test_a_call_that_was_a_task_is_not_repeated_after_a_reboot(reported: bool) -> None:
    world = LaneWorld(agents=1)
    world.submit(1, took_us=SECOND_US)
    world.sim.until(lambda: bool(world.starts))
    if reported:
        world.workers["calls-0"].host.crash()
        world.sim.until(lambda: bool(world.framework.lost_calls))
    lose_power(world.workers["calls-0"])
    world.finish()

    assert world.lost() == [0]


def test_a_call_is_not_repeated_after_a_power_cut_that_leaves_no_trace_of_its_worker() -> None:
    world = LaneWorld(agents=1)
    world.announces = False
    world.submit(1, took_us=SECOND_US)
    world.sim.until(lambda: bool(world.starts))
    world.workers["calls-0"].files.clear()
    lose_power(world.workers["calls-0"])
    world.finish()

    assert world.lost() == [0]


@pytest.mark.slow
@pytest.mark.parametrize("on_lane", [True, False])
@pytest.mark.parametrize("fate", ["dead host", "back in time", "back too late", "worker answers"])
def test_calls_wait_for_an_unreachable_agent_for_a_limited_time(on_lane: bool, fate: str) -> None:
    world = warm(agents=1) if on_lane else LaneWorld(agents=1)
    (number,) = world.submit(1, took_us=3_600 * SECOND_US)
    sim, (agent,) = world.sim, world.sim.agents
    sim.run(3)
    world.loss = float(fate != "worker answers")
    agent.crash(machine=fate == "dead host")
    sim.until(lambda: bool(world.framework.unreachable_tasks), 700)
    sim.run(280)
    assert world.lost() == []
    if fate == "back in time":
        agent.start()
    sim.run(21)

    assert world.lost() == ([number] if fate in ("dead host", "back too late") else [])
    if fate == "back too late":
        killed: list[str] = []
        world.workers["calls-0"].on_kill = lambda task_id, grace_s: killed.append(task_id)
        agent.start()
        sim.until(lambda: world.task_ids[number] in killed, 120)


@pytest.mark.parametrize("on_lane", [True, False])
@pytest.mark.parametrize(("retries", "has_capacity"), [(1, True), (1, False), (0, True)])
def test_a_call_leaves_a_dead_host_if_it_may_be_repeated_and_has_free_capacity(
    on_lane: bool, retries: int, has_capacity: bool
) -> None:
    world = warm(agents=1, retries=retries) if on_lane else LaneWorld(agents=1, retries=retries)
    world.framework.max_workers = 1
    (number,) = world.submit(1, took_us=3_600 * SECOND_US)
    sim = world.sim
    sim.run(3)
    sim.agents[0].crash(machine=True)
    sim.until(lambda: bool(world.framework.unreachable_tasks), 700)
    if has_capacity:
        sim.add_agent()
    sim.run(10)

    has_moved = bool(retries) and has_capacity
    assert world.starts[number] == 1 + has_moved
    assert bool(world.framework.unreachable_tasks) != has_moved
    assert world.lost() == []


def test_an_idle_lane_task_on_a_lost_host_does_not_count_as_a_worker() -> None:
    world = warm(agents=1)
    world.framework.max_workers = 1
    world.sim.agents[0].crash(machine=True)
    world.sim.add_agent()
    world.sim.run(2)
    world.submit(1)

    world.finish(within_s=3)


def test_consecutive_calls_keep_their_worker_when_a_lane_task_expires() -> None:
    world = LaneWorld(agents=0)
    world.sim.add_agent("cpus:4;mem:1024")
    for _ in range(5):
        world.submit(1, took_us=3 * SECOND_US)
        world.finish()

    assert list(world.workers) == ["calls-0"]


@pytest.mark.slow
def test_a_bad_link_loses_nothing() -> None:
    world = warm()
    world.loss = 0.3
    world.submit(2_000)
    world.finish()

    assert world.lost() == []


def test_calls_finish_through_the_cluster_while_the_link_is_cut() -> None:
    world = warm()
    in_a_batch(world)
    world.loss = 1
    world.finish()
    (during,) = world.submit(1)
    world.finish()
    world.loss = 0
    world.sim.run(1)
    (after,) = world.submit(1)
    world.finish()

    assert world.lost() == []
    assert world.task_ids[during] == f"call-{during}" and world.task_ids[after].startswith(LANE_TASK)


def test_without_a_handshake_calls_are_tasks_and_one_line_says_so() -> None:
    world = LaneWorld()
    world.loss = 1
    world.submit(6)
    world.finish(within_s=3)
    world.sim.run(20)

    assert sorted(world.task_ids.values()) == [f"call-{number}" for number in range(6)]
    assert len(world.told) == 1 and "lane_ports" in world.told[0]


def test_a_missed_address_is_asked_for() -> None:
    world = LaneWorld(agents=1)
    world.announces = False
    world.submit(2, took_us=SECOND_US)
    world.finish()

    assert world.task_ids[1].startswith(LANE_TASK)


def test_calls_do_not_wait_behind_a_long_call() -> None:
    world = warm()
    world.submit(1, took_us=60 * SECOND_US)
    short = world.submit(100)
    world.sim.run(0.2)

    assert all(number in world.errors for number in short)


def test_a_busy_lane_task_has_its_next_batch_before_it_needs_it() -> None:
    world = warm(agents=1)
    world.submit(30, took_us=2_000)
    world.finish()
    world.submit(100, took_us=2_000)

    world.finish(within_s=100 * 0.002 + 0.001)  # one round trip of 0.4 ms, not one for each batch


def test_termination_cancels_the_calls_that_were_sent_ahead_and_retries_none() -> None:
    world = warm(agents=1, retries=1)
    first, *others = world.submit(10, took_us=60 * SECOND_US)
    world.sim.run(0.002)
    world.framework.post(Closing(drop=True, grace_s=1))
    world.finish(within_s=2)

    assert "terminated" in world.errors[first]
    assert {world.errors[number] for number in others} == {"cancelled"}


def test_lane_tasks_work_without_master_and_agents() -> None:
    world = warm()
    for host in (world.sim.master, *(agent.host for agent in world.sim.agents)):
        host.crash()
    world.sim.run(10)
    world.submit(100)

    world.finish(within_s=1)


@pytest.mark.parametrize("is_default", [False, True])
def test_short_calls_do_not_run_into_their_lane_tasks_time_limit_while_no_master_leads(is_default: bool) -> None:
    world = warm(agents=1)
    if is_default:
        ask(world.sim, UpdateTimeLimit(OperationId("t"), TimeLimit("partition", "main", default_ms=60_000)), "cluster")
        world.sim.master.crash()  # the scheduler asks for the default when it registers
        world.sim.master.start()
    else:
        world.framework.waits.limit_ms = 60_000
    world.sim.run(15)
    world.submit(1)
    world.finish()

    world.sim.master.crash()
    world.sim.run(55)
    world.submit(1, took_us=20 * SECOND_US)
    world.sim.run(30)
    world.sim.master.start()
    world.finish(within_s=400)

    assert set(world.errors.values()) == {""}


def test_a_long_queue_gives_its_resources_back_every_few_seconds() -> None:
    world = warm(agents=1)
    numbers = world.submit(100, took_us=SECOND_US // 10)
    world.finish()

    assert len({world.task_ids[number] for number in numbers}) >= 5


def test_workers_shrink_and_grow_with_the_queue() -> None:
    world = warm()
    world.sim.run(1.1)
    assert not world.framework.tasks
    world.sim.run(31)
    assert not world.sim.in_use() and not world.framework.ticking

    world.submit(2, took_us=10 * SECOND_US)
    world.finish(within_s=11)


def test_single_calls_on_the_submitters_host_bypass_the_lane_and_keep_their_lane_task() -> None:
    world = warm(agents=1, near=True)
    world.loss, first = 1, world.submitted
    for _ in range(12):
        world.submit(1)
        world.sim.run(0.1)
        assert len(world.errors) == world.submitted

    assert len({world.task_ids[number] for number in range(first, world.submitted)}) == 1
    world.sim.run(4)
    assert not world.framework.tasks


def test_a_local_call_may_end_after_its_program_has_terminated_the_workers() -> None:
    world = warm(agents=1, near=True)
    world.submit(1, took_us=20 * SECOND_US)
    world.sim.run(0.001)
    world.sim.master.crash()
    world.post(Closing(drop=True, grace_s=0))
    world.sim.run(25)

    assert world.channel.calls == 1 and world.framework.run_has_ended


def test_calls_do_not_wait_behind_a_long_local_call() -> None:
    world = warm(near=True)
    world.submit(1, took_us=60 * SECOND_US)
    world.sim.run(0.001)
    short = world.submit(100)
    world.sim.run(0.2)

    assert world.channel.calls == 1 and all(number in world.errors for number in short)
    world.finish(within_s=61)


def test_the_call_after_a_long_local_call_waits_for_its_slot_and_starts_no_second_worker() -> None:
    world = warm(agents=1, near=True)
    world.submit(1, took_us=10 * SECOND_US)
    world.submit(1)
    world.sim.run(9)
    world.sim.until(lambda: world.framework.lane_tasks.lent is None)

    assert world.framework.lane_tasks.count() == len(world.framework.lane_tasks.imminent) == 1
    world.finish()


@pytest.mark.parametrize(("after_s", "is_lost"), [(0.00005, False), (0.001, True)])
@pytest.mark.parametrize("fault", ["worker", "host"])
def test_a_local_call_is_lost_only_if_its_process_has_read_it(after_s: float, is_lost: bool, fault: str) -> None:
    world = warm(agents=1, near=True)
    (number,) = world.submit(1, took_us=SECOND_US)
    world.sim.run(after_s)
    worker = world.workers["calls-0"]
    (worker.host.crash if fault == "worker" else partial(lose_power, worker))()
    world.finish()

    assert world.lost() == [number] * is_lost
    assert world.starts[number] == 1
    assert world.channel.calls == 1


@pytest.mark.parametrize("grace_s", [None, 0.1])
def test_closing_waits_for_a_local_call_or_terminates_it(grace_s: float | None) -> None:
    world = warm(agents=1, retries=1, near=True)
    (number,) = world.submit(1, took_us=5 * SECOND_US)
    world.framework.post(Closing(drop=True, grace_s=grace_s))
    world.sim.until(lambda: world.framework.run_has_ended)

    assert world.errors[number] == ("" if grace_s is None else "the workers were terminated")


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *thorough(range(1, 3))])
def test_random_faults_break_no_invariant(seed: int) -> None:
    plan = SeededPlan(seed, Chances(drop=0.005, delay_max_us=20_000, disk_death=0))
    world = LaneWorld(seed, 3, seed % 2, plan, near=seed >= 2)
    sim, rng = world.sim, world.rng
    for _ in range(20):
        if seed >= 2:  # so that the next call finds a lent lane task
            world.loss = 0
            world.submit(3)
            world.finish(within_s=1_500)
        world.loss = rng.choice((0, 0, 0.1, 0.3, 1))
        world.submit(rng.randrange(3), took_us=rng.choice((100, 100, 80_000, SECOND_US)))
        world.submit(rng.randrange(60))
        sim.run(rng.random() / 200)
        if workers := [worker for worker in world.workers.values() if worker.host.up]:
            worker = rng.choice(workers)
            faults: list[Callable[[], None]] = [
                worker.host.crash,
                partial(lose_power, worker),
                worker.agent.crash,
                sim.master.crash,
            ]
            if rng.random() < 0.5:
                rng.choice(faults)()
        sim.run(rng.choice((0.1, 0.4, 4)))
        for host in (sim.master, *(agent.host for agent in sim.agents)):
            host.start()
    sim.calm()

    world.finish(within_s=1_500)
    sim.check()
    assert any(task_id.startswith(LANE_TASK) for task_id in world.task_ids.values())
    assert bool(world.channel.calls) == (seed >= 2)


PLANTED: dict[str, tuple[object, str, object, Callable[[], None], str]] = {
    "a lent lane task is taken back during its call": (
        LaneTasks,
        "recall",
        lambda lane_tasks: lane_tasks.lent and lane_tasks.on_returned(Returned()),
        test_calls_do_not_wait_behind_a_long_local_call,
        "while it was lent",
    ),
    "every unanswered local call counts as unread": (
        lane_tasks_module,
        "UNREAD",
        ENDED,
        partial(test_a_local_call_is_lost_only_if_its_process_has_read_it, 0.001, True, "worker"),
        "too often",
    ),
    "repeated calls are accepted": (
        Receiver,
        "_new_calls",
        lambda _, request: request.calls,
        test_a_bad_link_loses_nothing,
        "too often|result of another call",
    ),
    "the start of a call is overlooked": (
        JournalReader,
        "started",
        False,
        test_a_killed_worker_loses_only_its_running_call,
        "too often",
    ),
    "a journal is trusted after a reboot": (
        LaneTasks,
        "_is_intact",
        lambda *_: True,
        test_a_journal_is_not_trusted_after_a_reboot,
        "too often",
    ),
    "lost frames are not repeated": (Sender, "poll", Sender.batch, test_a_bad_link_loses_nothing, "not reached"),
}


@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_breaks_an_invariant(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    owner, name, wrong, scenario, message = PLANTED[bug]
    monkeypatch.setattr(owner, name, wrong)

    with pytest.raises(AssertionError, match=message):
        scenario()


def terminate_one_call(seed: int) -> None:
    """Invariant: a terminated call ends and is not retried, and every other call runs once, to its end."""
    world = LaneWorld(seed, agents=1, retries=seed % 2, near=seed % 3 == 0)
    world.submit(300)
    world.finish()
    world.loss = world.rng.choice([0, 0.1])
    world.submit(seed % 3, took_us=1_000_000)
    (victim,) = world.submit(1, took_us=10**9)
    world.submit(3, took_us=1_000_000)
    world.sim.world.schedule.after(world.rng.choice([500, 50_000, 3_000_000]), world.terminate, victim)
    world.finish()
    if world.lost() != [victim] or max(world.starts.values()) > 1:
        raise InvariantViolation(f"terminating call {victim} has harmed another, or it ran again")


@pytest.mark.parametrize("seed", range(12))
def test_terminating_a_call_harms_no_other(seed: int) -> None:
    terminate_one_call(seed)


def test_killing_a_lane_task_that_has_other_calls_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LaneTasks, "isolate", lambda lane_tasks, _number: next(iter(lane_tasks.live), ""))
    with pytest.raises(InvariantViolation, match="harmed"):
        list(map(terminate_one_call, range(12)))
