"""Tiny runs aim their one fault, and are part of the search."""

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.agent_parts.tasks import Tasks
from mesos_actor.simulation.drawing.tiny_runs import DELAYS_S, draw_tiny_runs
from mesos_actor.simulation.runs import fuzzer
from mesos_actor.simulation.runs.trial import ClusterShape, Trial, play
from mesos_actor.simulation.world.faults import Crash
from mesos_actor.testing import Plan

pytestmark = pytest.mark.slow


def test_a_crash_strikes_a_host_just_when_something_happens_there() -> None:
    trials = [trial for seed in range(6) for trial in draw_tiny_runs(seed) if trial.shape.machines]
    crashes = [(trial, fault) for trial in trials for fault in trial.faults if isinstance(fault, Crash)]
    of_agents = [(trial, crash) for trial, crash in crashes if crash.host != "master"]
    assert of_agents

    for trial, crash in of_agents:
        sim = play(replace(trial, faults=())).sim
        assert sim is not None
        there = [process for process in sim.ledger() if process.host == crash.host]
        moments_s = [time_s for process in there for time_s in (process.start_s, process.signalled_s, process.end_s)]
        aims_s = [time_s + delay_s for time_s in moments_s for delay_s in DELAYS_S]
        assert pytest.approx(crash.at_us / SECOND_US) in aims_s


def test_the_failure_of_a_tiny_run_is_that_of_its_seed(monkeypatch: pytest.MonkeyPatch) -> None:
    empty = Trial(shape=ClusterShape(masters=1, agents=1), bad_us=1)
    monkeypatch.setattr(fuzzer, "draw_trial", lambda _seed: (empty, Plan.of(())))
    monkeypatch.setattr(Tasks, "start_time_limit", lambda *_: None)

    (seed,) = fuzzer.play_seeds(range(60)).failures

    assert fuzzer.as_drawn(seed).trial.work in [trial.work for trial in draw_tiny_runs(seed)]
