"""Whether the teams got their shares, which is no promise that the judge checks."""

import statistics
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from tests.rig.checks import Claim
from tests.rig.lab.layout import TEAMS

WINDOW_S = 300
MAX_DEVIATION = 0.2
MIN_CONTESTED_SHARE = 0.9


class Sample(NamedTuple):
    at_s: float
    total_cpus: float
    cpus_by_team: dict[str, float]
    do_all_teams_wait: bool


def measure_deviation(samples: Sequence[Sample]) -> float:
    """Return by what fraction the worst-off team's cpus fell short of an equal share."""
    held = [sum(sample.cpus_by_team.get(team.name, 0) for sample in samples) for team in TEAMS]
    return 1 - min(held) / statistics.mean(held)


def judge_shares(samples: Sequence[Sample]) -> Iterator[Claim]:
    contested = [sample for sample in samples if sample.do_all_teams_wait]
    if not contested:
        yield Claim(holds=False, text="the teams never both had work waiting")
        return

    share = len(contested) / len(samples)
    use = statistics.mean(sum(sample.cpus_by_team.values()) / sample.total_cpus for sample in contested)
    yield Claim(share >= MIN_CONTESTED_SHARE, f"both teams waited {share:.0%} of the day, with {use:.0%} in use")

    last_start_s = max(contested[0].at_s, contested[-1].at_s - WINDOW_S)
    starts_s = [sample.at_s for sample in contested if sample.at_s <= last_start_s]
    windows = ([sample for sample in contested if 0 <= sample.at_s - start_s < WINDOW_S] for start_s in starts_s)
    worst = max(map(measure_deviation, windows))
    text = f"shares within {measure_deviation(contested):.0%}, and in any {WINDOW_S} s within {worst:.0%}"
    yield Claim(worst <= MAX_DEVIATION, text)
