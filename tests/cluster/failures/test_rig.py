"""Short runs of the rig that injects faults into real processes (tests/rig)."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.separate_hosts import why_impossible
from tests.isolation.confinement.needs import NEEDS_IMAGES
from tests.release.building import ROOT
from tests.rig.user.office import AS_NOBODY

LIMIT_S = 900
STORIES = (
    "submit,each,bug,joined-log,shared-folder,twice,elsewhere",
    "submit,one,file,later-job",
    "apply,steps,flaky,image,sidecar,stdout,follow,definition",
    "python,array,forgotten-package,workdir,folder,held,by-teammate",
    "cron,bug,suggested,by-name",
    "run,gang,secret",
    "sbatch,array,bug,stdout",
    "service,bug",
    "calls,tree",
    "actors,bug",
    "history-only,submit,bug,teammate,by-name,successor",
)


def run_rig(output: Path, *options: str, scenario: str = "short") -> subprocess.CompletedProcess[str]:
    if reason := why_impossible():
        pytest.skip(reason)
    command = [sys.executable, "-m", "tests.rig", scenario, "--seed", "1", "--output", str(output), *options]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=LIMIT_S)


@pytest.mark.thorough
def test_each_fault_of_a_storm_once_breaks_no_promise(tmp_path: Path) -> None:
    ended = run_rig(tmp_path)

    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "correct: 0 promises broken" in ended.stdout


@pytest.mark.thorough
@NEEDS_IMAGES
def test_the_random_user_gets_the_right_results_at_each_front_end(tmp_path: Path) -> None:
    if subprocess.run([*AS_NOBODY, "test", "-r", __file__], check=False).returncode:
        pytest.skip("not applicable: the user `nobody` may not read this checkout")

    ended = run_rig(tmp_path, "--story", *STORIES, scenario="user")

    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert f"correct: {len(STORIES)} of {len(STORIES)} stories passed" in ended.stdout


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
