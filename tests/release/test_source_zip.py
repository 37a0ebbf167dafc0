"""A ZIP archive of the source builds the whole product, although unpacking it turns links into text files."""

import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.release.building import output_of
from tests.structure.sources import PRODUCT, ROOT, modules


@pytest.fixture
def unpacked(tmp_path: Path) -> Path:
    """The source with a text file in place of each link."""
    for name in ("setup.py", "setup.cfg", "pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, tmp_path)
    for folder in (*PRODUCT, "mesos_actor"):
        shutil.copytree(ROOT / folder, tmp_path / folder, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for folder in PRODUCT:
        link = tmp_path / "mesos_actor" / folder
        link.unlink()
        link.write_text(f"../{folder}")
    return tmp_path


@pytest.mark.slow
def test_a_copy_that_lacks_a_folder_builds_nothing(unpacked: Path) -> None:
    shutil.rmtree(unpacked / "raft")

    result = subprocess.run([sys.executable, "setup.py", "--name"], cwd=unpacked, capture_output=True, text=True)

    assert result.returncode == 1
    assert "lacks the folder raft/" in result.stderr


@pytest.mark.slow
def test_a_copy_without_links_builds_a_wheel_with_every_module(unpacked: Path) -> None:
    output_of(sys.executable, "-m", "build", "--wheel", "--no-isolation", cwd=unpacked)

    assert [(unpacked / "mesos_actor" / folder).read_text() for folder in PRODUCT] == [f"../{name}" for name in PRODUCT]
    (wheel,) = unpacked.glob("dist/*.whl")
    expected = {f"mesos_actor/{path.relative_to(ROOT)}" for path in modules(*PRODUCT)}
    expected.add("mesos_actor/features/page/shell/static/index.html")
    with zipfile.ZipFile(wheel) as archive:
        assert expected - set(archive.namelist()) == set()
