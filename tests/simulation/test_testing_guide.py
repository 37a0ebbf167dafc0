"""The examples of the simulator's two guides run, and so do those of its part of docs/reference/python.md."""

import re
import sys
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
from hypothesis import Phase, seed, settings
from hypothesis.stateful import run_state_machine_as_test

from mesos_actor.simulation import recording
from mesos_actor.simulation.build import INVARIANTS
from mesos_actor.simulation.cluster.fault_builder import Faults
from mesos_actor.testing import SIM_SETTINGS
from tests.repetitions import thorough

pytest_plugins = ["pytester"]

ROOT = Path(__file__).resolve().parents[2]
_, RULES = (ROOT / "docs/reference/python.md").read_text().split("\n## The simulator\n")
GUIDE = (ROOT / "docs/python/simulator.md").read_text() + (ROOT / "docs/python/fault-search.md").read_text() + RULES
INVARIANTS_PAGE = (ROOT / "docs/reference/invariants.md").read_text()
PIECES = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)
SERVERS = (ROOT / "examples/mistakes/servers.py").read_text()
ENDS = "is_terminal(status.state) or is_lost(status.state)"
ON_UPDATE = "status: Status) -> None:"
MISTAKES = {
    "waits for an unreachable server": (" or status.state is TaskState.UNREACHABLE", ""),
    "keeps a server that returns": ("self.kill(status.task_id, status.agent_id)", "pass"),
    "ignores a lost server": (ON_UPDATE, f"{ON_UPDATE}\n        if is_lost(status.state): return"),
    "ignores a failed server": (ENDS, f"({ENDS}) and status.state is not TaskState.FAILED"),
    "ignores a killed server": (ENDS, f"({ENDS}) and status.state is not TaskState.KILLED"),
    "ignores a finished server": (ENDS, f"({ENDS}) and status.state is not TaskState.FINISHED"),
    "forgets its count": ('self.persist("count", ', "print("),
    "never revives": ("self.revive()", "pass"),
    "never scales down": ("self.count = value", "self.count = max(self.count, value)"),
    "never reconciles": ("self.reconcile(", "print("),
}
"""Each is a text of the correct scheduler, and what replaces that text."""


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


def search_servers(source: str, examples: int, monkeypatch: pytest.MonkeyPatch) -> None:
    servers = ModuleType("servers")
    exec(source, vars(servers))  # noqa: S102
    monkeypatch.setitem(sys.modules, "servers", servers)
    guide: dict[str, Any] = {"__name__": "guide"}
    exec(next(piece for piece in PIECES if "class ServersMachine" in piece), guide)  # noqa: S102

    chosen = settings(
        SIM_SETTINGS, max_examples=examples, stateful_step_count=10, database=None, phases=[Phase.generate]
    )
    run_state_machine_as_test(seed(1)(guide["ServersMachine"]), settings=chosen)


@pytest.mark.slow
@pytest.mark.parametrize("mistake", [*list(MISTAKES)[:2], *thorough(list(MISTAKES)[2:])])
def test_a_mistake_shows_in_the_number_of_servers(mistake: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recording, "current", None)  # or the plugin would judge the example that has failed

    with pytest.raises(AssertionError, match=r"^wanted \d servers, found \[('server\d+'(, )?)*\]"):
        search_servers(SERVERS.replace(*MISTAKES[mistake]), 100, monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize("examples", [10, *thorough([100])])
def test_the_correct_scheduler_of_servers_passes(examples: int, monkeypatch: pytest.MonkeyPatch) -> None:
    search_servers(SERVERS, examples, monkeypatch)
