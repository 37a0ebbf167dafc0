"""The example on one host. It exits with an error at the first wrong result."""

import subprocess
from pathlib import Path

import pytest


@pytest.mark.timeout(1800)
def test_the_example(tmp_path: Path) -> None:
    picture = tmp_path / "shares.png"
    subprocess.run([Path(__file__).resolve().parents[1] / "run.sh", "--picture", picture], check=True)

    assert picture.read_bytes().startswith(b"\x89PNG")
