"""A driver's mounts and hooks on a real kernel."""

import subprocess
import sys
from pathlib import Path

import pytest

from mesos_actor.isolation.confinement.plan import Confinement, fields_of

pytestmark = pytest.mark.cgroup
HOOK = """
import json, os, sys
root = json.load(open(json.load(sys.stdin)["bundle"] + "/config.json"))["root"]["path"]
(library,) = os.listdir(root + "/lib")
os.symlink(library, root + "/lib/libcuda.so.1")
"""


def test_a_hook_finds_the_root_with_the_drivers_files_and_leaves_nothing_on_the_host(tmp_path: Path) -> None:
    for name in ("root", "bundle"):
        (tmp_path / name).mkdir()
    (tmp_path / "library").write_text("driver")
    hook = {"path": sys.executable, "args": [sys.executable, "-S", "-c", HOOK], "env": {}, "timeout_s": 600}
    fields = fields_of(Confinement(root=str(tmp_path / "root"), read_only_root=True)) | {
        "driver_mounts": [{"source": str(tmp_path / "library"), "target": "/lib/libcuda.so.570", "read_only": True}],
        "hooks": {"bundle": str(tmp_path / "bundle"), "programs": [hook]},
    }
    program = f"from mesos_actor.isolation.confinement.entry import enter; enter({fields!r})"

    output = subprocess.check_output([sys.executable, "-c", f"{program}; print(open('/lib/libcuda.so.1').read())"])

    assert output == b"driver\n"
    assert not any((tmp_path / "bundle").iterdir())
