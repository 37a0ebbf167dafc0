"""The default search finds every mistake of examples/mistakes, and none in the correct programs."""

import pytest
from gallery import EXHIBITS, Exhibit, search

from tests.structure.sources import ROOT

MISTAKES = [
    pytest.param(exhibit, mistake, id=mistake.__name__, marks=pytest.mark.thorough if number else ())
    for exhibit in EXHIBITS
    for number, mistake in enumerate(exhibit.mistakes)
]
"""A search takes seconds, so the default tests try only each program's first mistake."""


@pytest.mark.slow
@pytest.mark.parametrize(("exhibit", "mistake"), MISTAKES)
def test_a_mistake_is_found_by_faults_that_the_correct_program_survives(exhibit: Exhibit, mistake: type) -> None:
    plans, failure = search(exhibit.story, mistake, seed=0)
    assert failure is not None

    same_faults = plans[-1].copy()
    same_faults.must_strike = False  # another program starts other executors
    exhibit.story(exhibit.correct, same_faults)


@pytest.mark.slow
@pytest.mark.parametrize("examples", [4, pytest.param(100, marks=pytest.mark.thorough)])
@pytest.mark.parametrize("exhibit", EXHIBITS, ids=lambda exhibit: exhibit.correct.__name__)
def test_a_correct_program_raises_no_alarm(exhibit: Exhibit, examples: int) -> None:
    assert search(exhibit.story, exhibit.correct, seed=0, examples=examples).failure is None


def test_the_guide_names_every_mistake() -> None:
    guide = (ROOT / "docs/python/fault-search.md").read_text()
    names = [mistake.__name__ for exhibit in EXHIBITS for mistake in exhibit.mistakes]

    assert [name for name in names if f"`{name}`" not in guide] == []
