"""Every run that once broke something: with its planted bug it still does, without it ends well.

A file whose bug does not break the same any more has lost its meaning, because messages are counted differently by now:
search for it again with `python -m tests.simulation.planted_bugs --starts 1 --write tests/simulation/regressions NAME`.
"""

from pathlib import Path

import pytest

from mesos_actor.simulation.runs.replay import read_replay
from mesos_actor.simulation.runs.trial import play
from tests.simulation import bugs

FILES = sorted((Path(__file__).parent / "regressions").glob("*.json"))


@pytest.mark.slow
@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_a_regression_replay_passes(path: Path) -> None:
    replay = read_replay(path)
    assert replay.trial is not None

    run = play(replay.trial)

    assert run.broken is None
    assert run.slowness == {}


@pytest.mark.slow
@pytest.mark.parametrize("path", [path for path in FILES if read_replay(path).bug], ids=lambda path: path.stem)
def test_a_regression_replay_fails_the_same_way_with_its_bug(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    replay = read_replay(path)
    assert replay.trial is not None
    getattr(bugs, replay.bug)(monkeypatch)

    broken = play(replay.trial).broken

    assert broken is not None, "search for it again, see above"
    assert broken.what == replay.broken.what


def test_regression_replays_exist() -> None:
    assert len(FILES) >= 6
