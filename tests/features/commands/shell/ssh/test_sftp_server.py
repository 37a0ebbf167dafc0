"""OpenSSH's sftp against our server, which a task uses only if it lacks OpenSSH's own."""

import os
import random
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from mesos_actor.features.commands.shell.ssh import sftp_server

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not shutil.which("sftp"), reason="needs OpenSSH")]


def sftp(folder: Path, *lines: str) -> subprocess.CompletedProcess[str]:
    command = ["sftp", "-b", "-", "-D", shlex.join([sys.executable, "-I", "-S", sftp_server.__file__])]
    return subprocess.run(command, input="\n".join(lines), cwd=folder, capture_output=True, text=True, check=False)


def contents(folder: Path) -> dict[str, tuple[bytes, int, int]]:
    return {path.name: (path.read_bytes(), path.stat().st_mode, int(path.stat().st_mtime)) for path in folder.iterdir()}


def test_a_folder_keeps_its_contents_modes_and_times(tmp_path: Path) -> None:
    (tmp_path / "sent").mkdir()
    for number in range(sftp_server.NAMES_PER_REPLY + 1):
        path = tmp_path / "sent" / f"é {number}"
        path.write_bytes(random.Random(number).randbytes(1_000 * number))
        path.chmod(0o600 | number)
        os.utime(path, (number, number))

    ended = sftp(tmp_path, "put -rp sent there", "get -rp there back")

    assert ended.returncode == 0
    assert ended.stderr == ""
    assert contents(tmp_path / "back") == contents(tmp_path / "sent")


def test_files_are_resumed_replaced_linked_renamed_and_removed(tmp_path: Path) -> None:
    for name, text in {"whole": "abcdef", "begun": "abc", "longer": "0123456789"}.items():
        (tmp_path / name).write_text(text)

    writes = ("reput whole begun", "put -f whole longer")
    ended = sftp(tmp_path, *writes, "ln -s begun soft", "ln begun a", "rename a hard", "rm whole", "mkdir d", "rmdir d")

    assert ended.returncode == 0, ended.stderr
    found = {path.name: path.read_text() for path in tmp_path.iterdir()}
    assert found == dict.fromkeys(("begun", "longer", "soft", "hard"), "abcdef")


@pytest.mark.parametrize("line", ["get missing", "put a /dev/full", "put a missing/a", "rename -l a b", "rmdir a"])
def test_a_failure_is_reported_and_the_server_goes_on(tmp_path: Path, line: str) -> None:
    for name in "ab":
        (tmp_path / name).write_text(name)

    ended = sftp(tmp_path, f"-{line}", "ls -l")

    assert ended.stderr
    assert ended.returncode == 0
    assert ended.stdout.count("-rw") == 2
