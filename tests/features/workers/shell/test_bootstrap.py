"""A worker executes another interpreter only if the program's is really another."""

import json
import os
import shutil
import sys
from pathlib import Path

import pytest

from mesos_actor.features.workers.shell.bootstrap import enter


@pytest.mark.parametrize("is_named", [False, True], ids=["the program's own", "python="])
@pytest.mark.parametrize(
    ("python", "is_same"),
    [
        ("ours/bin/python3", True),
        ("ours/bin/python", True),
        ("ours/bin/copy", True),
        ("link/bin/python", True),
        ("python", True),
        ("ours/bin/pypy", False),
        ("other/bin/python3", False),
        ("./system", False),
    ],
)
def test_any_name_of_the_interpreter_will_do(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, python: str, is_same: bool, is_named: bool
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("system").write_text("CPython")
    Path("system").chmod(0o755)
    for environment in ("ours", "other"):
        Path(environment, "bin").mkdir(parents=True)
        Path(environment, "pyvenv.cfg").touch()
        Path(environment, "bin/python3").symlink_to(tmp_path / "system")
    Path("ours/bin/python").symlink_to("python3")
    Path("ours/bin/pypy").touch(0o755)
    Path("link").symlink_to("ours")
    shutil.copy("system", "ours/bin/copy")

    executed: list[str] = []
    wanted = {"python": python} if is_named else {"python": python, "files": {}}
    monkeypatch.setenv("PATH", f"{tmp_path}/ours/bin")
    monkeypatch.setattr(sys, "executable", f"{tmp_path}/ours/bin/python3")
    monkeypatch.setattr(sys, "argv", ["worker", json.dumps(wanted)])
    monkeypatch.setattr(os, "spawnvp", lambda *_: 0)
    monkeypatch.setattr(os, "execvp", lambda path, _: executed.append(path))

    enter("worker")

    assert executed == ([] if is_same else [python])
