"""Drawn runs: played, counted, shrunk, told; planted bugs are found soon and shrink to one or two faults."""

import json
import math
import random
from collections.abc import Sequence
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import run_state_machine_as_test
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.framework import Framework, command_task
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.protocol.errors import ConfigError, InternalError, InvalidInput
from mesos_actor.simulation.drawing.trials import draw_trial
from mesos_actor.simulation.runs import failure_report as diagram
from mesos_actor.simulation.runs import fuzzer as swarm
from mesos_actor.simulation.runs.failure_report import Told, _excerpt, concerning, first_difference, subjects
from mesos_actor.simulation.runs.fuzzer import play_seed
from mesos_actor.simulation.runs.replay import read_replay
from mesos_actor.simulation.runs.shrink import Shrinker, likened, minimize, moved
from mesos_actor.simulation.runs.trial import Broken, ClusterShape, Trial, TrialRun, play
from mesos_actor.simulation.world.faults import Crash, Delay, Isolate, Stop, hosts_of
from mesos_actor.simulation.world.world import InvariantViolation, NotReached
from mesos_actor.testing import SIM_SETTINGS, ClusterMachine, Plan, cluster, fault_plans, workload, workloads
from tests.repetitions import thorough
from tests.simulation import bugs
from tests.simulation.drawn import played_plans
from tests.simulation.workloads import ONE_CPU, One


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [(2, 4, 10, 16, 31, 55, 75), *thorough([range(80)])], ids=str)
def test_seeds_end_well_and_cover_faults_and_rare_branches(seeds: Sequence[int]) -> None:
    seen = swarm.play_seeds(seeds)

    assert seen.failures == {}
    assert seen.runs == len(seeds)
    assert {"drop", "duplicate", "delay", "reorder", "crash", "cut", "dieatsync", "slowsync"} <= set(seen.faults)
    assert sum(taken for _, taken, _ in seen.sites.values()) > 0


