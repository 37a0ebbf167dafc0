"""The measure of the search counts only the bugs that break a run by themselves, and needs few runs."""

from collections.abc import Callable, Sequence

import pytest

from tests.simulation.planted.search import NO_VERDICT, GroupSearch

NAMES = {f"bug{number}" for number in range(64)}


@pytest.mark.parametrize(
    ("outcome", "found", "max_runs"),
    [
        pytest.param(lambda bugs: "", set(), 1, id="harmless"),
        pytest.param(lambda bugs: "lost" * ("bug7" in bugs), {"bug7"}, 14, id="one"),
        pytest.param(lambda bugs: "lost" * bool({"bug7", "bug9"} & bugs), {"bug7", "bug9"}, 24, id="either"),
        pytest.param(lambda bugs: "lost" * ({"bug7", "bug9"} <= bugs), set(), 14, id="only together"),
        pytest.param(lambda bugs: "lost", set(), 2, id="also without a bug"),
        pytest.param(lambda bugs: NO_VERDICT * ("bug7" in bugs), set(), 14, id="a crashed process"),
        pytest.param(lambda bugs: "lost" * (len(bugs) > 1), set(), 30, id="out of time"),
    ],
)
def test_a_bug_is_found_only_alone(outcome: Callable[[set[str]], str], found: set[str], max_runs: int) -> None:
    runs: list[int] = []

    def play(seed: int, names: Sequence[str]) -> str:
        runs.append(seed)
        return outcome(set(names))

    search = GroupSearch(NAMES, play, has_time=lambda: len(runs) < 30)
    search.try_seed(0)

    assert NAMES - search.missing == found
    assert len(runs) <= max_runs
