"""Faults as data: written and read again, and each does what it says."""

import re
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.framework import command_task
from mesos_actor.protocol.errors import ConfigError, InvalidInput
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.cluster.agents import DISK_BYTES
from mesos_actor.simulation.drawing.storms import draw_storm
from mesos_actor.simulation.drawing.trials import draw_trial
from mesos_actor.simulation.runs.replay import Replay, read_replay
from mesos_actor.simulation.runs.trial import Broken, play
from mesos_actor.simulation.world.plan import SeededPlan
from mesos_actor.simulation.world.world import TAIL, NotReached
from mesos_actor.testing import Chances, Plan, Run, SimCluster, cluster, workload
from mesos_actor.testing import faults as F
from tests.simulation.drawn import played_plans
from tests.simulation.workloads import HALF_CPU, Jobs, One

ROOT = Path(__file__).resolve().parents[3]


def busy(**arguments: object) -> SimCluster:
    """A batch of twenty tasks on two agents."""
    sim = cluster(agents=2, **arguments)
    sim.play([workload.RunJob(0, workload.sleepers(20, 1), attached=True)])
    sim.run(0.01)
    return sim


def done(sim: SimCluster) -> None:
    sim.calm()
    sim.until(lambda: sim.frameworks[0].ended, within_s=1_500)
    sim.check()


@pytest.mark.slow
@settings(max_examples=40)
@given(played_plans)
def test_a_plan_is_written_and_read_again(plan: Plan) -> None:
    again = Plan.from_json(plan.to_json())

    assert again.faults() == plan.faults()
    assert again.fates == plan.fates
    assert again.words == plan.words
    assert again.timed == list(again.timed)


@pytest.mark.slow
def test_what_a_seed_has_drawn_is_written_down_and_repeats_the_run() -> None:
    trial, plan = draw_storm(4)
    run = play(trial, plan)
    again = play(trial, Plan.from_json(plan.to_json()))

    assert run.sim is not None and again.sim is not None
    assert run.sim.world.digest == again.sim.world.digest
    assert len(plan.faults()) > 20


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ('[{"fault": "dropp"}]', "dropp"),
        ('[{"fault": "drop", "source": "a", "destination": "b"}]', "nth"),
        ('[{"fault": "drop", "source": "a", "destination": "b", "nth": 1, "by": 2}]', "by"),
        ("{", "faults"),
    ],
)
def test_what_is_no_plan_is_refused_with_its_place(text: str, told: str) -> None:
    with pytest.raises(InvalidInput, match=told):
        Plan.from_json(text)


def test_two_faults_at_one_place_are_refused() -> None:
    with pytest.raises(ConfigError, match="same place"):
        Plan.of([F.Drop("a", "b", 1), F.Delay("a", "b", 1, 5)])


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault",
    [
        F.Crash("agent1", 3 * SECOND_US, 5 * SECOND_US),
        F.Crash("agent1", 3 * SECOND_US, 5 * SECOND_US, machine=True),
        F.Crash("agent1", 3 * SECOND_US),
        F.Stop("agent1", 3 * SECOND_US, SECOND_US),
        F.Pause("agent1", 3 * SECOND_US, 2 * SECOND_US),
        F.Pause("framework0", 3 * SECOND_US),
        F.Cut("master", "agent1", 3 * SECOND_US, SECOND_US),
        F.Isolate("agent1", 3 * SECOND_US, None),
        F.Isolate("framework0", 3 * SECOND_US, SECOND_US, one_way=True),
        F.Stall("agent1", "master", 3 * SECOND_US, 2 * SECOND_US),
        F.Break("master", "framework0", 3 * SECOND_US),
        F.Slow("agent1", 3 * SECOND_US, 5 * SECOND_US, sync_us=300_000),
        F.Slow("master", 3 * SECOND_US, handler_us=20_000),
        F.FullDisk("agent1", 3 * SECOND_US, SECOND_US),
        F.FullDisk("master", 3 * SECOND_US, SECOND_US),
        F.BitRot("master", 3 * SECOND_US, SECOND_US, 4_321),
        F.Clock("agent1", 3 * SECOND_US, -SECOND_US, 50_000),
        F.DieAtSync("agent1", 3),
        F.FailSync("agent1", 3),
        F.SlowSync("agent1", 3, SECOND_US),
        F.Reorder("master", "agent1", 5, 10_000),
        F.Launch("agent1", 2, "hang"),
        F.Launch("agent1", 2, "die"),
        F.Sometimes("offers-rescinded-at-once", 2),
    ],
    ids=lambda fault: fault.kind,
)
def test_a_fault_occurs_is_reported_and_heals(fault: F.AnyFault) -> None:
    sim = busy(plan=Plan.of([fault]))
    sim.run(12)

    assert sim.faults.unmet() == ()
    assert isinstance(fault, F.Sometimes) or fault.text() in "\n".join(sim.world.trace())
    done(sim)


