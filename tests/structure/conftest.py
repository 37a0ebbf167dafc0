"""Frees the parsed sources after the tests of the structure."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.structure import sources

HERE = Path(__file__).resolve().parent


def pytest_runtest_teardown(nextitem: pytest.Item | None) -> None:
    """Every later full collection would scan their millions of nodes, and pytest ends with several of them."""
    if nextitem is None or not nextitem.path.is_relative_to(HERE):
        sources.nodes.cache_clear()
        sources.tree.cache_clear()
