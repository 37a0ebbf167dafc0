"""Runs a script in bash, in which `run` and `submit` both start a command and fetch its results."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.real_cluster import LIMIT_S, Cluster

FUNCTIONS = """
run() { mesos-actor run --cpus 0.1 "$@"; }
submit() { job=$(mesos-actor submit --cpus 0.1 "$@") && mesos-actor wait "$job" >&2; }
"""
FRONT_ENDS = pytest.mark.parametrize("front_end", ["run", "submit"])


def shell(shared: Cluster, here: Path, script: str) -> subprocess.CompletedProcess[str]:
    env = shared.environment() | {"PATH": f"{Path(sys.executable).parent}:{os.defpath}"}
    return subprocess.run(
        ["bash", "-c", FUNCTIONS + script],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        cwd=here,
        env=env,
        timeout=LIMIT_S,
    )


def files_in(folder: Path) -> dict[str, str]:
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}
