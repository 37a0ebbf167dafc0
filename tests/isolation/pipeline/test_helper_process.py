"""The process that works on somebody else's bytes ends with whoever started it."""

import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import os, sys
from pathlib import Path
from mesos_actor.isolation.pipeline.helper_process import answer
sys.stdin.read()
answer(lambda source: Path(sys.argv[1]).write_text("worked"), 1 << 30, None)
"""


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.parametrize("agent_lives", [True, False])
def test_process_whose_agent_died_before_it_was_ready_does_nothing(tmp_path: Path, agent_lives: bool) -> None:
    sign = tmp_path / "sign"
    argv = [sys.executable, "-c", PROGRAM, str(sign)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        if not agent_lives:
            process.stdout.close()
        process.stdin.close()
        process.wait(60)

    assert sign.exists() == agent_lives
