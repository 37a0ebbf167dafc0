"""Environments are built from a folder of wheels, reused and evicted."""

import json
import subprocess
import zipfile
from pathlib import Path

import pytest

from mesos_actor.features.calls.shell.bootstrap import MAX_CACHED, VERSION, cached
from mesos_actor.features.calls.shell.environments import describe_environment


def test_an_environment_is_built_once_and_kept_while_in_use(tmp_path: Path) -> None:
    cache, path = tmp_path / "cache", tmp_path / "solver-1-py3-none-any.whl"
    cache.mkdir(0o700)
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr("solver.py", "")
        wheel.writestr("solver-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: solver\nVersion: 1\n")
        wheel.writestr("solver-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr("solver-1.dist-info/RECORD", "")
    wanted = describe_environment(["--no-index", f"--find-links {tmp_path}", "solver", "Mesos_Actor>=1"], None)
    built = cached(cache, **json.loads(wanted))
    path.unlink()
    for number in range(MAX_CACHED + 2):
        (cache / str(number)).mkdir()
        (cache / str(number) / "ready").touch()
    with pytest.raises(OSError, match="absent"):
        cached(cache, VERSION, "--no-index\nabsent")
    assert len(list(cache.glob("*/ready"))) <= MAX_CACHED
    assert cached(cache, **json.loads(wanted)) == built
    subprocess.run([built / "bin/python", "-I", "-c", "import solver, mesos_actor, zmq"], check=True)


def test_a_cache_that_others_can_change_is_refused(tmp_path: Path) -> None:
    tmp_path.chmod(0o777)
    with pytest.raises(PermissionError, match="other users"):
        cached(tmp_path, VERSION, "")
