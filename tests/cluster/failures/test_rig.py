"""Short runs of the rig that injects faults into real processes (tests/rig)."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.separate_hosts import why_impossible
from tests.release.building import ROOT

LIMIT_S = 900


def run_rig(output: Path, *options: str) -> subprocess.CompletedProcess[str]:
    if reason := why_impossible():
        pytest.skip(reason)
    command = [sys.executable, "-m", "tests.rig", "short", "--seed", "1", "--output", str(output), *options]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=LIMIT_S)


def test_each_fault_of_a_storm_once_breaks_no_promise(tmp_path: Path) -> None:
    ended = run_rig(tmp_path)

    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "correct: 0 promises broken" in ended.stdout


@pytest.mark.thorough
def test_a_flooding_client_ends_no_master_and_forces_no_election(tmp_path: Path) -> None:
    ended = run_rig(tmp_path, "--faults", "flood")

    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "correct: 1 terms with a leader" in ended.stdout


@pytest.mark.thorough
def test_a_planted_loss_is_found(tmp_path: Path) -> None:
    ended = run_rig(tmp_path, "--faults", "cordon", "--plant-loss")

    assert ended.returncode == 1
    assert re.search(r"WRONG: .*outcomes-are-true", ended.stdout), ended.stdout
    assert re.search(r"WRONG: \d+ untrue status updates", ended.stdout), ended.stdout
