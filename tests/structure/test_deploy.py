"""The systemd units, and the settings and shell blocks of the pages on installing."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from mesos_actor.apps.daemon.config import load_config

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
def test_systemd_accepts_the_units(tmp_path: Path) -> None:
    for unit in (ROOT / "deploy" / "systemd").glob("*.service"):
        text = re.sub(r"(?<=[=-])/(usr/)?bin/(mesos-actor|kill)", sys.executable, unit.read_text())
        (tmp_path / unit.name).write_text(text)

    verify = ["systemd-analyze", "verify", *map(str, tmp_path.iterdir())]
    result = subprocess.run(verify, capture_output=True, text=True, check=False)

    assert result.returncode == 0
    assert [line for line in result.stderr.splitlines() if "mesos-actor-" in line] == []


def test_the_settings_for_production_are_valid(tmp_path: Path) -> None:
    (text,) = re.findall(r"master\.toml <<END\n(.*?)END", (DOCS / "operate/production.md").read_text(), re.DOTALL)
    (tmp_path / "file.toml").write_text(text)

    assert len(load_config({"as": "master"}, {}, tmp_path / "file.toml").masters) == 3


@pytest.mark.parametrize("page", ["start/install", "operate/production", "operate/maintenance"])
def test_every_shell_block_is_valid_and_names_its_hosts(page: str) -> None:
    blocks = re.findall(r"^```sh\n(.*?)^```", (DOCS / f"{page}.md").read_text(), re.MULTILINE | re.DOTALL)

    assert blocks and all(re.match(r"# On (the control host|([ma]\d(, | and )?)+):\n", block) for block in blocks)
    subprocess.run(["bash", "-n"], input="".join(blocks), text=True, check=True)
