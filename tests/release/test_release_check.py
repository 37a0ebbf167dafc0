"""scripts/release/release-check resumes, repeats what it is told to, and names what did not pass."""

import fcntl
import runpy
import signal
from pathlib import Path

import pytest

from tests.structure.sources import ROOT

SCRIPT = runpy.run_path(str(ROOT / "scripts/release/release-check"))


class Check:
    """The script with made-up rows, whose steps note that they ran."""

    def __init__(self, directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.directory, self.capsys = directory, capsys
        self.rows: dict[str, list[str]] = {}
        self.output = ""

    def __call__(self, *arguments: str) -> tuple[int, list[str]]:
        """Its exit status, and the steps that ran."""
        ran = self.directory / "ran"
        ran.write_text("")
        rows = [
            SCRIPT["Row"](name, "", [f"echo {name}{n} >>{ran}; {step}" for n, step in enumerate(steps, 1)], r"\d+ ok")
            for name, steps in self.rows.items()
        ]
        status = SCRIPT["main"](arguments, rows, self.directory)
        self.output = self.capsys.readouterr().out
        return status, ran.read_text().split()


@pytest.fixture
def check(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Check:
    return Check(tmp_path, capsys)


@pytest.mark.slow
def test_the_check_resumes_at_the_steps_that_have_not_passed(check: Check, tmp_path: Path) -> None:
    check.rows = {"a": ["echo 1 ok"], "b": ["echo 5 ok", f"cat {tmp_path}/mended", "echo 5 ok"]}

    assert check("--list") == (1, [])
    assert check() == (1, ["a1", "b1", "b2", "b3"])
    assert "2 of 3 steps passed" in check.output
    assert check("b") == (1, ["b2"])
    (tmp_path / "mended").write_text("7 ok")
    assert check() == (0, ["b2"])
    assert "| 2 × 5 ok; 7 ok |" in check.output
    assert check() == (0, [])


@pytest.mark.slow
def test_a_row_runs_again_if_it_is_named_or_its_command_has_changed(check: Check) -> None:
    check.rows = {"a": ["echo 1 ok"], "b": ["echo 1 ok", "echo 2 ok"]}
    check()

    assert check("b") == (0, ["b1", "b2"])
    check.rows["a"] = ["echo 3 ok"]
    assert check() == (0, ["a1"])


@pytest.mark.slow
def test_the_table_names_what_failed_and_what_was_not_run(check: Check) -> None:
    check.rows = {"a": ["echo 1 ok; false"], "b": ["echo needs root; exit 3"], "mute": ["true"], "d": ["echo 1 ok"]}

    assert check("a", "b", "mute") == (1, ["a1", "b1", "mute1"])
    assert check.output.endswith("Failed: a, mute.\nNot run: b, d.\n")
    assert "| needs root (" in check.output


def test_it_leaves_a_step_to_the_call_that_is_running_it(check: Check, tmp_path: Path) -> None:
    check.rows = {"a": ["echo 1 ok", "echo 2 ok"]}

    with (tmp_path / "a-1.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert check() == (1, ["a2"])


def test_a_step_can_be_interrupted_even_in_a_background_job(check: Check) -> None:
    check.rows = {"a": ["sh -c 'kill -INT $$; echo deaf' | grep deaf || echo 1 ok"]}

    before = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        assert check() == (0, ["a1"])
    finally:
        signal.signal(signal.SIGINT, before)
