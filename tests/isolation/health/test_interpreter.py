"""The agent notices that its helper processes no longer start."""

import sys
from pathlib import Path

import pytest

from mesos_actor.isolation.health.interpreter import InterpreterCheck


@pytest.mark.parametrize(
    ("script", "cause"),
    [("", "No such file"), ("echo ImportError: gone >&2; exit 1", "ImportError: gone"), ("exit 3", "exit status 3")],
)
def test_a_host_takes_no_work_while_its_python_does_not_start(tmp_path: Path, script: str, cause: str) -> None:
    python = tmp_path / "python"
    python.symlink_to(sys.executable)
    check = InterpreterCheck(str(python))
    assert not check().text

    python.unlink()
    if script:
        python.write_text(f"#!/bin/sh\n{script}\n")
        python.chmod(0o700)
    assert cause in check().text
    assert check().blocks_launches

    python.write_text(f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
    python.chmod(0o700)
    assert not check().text