def test_a_full_disk_ends_no_process_and_what_is_kept_waits_for_space() -> None:
    sim = cluster(agents=1, plan=Plan.of([F.FullDisk("agent0", SECOND_US, 5 * SECOND_US)]))
    sim.run(2)
    host = sim.agents[0].host
    assert host.disk_full and [one.kind for one in sim.agents[0].actor.conditions.all] == ["disk-full"]
    host.reserve = 0
    mine = sim.add_framework(lambda: One())
    sim.run(2)
    assert not mine.states("t")  # nothing of it is offered
    sim.run(8)

    assert host.incarnation == 1
    assert sim.agents[0].actor.conditions.all == ()
    sim.until(lambda: bool(mine.states("t")), 60)


def test_who_fills_the_disk_is_ended_and_its_agent_goes_on() -> None:
    def writes_much(launch: LaunchContainer) -> Run:
        return Run(duration_us=None, written_bytes=DISK_BYTES if "flood" in launch.command.argv else 1_000)

    sim = cluster(agents=1, runs=writes_much)
    quiet = sim.add_framework(lambda: One(command_task("quiet", ["sleep"], HALF_CPU)))
    sim.until(lambda: TaskState.RUNNING in quiet.states("quiet"), 10)
    loud = sim.add_framework(lambda: One(command_task("loud", ["flood"], HALF_CPU)))
    sim.until(lambda: TaskState.FAILED in loud.states("loud"), 10)
    sim.run(10)

    assert quiet.states("quiet")[-1] is TaskState.RUNNING
    assert sim.agents[0].actor.conditions.all == ()
    sim.check()


