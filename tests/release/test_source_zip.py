"""A ZIP archive of the source builds the whole product, although unpacking it turns links into text files."""

from __future__ import annotations

import shutil
import sys
import zipfile
from pathlib import Path

import pytest

from tests.release.building import output_of
from tests.structure.sources import PRODUCT, ROOT, modules


@pytest.mark.slow
def test_a_copy_without_links_builds_a_wheel_with_every_module(tmp_path: Path) -> None:
    for name in ("setup.py", "setup.cfg", "pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, tmp_path)
    for folder in (*PRODUCT, "mesos_actor"):
        shutil.copytree(ROOT / folder, tmp_path / folder, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for folder in PRODUCT:
        link = tmp_path / "mesos_actor" / folder
        link.unlink()
        link.write_text(f"../{folder}")

    output_of(sys.executable, "-m", "build", "--wheel", "--no-isolation", cwd=tmp_path)

    (wheel,) = tmp_path.glob("dist/*.whl")
    expected = {f"mesos_actor/{path.relative_to(ROOT)}" for path in modules(*PRODUCT)}
    expected.add("mesos_actor/features/page/shell/static/index.html")
    with zipfile.ZipFile(wheel) as archive:
        assert expected - set(archive.namelist()) == set()
