"""The check for leaked descriptors fails for every leak, and for nothing else."""

import os
from pathlib import Path

import pytest

from tests.descriptors import same_descriptors


class Garbage:
    """Holds a descriptor in a cycle, so only the garbage collector closes it."""

    def __init__(self) -> None:
        self.descriptor = os.open(os.devnull, os.O_RDONLY)
        self.cycle = self

    def __del__(self) -> None:
        os.close(self.descriptor)


def fill_the_collectors_threshold() -> None:
    assert len([[] for _ in range(200_000)]) == 200_000


def test_a_leak_fails_although_another_descriptor_was_closed(tmp_path: Path) -> None:
    earlier = os.open(os.devnull, os.O_RDONLY)
    leaked = -1

    with pytest.raises(AssertionError, match=tmp_path.name), same_descriptors():
        os.close(earlier)
        leaked = os.open(tmp_path, os.O_RDONLY)

    os.close(leaked)


def test_a_leak_fails_although_the_collector_would_close_it() -> None:
    with pytest.raises(AssertionError, match=os.devnull), same_descriptors():
        Garbage()
        fill_the_collectors_threshold()


def test_the_garbage_of_an_earlier_test_is_no_fault() -> None:
    Garbage()

    with same_descriptors():
        fill_the_collectors_threshold()