@pytest.mark.parametrize("sweep_bytes", [DISK_BYTES // 20, DISK_BYTES // 2])
def test_who_fills_the_disk_is_ended_before_the_files_of_a_finished_task_go(sweep_bytes: int) -> None:
    def run_of(launch: LaunchContainer) -> Run:
        if "flood" in launch.command.argv:
            return Run(duration_us=None, written_bytes=DISK_BYTES - sweep_bytes)
        return Run(written_bytes=sweep_bytes)

    sim = cluster(agents=1, runs=run_of)
    sweep = sim.add_framework(lambda: One(command_task("sweep", ["train"], HALF_CPU)))
    sim.until(lambda: TaskState.FINISHED in sweep.states("sweep"), 10)
    sim.run(2)
    loop = sim.add_framework(lambda: One(command_task("loop", ["flood"], HALF_CPU)))
    sim.run(10)

    assert loop.states("loop")[-1] is TaskState.FAILED
    assert list(sim.agents[0].survivors.written_bytes.values()) == [sweep_bytes]
    assert sim.agents[0].actor.conditions.all == ()


def test_an_agent_that_begins_anew_while_its_launcher_stands_still_takes_part() -> None:
    sim = cluster(agents=1)
    mine = sim.add_framework(lambda: One(command_task("t", ["sleep", "20"], HALF_CPU)))
    sim.until(lambda: mine.states("t") == [TaskState.RUNNING], 10)
    host = sim.agents[0].host
    assert host.when_stuck is not None
    host.when_stuck(stuck=True)
    sim.agents[0].crash()
    sim.agents[0].start()
    sim.run(40)

    assert sim.agents[0].actor.registration.connected
    (entry,) = sim.leader.cluster.agents.values()
    assert entry.registered is True
    assert entry.ready is False
    assert mine.states("t") == [TaskState.RUNNING]
    assert "recovery" in {condition.kind for condition in entry.conditions}

    host.when_stuck(stuck=False)
    sim.until(lambda: mine.states("t")[-1] is TaskState.FINISHED, 10)
    sim.run(5)
    (entry,) = sim.leader.cluster.agents.values()
    assert entry.ready is True
    assert entry.conditions == ()


def test_a_sync_that_fails_keeps_nothing_and_ends_the_process() -> None:
    sim = cluster(agents=1)
    sim.run(2)
    sim.faults.fail_sync("agent-0", nth=sim.world.plan.asked(F.FailSync("agent0", 0)))
    mine = sim.add_framework(lambda: One())
    sim.until(lambda: sim.agents[0].host.incarnation == 2, within_s=10)

    assert "Input/output error" in "".join(event.detail for event in sim.world.history() if event.kind == "failed") or (
        sim.agents[0].host.failure is None
    )
    assert any(event.kind == "failed" and event.host == "agent0" for event in sim.world.history())
    sim.until(lambda: bool(mine.states("t")), within_s=120)


def test_a_host_that_never_returns_stays_away_when_all_is_calm() -> None:
    sim = busy(plan=Plan.of([F.Crash("agent1", SECOND_US)]))
    sim.run(2)
    sim.calm()
    sim.run(10)

    assert not sim.agents[1].up


@pytest.mark.slow
def test_a_framework_that_does_not_answer_goes_on_when_all_is_calm() -> None:
    sim = busy()
    sim.faults.pause("framework-0", at_s=2)
    sim.run(20)
    before = len(sim.frameworks[0].statuses)
    sim.run(20)

    assert len(sim.frameworks[0].statuses) == before
    done(sim)


def test_a_clock_that_drifts_moves_timers_and_never_goes_back() -> None:
    sim = busy()
    host = sim.agents[0].host
    sim.faults.clock("agent-0", drift_ppm=100_000)
    sim.run(10)
    ahead_us = host.clock_us() - sim.world.now_us
    sim.faults.clock("agent-0", offset_s=-100, at_s=sim.now_s)
    before_us = host.clock_us()
    sim.run(0.001)

    assert ahead_us == pytest.approx(SECOND_US, rel=0.01)
    assert host.clock_us() >= before_us
    sim.agents[0].crash()
    sim.agents[0].start()
    assert host.clock_us() < sim.world.now_us


def test_names_are_taken_with_and_without_a_hyphen_and_from_what_runs_there() -> None:
    sim = cluster(agents=2, masters=3)
    mine = sim.spawn(Jobs(1, 1))
    sim.world.plan.must_strike = False  # nothing runs here
    sim.faults.drop("master-1", mine, nth=50)
    sim.faults.drop(sim.agents[0], "agent1", nth=50)

    assert sim.world.plan.faults() == (F.Drop("agent0", "agent1", 50), F.Drop("master1", "framework0", 50))


@pytest.mark.parametrize(
    ("add", "told"),
    [
        (lambda sim: sim.faults.crash("agnet-1", at_s=1), "there are agent0"),
        (lambda sim: sim.faults.crash("agent-1", at_s=1), "s already; choose a later"),
        (lambda sim: sim.faults.drop("master-0", "agent-0", nth=0), "have passed already"),
        (lambda sim: sim.faults.launch("agent-0", nth=0, fate="explode"), "oom"),
        (lambda sim: sim.faults.launch(sim.mine, nth=0, fate="oom"), "containers are launched on agents"),
        (
            lambda sim: sim.faults.sometimes("update-sent-once", nth=0),
            "one of agent-registers-again, .*update-sent-twice",
        ),
        (lambda sim: sim.faults.crash(sim.mine, at_s=9), "give `sim.spawn` its class"),
        (lambda sim: sim.faults.drop(Jobs(1, 1), "agent-0", nth=9), "sim.spawn"),
    ],
)
def test_an_invalid_fault_is_refused_with_the_fix(add: object, told: str) -> None:
    sim = cluster(agents=2)
    sim.mine = sim.spawn(Jobs(1, 1))
    sim.run(5)

    with pytest.raises(ConfigError, match=told):
        add(sim)


def test_the_rare_branches_that_can_be_named_are_those_of_the_code() -> None:
    sources = (ROOT / "actors").rglob("*.py")
    named = {site for path in sources for site in re.findall(r'ctx\.sometimes\("([^"]+)"\)', path.read_text())}

    assert named == set(F.SITES)


@pytest.mark.slow
def test_what_was_not_reached_is_told_without_clockwork() -> None:
    sim = busy(masters=3)
    with pytest.raises(NotReached) as caught:
        sim.until(lambda: False, within_s=100)
    _, *tail = str(caught.value).splitlines()

    assert len(tail) == TAIL
    assert any(" message " in line for line in tail)
    assert not any(
        word in line for line in tail for word in (" timer ", "AppendEntries(", "Ping(", "WhoLeads(", "Offers(")
    )


def test_no_drawn_fault_ends_a_process_that_cannot_be_followed_by_another() -> None:
    plan = SeededPlan(1, Chances(disk_death=1.0, drop=0, double=0, delay=0, slow_disk=0))
    sim = cluster(agents=0, plan=plan, invariants=False)
    sim.spawn(Jobs(1, 1))
    sim.run(1)

    assert sim.frameworks[0].host.incarnation == 1


def test_a_hanging_task_ends_when_all_is_calm() -> None:
    sim = cluster(agents=1, plan=Plan.of([F.Launch("agent0", 0, "hang")]))
    mine = sim.add_framework(lambda: One())
    sim.run(60)
    assert mine.states("t") == [TaskState.RUNNING]
    sim.calm()
    sim.run(20)

    assert mine.states("t")[-1] is TaskState.FINISHED


@pytest.mark.slow
@given(st.integers(0, 500))
@settings(max_examples=20)
def test_a_replay_file_is_written_and_read_again(seed: int) -> None:
    import tempfile
    from pathlib import Path

    trial, _ = draw_trial(seed)
    replay = Replay(broken=Broken("liveness", "never"), trial=trial)
    with tempfile.TemporaryDirectory() as directory:
        assert read_replay(replay.write(Path(directory))) == replay
