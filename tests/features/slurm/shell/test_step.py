"""The tasks of a step on one node."""

import os
import pickle
import subprocess
import sys
from pathlib import Path

import pytest

from mesos_actor.features.slurm.shell.nodes.step import Step
from mesos_actor.protocol.environment import SANDBOX
from tests.features.slurm.jobs import allocation
from tests.patience import PATIENCE_S

PROGRAM = """
import pickle, sys
from mesos_actor.features.slurm.shell.nodes.step import run
sys.exit(run(*pickle.load(sys.stdin.buffer), report=lambda task: None, is_below_script=False))
"""
"""A step takes over the signals of its process."""


@pytest.mark.parametrize(("last_rank", "expected"), [(9, b"0: hello\n"), (10, b" 0: hello\n")])
def test_labels_are_as_wide_as_the_last_rank_on_any_node(tmp_path: Path, last_rank: int, expected: bytes) -> None:
    step = Step(
        number=0,
        argv=["echo", "hello"],
        directory=str(tmp_path),
        env={"PATH": os.defpath},
        nodes=[0, 1],
        tasks=[1, last_rank],
        gpus=[[], []],
        gpus_per_task=0,
        files=["", "", ""],
        appends=False,
        flags=["label"],
        limit_s=0,
        umask=0o022,
    )
    plan = pickle.dumps((allocation("-N2"), step))
    env = os.environ | {SANDBOX: str(tmp_path)}

    assert subprocess.check_output([sys.executable, "-c", PROGRAM], input=plan, env=env, timeout=PATIENCE_S) == expected