@pytest.mark.parametrize("stage", ["draw_trial", "play"])
@pytest.mark.parametrize("error", [InvalidInput, ConfigError])
def test_a_refused_trial_names_its_seed(stage: str, error: type[Exception], monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise error("too wide")

    monkeypatch.setattr(swarm, stage, refuse)

    with pytest.raises(InternalError, match="seed 7 cannot be played: too wide"):
        swarm.play_seeds([7])
    assert list(swarm.play_seeds([7, 8], keep_going=True).failures) == [7, 8]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "first", "what"),
    [
        pytest.param(bugs.the_driver_forgets_what_it_has_heard, 17, "no-step-back", marks=pytest.mark.thorough),
        pytest.param(bugs.tasks_are_not_recovered, 2, "nothing-kept-is-forgotten", marks=pytest.mark.thorough),
        pytest.param(bugs.unstarted_tasks_are_launched_anew, 2, "no-task-run-twice", marks=pytest.mark.thorough),
        (bugs.accepted_resources_are_offered_again, 4, "nothing-promised-twice"),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_a_planted_bug_is_found_soon_and_shrinks_to_two_faults_or_less(
    bug: bugs.Bug, first: int, what: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    bug(monkeypatch)
    seed = next(seed for seed in range(first, first + 50) if play_seed(seed).broken is not None)

    found = swarm.shrink(swarm.as_drawn(seed), limit_s=math.inf)

    assert found.broken.what == what
    assert len(found.trial.faults) <= 2


def forgetful(patch: pytest.MonkeyPatch) -> Trial:
    """A run that breaks something, with the bug that lets it: an agent with tasks dies at a sync."""
    bugs.tasks_are_not_recovered(patch)
    replay = read_replay(Path(__file__).parents[1] / "regressions" / "tasks_are_not_recovered.json")
    assert replay.trial is not None
    return replay.trial


@pytest.mark.slow
def test_a_failure_is_written_down_and_told(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    trial = forgetful(monkeypatch)
    broken = play(trial).broken
    assert broken is not None
    found = swarm.write_down(swarm.FailingRun(trial, broken, drawn=40, runs=7, is_minimal=True), tmp_path)

    assert json.loads(Path(found.file).read_text())["broken"]["what"] == "nothing-kept-is-forgotten"
    lines = found.story.splitlines()
    assert lines[0].startswith("nothing-kept-is-forgotten: ")
    assert any(line == "1 of 40 faults was needed:" for line in lines)
    assert any("agent0 is killed" in line and line.startswith("!!") for line in lines)
    assert f"again: mesos-actor replay {found.file}" in lines
    workload = lines[lines.index("The hosts:") - 1 : lines.index("The steps:") + 1 + len(trial.work)]
    assert any(line.endswith(".toml:") for line in workload)
    assert len(lines) - len(workload) <= 24 and lines[-1] == f"the whole report: {Path(found.file).with_suffix('.txt')}"


def test_no_fault_is_called_needed_if_shrinking_was_cut_short(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    trial = forgetful(monkeypatch)
    drawn = swarm.FailingRun(trial, Broken("nothing-kept-is-forgotten", "it is"), drawn=40, runs=1)

    found = swarm.write_down(swarm.shrink(drawn, max_runs=0), tmp_path)

    assert "1 fault occurred; the failure may need fewer:" in found.story.splitlines()


def test_a_long_story_keeps_the_relevant_events() -> None:
    long = [Told(n, "a", "b", f"event {n}") for n in range(1_000)]
    told = [replace(one, fault=n == 3, telling=n in (3, 700)) for n, one in enumerate(long)]

    *lines, rest = _excerpt(told, 4)

    assert [line.split()[-1] for line in lines] == ["3", "700", *map(str, range(994, 1_000))]
    assert rest == "   (992 other events left out)"
    assert [line.split()[-1] for line in _excerpt(told, 8)[:-1]] == ["3", "700"]
    assert len(_excerpt(told[-8:], 4)) == len(_excerpt(told[-8:], 8)) == 8


def test_a_machine_may_hold_a_framework_that_never_ends_and_kill_as_often_as_it_likes() -> None:
    machine = ClusterMachine()
    machine.begin(plan=Plan.of([]))
    machine.sim.spawn(Framework())
    machine.submit(tasks=3, milliseconds=2_000)
    machine.let_pass(seconds=1.0)
    for _ in range(3):
        machine.kill(nth=0)
    machine.teardown()

    assert [mine.ended for mine in machine.sim.frameworks] == [False, True]


def test_what_goes_on_is_named_when_a_cluster_does_not_settle() -> None:
    sim = cluster()
    sim.spawn(One(command_task("t", ["sleep", "1000"], ONE_CPU)))
    sim.run(1)

    with pytest.raises(NotReached, match=r"^20 s after all went well: master has t going on; agent\d has t going on"):
        sim.settle(within_s=20)


def test_diagrams_show_hosts_messages_and_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    run = play(forgetful(monkeypatch))
    assert run.sim is not None and run.broken is not None
    told = concerning(run.sim.world, run.broken.text)

    text, picture = diagram.mermaid(told), diagram.svg(told)

    assert subjects(run.sim.world, run.broken.text)
    assert text.startswith("sequenceDiagram\n    participant agent0\n")
    assert "Note over agent0" in text and "->>" in text
    assert picture.startswith("<svg") and picture.rstrip().endswith("</svg>") and "#b00" in picture


@pytest.mark.slow
@given(st.lists(st.integers(0, 50), unique=True, max_size=30), st.sets(st.integers(0, 50), max_size=3))
def test_what_is_minimized_holds_what_matters_and_nothing_else(items: list[int], needed: set[int]) -> None:
    needed &= set(items)

    assert minimize(items, lambda part: needed <= set(part)) == [item for item in items if item in needed]


@pytest.mark.slow
def test_shrinking_keeps_to_its_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    bugs.accepted_resources_are_offered_again(monkeypatch)
    run = next(run for run in map(play_seed, range(2, 52)) if run.broken is not None)
    assert run.broken is not None
    progress: list[int] = []
    shrinker = Shrinker(run.recorded(), run.broken, max_runs=5, told=lambda runs, _best: progress.append(runs))
    shrinker.shrink()

    assert shrinker.runs == 5
    assert progress[:2] == [0, 1]

    shrinker = Shrinker(run.recorded(), run.broken, limit_s=0)
    shrinker.shrink()

    assert shrinker.runs == 0


@pytest.mark.slow
@given(played_plans, st.randoms(use_true_random=False))
def test_a_fault_that_is_moved_is_one_that_a_plan_can_hold(plan: Plan, rng: random.Random) -> None:
    for fault in plan.faults():
        again = moved(rng, fault, 30_000_000)

        assert again.kind == fault.kind
        assert Plan.of([again]).faults() == (again,)


@pytest.mark.slow
@given(played_plans, st.randoms(use_true_random=False))
def test_a_fault_that_is_likened_befalls_the_same_hosts_in_the_time_there_is(plan: Plan, rng: random.Random) -> None:
    for fault in plan.faults():
        again = likened(rng, fault, 30_000_000)

        assert set(hosts_of(again)) == set(hosts_of(fault))
        assert Plan.of([again]).faults() == (again,)
        assert getattr(again, "at_us", 0) <= max(30_000_000, getattr(fault, "at_us", 0))


@pytest.mark.slow
def test_many_small_faults_shrink_to_one_that_does_the_same() -> None:
    def run(trial: Trial) -> TrialRun:
        """Breaks when messages are late by a second, all in all."""
        found = TrialRun(Trial(), Plan())
        if sum(fault.by_us for fault in trial.faults if isinstance(fault, Delay)) >= 1_000_000:
            found.error = InvariantViolation("late: by a second")
        return found

    faults = tuple(Delay("a", "b", nth, 250_000) for nth in range(4))
    shrinker = Shrinker(Trial(faults=faults), Broken("late", "late: by a second"), run=run)

    best = shrinker.shrink()

    assert len(best.faults) == 1
    assert shrinker.is_minimal
    assert shrinker.broken.what == "late"


def test_the_first_difference_of_two_traces_is_shown() -> None:
    assert first_difference(["a", "b"], ["a", "b"]) == ""
    assert "event 2 differs" in first_difference(["a", "b"], ["a", "c"])
    assert "goes on" in first_difference(["a"], ["a", "b"])


@pytest.mark.thorough
@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(12, 13), *thorough([range(8)])], ids=str)
def test_seeds_are_the_same_runs_under_every_hash_seed(seeds: range) -> None:
    assert swarm.check(seeds) == ""


@pytest.mark.thorough
@pytest.mark.slow
def test_the_same_seed_is_the_same_run() -> None:
    assert swarm.digest_of(13) == swarm.digest_of(13) != swarm.digest_of(14)


@pytest.mark.thorough
@pytest.mark.slow
@settings(SIM_SETTINGS, max_examples=settings().max_examples // 6)
@given(plan=fault_plans(), work=workloads(max_steps=3))
def test_drawn_plans_and_workloads_end_well(plan: Plan, work: tuple[workload.AnyStep, ...]) -> None:
    sim = cluster(masters=3, plan=plan)
    sim.play(work)
    sim.run(35)
    sim.settle()


@pytest.mark.slow
def test_the_state_machine_runs() -> None:
    run_state_machine_as_test(ClusterMachine, settings=settings(SIM_SETTINGS, max_examples=5, stateful_step_count=12))


def test_a_trial_is_plain_data() -> None:
    import msgspec

    trial, _ = draw_trial(9)

    assert msgspec.convert(msgspec.to_builtins(trial), Trial) == trial


@pytest.mark.slow
def test_random_runs_have_jobs_checks_and_drains_and_find_an_ignored_cordon(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = {seed: draw_trial(seed)[0].work for seed in range(20)}
    drawn = [step for work in steps.values() for step in work]
    assert {step.kind for step in drawn if isinstance(step, workload.RunJob)} == {"batch", "service", "cron"}
    assert any(isinstance(step, workload.FailProbes) for step in drawn)
    monkeypatch.setattr(AgentEntry, "ready", True)

    draining = (seed for seed, work in steps.items() if any(isinstance(step, workload.DrainAgent) for step in work))
    assert next(filter(None, (play_seed(seed).broken for seed in draining))).what == "cordons-are-respected"


@pytest.mark.slow
def test_the_calls_of_registry_users_do_not_grow_with_the_length_of_a_run() -> None:
    trials = [draw_trial(seed)[0] for seed in range(400)]

    calls = [
        step.users * trial.bad_us // step.pace_us
        for trial in trials
        for step in trial.work
        if isinstance(step, workload.UseRegistry)
    ]

    assert min(calls) < max(calls) == 1_000


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Crash, Isolate, Stop])
def test_a_framework_may_expire_only_if_faults_outlast_its_failover_timeout(
    kind: type[Crash | Isolate | Stop],
) -> None:
    outage = kind("framework0", 2 * SECOND_US, 720 * SECOND_US)
    work = (workload.RunJob(0, workload.sleepers(1, 5) | {"failover_timeout": "10m"}, attached=True),)
    trial = Trial(shape=ClusterShape(masters=1, agents=1), bad_us=750 * SECOND_US, work=work, faults=(outage,))

    run = play(trial)

    assert run.broken is None
    assert run.sim is not None
    (expired,) = run.sim.frameworks
    assert "failover timeout" in str(expired.failure)

    expired.framework.failover_timeout_s = 721  # so the master was too early
    assert "failover timeout" in str(run.finish().error)
