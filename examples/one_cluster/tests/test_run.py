"""The example as a user starts it. It checks its own results."""

import subprocess
from pathlib import Path

import pytest


@pytest.mark.timeout(1000)
def test_the_example(tmp_path: Path) -> None:
    run = Path(__file__).resolve().parents[1] / "run.sh"
    output = subprocess.run([run], cwd=tmp_path, stdout=subprocess.PIPE, text=True, check=True).stdout
    usage = output.partition("history --by role")[2]

    assert "correct: " in output
    assert all(f"shop/{role}" in usage for role in ("storage", "stream", "batch", "flow"))
    assert (tmp_path / "one-cluster.png").read_bytes().startswith(b"\x89PNG")
