"""Draws stories so that each has many pairs of values that no earlier story had."""

import itertools
import random
from collections.abc import Iterable
from dataclasses import dataclass

from tests.rig.user.values import CONFLICTS, FACTORS, VALUES

WAVE_SIZE = 10
PLAIN = {factor: next(iter(values)) for factor, values in FACTORS.items()}
FRONT_ENDS = [*FACTORS["front_end"], "submit", "submit", "apply", "python"]
"""The front ends that take more values are drawn more often."""

Pair = frozenset[str]


def _expand(words: str) -> list[str]:
    names = []
    for word in words.split():
        names += list(FACTORS[word])[1:] if word in FACTORS else [word]
    return names


REASONS_AGAINST = {
    Pair(pair): conflict.reason
    for conflict in CONFLICTS
    for pair in itertools.product(_expand(conflict.these), _expand(conflict.those))
}


def list_pairs(names: Iterable[str]) -> set[Pair]:
    return {Pair(pair) for pair in itertools.combinations(names, 2)}


@dataclass(frozen=True)
class Story:
    choices: dict[str, str]
    """Factor -> the name of its value."""

    @classmethod
    def parse(cls, text: str) -> Story:
        """Read values such as `run,gang,bug`. The other factors are plain. Raises ValueError."""
        names = text.split(",")
        choices = PLAIN | {factor: name for factor, values in FACTORS.items() for name in names if name in values}
        if unused := set(names) - set(choices.values()):
            raise ValueError(f"{min(unused)} is no value, or its factor has two; see tests/rig/user/values.py")
        for pair in list_pairs(choices.values()) & REASONS_AGAINST.keys():
            raise ValueError(f"{' and '.join(sorted(pair))} do not go together: {REASONS_AGAINST[pair]}")
        return cls(choices)

    def __str__(self) -> str:
        return ",".join(name for factor, name in self.choices.items() if name != PLAIN[factor] or factor == "front_end")

    def __getitem__(self, factor: str) -> str:
        return self.choices[factor]

    def has(self, *names: str) -> bool:
        """Whether the story has any of these values."""
        assert VALUES.keys() >= set(names), names
        return any(name in self.choices.values() for name in names)


def _draw_story(rng: random.Random, given: dict[str, str], covered: set[Pair]) -> Story:
    choices = dict(given)
    for factor in (factor for factor in FACTORS if factor not in given):
        gains = {}
        for name in FACTORS[factor]:
            pairs = {Pair((name, chosen)) for chosen in choices.values()}
            if pairs.isdisjoint(REASONS_AGAINST):
                gains[name] = len(pairs - covered) + rng.random()
        choices[factor] = max(gains, key=gains.__getitem__)
    return Story(choices)


def draw_stories(seed: int, count: int) -> list[Story]:
    rng = random.Random(seed)
    faults = list(FACTORS["fault"])
    front_ends = rng.sample(FRONT_ENDS, len(FRONT_ENDS))
    covered: set[Pair] = set()
    stories = []
    for number in range(count):
        given = {"fault": faults[number // WAVE_SIZE % len(faults)], "front_end": front_ends[number % len(front_ends)]}
        story = _draw_story(rng, given, covered)
        covered |= list_pairs(story.choices.values())
        stories.append(story)
    return stories
