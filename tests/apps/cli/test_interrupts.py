"""Ctrl-C prints no traceback, at whichever import of our programs it arrives."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

INTERRUPT = """
import os, signal, sys
signal.signal(signal.SIGINT, signal.default_int_handler)
class Interrupts:
    def __del__(self):
        signal.raise_signal(signal.SIGINT)
def hook(event, arguments):
    if event == "import" and arguments[0] == os.environ["AT"]:
        Interrupts() if os.environ["IN_FINALIZER"] else signal.raise_signal(signal.SIGINT)
sys.addaudithook(hook)
"""
COMMAND = (str(Path(sys.executable).with_name("mesos-actor")), "run", "--", "true")


def interrupted(tmp_path: Path, arguments: tuple[str, ...], at: str, in_finalizer: bool = False) -> tuple[int, str]:
    (tmp_path / "sitecustomize.py").write_text(INTERRUPT)
    env = os.environ | {"PYTHONPATH": str(tmp_path), "AT": at, "IN_FINALIZER": "1" * in_finalizer}
    ended = subprocess.run([sys.executable, *arguments], env=env, capture_output=True, text=True, check=False)
    return ended.returncode, ended.stderr


@pytest.mark.parametrize(
    "arguments", [COMMAND, ("-m", "mesos_actor", "tasks"), ("-m", "mesos_actor.apps.daemon", "{}")]
)
@pytest.mark.parametrize(
    ("at", "in_finalizer"), [("mesos_actor._version", False), ("msgspec", False), ("mesos_actor._version", True)]
)
def test_our_programs_end_quietly(tmp_path: Path, arguments: tuple[str, ...], at: str, in_finalizer: bool) -> None:
    assert interrupted(tmp_path, arguments, at, in_finalizer) == (130, "")


def test_a_program_that_imports_us_keeps_its_traceback(tmp_path: Path) -> None:
    assert "KeyboardInterrupt" in interrupted(tmp_path, ("-c", "import mesos_actor"), "mesos_actor._version")[1]
