"""Divides the seeds or examples of a test between every run of scripts/test and `--thorough`."""

from __future__ import annotations

from collections.abc import Iterable

import pytest


def thorough(values: Iterable[object]) -> list[object]:
    """Return the values as parameters of a test that only `scripts/test --thorough` runs."""
    return [pytest.param(value, marks=pytest.mark.thorough) for value in values]
