"""Each planted bug has a scene that shows its harm, so a bug that has become harmless fails a test.

The bugs that need a new process, because they change a constant or were written with a promise, are in test_bugs.py.
"""

from collections.abc import Callable
from functools import cache, partial

import pytest

from mesos_actor.simulation.cluster.cluster import UnfitJob
from mesos_actor.testing import ActorFailed, SimCluster
from tests.raft.faults import Trial, setting
from tests.raft.wild import run_wild, weather
from tests.simulation.planted import job_scenes, outage_scenes
from tests.simulation.planted.bugs import OF_CHECKPOINTS, OF_EXECUTORS, OF_HANDED_FILES, OF_STORES, PLANTABLE
from tests.simulation.planted.interface_runs import FURTHER_SEEDS, WITNESSES, Witness, broken_invariant
from tests.simulation.planted.loaded import plant_in_this_process

STALE_BUG_ERRORS = (NameError, AttributeError, TypeError)
"""A bug whose text no longer fits the code around it raises one of these, which is not the harm that it stands for."""


def first_error(play: Callable[[int], object], first_seed: int, seeds: int) -> str:
    try:
        for seed in range(first_seed, first_seed + seeds):
            play(seed)
    except AssertionError as error:
        return repr(error)
    return ""


DRAWN_RUNS: dict[str, Callable[[int], str]] = {
    "no-log-matching": partial(first_error, lambda seed: run_wild(seed, weather(seed)), 0),
    "leader-ready-at-old-commit": partial(first_error, lambda seed: Trial(seed, setting(seed)).run(), 1),
    "no-requeue-runs-twice": partial(broken_invariant, Witness("slurm", 26, "slurm-requeues-have-causes")),
    "evicted-call-repeats-unasked": partial(broken_invariant, Witness("calls", 29, "functions-run-once")),
}
"""Each plays so many small runs, of which the first has shown the bug, and returns the first failure."""


def harm_in(scene: Callable[[], SimCluster]) -> str:
    """Play the scene, and return what has gone wrong; empty if nothing."""
    try:
        sim = scene()
        sim.run(300)
        sim.check()
    except UnfitJob:
        raise
    except AssertionError as error:
        if isinstance(error.__cause__, STALE_BUG_ERRORS):
            raise
        return repr(error)
    return ""


harm_without_bugs = cache(harm_in)


@pytest.fixture(autouse=True)
def _unjudged(monkeypatch: pytest.MonkeyPatch) -> None:
    """These clusters are broken on purpose, so the plugin must not judge them again."""
    monkeypatch.setattr("mesos_actor.simulation.recording.current", None)


def test_every_bug_has_a_scene() -> None:
    with_own_tests = {bug.name for bug in (*OF_STORES, *OF_CHECKPOINTS, *OF_HANDED_FILES, *OF_EXECUTORS)}

    assert {*job_scenes.SCENES, *outage_scenes.SCENES, *DRAWN_RUNS, *WITNESSES, *with_own_tests} == set(PLANTABLE)


@pytest.mark.slow
@pytest.mark.parametrize("name", job_scenes.SCENES)
def test_a_scene_comes_to_harm_only_with_its_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert harm_without_bugs(job_scenes.SCENES[name]) == ""

    plant_in_this_process(PLANTABLE[name], monkeypatch)

    assert harm_in(job_scenes.SCENES[name]), "write the bug anew, so that users would suffer the same"


@pytest.mark.slow
def test_a_bug_that_uses_a_former_name_shows_no_harm(monkeypatch: pytest.MonkeyPatch) -> None:
    bug = PLANTABLE["eviction-costs-a-retry"]
    plant_in_this_process(bug._replace(new="elif former_name:"), monkeypatch)

    with pytest.raises(ActorFailed, match="former_name"):
        harm_in(job_scenes.SCENES[bug.name])


@pytest.mark.thorough
@pytest.mark.slow
@pytest.mark.parametrize("name", DRAWN_RUNS)
def test_a_drawn_run_fails_only_with_its_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        plant_in_this_process(PLANTABLE[name], patch)
        seeds = next((seeds for seeds in (1, 8, FURTHER_SEEDS) if DRAWN_RUNS[name](seeds)), None)

    assert seeds is not None, "write the bug anew, so that users would suffer the same"
    assert DRAWN_RUNS[name](seeds) == ""
