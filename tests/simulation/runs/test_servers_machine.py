"""The guide's state machine finds the usual mistakes in a scheduler of servers."""

from __future__ import annotations

import sys
from types import ModuleType
from typing import Any

import pytest
from hypothesis import Phase, seed, settings
from hypothesis.stateful import run_state_machine_as_test

from mesos_actor.simulation import recording
from mesos_actor.testing import SIM_SETTINGS
from tests.repetitions import thorough
from tests.simulation.test_testing_guide import PIECES, ROOT

pytestmark = pytest.mark.slow

SOURCE = (ROOT / "examples/mistakes/servers.py").read_text()
ENDS = "is_terminal(status.state) or is_lost(status.state)"
MISTAKES = {
    "waits for an unreachable server": (" or status.state is TaskState.UNREACHABLE", ""),
    "keeps a server that returns": ("self.kill(status.task_id, status.agent_id)", "pass"),
    "ignores a lost server": (ENDS, "is_terminal(status.state) and not is_lost(status.state)"),
    "ignores a failed server": (ENDS, f"({ENDS}) and status.state is not TaskState.FAILED"),
    "ignores a killed server": (ENDS, f"({ENDS}) and status.state is not TaskState.KILLED"),
    "never revives": ("self.revive()", "pass"),
    "never scales down": ("self.count = value", "self.count = max(self.count, value)"),
    "never reconciles": ("self.reconcile(", "print("),
}
"""Each is a text of the correct scheduler, and what replaces that text."""


def search(source: str, examples: int, monkeypatch: pytest.MonkeyPatch) -> None:
    servers = ModuleType("servers")
    exec(source, vars(servers))  # noqa: S102
    monkeypatch.setitem(sys.modules, "servers", servers)
    guide: dict[str, Any] = {"__name__": "guide"}
    exec(next(piece for piece in PIECES if "class ServersMachine" in piece), guide)  # noqa: S102

    chosen = settings(
        SIM_SETTINGS, max_examples=examples, stateful_step_count=10, database=None, phases=[Phase.generate]
    )
    run_state_machine_as_test(seed(1)(guide["ServersMachine"]), settings=chosen)


@pytest.mark.parametrize("mistake", [*list(MISTAKES)[:2], *thorough(list(MISTAKES)[2:])])
def test_a_mistake_shows_in_the_number_of_servers(mistake: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recording, "current", None)  # or the plugin would judge the example that has failed

    with pytest.raises(AssertionError, match=r"^\[('server\d+'(, )?)*\]"):
        search(SOURCE.replace(*MISTAKES[mistake]), 100, monkeypatch)


@pytest.mark.parametrize("examples", [10, *thorough([100])])
def test_the_correct_scheduler_passes(examples: int, monkeypatch: pytest.MonkeyPatch) -> None:
    search(SOURCE, examples, monkeypatch)
