"""sim and replay on the command line."""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest.mock import Mock

import pytest

from mesos_actor.runtime.local_processes import Ended
from mesos_actor.simulation.drawing.trials import draw_trial
from mesos_actor.simulation.runs import fuzzer
from mesos_actor.simulation.runs.replay import Replay
from mesos_actor.simulation.runs.trial import Broken, ClusterShape, Trial, TrialRun, play
from tests.cluster.in_process import run_command
from tests.cluster.real_cluster import LIMIT_S
from tests.simulation import bugs

REGRESSIONS = Path(__file__).resolve().parents[2] / "simulation" / "regressions"
FILE = REGRESSIONS / "tasks_are_not_recovered.json"


def command(*arguments: str, cwd: Path) -> Ended:
    with tempfile.TemporaryDirectory() as directory:
        out, err = Path(directory, "out"), Path(directory, "err")
        status = run_command(arguments, dict(os.environ), cwd, out, err, LIMIT_S)
        return Ended(status, out.read_text(), err.read_text())


@pytest.mark.thorough
@pytest.mark.slow
def test_runs_and_their_faults_are_counted(tmp_path: Path) -> None:
    line = [sys.executable, "-m", "mesos_actor", "sim", "--runs", "3", "--jobs", "2", "--seed", "12"]
    ended = subprocess.run(line, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert ended.returncode == 0, ended
    assert ended.stdout.startswith("3 runs, ")
    assert "faults that occurred: " in ended.stdout and "rare branches taken: " in ended.stdout
    assert list(tmp_path.iterdir()) == []


def test_a_search_uses_all_cores(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    search = Mock(return_value=fuzzer.Seen())
    monkeypatch.setattr(fuzzer, "search", search)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _pid: {0, 2, 5})

    assert command("sim", cwd=tmp_path).status == 0
    assert search.call_args.args[:2] == (range(100), 3)


@pytest.mark.slow
def test_a_run_that_breaks_something_ends_with_its_story_and_a_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bugs.accepted_resources_are_offered_again(monkeypatch)

    ended = command("sim", "--runs", "20", "--jobs", "1", "--seed", "4", cwd=tmp_path)

    assert ended.status == 1, ended
    assert "nothing-promised-twice" in ended.out
    assert "again: mesos-actor replay .sim-failures/" in ended.out
    assert len(list((tmp_path / ".sim-failures").glob("*.json"))) == 1


@pytest.mark.slow
def test_a_search_can_list_all_failures_and_the_lines_that_it_missed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def play_seed(seed: int, *, queues: bool, strict: bool) -> TrialRun:
        run = play(Trial(shape=ClusterShape(masters=1, agents=1), bad_us=1))
        run.error = AssertionError("it is odd") if seed % 2 else None
        return run

    monkeypatch.setattr(fuzzer, "play_seed", play_seed)

    ended = command("sim", "--runs", "4", "--jobs", "1", "--keep-going", "--reach", "missed.txt", cwd=tmp_path)

    assert ended.status == 1, ended
    assert "2 of 4 runs failed:\n  seed 1: it is odd\n  seed 3: it is odd\n" in ended.out
    assert re.search(r"^actors +\d+ +\d+ +[1-4]\d\.\d%$", ended.out, re.MULTILINE)
    missed = (tmp_path / "missed.txt").read_text()
    assert re.search(
        r"actors/master_parts/access/invitations.py:\d+: Invitations.on_join: \d+ missed: never called", missed
    )
    assert "Invitations.__init__" not in missed


@pytest.mark.slow
def test_own_files_are_played_through_bad_days(tmp_path: Path) -> None:
    (tmp_path / "db.toml").write_text('name = "db"\nshell = "exec serve $PORT0"\nports = 1\nsecrets = ["password"]')
    (tmp_path / "sweep.toml").write_text('name = "sweep"\n[[task]]\nname = "t"\ncommand = ["train"]\ninstances = 3')

    ended = command("sim", "db.toml", "sweep.toml", "--runs", "3", "--hosts", "1", "--task-time", "4m", cwd=tmp_path)

    assert ended.status == 0, ended
    assert re.search(r"^db +[1-3] +mean [1-9]", ended.out, re.MULTILINE), ended
    assert re.search(r"^sweep +0 +0 +mean [1-9]", ended.out, re.MULTILINE), ended
    assert "The worst day (--seed " in ended.out


def test_an_own_file_that_can_never_start_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "big.toml").write_text('name = "big"\nshell = "serve"\ngpus = 1')

    ended = command("sim", "big.toml", "--hosts", "1", cwd=tmp_path)

    assert ended.status == 1, ended
    assert "big can never start: it needs gpus:1" in ended.err


def test_a_replay_that_ends_well_says_so(tmp_path: Path) -> None:
    ended = command("replay", str(FILE), "--svg", "picture.svg", cwd=tmp_path)

    assert ended.status == 0, ended
    assert "with the planted bug tasks_are_not_recovered" in ended.err
    assert (tmp_path / "picture.svg").read_text().startswith("<svg")


def test_diff_shows_the_first_difference_from_the_run_without_faults(tmp_path: Path) -> None:
    ended = command("replay", str(FILE), "--diff", "calm", "--until", "4.5", cwd=tmp_path)

    assert "differs:" in ended.out and "\n+ " in ended.out, ended


def test_a_diagram_and_a_trace_are_printed(tmp_path: Path) -> None:
    ended = command("replay", str(FILE), "--mermaid", "--trace", "--until", "3", cwd=tmp_path)

    assert "0.000000 start master" in ended.out, ended
    assert "sequenceDiagram" in ended.out


@pytest.mark.parametrize(
    ("options", "told"),
    [
        (("sim", "--runs", "0"), "not a whole number"),
        (("sim", "--check", "--keep-going"), "has no effect with --check"),
        (("sim", "--hosts", "2"), "has no effect without job files"),
        (("replay", "nowhere.json"), "cannot be read"),
        (("replay", str(FILE), "--diff", "other"), "the run without faults"),
        (("replay", str(FILE), "--pdb"), "--until"),
        (("replay", "README.json"), "is not a replay file"),
        (("replay", "test.json", "--diff", "calm"), "which pytest plays"),
        (("replay", "old.json"), "format 99"),
    ],
)
def test_invalid_arguments_are_refused_with_the_fix(options: tuple[str, ...], told: str, tmp_path: Path) -> None:
    (tmp_path / "README.json").write_text("[]")
    trial, _ = draw_trial(0)
    test = Replay(broken=Broken("liveness", "x"), test="test_mine.py::test_it")
    old = Replay(broken=Broken("liveness", "x"), trial=trial, format=99)
    (tmp_path / "test.json").write_text(test.to_json())
    (tmp_path / "old.json").write_text(old.to_json())

    ended = command(*options, cwd=tmp_path)

    assert ended.status == 2, ended
    assert told in ended.err.replace("\n", " ")
