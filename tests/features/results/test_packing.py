"""What is packed of a folder."""

from __future__ import annotations

import os
import subprocess
import tarfile
import tempfile
from pathlib import Path

import pytest

from mesos_actor.features.results.shell.packing import Folder
from mesos_actor.protocol.errors import InvalidInput

pytestmark = pytest.mark.slow  # they need git


@pytest.fixture
def top(tmp_path: Path) -> Path:
    for name in ("data/set", "src/a.py", "src/a.log", "lib/b.py", "deleted"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("x")
    (tmp_path / ".gitignore").write_text("data/\n*.log\n")
    os.truncate(tmp_path / "data/set", 1 << 30)
    return tmp_path


def packed(top: Path) -> tuple[str, dict[str, tarfile.TarInfo]]:
    with tempfile.TemporaryFile() as file:
        name = Folder(str(top)).pack(file)
        file.seek(0)
        with tarfile.open(fileobj=file) as archive:
            return str(name), {entry.name: entry for entry in archive}


@pytest.mark.parametrize("is_repository", [True, False])
def test_a_folder_is_packed_as_git_sees_it(top: Path, is_repository: bool) -> None:
    if is_repository:
        for line in ("git init -q", "git add src deleted", "git init -q lib"):
            subprocess.run(line.split(), cwd=top, check=True)
        assert list(packed(top / "src")[1]) == ["a.py"]
    (top / "deleted").unlink()
    (top / "link").symlink_to("/srv/data")
    (top / "src/a.py").chmod(0o700)

    _, entries = packed(top)

    assert list(entries) == [".gitignore", "lib/b.py", "link", "src/a.py"]
    assert entries["link"].linkname == "/srv/data"
    assert entries["src/a.py"].mode == 0o755
    assert Folder(str(top)).describe().endswith("'data' (1.0 GiB), 'src/a.log' (1 B)")


def test_nothing_is_sent_from_behind_a_link_that_has_replaced_a_tracked_folder(top: Path) -> None:
    for line in ("mv lib src", "git init -q", "git add src", "mv src data", "ln -s data/src src"):
        subprocess.run(line.split(), cwd=top, check=True)

    assert list(packed(top)[1]) == [".gitignore", "deleted", "src"]


def test_only_the_content_decides_the_name(top: Path) -> None:
    name, _ = packed(top)
    os.utime(top / "src/a.py", (5, 5))
    assert packed(top)[0] == name

    (top / "src/a.py").write_text("y")
    assert packed(top)[0] != name


@pytest.mark.parametrize(
    ("name", "text", "error"),
    [
        (".gitignore", "", r"The largest are 'data/set' \(1.0 GiB\)"),
        (".gitignore", "*", "has no files that git does not ignore"),
        ("stdout", "", "the task's own stream"),
        (".tmp/notes", "", "'.tmp' is the task's temporary folder"),
        (".var-tmp", "", "the task's temporary folder"),
        (".git", "damaged", "git cannot list it"),
    ],
)
def test_a_folder_that_cannot_be_sent_is_refused(top: Path, name: str, text: str, error: str) -> None:
    (top / name).parent.mkdir(exist_ok=True)
    (top / name).write_text(text)

    with pytest.raises(InvalidInput, match=error):
        Folder(str(top))
