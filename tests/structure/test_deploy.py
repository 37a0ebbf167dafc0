"""The systemd units, and the settings and shell blocks of the pages on installing."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from mesos_actor.apps.daemon.config import load_config

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
UNITS = ROOT / "deploy" / "systemd"


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
def test_systemd_accepts_the_units(tmp_path: Path) -> None:
    units = shutil.copytree(UNITS, tmp_path / "units")
    services = list(units.glob("*.service"))
    for unit in services:
        unit.write_text(re.sub(r"(?<=[=-])/(usr/)?bin/(mesos-actor|kill)", sys.executable, unit.read_text()))

    # systemd also loads the services' slice, with the drop-in beside them.
    result = subprocess.run(["systemd-analyze", "verify", *services], capture_output=True, text=True, check=False)

    assert result.returncode == 0
    assert [line for line in result.stderr.splitlines() if str(units) in line or "mesos-actor-" in line] == []


def test_the_slice_protects_as_much_memory_as_its_units() -> None:
    def sum_protected_mib(pattern: str) -> int:
        text = "".join(path.read_text() for path in UNITS.glob(pattern))
        return sum(int(size.removesuffix("M")) for size in re.findall(r"^MemoryMin=(.*)$", text, re.MULTILINE))

    assert sum_protected_mib("system.slice.d/*.conf") == sum_protected_mib("*.service") > 0


def test_the_settings_for_production_are_valid(tmp_path: Path) -> None:
    (text,) = re.findall(r"master\.toml <<END\n(.*?)END", (DOCS / "operate/production.md").read_text(), re.DOTALL)
    (tmp_path / "file.toml").write_text(text)

    assert len(load_config({"as": "master"}, {}, tmp_path / "file.toml").masters) == 3


@pytest.mark.parametrize("page", ["start/install", "operate/production", "operate/upgrading"])
def test_every_shell_block_is_valid_and_names_its_hosts(page: str) -> None:
    blocks = re.findall(r"^```sh\n(.*?)^```", (DOCS / f"{page}.md").read_text(), re.MULTILINE | re.DOTALL)

    assert blocks and all(re.match(r"# On (the control host|([ma]\d(, | and )?)+):\n", block) for block in blocks)
    subprocess.run(["bash", "-n"], input="".join(blocks), text=True, check=True)
