"""`scripts/test` and `scripts/test --no-install` change nothing on the system, also as root."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.structure.sources import ROOT


def run_as_root_on_an_empty_system(directory: Path, *options: str) -> str:
    """Return the script's output. Its apt-get notes each call in `apt-calls`, and fails."""
    for name in (
        "awk",
        "bash",
        "cksum",
        "cat",
        "cut",
        "dirname",
        "flock",
        "grep",
        "mkdir",
        "mktemp",
        "realpath",
        "rm",
        "sed",
        "sort",
        "tee",
        "tr",
        "uname",
    ):
        (directory / name).symlink_to(shutil.which(name) or name)
    for name, line in {"id": "echo 0", "apt-get": f'echo "$*" >>{directory}/apt-calls; exit 1'}.items():
        (directory / name).write_text(f"#!/bin/sh\n{line}\n")
        (directory / name).chmod(0o755)

    env = {"PATH": str(directory), "MESOS_ACTOR_VENVS": str(directory), "HOME": os.environ["HOME"]}
    return subprocess.run([ROOT / "scripts/test", *options], env=env, capture_output=True, text=True).stdout


@pytest.mark.parametrize(("options", "installs"), [((), False), (("--fast",), False), (("--all",), True)])
def test_only_the_whole_run_installs_what_the_system_lacks(tmp_path: Path, options: tuple[str], installs: bool) -> None:
    python = tmp_path / "python3"
    python.write_text('#!/bin/sh\ncase "$*" in *venv\\ *|*"import ensurepip") exit 1 ;; *) echo True 15 0 ;; esac\n')
    python.chmod(0o755)

    run_as_root_on_an_empty_system(tmp_path, *options)

    assert (tmp_path / "apt-calls").exists() is installs


def test_the_first_line_says_what_root_installs(tmp_path: Path) -> None:
    output = run_as_root_on_an_empty_system(tmp_path, "--isolation")

    assert "installs with apt-get if missing: QEMU, nftables" in output.splitlines()[0]
    assert "iptables" in (tmp_path / "apt-calls").read_text()


@pytest.mark.parametrize("options", [("--no-install", "--isolation"), ("--isolation", "--no-install", "-x")])
def test_no_install_names_what_is_missing_instead(tmp_path: Path, options: tuple[str, ...]) -> None:
    output = run_as_root_on_an_empty_system(tmp_path, *options)

    assert not (tmp_path / "apt-calls").exists()
    assert "the tests of a Docker Engine: sudo apt-get install" in output.partition("== left out")[2]
