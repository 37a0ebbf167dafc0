"""docs/python/schedulers.md quotes its examples truly, and their tests pass."""

import re
from pathlib import Path

import pytest

pytest_plugins = ["pytester"]

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = [ROOT / "examples/mapreduce", ROOT / "examples/replicas"]
SOURCES = "".join(path.read_text() for folder in FOLDERS for path in folder.glob("[a-z]*.*"))


def test_the_steps_of_the_guide_are_the_code_of_the_examples() -> None:
    steps = (ROOT / "docs/python/schedulers.md").read_text()
    _hello, *blocks = re.findall(r"```(?:python|toml)\n(.*?)```", steps, re.DOTALL)
    pieces = [piece for block in blocks for piece in block.split("\n\n\n")]

    assert len(pieces) > 10
    assert [piece for piece in pieces if "".join(piece.split()) not in "".join(SOURCES.split())] == []


def test_the_examples_import_only_public_names() -> None:
    assert set(re.findall(r"(?:from|import) (mesos_actor\S*)", SOURCES)) == {"mesos_actor", "mesos_actor.testing"}


@pytest.mark.slow
def test_the_simulated_tests_of_the_examples_pass(pytester: pytest.Pytester) -> None:
    pytester.runpytest_subprocess(*FOLDERS, "-k", "not real").assert_outcomes(passed=12, deselected=1)
