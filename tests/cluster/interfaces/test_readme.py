"""The README's scheduler and training run on a real cluster, and the README's test finds that scheduler's mistake."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.members import become_member
from tests.cluster.real_cluster import LIMIT_S, Cluster, until

README = (Path(__file__).resolve().parents[3] / "README.md").read_text()
PROGRAMS: dict[str, str] = dict(re.findall(r"```python\n# (\S+)\n(.*?)```", README, re.DOTALL))
"""The text of each file, by its name."""
REACHABLE_TASKS = 'sum(task.state != "UNREACHABLE" for task in self.tasks.values())'
TRAINING = """
import pathlib, sys, time
step = pathlib.Path("out/step")
if step.exists():
    print("went on from step", step.read_text())
    sys.exit()
step.write_text("90")
print("saved", flush=True)
time.sleep(600)
"""


def run_the_test(directory: Path, scheduler: str) -> subprocess.CompletedProcess[str]:
    (directory / "frames.py").write_text(scheduler)
    (directory / "test_frames.py").write_text(PROGRAMS["test_frames.py"])
    command = [sys.executable, "-m", "pytest", "--hypothesis-seed=1"]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=10 * LIMIT_S)


def without_numbers(text: str) -> str:
    """Which tasks and hosts are hit, when, and among how many faults, depends on hypothesis' version and profile."""
    text = re.sub(r"1 of \d+ faults was", "1 fault was", text)
    return re.sub(r"(frame-\d+(, )?)+|\d[\d.]*", "N", text)


@pytest.mark.readme
def test_the_scheduler_runs_its_tasks_for_a_member(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent(resources="cpus:24;mem:2048")
    become_member(bare)

    command = [sys.executable, bare.write_file("frames.py", PROGRAMS["frames.py"])]
    printed = subprocess.check_output(command, env=bare.environment(), text=True, timeout=2 * LIMIT_S)

    assert printed == "12 frames\n"


def test_the_training_goes_on_after_a_preemption(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent(resources="cpus:2;mem:2048")
    (bare.directory / "code").mkdir()
    bare.write_file("code/train.py", TRAINING)
    ((submit, wait, shown),) = re.findall(
        r"^\$ mesos-actor (.* --checkpoint .*)\n\$ mesos-actor (.*)\n(.*)", README, re.M
    )

    bare.ok(*shlex.split(submit))
    until(lambda: "saved" in bare.cli("logs", "train").out, "the first attempt has saved")
    bare.ok("run", "--priority", "10", "--cpus", "2", "--", "true")
    bare.ok(*shlex.split(wait))

    # The line comes from the history, which hears of an attempt a moment after its end.
    line = re.compile(shown.replace("3h", r"[\w.]+"))
    until(lambda: line.search(bare.cli(*shlex.split(wait)).err), "wait reports the preemption")
    assert "went on from step 90" in bare.ok("logs", "train")


def test_the_test_prints_the_report_that_is_shown(tmp_path: Path) -> None:
    (shown,) = re.findall(r"```text\n(.*?)```", README, re.DOTALL)

    ended = run_the_test(tmp_path, PROGRAMS["frames.py"])

    assert ended.returncode == 1, ended
    assert without_numbers(shown) in without_numbers(ended.stdout)


@pytest.mark.thorough
def test_the_test_passes_once_the_mistake_is_mended(tmp_path: Path) -> None:
    mended = PROGRAMS["frames.py"].replace("len(self.tasks)", REACHABLE_TASKS)

    ended = run_the_test(tmp_path, mended)

    assert ended.returncode == 0, ended.stdout
