"""The guide's own examples run: docs/python/simulator.md."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from mesos_actor.simulation.build import INVARIANTS
from mesos_actor.simulation.cluster.fault_builder import Faults

pytest_plugins = ["pytester"]

ROOT = Path(__file__).resolve().parents[2]
GUIDE = (ROOT / "docs/python/simulator.md").read_text()
INVARIANTS_PAGE = (ROOT / "docs/reference/invariants.md").read_text()
PIECES = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)


@pytest.mark.slow
def test_the_tests_of_the_guide_pass(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(str(ROOT / "examples" / "three_worlds"))
    monkeypatch.syspath_prepend(str(ROOT / "examples" / "mistakes"))
    for number, piece in enumerate(PIECES):
        if "def test_" in piece or "TestCase" in piece:
            (pytester.path / f"test_guide_{number}.py").write_text(piece)

    pytester.runpytest("-k", "not real").assert_outcomes(passed=9, deselected=1)


def test_the_other_pieces_of_the_guide_mean_something() -> None:
    others = [piece for piece in PIECES if "def test_" not in piece and "TestCase" not in piece]
    for piece in others:
        exec(piece, {})  # noqa: S102

    assert len(others) == 2


def test_every_invariant_and_every_fault_is_explained() -> None:
    sources = "".join(path.read_text() for path in (ROOT / "simulation").rglob("*.py"))
    listed = re.findall(r"`([a-z]+(?:-[a-z]+)+)`", "".join(re.findall(r"^\| `.*?\|", INVARIANTS_PAGE, re.MULTILINE)))
    faults = [
        name for name in vars(Faults) if not name.startswith("_") and name not in ("add", "host", "unmet", "check")
    ]

    assert [kind.name for kind in INVARIANTS if kind.name not in listed] == []
    assert [name for name in listed if f'"{name}' not in sources] == []
    assert [name for name in faults if f"`{name}(" not in GUIDE] == []
