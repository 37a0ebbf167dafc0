"""A failure is *slow* only if the work is then done, and a slow failure hides no wrong one."""

from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.simulation.runs import fuzzer
from mesos_actor.simulation.runs.replay import Replay
from mesos_actor.simulation.runs.trial import Broken, ClusterShape, Trial, TrialRun, play
from mesos_actor.simulation.world.plan import Plan
from mesos_actor.simulation.world.schedule import START_US
from tests.cluster.in_process import run_command
from tests.cluster.real_cluster import LIMIT_S
from tests.simulation import bugs
from tests.simulation.judge.scenes import batch, service

pytestmark = pytest.mark.slow

ONE_BATCH = Trial(
    shape=ClusterShape(masters=1, agents=1),
    bad_us=100 * SECOND_US,
    work=(batch(1, "late", 5),),
    cancels_jobs=True,
    tolerates_slowness=True,
)
PICKY = batch(0, "picky", 5, constraints=["rack=~x.*"])


def offer_nothing_before(patch: pytest.MonkeyPatch, time_s: int) -> None:
    def delayed(allocate: Callable[..., object]) -> Callable[..., object]:
        return lambda core, now_us, rng: allocate(core, now_us, rng) if now_us >= START_US + time_s * SECOND_US else []

    patch.setattr(SchedulerCore, "allocate", delayed(SchedulerCore.allocate))
    patch.setattr(SchedulerCore, "allocate_all", delayed(SchedulerCore.allocate_all))


@pytest.mark.parametrize("start_s", [62, 300])
def test_work_that_starts_late_is_slow_also_after_the_time_of_its_cancellation(
    start_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    offer_nothing_before(monkeypatch, start_s)

    run = play(ONE_BATCH)

    assert run.broken is None
    assert "work-starts" in run.slowness


def test_work_that_never_starts_is_wrong(monkeypatch: pytest.MonkeyPatch) -> None:
    offer_nothing_before(monkeypatch, 1_000_000)
    run = play(ONE_BATCH)

    assert run.broken is not None
    assert run.sim is not None
    assert [(breach.promise, breach.is_slow) for breach in run.sim.breaches()] == [("work-starts", False)]


def test_a_replay_can_stop_in_the_time_that_late_work_is_given(monkeypatch: pytest.MonkeyPatch) -> None:
    offer_nothing_before(monkeypatch, 300)
    run = TrialRun(replace(ONE_BATCH, work=(service(1, "late"),)))

    run.play_until(400 * SECOND_US)

    assert run.sim is not None
    assert run.sim.now_s == pytest.approx(400)
    assert [process.works_at(400) for process in run.sim.ledger()] == [True]


def test_idle_messages_hide_no_later_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    bugs.offers_ignore_constraints(monkeypatch)
    trial = replace(ONE_BATCH, work=(PICKY,), cancels_jobs=False)

    run = play(trial)

    assert list(run.slowness) == ["waiting-is-quiet"]
    assert run.broken is not None and run.broken.what == "liveness"


def test_only_strict_searches_and_replays_fail_for_slowness(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def command(*arguments: str) -> tuple[int, str]:
        status = run_command(arguments, {}, tmp_path, tmp_path / "out", tmp_path / "err", LIMIT_S)
        return status, (tmp_path / "out").read_text()

    offer_nothing_before(monkeypatch, 62)
    monkeypatch.setattr(fuzzer, "draw_trial", lambda _seed: (ONE_BATCH, Plan.of(())))
    file = Replay(broken=Broken("work-starts", "late has waited"), trial=ONE_BATCH).write(tmp_path)

    status, text = command("sim", "--runs", "1", "--seed", "7")

    assert status == 0
    assert "in 1 of 1 runs, the cluster was slower than promised:\n  work-starts: A job waited" in text
    assert "seed 7: late has waited since" in text
    assert command("sim", "--runs", "1", "--strict", "--keep-going")[0] == 1
    assert command("replay", str(file))[0] == 1
