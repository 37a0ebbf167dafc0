"""Divides the seeds or examples of a test between `scripts/test --all` and `--thorough`."""

import os
from collections.abc import Iterable

import pytest


def thorough(values: Iterable[object]) -> list[object]:
    """Return the values as parameters of a test that only `scripts/test --thorough` runs."""
    return [pytest.param(value, marks=pytest.mark.thorough) for value in values]


def seeds(daily: int, total: int) -> list[object]:
    """Return `total` seeds, of which all but the first `daily` are thorough. `SIM_SEEDS=N` gives N daily ones."""
    if "SIM_SEEDS" in os.environ:
        return list(range(int(os.environ["SIM_SEEDS"])))
    return [*range(daily), *thorough(range(daily, total))]
