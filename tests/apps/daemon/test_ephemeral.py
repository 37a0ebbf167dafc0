"""The work directory of an ephemeral agent."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

AGENT = """
import sys, pathlib, types
from mesos_actor.apps.daemon.ephemeral import own_work_dir
with own_work_dir(types.SimpleNamespace(sources=["work_dir"], work_dir=pathlib.Path(sys.argv[1]))) as directory:
    print(directory, flush=True)
    sys.stdin.read()
"""


@pytest.mark.skipif(not shutil.which("systemd-tmpfiles"), reason="needs systemd-tmpfiles")
def test_the_cleaning_of_temporary_files_spares_it(tmp_path: Path) -> None:
    command = [sys.executable, "-c", AGENT, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as agent:
        assert agent.stdout
        files = [Path(agent.stdout.readline().strip(), "own"), tmp_path / "other"]
        for file in files:
            file.touch()

        subprocess.run(["systemd-tmpfiles", "--clean", "-"], input=f"e {tmp_path} - - - 0\n", text=True, check=True)

        assert [file.exists() for file in files] == [True, False]
