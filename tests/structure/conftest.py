"""Keeps the garbage collector away from the parsed sources, whose millions of nodes have no cycles."""

import gc
from pathlib import Path

import pytest

from tests.structure import sources

HERE = Path(__file__).resolve().parent


def pytest_runtest_setup() -> None:
    """Collections would scan the nodes again and again while the sources are parsed."""
    gc.disable()


def pytest_runtest_teardown(nextitem: pytest.Item | None) -> None:
    """Free the nodes after the last test of this folder, before the garbage collector runs again."""
    if nextitem is None or not nextitem.path.is_relative_to(HERE):
        sources.nodes.cache_clear()
        sources.tree.cache_clear()
        gc.enable()
